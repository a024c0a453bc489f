"""Gives each new character 100 gold, and pays for its purchases."""

import os
import sqlite3

from fastapi import FastAPI, HTTPException

from message_hub import Branch, Message, Participant, Receiver, Reject, SQLiteDatabase

database = SQLiteDatabase("wallet.db")
with database.transaction() as db:
    db.execute("CREATE TABLE IF NOT EXISTS wallets (id INTEGER PRIMARY KEY, gold, reserved)")


def reserve(branch: Branch, db: sqlite3.Connection) -> None:
    sql = "UPDATE wallets SET reserved = reserved + :price WHERE id = :id AND gold - reserved >= :price"
    if not db.execute(sql, branch.own_metadata).rowcount:
        raise Reject("not enough gold")


def pay(branch: Branch, db: sqlite3.Connection) -> None:
    sql = "UPDATE wallets SET gold = gold - :price, reserved = reserved - :price WHERE id = :id"
    db.execute(sql, branch.own_metadata)


def release(branch: Branch, db: sqlite3.Connection) -> None:
    db.execute("UPDATE wallets SET reserved = reserved - :price WHERE id = :id", branch.own_metadata)


participant = Participant(database, prepare=reserve, commit=pay, abort=release)
receiver = Receiver(secret=os.environ["WALLET_SECRET"], participant=participant)
app = FastAPI()
app.mount("/hub", receiver.asgi())


@receiver.on("character.created")
@database.once
def open_wallet(message: Message, db: sqlite3.Connection) -> None:
    db.execute("INSERT INTO wallets VALUES (:id, 100, 0)", message.content)


@receiver.on("gold.charge")
@database.once
def charge(message: Message, db: sqlite3.Connection) -> None:
    sql = "UPDATE wallets SET gold = gold - :price WHERE id = :id AND gold - reserved >= :price"
    if not db.execute(sql, message.content).rowcount:
        raise Reject("not enough gold")


# With `once`, this runs only if the saga has really charged the wallet.
@receiver.on("gold.refund")
@database.once
def refund(message: Message, db: sqlite3.Connection) -> None:
    db.execute("UPDATE wallets SET gold = gold + :price WHERE id = :id", message.content)


@receiver.on("records.prune")
def prune(message: Message) -> None:
    database.prune()


@app.get("/wallets/{id}")
def show(id: int) -> dict[str, int]:
    with database.transaction() as db:
        row = db.execute("SELECT gold, reserved FROM wallets WHERE id = ?", (id,)).fetchone()
    if row is None:
        raise HTTPException(404)
    return {"gold": row[0], "reserved": row[1]}
