"""Starts a cluster of Restate."""

import json
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from .generators import Load, wrk
from .processes import HOST, background, http, new_address, wait_until
from .receiver import Receiver


@dataclass
class Restate:
    handler_url: str
    pids: list[int]

    def load(self, contents: Sequence[object], seconds: int) -> Load:
        return wrk(f"{self.handler_url}/send", contents, seconds)


@contextmanager
def start_restate(program: Path, nodes: int, receiver: Receiver) -> Iterator[Restate]:
    peers, ingresses, admins = ([new_address() for _ in range(nodes)] for _ in range(3))
    with TemporaryDirectory(prefix="figures-") as folder, ExitStack() as stack:
        pids = []
        for node in range(nodes):
            settings = {
                "node-name": f"n{node}",
                "base-dir": folder,
                "disable-telemetry": True,
                "log-filter": "warn",
                "listen-mode": "tcp",
                "bind-ip": HOST,
                "advertised-host": HOST,
                "bind-address": peers[node],
                "advertised-address": f"http://{peers[node]}",
                "auto-provision": node == 0,
                "default-replication": min(nodes, 2),
                "default-num-partitions": 2,
                "metadata-client.addresses": [f"http://{peer}" for peer in peers],
                "ingress.bind-address": ingresses[node],
                "admin.bind-address": admins[node],
            }
            file = Path(folder, f"{node}.toml")
            file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))
            pids.append(stack.enter_context(background(program, "--no-logo", "-c", file, DO_NOT_TRACK="1")))

        deployments, handler = f"http://{admins[0]}/deployments", f"http://{ingresses[0]}/Sink/take"
        wait_until("Restate is up", lambda: http.post(deployments, json={"uri": receiver.url}).is_success)
        wait_until("Restate completes a call", lambda: http.post(handler, json={}).is_success)
        yield Restate(handler, pids)
