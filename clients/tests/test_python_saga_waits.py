"""Sagas with a key that wait for a signal, against the real hub and relay."""

import asyncio
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from message_hub import (
    Message,
    NotAcceptedError,
    Receiver,
    SagaStepCompensated,
    SQLiteDatabase,
    outgoing,
)
from message_hub._async_connections import AsyncConnections
from message_hub.testing import AsyncHubServer
from message_hub.types import SagaEnd
from orms import SyncAlchemy
from support import pull_service, unique_name, until

WAIT = {"timeout_seconds": 90 * 86_400}
APPROVE = {"name": "approve", "wait": WAIT}
SAGA = str(uuid.uuid4())


def message(message_type):
    return {"message_type": message_type, "content": None}


def step(name, target, **fields):
    return {"name": name, "target_service": target, "action": message(name), **fields}


class Shop:
    """One service that starts checkouts, and handles all their steps."""

    def __init__(self, server, path):
        self.hub = pull_service(server)
        self.database = SQLiteDatabase(path)
        self.handled = []
        self.ends = []

        receiver = Receiver(database=self.database)
        receiver.on("*")(self.database.once(lambda message, db: self.handled.append(message)))
        receiver.on("ended")(self.end)
        server.consume(self.hub.service, receiver, raise_errors=True)
        server.relay(f"sqlite:///{path}", sender=self.hub.service)

        pay = step("pay", self.hub.service, compensation=message("refund"), wait=WAIT)
        steps = [pay, APPROVE, step("ship", self.hub.service, pivot=True)]
        self.checkout = {"steps": steps, "on_end": {"message_type": "ended"}}

    def end(self, message: Message[SagaEnd]):
        self.ends.append(message.content)

    def start(self, key, **options):
        with self.database.transaction() as db:
            outgoing(db).start_saga(key=key, **self.checkout, **options)

    def types(self):
        return [message.type for message in self.handled]


@pytest.fixture(scope="module")
def running_shop(server, tmp_path_factory):
    return Shop(server, tmp_path_factory.mktemp("shop") / "shop.db")


@pytest.fixture
def shop(running_shop):
    running_shop.handled.clear()
    running_shop.ends.clear()
    return running_shop


@pytest.fixture
def key():
    """With characters that a query and a header must encode."""
    return f"order #{unique_name()} & ü"


def test_a_checkout_is_idle_while_it_waits_and_passes_its_signals_on(server, shop, key):
    shop.start(key)
    server.wait_until_idle()
    [pay] = shop.handled
    assert (pay.saga.waits, pay.saga.signals, shop.ends) == (True, {}, [])

    with shop.database.transaction() as db:
        outgoing(db).signal_saga("approve", key=key, value={"by": "ada"})
        outgoing(db).signal_saga("pay", id=pay.saga.id, value="ch_1")
    server.wait_until_idle()

    [_, ship], [end] = shop.handled, shop.ends
    assert (ship.type, ship.saga.waits, end["status"]) == ("ship", False, "completed")
    assert ship.saga.signals == end["signals"] == {"pay": "ch_1", "approve": {"by": "ada"}}


def test_a_cancelled_checkout_is_refunded_and_frees_its_key(server, shop, key):
    shop.start(key)
    server.wait_until_idle()
    with shop.database.transaction() as db:
        outgoing(db).abort_saga(key=key)
    shop.start(key)
    server.wait_until_idle()

    assert shop.types() == ["pay", "refund", "pay"]
    assert [end["cause"] for end in shop.ends] == ["aborted"]
    assert [saga["status"] for saga in shop.hub.find_sagas(key)] == ["running", "compensated"]


def test_a_payment_after_the_timeout_of_its_wait_is_refused(server, shop, key):
    shop.start(key)
    saga_id = server.expire_wait("pay", key=key)["id"]
    server.wait_until_idle()

    [end] = shop.ends
    assert (shop.types(), end["cause"], end["failed_step"]) == (["pay", "refund"], "timeout", "pay")
    with shop.database.transaction() as db, pytest.raises(SagaStepCompensated):
        outgoing(db).signal_saga("pay", id=saga_id)
    with pytest.raises(NotAcceptedError, match="HUB-1705"):
        shop.hub.signal_saga("pay", id=saga_id)


