"""A client without an address and a token finds the `dev` of its user, and gives its token to no other."""

import os
import signal
import socket
from contextlib import contextmanager

import pytest

from message_hub.testing import HubServer
from support import PROJECT, Process, program, run, until

every_sdk = pytest.mark.parametrize("language", ["python", "node", "go"])


@pytest.fixture(autouse=True)
def folder(monkeypatch, tmp_path):
    """Where `dev` keeps its files, for a user who has configured nothing."""
    for name in list(os.environ):
        if name.startswith("MESSAGE_HUB_") or name.lower() == "no_proxy":
            monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return tmp_path / "message-hub"


@contextmanager
def dev(folder, nodes=1):
    command = ["message-hub", "dev", "--no-demo", f"--nodes={nodes}", "--port=0", "--data=data"]
    env = {name: os.environ[name] for name in ("PATH", "XDG_CONFIG_HOME")}
    with Process(command, folder, env) as process:
        process.url, process.port = process.expect(r"MESSAGE_HUB_URL=(http://[\d.]+:(\d+))").groups()
        yield process


def listen(port):
    """Waits until the port is free."""

    def bind():
        try:
            return socket.create_server(("127.0.0.1", int(port)))
        except OSError:
            return None

    listener = until(bind)
    listener.settimeout(120)
    return listener


@every_sdk
def test_a_client_finds_dev_and_calls_it_without_a_proxy(language, tmp_path):
    with dev(tmp_path), listen(0) as proxy:
        url = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        with program("whoami", language, tmp_path, http_proxy=url, HTTP_PROXY=url) as client:
            client.expect("subject: operator")


@every_sdk
@pytest.mark.parametrize("variable", ["URL", "CONTEXT", "TOKEN", "TOKEN_FILE"])
def test_a_configured_client_does_not_use_dev(language, variable, tmp_path):
    (tmp_path / "own").write_text("own")
    with dev(tmp_path) as hub:
        env = {f"MESSAGE_HUB_{variable}": hub.url if variable == "URL" else "own"}
        with program("whoami", language, tmp_path, **env) as client:
            assert client.expect("(subject|failed):")[1] == "failed"


@every_sdk
def test_a_program_on_the_port_of_a_killed_dev_gets_no_token(language, tmp_path):
    with dev(tmp_path) as hub, program("whoami", language, tmp_path) as client:
        client.expect("subject: operator")

        # Not waited for, so its process id still exists.
        os.killpg(hub.pid, signal.SIGKILL)
        client.expect(r"dev\.json was ignored")

        with listen(hub.port) as listener, listener.accept()[0] as connection:
            request = connection.recv(65536).lower()

    assert request.startswith(b"get /api/v1/session")
    assert b"authorization" not in request


@every_sdk
def test_with_a_stale_file_a_client_calls_the_default_address_and_names_the_file(language, folder, tmp_path):
    with dev(tmp_path) as hub:
        pass

    with program("whoami", language, tmp_path) as client:
        client.expect(rf"{folder}/dev\.json was ignored")
    assert hub.url not in client.output()


@pytest.mark.extended
@every_sdk
def test_a_client_is_not_refused_while_dev_restarts(language, tmp_path):
    # Three nodes listen for a while before their cluster is ready.
    with dev(tmp_path, nodes=3) as first, program("whoami", language, tmp_path) as client:
        client.expect("subject: operator")
        first.terminate()
        assert first.wait(60) == 0
        client.expect("failed:")

        with dev(tmp_path, nodes=3):
            successes = client.output().count("subject:")
            until(lambda: client.output().count("subject:") > successes)

    assert "HUB-11" not in client.output()


def test_no_client_finds_a_test_server(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    script = """
        import { readdirSync } from "node:fs";
        import { HubServer } from "message-hub/testing";
        const server = await HubServer.start();
        console.log(readdirSync(process.env.HOME).length);
        await server.close();
    """

    with HubServer():
        assert not list(tmp_path.iterdir())
    assert run("node", "--input-type=module", "--eval", script, cwd=PROJECT) == "0"
