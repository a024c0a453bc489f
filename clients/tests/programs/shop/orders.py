"""Takes orders with FastAPI. They are paid at once, or at a provider, whose webhook the saga waits for.

The release `express` sends two new types: a saga's pivot, and an event.
"""

import os

import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from message_hub import AsyncHub, Message, Receiver, outgoing
from message_hub.fastapi import consume, mount
from message_hub.sqlalchemy import AsyncSQLAlchemyDatabase
from message_hub.types import SagaEnd, SagaMessageInput, SagaStepInput

IS_EXPRESS = os.environ["RELEASE"] == "express"

engine = create_async_engine(os.environ["POSTGRES"].replace("postgresql:", "postgresql+asyncpg:"))
sessions = async_sessionmaker(engine)
database = AsyncSQLAlchemyDatabase(sessions)
receiver = Receiver(hub=AsyncHub("orders"), secret=os.environ["SECRET"])
app = FastAPI()


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[int] = mapped_column(primary_key=True)
    status: Mapped[str] = mapped_column(default="open")
    parcel: Mapped[int | None]
    reason: Mapped[str | None]


class Request(Base):
    __tablename__ = "requests"

    id: Mapped[str] = mapped_column(primary_key=True)


class Checkout(BaseModel):
    id: int
    price: int
    card: str
    item: str


class ProviderCheckout(Checkout):
    # The same in each repeat of a request whose response was lost.
    request_id: str
    pay_within_seconds: int


def steps(checkout: Checkout, metadata: dict[str, str]) -> list[SagaStepInput]:
    def message(message_type: str) -> SagaMessageInput:
        return {"message_type": message_type, "content": checkout, "metadata": metadata}

    charge, refund = message("card.charge"), message("card.refund")
    ship = message("parcel.express" if IS_EXPRESS else "parcel.ship")
    return [
        {"name": "pay", "target_service": "payments", "action": charge, "compensation": refund},
        {"name": "ship", "target_service": "shipping", "action": ship},
    ]


@app.post("/orders")
async def place(checkout: Checkout) -> None:
    metadata = {"correlation_id": f"order-{checkout.id}"}
    async with sessions.begin() as session:
        session.add(Order(id=checkout.id))
        outgoing(session).start_saga(
            steps(checkout, metadata), on_end={"message_type": "checkout.ended", "context": checkout.id}
        )
        if IS_EXPRESS:
            outgoing(session).send("payments", "order.placed", checkout, metadata=metadata)


def provider_steps(checkout: ProviderCheckout) -> list[SagaStepInput]:
    def message(message_type: str) -> SagaMessageInput:
        return {"message_type": message_type, "content": checkout}

    return [
        {
            "name": "pay",
            "target_service": "payments",
            "action": message("payment.open"),
            "compensation": message("payment.refund"),
            "wait": {"timeout_seconds": checkout.pay_within_seconds},
        },
        {"name": "approve", "wait": {"timeout_seconds": 3 * 86400}},
        {"name": "ship", "target_service": "shipping", "action": message("parcel.ship")},
    ]


@app.post("/checkouts")
async def check_out(checkout: ProviderCheckout, click: int = 0) -> None:
    async with sessions.begin() as session:
        # The customer repeats a request whose response was lost.
        request = insert(Request).values(id=f"{checkout.request_id}-{click}").on_conflict_do_nothing()
        if not await session.scalar(request.returning(Request.id)):
            return

        await session.merge(Order(id=checkout.id))
        outgoing(session).start_saga(
            provider_steps(checkout),
            key=f"order-{checkout.id}",
            on_end={"message_type": "checkout.ended", "context": checkout.id},
        )


@app.post("/orders/{order_id}/approve")
async def approve(order_id: int) -> None:
    async with sessions.begin() as session:
        await outgoing(session).signal_saga("approve", key=f"order-{order_id}", value={"by": "manager"})


@app.post("/orders/{order_id}/deny")
async def deny(order_id: int) -> None:
    async with sessions.begin() as session:
        await outgoing(session).signal_saga("approve", key=f"order-{order_id}", reject="not approved")


@app.post("/orders/{order_id}/cancel")
async def cancel(order_id: int) -> None:
    async with sessions.begin() as session:
        outgoing(session).abort_saga(key=f"order-{order_id}")


@receiver.on("checkout.ended")
@database.once
async def close(message: Message[SagaEnd], session: AsyncSession) -> None:
    end = message.content
    order = await session.get_one(Order, end["context"], with_for_update=True)
    if end["status"] == "completed":
        order.status = "shipped"
        order.parcel = end["replies"]["ship"]["parcel"]
    else:
        order.status = "cancelled"
        # A pushed step rejects with a JSON body, and a pulled one with the text of its nack.
        reason = end["rejection"] or end["cause"]
        order.reason = reason["reason"] if isinstance(reason, dict) else reason


if os.environ["MODE"] == "pull":
    consume(app, receiver, lease_seconds=3)
else:
    mount(app, receiver)
uvicorn.run(app, port=0, access_log=False)
