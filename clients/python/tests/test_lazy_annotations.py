"""From Python 3.14 on, annotations may name what is imported only under TYPE_CHECKING."""

import sys
from typing import TYPE_CHECKING

import pytest
from pydantic import BaseModel

from message_hub import Message, Receiver, SQLiteDatabase
from message_hub.testing import deliver

if TYPE_CHECKING:
    from decimal import Decimal
    from sqlite3 import Connection

pytestmark = pytest.mark.skipif(sys.version_info < (3, 14), reason="earlier versions evaluate them at once")


class Deposit(BaseModel):
    gold: int


def test_only_the_type_of_the_content_must_be_imported(tmp_path):
    database = SQLiteDatabase(tmp_path / "wallet.db")
    receiver = Receiver(database=database)

    @receiver.on("deposit")
    @database.once
    def deposit(message: Message[Deposit], db: Connection) -> int | Decimal:
        return message.content.gold

    assert deliver(receiver, "deposit", {"gold": 7}) == 7


def test_a_content_type_that_is_not_imported_is_refused_with_the_cause():
    def handle(message: Message[Decimal]): ...

    with pytest.raises(TypeError, match="its type must be a global above the handler"):
        Receiver().on("t")(handle)
