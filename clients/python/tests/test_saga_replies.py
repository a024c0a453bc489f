"""A reply that a saga has not kept cannot be read as null."""

import copy
import pickle
from typing import Any

import pytest
from pydantic import BaseModel

from message_hub import DroppedReplyError, Message, Receiver, ReplyError, SagaContext, SQLiteDatabase
from message_hub.testing import deliver
from message_hub.types import SagaEnd

REPLIES = {"replies": {"pay": None, "pack": 7}, "dropped_replies": ["pay"]}
END = {"saga_id": "s", "status": "completed", "cause": None, "failed_step": None, "rejection": None}
END |= {"context": None, **REPLIES}


class End(BaseModel, frozen=True):
    replies: dict[str, Any]


class Replies(BaseModel):
    pay: str | None


class TypedEnd(BaseModel):
    replies: Replies


@pytest.mark.parametrize(
    "read",
    [
        lambda replies: replies["pay"],
        lambda replies: replies.get("pay"),
        lambda replies: list(replies.values()),
        lambda replies: {**replies},
        lambda replies: (replies | {})["pay"],
        lambda replies: copy.deepcopy(replies)["pay"],
        lambda replies: pickle.loads(pickle.dumps(replies))["pay"],
    ],
)
def test_each_way_to_read_it_raises(read):
    replies = SagaContext("s", "ship", "action", **REPLIES).replies

    assert ("pay" in replies, replies["pack"], replies.get("ship")) == (True, 7, None)
    with pytest.raises(DroppedReplyError, match="the step pay"):
        read(replies)


@pytest.mark.parametrize("content_type", [Any, SagaEnd, End])
def test_the_handler_of_an_end_message_can_read_only_the_other_replies(content_type):
    receiver = Receiver()

    @receiver.on("*")
    def read(message: Message[content_type]):
        end = message.content
        return (end.replies if content_type is End else end["replies"])[message.type]

    assert deliver(receiver, "pack", END) == 7
    with pytest.raises(DroppedReplyError):
        deliver(receiver, "pay", END)


def test_a_model_with_a_field_for_it_raises():
    receiver = Receiver()

    @receiver.on("ended")
    def ended(message: Message[TypedEnd]):
        pytest.fail(f"it has read {message.content.replies.pay}")

    with pytest.raises(DroppedReplyError):
        deliver(receiver, "ended", END)


def test_a_compensation_cannot_read_its_own_reply_if_that_was_not_json(tmp_path):
    database, receiver = SQLiteDatabase(tmp_path / "app.db"), Receiver()
    receiver.on("pay")(database.once(lambda message, db: {1}))
    receiver.on("refund")(database.once(lambda message, db: message.saga.replies["pay"]))
    saga = {"id": "s", "step": "pay"}

    with pytest.raises(ReplyError, match="not JSON"):
        deliver(receiver, "pay", None, saga=saga)
    with pytest.raises(DroppedReplyError):
        deliver(receiver, "refund", None, saga=saga | {"phase": "compensation"})
