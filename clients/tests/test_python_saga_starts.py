"""Sagas that start with a commit, and the warning for writes that do not."""

from contextlib import closing

import psycopg
import pytest
from django.db import transaction

from message_hub import Message, NotAcceptedError, PostgresDatabase, Receiver, SQLiteDatabase, outgoing
from message_hub.types import SagaEnd
from orms import ORMS, Django, Orm, on_postgres
from support import pull_service, unique_name

ACTION = {"message_type": "charge", "content": 60}
STEP = {"name": "pay", "target_service": "tester", "action": ACTION}
PIVOT = STEP | {"name": "ship", "pivot": True}
UNDONE = STEP | {"compensation": ACTION}
MAIL, TEXT = STEP | {"name": "mail"}, STEP | {"name": "text"}
WAIT = {"name": "approve", "wait": {"timeout_seconds": 60}}


class Psycopg(Orm):
    def __init__(self, url):
        super().__init__(url)
        self.database = PostgresDatabase(lambda: psycopg.connect(url))

    def close(self):
        """Each transaction has closed its own connection."""


@pytest.fixture
def sqlite(hub, tmp_path):
    hub.register(delivery={"mode": "pull"})
    return SQLiteDatabase(tmp_path / "app.db")


@on_postgres
@pytest.mark.parametrize("orm_type", [*ORMS, Psycopg])
def test_a_handler_that_fails_twice_starts_one_saga_and_learns_its_end(hub_server, orm_type, database_url):
    ends = []
    receiver = Receiver()
    receiver.on("charge")(lambda message: {"paid": message.content})

    @receiver.on("checkout.ended")
    def record_end(message: Message[SagaEnd]):
        ends.append(message.content)

    def check_out(message, db):
        outgoing(db).start_saga([STEP], on_end={"message_type": "checkout.ended", "context": message.attempt})
        if message.attempt < 3:
            raise OSError

    with closing(orm_type(database_url)) as orm:
        for attempt in (1, 2):
            with pytest.raises(OSError):
                orm.deliver(check_out, id="same", attempt=attempt)
        orm.deliver(check_out, id="same", attempt=3)

    hub_server.client("tester").register(delivery={"mode": "pull"})
    hub_server.consume("tester", receiver, raise_errors=True)
    hub_server.relay(database_url, sender="tester")
    hub_server.wait_until_idle(120)

    [end] = ends
    assert end["status"] == "completed"
    assert end["replies"] == {"pay": {"paid": 60}}
    assert end["context"] == 3


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({"steps": []}, "1 to 20 steps"),
        ({"steps": [STEP, STEP]}, "name of an earlier step"),
        ({"steps": [STEP | {"name": "Pay"}]}, "name must match"),
        ({"steps": [STEP | {"compensate": ACTION}]}, "no field steps.0..compensate"),
        ({"steps": [STEP | {"action": {"message_type": "charge"}}]}, "action.content is missing"),
        ({"steps": [STEP | {"action": ACTION | {"priority": 10}}]}, "from 0 to 9"),
        ({"steps": [STEP | {"action": ACTION | {"metadata": {"correlation_id": 7}}}]}, "must be a string"),
        ({"steps": [STEP | {"action": ACTION | {"content": "x" * 70_000}}]}, "64 KiB"),
        ({"steps": [PIVOT, STEP | {"pivot": True}]}, "at most one pivot"),
        ({"steps": [PIVOT | {"compensation": ACTION}]}, "would never be sent"),
        ({"steps": [UNDONE, MAIL, TEXT]}, "ambiguous among mail, text"),
        ({"steps": [UNDONE, WAIT, MAIL | {"pivot": False}, TEXT]}, "ambiguous among mail, text"),
        ({"steps": [{"name": "pay"}]}, "needs an action or a wait"),
        ({"steps": [WAIT | {"action": ACTION}]}, "target_service is missing"),
        ({"steps": [WAIT | {"target_service": "tester"}]}, "target_service needs an action"),
        ({"steps": [WAIT | {"compensation": ACTION}]}, "compensation needs an action"),
        ({"steps": [STEP | {"wait": {}}]}, "wait.timeout_seconds is missing"),
        ({"steps": [STEP | {"wait": {"timeout_seconds": 7_776_001}}]}, "from 1 to 7776000"),
        ({"steps": [PIVOT | {"wait": WAIT["wait"]}]}, "steps.0..wait is not allowed"),
        ({"steps": [PIVOT, WAIT]}, "steps.1..wait is not allowed"),
        ({"steps": [STEP], "key": "k" * 129}, "key must have 1 to 128 characters"),
        ({"steps": [STEP], "key": "a\nb"}, "control characters"),
        ({"steps": [STEP], "timeout_seconds": 0.5}, "whole number"),
        ({"steps": [STEP], "idempotency_key": "k" * 256}, "1 to 255 characters"),
        ({"steps": [STEP], "on_end": "checkout.ended"}, "on_end must be a dict"),
        ({"steps": [STEP], "on_end": {"message_type": ""}}, "on_end.message_type must have"),
    ],
)
def test_a_saga_that_the_hub_refuses_fails_before_the_commit(hub, sqlite, arguments, problem):
    with pytest.raises(NotAcceptedError):
        hub.start_saga(**arguments)

    with sqlite.transaction() as db:
        with pytest.raises((TypeError, ValueError), match=problem):
            outgoing(db).start_saga(**arguments)
        assert db.execute("SELECT * FROM hub_outgoing").fetchall() == []


