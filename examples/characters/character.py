"""The public API: creates and renames characters, and buys their items and bags."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Literal

from fastapi import FastAPI, HTTPException, Response
from pydantic import BaseModel
from sqlalchemy import JSON
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from message_hub import AsyncHub, Message, Receiver, ReplyError, ReplyTimeoutError, RolledBackError, outgoing
from message_hub.fastapi import mount
from message_hub.sqlalchemy import AsyncSQLAlchemyDatabase
from message_hub.types import SagaEnd, SagaStepInput

PRICES = {"rope": 5, "sword": 60}

engine = create_async_engine("sqlite+aiosqlite:///character.db", connect_args={"timeout": 30})
sessions = async_sessionmaker(engine)
database = AsyncSQLAlchemyDatabase(sessions)
hub = AsyncHub(service="character")
receiver = Receiver(hub=hub, secret=os.environ["CHARACTER_SECRET"])


class Base(DeclarativeBase):
    pass


class Character(Base):
    __tablename__ = "characters"

    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str]
    sheet: Mapped[dict[str, int]] = mapped_column(JSON)
    portrait: Mapped[str | None]


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    character: Mapped[int]
    status: Mapped[str] = mapped_column(default="open")
    reason: Mapped[str | None]


class Name(BaseModel):
    name: str


class NewCharacter(Name):
    role: str


class Purchase(BaseModel):
    item: Literal["rope", "sword"]


class Named(Name):
    id: int


class Portrait(BaseModel):
    id: int
    svg: str


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        for metadata in (Base.metadata, database.metadata):
            await connection.run_sync(metadata.create_all)
    yield
    await engine.dispose()


app = FastAPI(lifespan=lifespan)
mount(app, receiver)


@app.post("/characters")
async def create(new: NewCharacter) -> dict[str, Any]:
    # A request with a reply.
    try:
        sheet = await hub.request(
            "rules", "sheet.compute", {"role": new.role}, reply_type=dict[str, int], timeout=60
        )
    except ReplyTimeoutError as error:
        raise HTTPException(504, "the rules did not answer") from error
    except ReplyError as error:
        raise HTTPException(422, error.reply) from error

    # An outbox: the event goes out if, and only if, the row is committed.
    async with sessions.begin() as session:
        character = Character(name=new.name, sheet=sheet)
        session.add(character)
        await session.flush()

        event = Named(id=character.id, name=character.name)
        outgoing(session).publish("characters", "character.created", event, ordering_key=str(event.id))
    return event.model_dump() | {"sheet": sheet}


@app.patch("/characters/{id}")
async def rename(id: int, change: Name) -> Named:
    async with sessions.begin() as session:
        character = await session.get(Character, id)
        if character is None:
            raise HTTPException(404)
        character.name = change.name

        event = Named(id=id, name=change.name)
        # The ordering key keeps the events of one character in order.
        outgoing(session).publish("characters", "character.renamed", event, ordering_key=str(id))
    return event


@app.post("/characters/{id}/purchases")
async def buy(id: int, purchase: Purchase) -> dict[str, str]:
    # A transaction: both services do their part, or neither does.
    try:
        async with hub.transaction() as transaction:
            transaction.enlist("wallet", {"id": id, "price": PRICES[purchase.item]})
            transaction.enlist("inventory", {"id": id, "item": purchase.item})
    except RolledBackError as error:
        raise HTTPException(409, [vote["reason"] for vote in error.votes if vote.get("reason")]) from error
    return {"bought": purchase.item}


@app.post("/characters/{id}/larger-bag", status_code=202)
async def buy_larger_bag(id: int) -> dict[str, int]:
    # A saga: the wallet pays at once, and gets its gold back if the inventory refuses.
    content = {"id": id, "price": 10}
    steps: list[SagaStepInput] = [
        {
            "name": "pay",
            "target_service": "wallet",
            "action": {"message_type": "gold.charge", "content": content},
            "compensation": {"message_type": "gold.refund", "content": content},
        },
        {
            "name": "enlarge",
            "target_service": "inventory",
            "action": {"message_type": "bag.enlarge", "content": content},
            "pivot": True,
        },
    ]

    # It starts if, and only if, the order is committed. `close_order` learns how it has ended.
    async with sessions.begin() as session:
        order = Order(character=id)
        session.add(order)
        await session.flush()

        outgoing(session).start_saga(steps, on_end={"message_type": "order.ended", "context": order.id})
        return {"order": order.id}


@receiver.on("order.ended")
@database.once
async def close_order(message: Message[SagaEnd], session: AsyncSession) -> None:
    end = message.content
    order = await session.get_one(Order, end["context"])
    order.status = end["status"]
    order.reason = end["rejection"]["reason"] if end["rejection"] else end["cause"]


@app.get("/orders/{id}")
async def show_order(id: int) -> dict[str, str | None]:
    async with sessions() as session:
        order = await session.get(Order, id)
    if order is None:
        raise HTTPException(404)
    return {"status": order.status, "reason": order.reason}


@app.get("/characters/{id}/portrait")
async def portrait(id: int) -> Response:
    async with sessions() as session:
        character = await session.get(Character, id)
    if character is None or character.portrait is None:
        raise HTTPException(404, "not painted yet")
    return Response(character.portrait, media_type="image/svg+xml")


@receiver.on("portrait.painted")
@database.once
async def store_portrait(message: Message[Portrait], session: AsyncSession) -> None:
    character = await session.get_one(Character, message.content.id)
    character.portrait = message.content.svg
