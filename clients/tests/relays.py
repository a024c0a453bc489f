"""Outbox tables, relays and their proxies, for the tests of `message-hub relay`."""

import json
import os
import sqlite3
import threading
from contextlib import contextmanager

import pytest

from message_hub import Hub
from support import Process, http, http_server, run, until

IS_LONG = os.environ.get("HUB_LONG") == "1"
LISTEN = "--listen=127.0.0.1:0"
REPORTS = "/api/v1/relay-reports"
only_postgres = pytest.mark.parametrize("database", ["postgres"], indirect=True)
only_sqlite = pytest.mark.parametrize("database", ["sqlite"], indirect=True)


class Relay(Process):
    def get(self, path):
        return http.get(self.expect(r"listening on (\S+)\n")[1] + path)

    def is_ready(self):
        return self.get("/readyz").is_success


class Outbox:
    def __init__(self, db, url, folder):
        self.db, self.url, self.folder = db, url, folder
        self.is_sqlite = isinstance(db, sqlite3.Connection)

        schema = run("message-hub", "relay", "--database", self.url, "--print-schema")
        (self.db.executescript if self.is_sqlite else self.db.execute)(schema)

    def execute(self, sql, *values):
        return self.db.execute(sql if self.is_sqlite else sql.replace("?", "%s"), values)

    def insert(self, *messages):
        values = ",".join(["(?)"] * len(messages))
        self.execute(f"INSERT INTO hub_outgoing (message) VALUES {values}", *messages)

    def set_created_at(self, row, time):
        self.execute("UPDATE hub_outgoing SET created_at = ? WHERE id = ?", time.isoformat(), row)

    def column(self, name):
        return [value for (value,) in self.execute(f"SELECT {name} FROM hub_outgoing ORDER BY id")]

    def wait_for(self, *statuses):
        until(lambda: tuple(self.column("status")) == statuses)

    def relay(self, env, *options, program="message-hub", sender="shop"):
        command = [program, "relay", *([f"--sender={sender}"] if sender else []), *options]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("MESSAGE_HUB_")}
        return Relay(command, self.folder, inherited | {"MESSAGE_HUB_RELAY_DATABASE": self.url} | env)


def message(target, content, key=None, **fields):
    body = {"target_service": target.service, "message_type": "t", "content": content, "ordering_key": key}
    return json.dumps(body | fields)


def drain(target):
    """Receives and acks all that waits."""
    received = []
    path = f"/services/{target.service}"
    while messages := target.call("POST", f"{path}/receive", {"max": 100})["messages"]:
        target.call("POST", "/messages/ack", {"ids": [one["id"] for one in messages]})
        received += messages
    return received


def contents(target):
    return [one["content"] for one in drain(target)]


@contextmanager
def node(folder, *settings, port=0):
    """A hub with settings of its own. Yields its process, with `env` and `client`."""
    endpoints = folder / "hub/endpoints.json"
    endpoints.unlink(missing_ok=True)
    command = ["message-hub", "serve", "--data=hub", "--no-auth", f"--rest=127.0.0.1:{port}"]
    command += ["--raft=127.0.0.1:0", "--set=messages.min_free_percent=0"]
    command += [f"--set={setting}" for setting in settings]

    with Process(command, folder, {"PATH": os.environ["PATH"]}) as process:
        until(endpoints.exists)
        url = json.loads(endpoints.read_text())["rest_url"].rstrip("/")
        until(lambda: http.get(f"{url}/readyz").is_success)
        process.url, process.env = url, {"MESSAGE_HUB_URL": url}
        process.client = lambda name: Hub(name, url=url, token="")
        yield process


def token(server, service, ttl="1h"):
    options = [f"--service={service}", "--scope=messages:send", f"--ttl={ttl}"]
    return server.run("token", "--secret-key-file", server.folder / "data/secret.key", *options).strip()


def rows_in(path, body):
    """The messages of a relay's request. A report or a probe has none."""
    return json.loads(body)["messages"] if path.endswith("/messages/batch") else []


class Proxy:
    """Forwards to the hub. A request for which `hangs(path, body)` is true gets no response."""

    def __init__(self, server, hangs):
        self.server, self.hangs = server, hangs
        self.unanswered = []
        self.responses = []
        self.changed = threading.Condition()

    def handle(self, path, headers, body):
        response = http.post(self.server.url + path, headers=headers, content=body)
        with self.changed:
            if self.hangs and self.hangs(path, body):
                self.unanswered.append((path, body))
                self.changed.wait()
                return None

        self.responses.append(response)
        return response

    def unanswered_batches(self):
        return [rows_in(path, body) for path, body in self.unanswered if path != REPORTS]

    def cut_off(self):
        self.hangs = lambda path, body: True

    def reconnect(self):
        """Closes the connections that hang, and responds again."""
        with self.changed:
            self.hangs = None
            self.unanswered = []
            self.changed.notify_all()


@contextmanager
def proxy_to(server, hangs=None):
    """Yields a `Proxy`, with `url` and `env`."""
    proxy = Proxy(server, hangs)
    with http_server(proxy.handle) as proxy.url:
        proxy.env = server.env | {"MESSAGE_HUB_URL": proxy.url}
        try:
            yield proxy
        finally:
            proxy.reconnect()


def assert_rows_pass(outbox, target):
    """Takes two rounds, because the second reads what the first has written."""
    for content in ["first", "second"]:
        outbox.insert(message(target, content, "free"))
        received = until(lambda: contents(target))
        assert received == [content], received


def assert_odd_rows_wait_alone(server, outbox, target):
    """Each row, whose content is its id, arrives once or is refused. Later rows pass."""
    rows = outbox.column("id")
    with outbox.relay(server.env, LISTEN) as relay:
        until(lambda: set(outbox.column("status")) <= {"refused"})
        refused = outbox.column("id")
        received = contents(target)
        assert sorted(received + refused) == rows, f"received {received}, refused {refused}"
        assert_rows_pass(outbox, target)
        assert relay.is_ready()

        for row in refused:
            relay.expect(rf"\brow {row}\b")