def test_the_test_server_signals_a_saga_that_is_still_in_the_outbox(server, shop, key):
    shop.start(key)
    server.signal_saga("pay", key=key, value="ch_1")
    server.wait_until_idle()
    server.signal_saga("approve", key=key, reject="too dear")
    server.wait_until_idle()

    [_, refund], [end] = shop.handled, shop.ends
    assert (refund.saga.waits, refund.saga.signals) == (True, {"pay": "ch_1"})
    assert (end["cause"], end["failed_step"], end["rejection"]) == ("rejected", "approve", "too dear")


def test_a_start_is_the_same_through_the_outbox_and_the_client(server, shop, key):
    shop.start(key, idempotency_key=key)
    server.wait_until_idle()

    [saga] = shop.hub.find_sagas(key)
    assert shop.hub.start_saga(key=key, idempotency_key=key, **shop.checkout) == saga["id"]


def test_the_client_learns_of_a_held_key_a_second_signal_and_a_late_abort(hub, key):
    saga_id = hub.start_saga([APPROVE], key=key)
    with pytest.raises(NotAcceptedError, match="HUB-1704") as held:
        hub.start_saga([APPROVE], key=key)
    assert held.value.problem["saga_id"] == saga_id

    assert hub.signal_saga("approve", key=key, value=1)["id"] == saga_id
    assert hub.wait_for_saga(saga_id)["status"] == "completed"
    with pytest.raises(NotAcceptedError, match="HUB-1706"):
        hub.signal_saga("approve", id=saga_id, value=2)
    with pytest.raises(NotAcceptedError, match="HUB-1702"):
        hub.abort_saga(key=key)


def test_a_repeated_abort_does_not_reach_the_next_saga_of_its_key(hub, key):
    first = hub.start_saga([APPROVE], key=key)
    hub.abort_saga(key=key, idempotency_key=key)
    assert hub.wait_for_saga(first)["status"] == "compensated"

    hub.start_saga([APPROVE], key=key)
    assert hub.abort_saga(key=key, idempotency_key=key)["id"] == first
    assert [saga["status"] for saga in hub.find_sagas(key)] == ["running", "compensated"]


def test_a_key_names_a_saga_only_among_those_of_its_sender(server, hub, key):
    other = server.client(unique_name())
    own, others = (client.start_saga([APPROVE], key=key) for client in (hub, other))

    assert [saga["id"] for saga in hub.find_sagas(key, sender=other.service)] == [others]
    assert hub.signal_saga("approve", key=key, sender=other.service)["id"] == others
    with pytest.raises(ValueError, match="pass `sender`"):
        server.abort_saga(key=key)
    assert server.abort_saga(key=key, sender=hub.service)["id"] == own


def test_the_test_server_says_why_it_cannot_expire_a_wait(server, hub, key):
    with pytest.raises(TimeoutError, match="no saga has the key"):
        server.expire_wait("approve", key=key, timeout=0)

    saga_id = hub.start_saga([APPROVE, APPROVE | {"name": "later"}])
    with pytest.raises(ValueError, match="no step pay that waits"):
        server.expire_wait("pay", id=saga_id)
    with pytest.raises(TimeoutError, match="has not begun to wait"):
        server.expire_wait("later", id=saga_id, timeout=0)

    server.signal_saga("approve", id=saga_id)
    with pytest.raises(NotAcceptedError, match="HUB-1702"):
        server.expire_wait("approve", id=saga_id)


@pytest.mark.asyncio
async def test_the_async_client_and_server_signal_abort_and_expire(server, key):
    async with AsyncHubServer(server) as async_server:
        hub = async_server.client(unique_name())
        endings = [
            lambda: hub.abort_saga(key=key),
            lambda: hub.signal_saga("approve", key=key, reject="no"),
            lambda: async_server.abort_saga(key=key),
            lambda: async_server.expire_wait("approve", key=key),
            lambda: async_server.signal_saga("approve", key=key),
        ]
        for end in endings:
            saga_id = await hub.start_saga([APPROVE], key=key)
            await end()
            await hub.wait_for_saga(saga_id)

        causes = [saga.get("cause") for saga in await hub.find_sagas(key)]
    assert causes == [None, "timeout", "aborted", "rejected", "aborted"]


