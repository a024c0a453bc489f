"""A model reads what it has written, whatever its aliases are."""

from collections import deque
from collections.abc import Mapping, Sequence
from datetime import date
from typing import Annotated, Literal, NamedTuple

import pytest
from pydantic import AliasChoices, AliasGenerator, AliasPath, BaseModel, ConfigDict, Field, RootModel
from pydantic.dataclasses import dataclass

from message_hub import Message, Receiver
from message_hub.testing import deliver


class Order(BaseModel, frozen=True):
    discount: int = Field(0, serialization_alias="discountCents")


class Strict(BaseModel):
    model_config = ConfigDict(
        strict=True, extra="forbid", alias_generator=AliasGenerator(serialization_alias=str.upper)
    )
    day: date


class Imported(BaseModel):
    plain: int = Field(0, validation_alias="Plain")
    chosen: int = Field(0, validation_alias=AliasChoices("a", "b"))
    nested: int = Field(0, validation_alias=AliasPath("prices", 1, "net"))


class Card(BaseModel):
    kind: Literal["card"] = Field("card", serialization_alias="type")
    fee: int = Field(0, serialization_alias="cents")


class Cash(BaseModel):
    kind: Literal["cash"] = Field("cash", serialization_alias="type")
    change: int = Field(0, serialization_alias="cents")


class Tree(BaseModel):
    order: Order | None = None
    children: list["Tree"] = Field([], serialization_alias="nodes")


@dataclass
class Line:
    count: int = Field(0, serialization_alias="quantity")


class Pair(NamedTuple):
    number: int
    order: Order


ORDER = Order(discount=500)


def received(expected, content):
    contents = []
    receiver = Receiver()

    @receiver.on("order")
    def handle(message: Message[expected]):
        contents.append(message.content)

    deliver(receiver, "order", content)
    return contents[0]


@pytest.mark.parametrize(
    "model",
    [
        ORDER,
        Strict(day=date(2026, 1, 2)),
        Imported(Plain=1, b=2, prices=[None, {"net": 3}]),
        Tree(children=[Tree(order=ORDER)]),
        Line(count=3),
        RootModel[frozenset[Order]]({ORDER}),
        RootModel[deque[Order]]([ORDER]),
    ],
)
def test_a_model_arrives_as_it_was_sent(model):
    assert received(type(model), model) == model


@pytest.mark.parametrize(
    ("expected", "content"),
    [
        (Mapping[str, Sequence[Order]], {"open": [ORDER]}),
        (tuple[int, Order], (1, ORDER)),
        (tuple[Order, ...], (ORDER, ORDER)),
        (Pair, Pair(1, ORDER)),
        (int | Card | Cash, Cash(change=5)),
        (Annotated[Card | Cash, Field(discriminator="kind")], Cash(change=5)),
    ],
)
def test_a_model_in_a_collection_or_a_union_arrives_as_it_was_sent(expected, content):
    assert received(expected, content) == content


def test_other_receivers_get_the_serialization_alias():
    assert received(dict, ORDER) == {"discountCents": 500}


def test_the_name_that_the_model_reads_wins():
    assert received(Order, {"discount": 500, "discountCents": 7}) == ORDER


def test_a_key_that_two_fields_claim_is_left_alone_with_a_warning(caplog):
    class Price(BaseModel):
        net: int = Field(0, serialization_alias="total")
        total: int = Field(0, serialization_alias="gross")

    assert received(Price, {"total": 5}) == Price(total=5)
    assert "writes one value as `total`" in caplog.text