@pytest.mark.parametrize(
    "steps",
    [
        [MAIL, TEXT],
        [UNDONE, MAIL],
        [UNDONE, MAIL, WAIT, TEXT],
        [UNDONE, MAIL, PIVOT, TEXT],
        [UNDONE, MAIL | {"pivot": False}, TEXT | {"pivot": False}],
    ],
)
def test_a_saga_whose_pivot_is_clear_passes_both_checks(hub, sqlite, steps):
    hub.start_saga(steps)
    with sqlite.transaction() as db:
        outgoing(db).start_saga(steps)


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({"target": "Tester"}, "target_service must match"),
        ({"message_type": ""}, "1 to 100 characters"),
        ({"message_type": "a\nb"}, "control characters"),
        ({"delay_seconds": -1}, "whole number"),
        ({"deliver_at": "2030-01-01T00:00:00"}, "with a time zone"),
        ({"content": "x" * 5_000_000}, "too large: the hub takes up to 1 MiB"),
        ({"metadata": []}, "must be a dict"),
        ({"tenant": ""}, "tenant must have 1 to 128 characters"),
        ({"tenant": "a\nb"}, "control characters"),
        ({"ordering_key": "7", "delay_seconds": 0}, "cannot be combined"),
        ({"ordering_key": "7", "deliver_at": "2020-01-01T00:00:00Z"}, "cannot be combined"),
    ],
)
def test_a_message_that_the_hub_refuses_fails_before_the_commit(hub, sqlite, arguments, problem):
    arguments = {"target": "tester", **ACTION, **arguments}
    with pytest.raises(NotAcceptedError):
        hub.send(**arguments)

    with sqlite.transaction() as db, pytest.raises((TypeError, ValueError), match=problem):
        outgoing(db).send(**arguments)


def send_in_distributed_transaction(hub, **key):
    with hub.transaction(**key) as distributed:
        distributed.send("tester", **ACTION)


@pytest.mark.parametrize(
    "write",
    [
        lambda hub, **key: hub.send("tester", **ACTION, **key),
        lambda hub, **key: hub.send_batch([{"target_service": "tester", **ACTION, **key}]),
        lambda hub, **key: hub.start_saga([STEP], **key),
        lambda hub, **key: hub.call("POST", "/sagas", {"sender_service": "tester", "steps": [STEP]}, **key),
        send_in_distributed_transaction,
    ],
)
def test_a_direct_write_without_a_key_warns_once_inside_a_transaction(hub, sqlite, write, caplog):
    write(hub)
    with sqlite.outbox(hub) as (_, outbox):
        outbox.send("tester", **ACTION)
        write(hub, idempotency_key=unique_name())
    assert "without a key" not in caplog.text

    with sqlite.transaction():
        write(hub)
        write(hub)
    assert caplog.text.count("without a key") == 1


def test_a_direct_write_warns_inside_an_atomic_block_of_django(server, database_url, caplog):
    hub = pull_service(server)
    with closing(Django(database_url)) as orm, transaction.atomic(orm.alias):
        hub.send(hub.service, **ACTION)

    assert "use `outgoing(transaction).send`" in caplog.text
