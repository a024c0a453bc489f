"""A handler that can never work is refused where it is defined."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial, wraps
from typing import Annotated

import pytest
from fastapi import Depends
from pydantic import BaseModel
from typing_extensions import TypedDict

from message_hub import Message, Participant, Receiver, SQLiteDatabase
from message_hub._commits import databases
from message_hub.testing import deliver

SESSION = Depends(lambda: "session")


class Order(BaseModel):
    price: int


@dataclass
class OrderData:
    price: int


class OrderDict(TypedDict):
    price: int


def takes_model(order: Order, db=None): ...
def takes_dataclass(order: OrderData, db=None): ...
def takes_typed_dict(order: OrderDict, db=None): ...
def has_dependency(message, db=None, session=SESSION): ...
def has_annotated_dependency(message, db=None, *, session: Annotated[str, SESSION]): ...


def generates(message, db=None):
    yield


@pytest.fixture
def database(tmp_path):
    yield SQLiteDatabase(tmp_path / "app.db")
    databases.clear()


@pytest.mark.parametrize(
    ("handler", "problem"),
    [
        (takes_model, r"take a `Message\[Order\]`"),
        (takes_dataclass, r"take a `Message\[OrderData\]`"),
        (takes_typed_dict, r"take a `Message\[OrderDict\]`"),
        (has_dependency, "nothing fills its parameter `session`"),
        (has_annotated_dependency, "nothing fills its parameter `session`"),
        (generates, "is a generator"),
        (lambda: None, "too many positional arguments"),
        (None, "expected a function"),
    ],
)
def test_a_handler_that_cannot_work_is_refused_with_and_without_once(database, handler, problem):
    for decorate in (Receiver().on("order"), database.once):
        with pytest.raises(TypeError, match=problem):
            decorate(handler)


@pytest.mark.parametrize("handler", [lambda message, db: None, lambda message: None])
def test_swapped_decorators_are_refused(database, handler):
    with pytest.raises(TypeError, match=r"put `@database\.once` below"):
        database.once(Receiver().on("order")(handler))


def test_swapped_decorators_warn_if_the_handler_can_run(database, caplog):
    @database.once
    @Receiver().on("order")
    def charge(message, db=None): ...

    assert "charge is registered without `once`" in caplog.text


def test_a_function_of_a_participant_must_take_the_transaction(database):
    with pytest.raises(TypeError, match=r"\(branch, transaction\)"):
        Participant(database, prepare=print, commit=lambda branch: None, abort=print)


def test_unusual_handlers_that_work_are_accepted(database):
    def price_of(order: Order, session):
        return order.price

    @wraps(price_of)
    def decorated(message):
        return price_of(Order(**message.content), "session")

    def wrongly_annotated(message: dict):
        return message.content["price"]

    def filled(message: Message[Order], session=SESSION):
        return message.content.price

    for handler in (
        decorated,
        partial(decorated),
        wrongly_annotated,
        database.once(filled),
        partial(filled, session=1),
    ):
        receiver = Receiver()
        receiver.on("order")(handler)
        assert deliver(receiver, "order", {"price": 60}) == 60
