"""MESSAGE_HUB_TOKEN_FILE follows a file that is renewed."""

import asyncio
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from message_hub import AsyncHub, Hub, NotAcceptedError, Receiver
from message_hub._config import Config
from message_hub.testing import HubServer


@pytest.fixture(scope="module")
def server():
    with HubServer() as server:
        yield server


@pytest.fixture(autouse=True)
def file(monkeypatch, tmp_path):
    monkeypatch.setenv("MESSAGE_HUB_TOKEN", "")
    monkeypatch.setenv("MESSAGE_HUB_TOKEN_FILE", str(tmp_path / "token"))
    return tmp_path / "token"


@pytest.fixture
def receiver():
    receiver = Receiver()
    receiver.on("ping")(lambda message: "pong")
    return receiver


def load(token=None):
    return Config.load(None, token, 30, None)


def token_of(config):
    return config.authorization(config.urls[0])["Authorization"].removeprefix("Bearer ")


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_an_argument_and_the_token_variable_take_precedence(file, monkeypatch):
    file.write_text("file")
    assert token_of(load()) == "file"

    monkeypatch.setenv("MESSAGE_HUB_TOKEN", "variable")
    assert token_of(load()) == "variable"
    assert token_of(load("argument")) == "argument"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_file_works_as_editors_write_it(file, encoding):
    file.write_bytes("\ufeff abc \r\n\r\n".encode(encoding))
    assert token_of(load()) == "abc"


def test_a_swapped_link_a_rename_and_a_rewrite_are_followed(file, tmp_path):
    for name in ["first", "second"]:
        (tmp_path / name).mkdir()
        (tmp_path / name / "token").write_text(name)
    (tmp_path / "..data").symlink_to("first")
    file.symlink_to("..data/token")
    config = load()
    assert token_of(config) == "first"

    (tmp_path / "..next").symlink_to("second")
    (tmp_path / "..next").replace(tmp_path / "..data")
    assert token_of(config) == "second"

    (tmp_path / "first/token").replace(file)
    assert token_of(config) == "first"

    file.write_text("third")
    assert token_of(config) == "third"


def test_a_file_that_becomes_empty_or_missing_keeps_its_token_with_one_warning(file, caplog):
    config = load()
    for text in ["abc", "", "\n"]:
        file.write_text(text)
        assert token_of(config) == "abc"

    file.unlink()
    assert token_of(config) == "abc"
    assert caplog.text.count("using the last token") == 1


@pytest.mark.parametrize(("text", "cause"), [(None, "No such file"), ("\n", "empty"), ("a\nb", "line break")])
def test_a_file_that_was_never_readable_fails_with_its_path_and_cause(server, file, receiver, text, cause):
    if text:
        file.write_text(text)

    with Hub("shop", url=server.url, timeout=0.1) as hub:
        with pytest.raises(NotAcceptedError, match=f"{file}: .*{cause}"):
            hub.send("mail", "t", 1)
        with pytest.raises(NotAcceptedError, match=f"{file}: .*{cause}"):
            hub.consume(receiver)


@pytest.mark.asyncio
async def test_a_call_waits_for_a_file_that_is_written_late(server, file, caplog):
    async with AsyncHub("shop", url=server.url) as hub:
        call = asyncio.create_task(hub.call("GET", "/services"))
        await asyncio.to_thread(until, lambda: str(file) in caplog.text)
        file.write_text(server.token)
        assert "items" in await call


def test_a_consumer_that_starts_with_a_refused_token_fails(server, file, receiver):
    file.write_text("refused")
    with Hub("shop", url=server.url) as hub, pytest.raises(NotAcceptedError, match="HUB-1102"):
        hub.consume(receiver)


def test_a_running_consumer_and_its_ack_wait_for_a_late_renewal(server, file, receiver, caplog):
    sender = server.client("worker")
    sender.register(delivery={"mode": "pull"})
    file.write_text(server.token)
    receiver.on("expire")(lambda message: file.write_text("refused"))
    sent = sender.send("worker", "expire", None)

    with ExitStack() as stack:
        hub = stack.enter_context(Hub("worker", url=server.url, timeout=1.5))
        stop = threading.Event()
        stack.enter_context(ThreadPoolExecutor()).submit(hub.consume, receiver, stop=stop)
        stack.callback(stop.set)
        # At most two calls are open, so the fifth refusal comes after the client's timeout.
        until(lambda: caplog.text.count("cannot receive messages; retrying: HUB-1102") >= 5)

        file.write_text(server.token)
        assert sender.call("GET", f"/messages/{sent}?wait=20")["status"] == "delivered"
        assert sender.request("worker", "ping", None) == "pong"


def test_heartbeats_recover_after_a_late_renewal(server, file, caplog):
    operator = server.client("operator")
    file.write_text(server.token)

    with Hub("alive", url=server.url) as hub, socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/hub"
        registered = hub.register(url, health_check={"kind": "ttl", "interval_s": 1})
        file.write_text("refused")
        until(lambda: "a heartbeat failed: HUB-1102" in caplog.text)
        operator.call("DELETE", f"/services/alive/instances/{registered['service']['instances'][0]['id']}")

        file.write_text(server.token)
        until(lambda: operator.call("GET", "/services/alive")["instances"])


def test_the_fixture_ignores_an_inherited_file(request):
    with Hub("early") as early:
        server = request.getfixturevalue("hub_server")
        early.register(delivery={"mode": "pull"})
    with Hub("late") as late:
        late.send("early", "t", 1)

    assert "early" in server.run("services", "list")
