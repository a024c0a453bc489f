"""The public API: creates and renames characters, and buys their items and bags."""

import json
import os
import sqlite3
from typing import Any, Literal

from fastapi import FastAPI, HTTPException, Response
from pydantic import BaseModel

from message_hub import Hub, Message, Receiver, ReplyError, ReplyTimeoutError, RolledBackError, SQLiteDatabase

PRICES = {"rope": 5, "sword": 60}

hub = Hub(service="character")
database = SQLiteDatabase("character.db")
receiver = Receiver(secret=os.environ["CHARACTER_SECRET"], database=database)
app = FastAPI()
app.mount("/hub", receiver.asgi())

with database.transaction() as db:
    db.execute("CREATE TABLE IF NOT EXISTS characters (id INTEGER PRIMARY KEY, name, sheet, portrait)")


class Name(BaseModel):
    name: str


class NewCharacter(Name):
    role: str


class Purchase(BaseModel):
    item: Literal["rope", "sword"]


@app.post("/characters")
def create(character: NewCharacter) -> dict[str, Any]:
    # A request with a reply.
    try:
        sheet = hub.request("rules", "sheet.compute", {"role": character.role}, timeout=60)
    except ReplyTimeoutError as error:
        raise HTTPException(504, "the rules did not answer") from error
    except ReplyError as error:
        raise HTTPException(422, error.reply) from error

    # An outbox: the event goes out if, and only if, the row is committed.
    with database.outbox(hub) as (db, outbox):
        row = (character.name, json.dumps(sheet))
        id = db.execute("INSERT INTO characters (name, sheet) VALUES (?, ?)", row).lastrowid
        event = {"id": id, "name": character.name}
        outbox.publish("characters", "character.created", event, ordering_key=str(id))
    return event | {"sheet": sheet}


@app.patch("/characters/{id}")
def rename(id: int, change: Name) -> dict[str, Any]:
    with database.outbox(hub) as (db, outbox):
        if not db.execute("UPDATE characters SET name = ? WHERE id = ?", (change.name, id)).rowcount:
            raise HTTPException(404)
        event = {"id": id, "name": change.name}
        # The ordering key keeps the events of one character in order.
        outbox.publish("characters", "character.renamed", event, ordering_key=str(id))
    return event


@app.post("/characters/{id}/purchases")
def buy(id: int, purchase: Purchase) -> dict[str, str]:
    # A transaction: both services do their part, or neither does.
    try:
        with hub.transaction() as transaction:
            transaction.enlist("wallet", {"id": id, "price": PRICES[purchase.item]})
            transaction.enlist("inventory", {"id": id, "item": purchase.item})
    except RolledBackError as error:
        raise HTTPException(409, [vote["reason"] for vote in error.votes if vote.get("reason")]) from error
    return {"bought": purchase.item}


@app.post("/characters/{id}/larger-bag")
def buy_larger_bag(id: int, response: Response) -> dict[str, str]:
    # A saga: the wallet pays at once, and gets its gold back if the inventory refuses.
    order = {"id": id, "price": 10}
    saga_id = hub.start_saga(
        [
            {
                "name": "pay",
                "target_service": "wallet",
                "action": {"message_type": "gold.charge", "content": order},
                "compensation": {"message_type": "gold.refund", "content": order},
            },
            {
                "name": "enlarge",
                "target_service": "inventory",
                "action": {"message_type": "bag.enlarge", "content": order},
                "pivot": True,
            },
        ]
    )
    saga = hub.wait_for_saga(saga_id, timeout=60)
    if saga["status"] == "compensated":
        raise HTTPException(409, [step["reply"] for step in saga["steps"] if step["status"] == "rejected"])
    if saga["status"] != "completed":
        response.status_code = 202
    return {"saga": saga_id, "status": saga["status"]}


@app.get("/characters/{id}/portrait")
def portrait(id: int) -> Response:
    with database.transaction() as db:
        row = db.execute(
            "SELECT portrait FROM characters WHERE id = ? AND portrait NOT NULL", (id,)
        ).fetchone()
    if row is None:
        raise HTTPException(404, "not painted yet")
    return Response(row[0], media_type="image/svg+xml")


@receiver.on("portrait.painted")
@database.once
def store_portrait(message: Message, db: sqlite3.Connection) -> None:
    db.execute("UPDATE characters SET portrait = :svg WHERE id = :id", message.content)


@receiver.on("records.prune")
def prune(message: Message) -> None:
    database.prune()
