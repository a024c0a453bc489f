"""Accounts of what the hub has accepted, and of what has arrived."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from namespace import eventually
from release import NAME, Release

BACKLOG = 10


class Ledger:
    """Runs `ledger.sh` in a pod, which calls the hub through its Service as any client does."""

    def __init__(self, hub: Release) -> None:
        self.shell = hub.shell
        hub.call("services register ledger --mode pull")

        env = {"MESSAGE_HUB_URL": f"http://{NAME}:8200", "MESSAGE_HUB_TOKEN": hub.token("ledger")}
        script = Path(__file__).with_suffix(".sh").read_text()
        # Clients are upgraded after the nodes, so it has the version that these run now.
        image = hub.shell(f"kubectl get pod {NAME}-0 -o jsonpath='{{.spec.containers[0].image}}'").strip()
        hub.namespace.start_pod("ledger", 65532, env, {"image": image, "command": ["sh", "-c", script]})

    def entries(self, event: str) -> set[str]:
        lines = (line.partition(" ") for line in self.shell("kubectl logs ledger").splitlines())
        return {detail for found, _, detail in lines if found == event}

    def await_traffic(self) -> None:
        accepted, registered = self.entries("accepted"), self.entries("registered")
        eventually("a send succeeds", lambda: self.entries("accepted") > accepted)
        eventually("a registration succeeds", lambda: self.entries("registered") > registered)

    def close(self) -> list[str]:
        """Waits until every accepted message has arrived; returns the calls that failed."""
        self.shell("kubectl exec ledger -- touch /data/stop")
        eventually("the calls end", lambda: self.entries("stopped") == {"accepted", "registered"})

        accepted = self.entries("accepted")
        eventually("every accepted message arrives", lambda: self.entries("received") >= accepted)

        failures = sorted(self.entries("failed"))
        print(f"ledger: {len(accepted)} messages arrived, {len(failures)} calls failed", *failures, sep="\n")
        self.shell("kubectl delete pod ledger")
        return failures


@contextmanager
def backlog_survives(hub: Release) -> Iterator[None]:
    """Messages wait for their consumer throughout the block, and must all arrive after it."""
    hub.call("services register backlog --mode pull")
    for number in range(BACKLOG):
        hub.call(f"messages send --target backlog --type entry --content {number}")

    yield

    received: set[int] = set()

    def has_all() -> bool:
        received.update(message["content"] for message in hub.rows("messages receive backlog --max 100"))
        return received == set(range(BACKLOG))

    eventually("the backlog arrives", has_all)


@contextmanager
def under_ledger(hub: Release, outage: bool = False) -> Iterator[Ledger]:
    """No message may be lost in the block, and no call may fail unless an `outage` is allowed."""
    with backlog_survives(hub):
        ledger = Ledger(hub)
        ledger.await_traffic()

        yield ledger

        ledger.await_traffic()
        failures = ledger.close()

    assert outage or not failures, "\n".join(["calls failed:", *failures])
