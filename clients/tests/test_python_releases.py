"""What the hub learns from a release that cannot read a message, or that fails."""

import socket
import threading
from contextlib import contextmanager

import pytest
from pydantic import TypeAdapter
from werkzeug.serving import make_server

from message_hub import Message, Receiver, Reject, SQLiteDatabase
from message_hub._async_connections import AsyncConnections
from message_hub._wire import Response
from message_hub.testing import deliver
from support import SECRET, ended, pull_service, unique_name, until

by_push_and_pull = pytest.mark.parametrize("mode", ["push", "pull"])


@contextmanager
def serving(server, receiver, mode):
    """Yields the client of a new service."""
    hub = server.client(unique_name())
    retry = {"base_ms": 50, "cap_ms": 100, "max_retries": 2}
    if mode == "pull":
        hub.register(delivery={"mode": "pull"}, retry=retry)
        server.consume(hub.service, receiver)
        yield hub
        return

    with make_server("127.0.0.1", 0, receiver.wsgi()) as web:
        threading.Thread(target=web.serve_forever, args=(0.01,), daemon=True).start()
        try:
            hub.register(f"http://127.0.0.1:{web.port}", signing_secret=SECRET, retry=retry)
            yield hub
        finally:
            web.shutdown()


def run_pivot(hub, message_type):
    action = {"message_type": message_type, "content": "a private value"}
    step = {"name": "ship", "target_service": hub.service, "pivot": True, "action": action}
    return hub.wait_for_saga(hub.start_saga([step]), timeout=120)


def typed_receiver(**options):
    receiver = Receiver(secret=SECRET, **options)

    @receiver.on("typed")
    def handle(message: Message[int]): ...

    return receiver


@by_push_and_pull
def test_an_unreadable_pivot_is_stuck_and_logged_without_values(server, mode, caplog):
    with serving(server, typed_receiver(), mode) as hub:
        for message_type, line in [
            ("unknown", "no handler for the type unknown"),
            ("typed", "'typed': the content is invalid"),
        ]:
            saga = run_pivot(hub, message_type)
            [pivot] = saga["steps"][-1]["messages"]
            attempts = hub.call("GET", f"/messages/{pivot['id']}")["attempts"]

            assert saga["status"] == "stuck"
            assert caplog.text.count(line) == len(attempts) >= 3

    assert "a private value" not in caplog.text


@by_push_and_pull
def test_outside_a_saga_only_a_missing_handler_is_retried(server, mode):
    with serving(server, typed_receiver(), mode) as hub:
        unknown = ended(hub, hub.send(hub.service, "unknown", None))
        invalid = ended(hub, hub.send(hub.service, "typed", "ten"))

    assert unknown["reason"] == invalid["reason"] == "rejected"
    assert unknown["attempts"][-1]["number"] == 40
    assert len(invalid["attempts"]) == 1


def test_a_receiver_can_reject_what_it_cannot_read(server):
    with serving(server, typed_receiver(reject_unreadable=True), "push") as hub:
        assert run_pivot(hub, "unknown")["cause"] == "rejected"
        assert run_pivot(hub, "typed")["cause"] == "rejected"
        assert len(ended(hub, hub.send(hub.service, "unknown", None))["attempts"]) == 1


def test_once_makes_the_rejection_of_an_unreadable_action_final(tmp_path):
    receiver = Receiver(reject_unreadable=True)

    @receiver.on("charge")
    @SQLiteDatabase(tmp_path / "app.db").once
    def charge(message: Message[int], db): ...

    for content in ("ten", 10):
        with pytest.raises(Reject, match="the content is invalid"):
            deliver(receiver, "charge", content, saga={"id": "order-7", "step": "pay"})


def test_a_failed_attempt_names_the_line_of_the_application_and_the_host(server):
    def parse(content):
        return TypeAdapter(int).validate_python(content)

    receiver = Receiver(secret=SECRET)
    receiver.on("bug")(lambda message: parse(message.content))
    with serving(server, receiver, "push") as hub:
        [attempt] = ended(hub, hub.send(hub.service, "bug", "ten", max_retries=0))["attempts"]

    place = f"test_python_releases.py:{parse.__code__.co_firstlineno + 1} on {socket.gethostname()}"
    assert attempt["response"] == f'{{"reason": "the handler raised ValidationError at {place}"}}'


def test_a_consumer_announces_its_start_until_a_poll_has_succeeded(server, monkeypatch):
    worker = pull_service(server)
    send = AsyncConnections.exchange
    announcements = []

    async def record(client, request):
        if request.path.endswith(f"/{worker.service}/receive"):
            announcements.append(request.headers.get("Hub-Consumer-Started"))
            if len(announcements) == 1:
                return Response(503)
        return await send(client, request)

    monkeypatch.setattr(AsyncConnections, "exchange", record)
    worker.send(worker.service, "typed", 1)
    server.consume(worker.service, typed_receiver())

    until(lambda: len(announcements) >= 3)
    assert announcements[:3] == ["true", "true", None]
