"""Gives each new character 100 gold, and pays for its purchases."""

import os

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel
from sqlalchemy import create_engine, update
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from message_hub import Branch, Hub, Message, Participant, Receiver, Reject
from message_hub.fastapi import mount
from message_hub.sqlalchemy import SQLAlchemyDatabase


class Base(DeclarativeBase):
    pass


class Wallet(Base):
    __tablename__ = "wallets"

    id: Mapped[int] = mapped_column(primary_key=True)
    gold: Mapped[int] = mapped_column(default=100)
    reserved: Mapped[int] = mapped_column(default=0)


class Character(BaseModel):
    id: int


class Order(Character):
    price: int


engine = create_engine("sqlite:///wallet.db", connect_args={"timeout": 30})
sessions = sessionmaker(engine)
database = SQLAlchemyDatabase(sessions)
for metadata in (Base.metadata, database.metadata):
    metadata.create_all(engine)


def book(session: Session, id: int, gold: int = 0, reserved: int = 0) -> None:
    wallet = session.get(Wallet, id, with_for_update=True)
    if wallet is None or wallet.gold + gold < wallet.reserved + reserved:
        raise Reject("not enough gold")

    wallet.gold += gold
    wallet.reserved += reserved


def reserve(branch: Branch, session: Session) -> None:
    order = Order(**branch.own_metadata)
    book(session, order.id, reserved=order.price)


def pay(branch: Branch, session: Session) -> None:
    order = Order(**branch.own_metadata)
    book(session, order.id, gold=-order.price, reserved=-order.price)


def release(branch: Branch, session: Session) -> None:
    order = Order(**branch.own_metadata)
    book(session, order.id, reserved=-order.price)


participant = Participant(database, prepare=reserve, commit=pay, abort=release)
receiver = Receiver(hub=Hub(service="wallet"), secret=os.environ["WALLET_SECRET"], participant=participant)
app = FastAPI()
mount(app, receiver)


@receiver.on("character.created")
@database.once
def open_wallet(message: Message[Character], session: Session) -> None:
    session.add(Wallet(id=message.content.id))


@receiver.on("gold.charge")
@database.once
def charge(message: Message[Order], session: Session) -> None:
    book(session, message.content.id, gold=-message.content.price)


# With `once`, this runs only if the saga has really charged the wallet.
@receiver.on("gold.refund")
@database.once
def refund(message: Message[Order], session: Session) -> None:
    book(session, message.content.id, gold=message.content.price)


@receiver.on("wages.pay")
@database.once
def pay_wages(message: Message[int], session: Session) -> None:
    session.execute(update(Wallet).values(gold=Wallet.gold + message.content))


@app.get("/wallets/{id}")
def show(id: int) -> dict[str, int]:
    with sessions() as session:
        wallet = session.get(Wallet, id)
    if wallet is None:
        raise HTTPException(404)
    return {"gold": wallet.gold, "reserved": wallet.reserved}
