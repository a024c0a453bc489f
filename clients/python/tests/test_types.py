"""Typed contents and replies, and results that are failures."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from datetime import date
from enum import Enum
from typing import Any

import pytest
from pydantic import BaseModel, Field, SecretBytes, SecretStr, field_serializer, field_validator

from message_hub import Message, Receiver, Reject, ReplyError
from message_hub._json import dumps
from message_hub.testing import deliver
from message_hub.types import SagaEnd


class Item(Enum):
    SWORD = "sword"


class Purchase(BaseModel, strict=True):
    item: Item
    bought_on: date = Field(alias="boughtOn")
    shares: dict[str, list[int]] = {}
    coupon: str = ""

    @field_validator("coupon")
    @classmethod
    def refuse_coupons(cls, coupon):
        if coupon:
            raise ValueError(f"{coupon} has expired")
        return coupon


@dataclass
class Receipt:
    item: Item
    year: int


PURCHASE = Purchase(item=Item.SWORD, boughtOn=date(2026, 1, 2))
receiver = Receiver()


@receiver.on("sync")
def buy(message: Message[Purchase]) -> Receipt:
    return Receipt(message.content.item, message.content.bought_on.year)


@receiver.on("async")
async def buy_async(message: Message[Purchase]) -> Receipt:
    return buy(message)


@pytest.mark.parametrize("message_type", ["sync", "async"])
def test_a_handler_gets_its_model(message_type):
    assert deliver(receiver, message_type, PURCHASE) == {"item": "sword", "year": 2026}


def test_an_invalid_content_is_rejected_with_its_fields_and_without_its_values():
    with pytest.raises(Reject) as rejection:
        deliver(receiver, "sync", {"item": "secret", "shares": {"secret": ["secret"]}, "coupon": "secret"})

    assert str(rejection.value) == (
        "the content is invalid: item (enum), boughtOn (missing), shares.*.0 (int_type), coupon (value_error)"
    )


def test_a_type_that_cannot_be_resolved_is_refused_at_once():
    class Local(BaseModel):
        pass

    def handle(message: Message[Local]): ...

    with pytest.raises(TypeError, match=r"cannot resolve Message\[Local\]"):
        Receiver().on("local")(handle)


@pytest.mark.parametrize(("error", "raised"), [(OSError, OSError), (asyncio.CancelledError, RuntimeError)])
def test_an_exception_in_the_result_of_gather_is_a_failure(error, raised):
    receiver = Receiver()

    async def fail(error):
        raise error

    @receiver.on("job")
    async def job(message):
        return await asyncio.gather(asyncio.sleep(0), fail(Reject), fail(error), return_exceptions=True)

    with pytest.raises(raised):
        deliver(receiver, "job", None)


def test_a_request_validates_its_reply(hub_server):
    hub = hub_server.client("shop")
    hub.register(delivery={"mode": "pull"})
    hub_server.consume("shop", receiver)

    assert hub.request("shop", "sync", PURCHASE, reply_type=Receipt) == Receipt(Item.SWORD, 2026)
    with pytest.raises(ReplyError, match=r"delivered, but its reply is invalid: boughtOn \(missing\)"):
        hub.request("shop", "sync", PURCHASE, reply_type=Purchase)


class Login(BaseModel, frozen=True):
    password: SecretStr


class Box(BaseModel):
    value: Any


@pytest.mark.parametrize(
    "model",
    [Login(password="key"), Box(value={"keys": [SecretBytes(b"key")]}), Box(value={Login(password="key")})],
)
def test_a_secret_is_not_sent_as_its_mask(model):
    with pytest.raises(TypeError, match="sent masked"):
        dumps(model)


def test_a_model_can_reveal_or_exclude_its_secrets():
    class Revealing(Login, frozen=True):
        pin: SecretStr = Field(exclude=True)

        @field_serializer("password", when_used="json")
        def reveal(self, secret):
            return secret.get_secret_value()

    assert dumps(Revealing(password="key", pin="7")) == '{"password":"key"}'
    assert dumps(Box(value="**********")) == '{"value":"**********"}'


def test_a_model_does_not_send_nan_as_null():
    with pytest.raises(ValueError, match="JSON"):
        dumps(Box(value=float("nan")))


def test_half_an_emoji_in_a_reply_does_not_make_the_end_of_a_saga_unreadable():
    end = dict.fromkeys(["cause", "failed_step", "rejection", "context"])
    end |= {"saga_id": "s", "status": "completed", "replies": {"pay": "Zoe \ud83d"}}
    receiver = Receiver()

    @receiver.on("ended")
    def close(message: Message[SagaEnd]):
        return message.content["status"]

    assert deliver(receiver, "ended", end) == "completed"