@pytest.mark.parametrize("is_async", [False, True], ids=["thread", "task"])
def test_an_aborted_saga_stops_its_handler_and_waits_until_it_has_ended(
    server, is_async, caplog, monkeypatch
):
    hub = pull_service(server)
    events = []
    extended, may_end = threading.Event(), threading.Event()
    send = AsyncConnections.exchange

    async def watch_extensions(client, request):
        response = await send(client, request)
        if request.path.endswith("/extend") and response.is_success:
            extended.set()
        return response

    def work(message):
        events.append("started")
        try:
            until(message.raise_if_aborted)
        finally:
            events.append("stopped")
            may_end.wait(120)
            events.append("cleaned up")

    async def work_in_task(message):
        await asyncio.to_thread(work, message)

    receiver = Receiver()
    receiver.on("pay")(work_in_task if is_async else work)
    receiver.on("refund")(lambda message: events.append("refunded"))
    saga_id = hub.start_saga([step("pay", hub.service, compensation=message("refund"))])

    monkeypatch.setattr(AsyncConnections, "exchange", watch_extensions)
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        threads.submit(hub.consume, receiver, lease_seconds=5, stop=stop)
        try:
            until(lambda: events)
            hub.abort_saga(id=saga_id)
            until(lambda: "stopped" in events)

            extended.clear()
            until(extended.is_set)
            may_end.set()
            assert hub.wait_for_saga(saga_id)["status"] == "compensated"
        finally:
            may_end.set()
            stop.set()

    assert events == ["started", "stopped", "cleaned up", "refunded"]
    assert caplog.text.count("waits for the handler to end") == 1
    assert "is not done: its saga is to compensate, with the cause aborted" in caplog.text


def nested(depth):
    return [nested(depth - 1)] if depth else None


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({"step": "Approve"}, "step must match"),
        ({"key": ""}, "key must have 1 to 128 characters"),
        ({"key": 7}, "key must be a string"),
        ({"id": "order-7"}, "id must be a UUID"),
        ({"sender": "Shop"}, "sender_service must match"),
        ({"value": "ü" * 2047 + "x"}, "value must have at most 4096 bytes"),
        ({"value": nested(129)}, "value must be nested at most 128"),
        ({"reject": ""}, "reject must have 1 to 1024 characters"),
        ({"reject": "x" * 1025}, "reject must have 1 to 1024 characters"),
        ({"reject": True}, "reject must be a string"),
    ],
)
def test_a_signal_that_the_hub_refuses_fails_before_the_commit(hub, shop, key, arguments, problem):
    hub.start_saga([APPROVE], key=key)
    arguments = {"step": "approve", "key": key, **arguments}
    with pytest.raises(NotAcceptedError):
        hub.signal_saga(**arguments)

    with shop.database.transaction() as db:
        with pytest.raises((TypeError, ValueError), match=problem):
            outgoing(db).signal_saga(**arguments)
        assert db.execute("SELECT * FROM hub_outgoing").fetchall() == []


@pytest.mark.parametrize(
    "signal",
    [{"value": "ü" * 2047}, {"value": nested(128)}, {"reject": "ü\n" * 512}],
    ids=["size", "depth", "reason"],
)
def test_the_largest_signal_of_the_outbox_reaches_its_saga(server, shop, key, signal):
    with shop.database.transaction() as db:
        outgoing(db).start_saga([APPROVE], key=key, on_end={"message_type": "ended"})
        outgoing(db).signal_saga("approve", key=key, **signal)
    server.wait_until_idle()

    [end] = shop.ends
    assert end["rejection"] == signal.get("reject")
    assert end["signals"].get("approve") == signal.get("value")


def test_a_signal_and_an_abort_must_be_unambiguous(hub, shop):
    with shop.database.transaction() as db:
        for sender in (hub, outgoing(db)):
            with pytest.raises(TypeError, match="pass `key` or `id`"):
                sender.signal_saga("pay")
            with pytest.raises(TypeError, match="pass `key` or `id`"):
                sender.abort_saga()
            with pytest.raises(ValueError, match="value cannot be combined with reject"):
                sender.signal_saga("pay", key="order-7", value=False, reject="no")


def test_a_direct_signal_or_abort_by_key_warns_inside_a_transaction(hub, shop, key, caplog):
    hub.start_saga([APPROVE, APPROVE | {"name": "later"}], key=key)
    with shop.database.transaction():
        hub.signal_saga("approve", key=key)
        hub.abort_saga(key=key)

    assert "use `outgoing(transaction).signal_saga`" in caplog.text
    assert "use `outgoing(transaction).abort_saga`" in caplog.text


def test_an_abort_does_not_overtake_a_start_that_a_session_has_not_flushed(database_url):
    with closing(SyncAlchemy(database_url)) as orm, orm.sessions.begin() as session:
        outgoing(session).start_saga([APPROVE], key="order-7")
        with pytest.raises(RuntimeError, match="flush it first"):
            outgoing(session.connection()).abort_saga(key="order-7")
