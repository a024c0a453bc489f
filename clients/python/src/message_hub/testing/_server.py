"""Runs the real hub for tests."""

import os
import re
import shutil
import subprocess
import sysconfig
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from uuid import UUID

from typing_extensions import Self

from .._calls import SAGA_ACTIVE, path, require_saga, saga_page
from .._client import Hub
from .._django_connections import without_persistent_connections
from .._errors import NO_MESSAGE, HubError
from .._receiver import Receiver
from ..types import SagaItem, SagaView
from ._failures import POLL_INTERVAL, Failures, WatchingTransport
from ._relay import Relay

_START_TIMEOUT = 60


class HubServer:
    """An empty hub on free ports. `token` has every scope, and can act as any service.

    The program is MESSAGE_HUB_BIN, that of the package `message-hub-server`, or `message-hub` on the PATH.
    """

    def __init__(self, nodes: int = 1) -> None:
        self._program = _find_program()
        self._relays: list[Relay] = []
        self._failures = Failures()
        self._announced_sagas: set[str] = set()
        with ExitStack() as cleanup:
            cleanup.enter_context(without_persistent_connections())
            self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="message-hub-")))
            log = self.folder / "dev.log"
            command = [self._program, "dev", "--no-demo", "--port=0", f"--nodes={nodes}", "--data=data"]
            with log.open("w") as output:
                # No environment: the application's DATABASE_URL or SECRET_KEY is not meant for the hub.
                # Without HOME, `dev` also writes no file by which other clients would find it.
                process = subprocess.Popen(command, stdout=output, stderr=output, cwd=self.folder, env={})
            cleanup.callback(process.wait)
            cleanup.callback(process.terminate)
            self.url, self.token = _wait_for_start(process, log)
            self._operator = cleanup.enter_context(Hub("operator", url=self.url, token=self.token))
            self._cleanup = cleanup.pop_all()

    @property
    def env(self) -> dict[str, str]:
        """The environment variables that point a client at this hub."""
        return {"MESSAGE_HUB_URL": self.url, "MESSAGE_HUB_TOKEN": self.token}

    def client(self, service: str) -> Hub:
        """A client that is closed with the hub."""
        client = Hub(service, url=self.url, token=self.token)
        client._transport = WatchingTransport(client._config, self._failures)
        return self._cleanup.enter_context(client)

    def consume(self, service: str, receiver: Receiver, *, raise_errors: bool = False) -> None:
        """Consumes the messages of a pull service in the background, until the hub is closed.

        With `raise_errors`, a handler's exception other than `Retry`, `Snooze` and `Reject` is raised in the
        test: by `wait_until_idle`, by a client that waits, or else by `close`. So is the error for a message
        that the hub retries because the receiver cannot read it.
        """
        if raise_errors:
            self._watch(receiver)

        stop = threading.Event()
        client = self.client(service)
        consumer = self._cleanup.enter_context(ThreadPoolExecutor(1)).submit(
            client.consume, receiver, stop=stop
        )
        self._cleanup.callback(consumer.result)
        self._cleanup.callback(stop.set)

    def relay(self, database_url: str | os.PathLike[str], *, sender: str = "test") -> None:
        """Sends the rows of a database's `hub_outgoing` as `sender`, until the hub is closed."""
        log = self.folder / f"relay-{len(self._relays)}.log"
        relay = Relay(self._program, os.fspath(database_url), sender, self.env, log)
        self._relays.append(relay)
        self._cleanup.callback(relay.close)

    def run(self, *arguments: str | os.PathLike[str]) -> str:
        """Runs a command against this hub, such as `run("apply", "-f", "hub.yaml")`. Returns its output."""
        done = subprocess.run(
            [self._program, *arguments], env=os.environ | self.env, capture_output=True, text=True
        )
        if done.returncode != 0:
            raise RuntimeError(f"message-hub exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def signal_saga(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        value: object = None,
        reject: str | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Like `Hub.signal_saga`, but first waits until the relays have sent their rows and the saga exists.

        `sender` is needed only if several services use the same `key`.
        """
        saga_id = self._find_saga(key, id, sender, timeout)
        return self._operator.signal_saga(step, id=saga_id, value=value, reject=reject)

    def abort_saga(
        self,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Like `Hub.abort_saga`. It finds the saga as `signal_saga` does."""
        return self._operator.abort_saga(id=self._find_saga(key, id, sender, timeout))

    def expire_wait(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Waits until a saga waits at `step`, and then ends that wait as its timeout would."""
        saga_id = self._find_saga(key, id, sender, timeout)
        for _ in self._polls(timeout):
            saga = self._operator.call("GET", path("sagas", saga_id))
            found = next((one for one in saga["steps"] if one["name"] == step and one.get("wait")), None)
            if found is None:
                raise ValueError(f"the saga {saga_id} has no step {step} that waits")

            # If the saga has gone past the wait, the hub's refusal says so.
            if found["status"] not in ("pending", "running") or saga["status"] != "running":
                expired: SagaView = self._operator.call(
                    "POST", path("sagas", saga_id, "expire"), {"step": step}
                )
                return expired
        raise TimeoutError(f"the saga {saga_id} has not begun to wait at the step {step}")

    def wait_until_idle(self, timeout: float = 30) -> None:
        """Waits until no saga runs, and no relay, service or topic has an open message, except held ones.

        A saga that waits for a signal does not count as running.
        """
        deadline = time.monotonic() + timeout
        previous = None
        while True:
            unsent = self._unsent()
            sagas = [
                saga["id"]
                for status in SAGA_ACTIVE
                for saga in self._sagas(status=status)
                if not saga.get("waiting_until")
            ]
            sagas = sagas or self._unannounced_sagas()
            backlogs = self._backlogs()
            open_messages = {name: depth for name, (depth, _) in backlogs.items() if depth}
            if open_messages:
                self._failures.check_unhandled(self._status)
            self._failures.raise_first()

            # A handler may send to a service that was read already, so only two equal readings count.
            if not open_messages and not sagas and not unsent and backlogs == previous:
                return
            if time.monotonic() > deadline:
                raise TimeoutError(f"messages or sagas are still open: {open_messages or sagas or unsent}")
            previous = backlogs
            time.sleep(POLL_INTERVAL)

    def _polls(self, timeout: float) -> Iterator[None]:
        deadline = time.monotonic() + timeout
        while True:
            self._failures.raise_first()
            yield
            if time.monotonic() > deadline:
                return
            time.sleep(POLL_INTERVAL)

    def _unsent(self) -> list[str]:
        return [reason for relay in self._relays if (reason := relay.unsent())]

    def _sagas(self, **filters: str | None) -> list[SagaItem]:
        sagas: list[SagaItem] = []
        cursor = None
        while True:
            page = self._operator._transport.run(saga_page(filters, cursor))
            sagas += page["items"]
            if not (cursor := page.get("next_cursor")):
                return sagas

    def _find_saga(
        self, key: str | None, saga_id: str | UUID | None, sender: str | None, timeout: float
    ) -> str:
        require_saga(key, saga_id)
        for _ in self._polls(timeout):
            # A row may start the key's next saga, or be a signal that the test has sent before.
            if unsent := self._unsent():
                continue
            if saga_id is not None:
                return str(saga_id)

            sagas = self._sagas(key=key, sender_service=sender)
            if len({saga.get("sender_service") for saga in sagas}) > 1:
                raise ValueError(f"several services have a saga with the key {key}: pass `sender`")
            if sagas:
                return sagas[0]["id"]
        raise TimeoutError(f"a row is not sent: {unsent}" if unsent else f"no saga has the key {key}")

    def _watch(self, receiver: Receiver) -> None:
        receiver._handlers.observers.append(self._failures.observe)
        self._cleanup.callback(receiver._handlers.observers.remove, self._failures.observe)

    def _unannounced_sagas(self) -> list[str]:
        """The hub stores the message of `on_end` a moment after its saga has ended."""
        ended = {saga["id"] for saga in self._operator.call("GET", "/sagas?status=ended&limit=1000")["items"]}
        self._announced_sagas.update(filter(self._is_announced, ended - self._announced_sagas))
        return sorted(ended - self._announced_sagas)

    def _is_announced(self, saga_id: str) -> bool:
        saga = self._operator.call("GET", f"/sagas/{saga_id}")
        if not saga.get("end_message_id") or saga.get("erased_at"):
            return True

        try:
            self._status(saga["end_message_id"])
        except HubError as error:
            if error.code != NO_MESSAGE:
                raise
            return False
        return True

    def _status(self, message_id: str) -> str:
        return str(self._operator.call("GET", f"/messages/{message_id}")["status"])

    def _backlogs(self) -> dict[str, tuple[int, int]]:
        services = self._operator.call("GET", "/services?limit=1000")["items"]
        backlogs = [
            self._operator.call("GET", f"/services/{service['name']}/backlog") for service in services
        ]
        return {backlog["service"]: (backlog["depth"], backlog["accepted_total"]) for backlog in backlogs}

    def close(self) -> None:
        """Stops the hub, and deletes its data."""
        self._cleanup.close()
        self._failures.raise_first()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _find_program() -> str:
    folders = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    program = os.environ.get("MESSAGE_HUB_BIN") or shutil.which("message-hub", path=folders)
    if not program:
        raise FileNotFoundError("no program message-hub: install message-hub-server, or set MESSAGE_HUB_BIN")
    return str(Path(program).absolute())


def _wait_for_start(process: subprocess.Popen[bytes], log: Path) -> tuple[str, str]:
    deadline = time.monotonic() + _START_TIMEOUT
    while True:
        has_failed = process.poll() is not None or time.monotonic() > deadline
        output = log.read_text("utf-8", errors="replace")
        if found := re.search(r"MESSAGE_HUB_URL=(\S+)\n.*MESSAGE_HUB_TOKEN=(\S+)\n", output):
            return found[1], found[2]
        if has_failed:
            raise RuntimeError(f"the hub did not start:\n{output}")
        time.sleep(POLL_INTERVAL)
