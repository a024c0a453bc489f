"""Starts a cluster for the measurements that need wrk or a proxy."""

import secrets
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from .generators import Load, wrk
from .link import Link
from .processes import background, http, new_address, run, wait_for_url, wait_until
from .receiver import Receiver

# `message-hub bench` sends under this name, so one token serves both generators.
SERVICE = "bench"
SCOPES = (
    "messages:send,messages:read,messages:admin,services:register,services:read,"
    "topics:manage,topics:subscribe,transactions,cluster:admin"
)
SETTINGS = {
    "SECRET_KEY": secrets.token_hex(32),
    "ALLOWED_TARGETS": "127.0.0.0/8",
    "MESSAGE_HUB_MESSAGES__BACKLOG_LIMIT": "1000000000",
    "MESSAGE_HUB_MESSAGES__BACKLOG_BYTES": "0",
}


def message(content: object) -> dict[str, object]:
    return {"sender_service": SERVICE, "target_service": SERVICE, "message_type": "order", "content": content}


@dataclass
class Hub:
    url: str
    token: str
    folder: Path
    pids: list[int]

    def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}"}
        response = http.request(method, f"{self.url}/api/v1/{path}", json=body, headers=headers)
        return response.raise_for_status().json()

    def load(self, contents: Sequence[object], seconds: int) -> Load:
        return wrk(f"{self.url}/api/v1/messages", map(message, contents), seconds, self.token)

    def is_formed(self) -> bool:
        groups = self.call("GET", "cluster")["groups"].values()
        return all(group["leader"] and len(group["voters"]) == len(self.pids) for group in groups)

    def leads(self) -> bool:
        cluster = self.call("GET", "cluster")
        group = cluster["groups"].get("messages") or cluster["groups"]["control"]
        return bool(group["leader"] == cluster["node_id"])


@contextmanager
def start_hub(
    program: Path,
    nodes: int,
    receiver: Receiver | None,
    link: Link | None = None,
    database_url: str | None = None,
) -> Iterator[Hub]:
    """Yields the leader of nodes that reach each other through `link`. With no receiver, SERVICE pulls."""
    settings = SETTINGS | ({"DATABASE_URL": database_url} if database_url else {})
    token = run(program, "token", "--service", SERVICE, "--scope", SCOPES, **SETTINGS).strip()
    with TemporaryDirectory(prefix="figures-") as folder, ExitStack() as stack:
        urls, pids = [], []
        join: list[str] = []
        for node in range(nodes):
            rest, raft = new_address(), new_address()
            advertised = stack.enter_context(link.proxy(raft)) if link else raft
            flags = ["--rest", rest, "--raft", raft, "--raft-advertise", advertised, *join]
            process = background(program, "serve", "--data", f"{folder}/{node}", *flags, **settings)
            pids.append(stack.enter_context(process))
            urls.append(f"http://{rest}")
            wait_for_url(f"http://{rest}/readyz")
            join = join or ["--join", advertised]

        members = [Hub(url, token, Path(folder), pids) for url in urls]
        wait_until("all nodes vote", members[0].is_formed)
        leader = next(filter(Hub.leads, members))
        delivery = {"url": receiver.url} if receiver else {"delivery": {"mode": "pull"}}
        leader.call("POST", "services/register", {"name": SERVICE, **delivery})
        yield leader
