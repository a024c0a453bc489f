"""What the tests share: a browser, and two loaded clusters, with and without servers for their messages."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from playwright.sync_api import Browser, expect

from backends import servers
from console import chromium
from hub import CALM, ROOT, Node, Sender, Service, cluster, command, load, nowhere, until
from prometheus import Prometheus, watching

# A busy machine shows a change late.
expect.set_options(timeout=30_000)


@dataclass
class Scene:
    """A cluster under load, and the Prometheus that watches it."""

    nodes: list[Node]
    prometheus: Prometheus


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leaves out the long tests, unless they are asked for, and runs those with a loaded cluster last."""
    if os.environ.get("HUB_LONG") != "1":
        items[:] = [item for item in items if item.get_closest_marker("long") is None]
    # Its load lasts until the session ends, and would slow down every test after it.
    items.sort(key=lambda item: "embedded" in getattr(item, "fixturenames", ()))


def scene(stack: ExitStack, factory: pytest.TempPathFactory, name: str, environment: dict[str, str]) -> Scene:
    """Starts a cluster with services that work, that reject and that are gone."""
    folder = factory.mktemp(name)
    authority = str(ROOT / "cli/tests/fixtures/tls/authority.pem")
    environment = {
        "MESSAGE_HUB_DELIVERY__CA_FILE": authority,
        # So that probes are seen, too.
        "CIRCUIT_BREAKER_TIMEOUT": "1s",
        "MESSAGE_HUB_LIMITS__CALLER_PER_SECOND": "10000",
        **CALM,
        **environment,
    }
    nodes = stack.enter_context(cluster(folder, [environment] * 3))
    works = Service()
    rejects = Service(lambda _path: 400)
    register(nodes[0], {"story": works, "character": works, "billing": rejects})
    command(nodes[0], "services", "register", "search", f"http://{nowhere()}")
    begin = ("transactions", "begin", "--one-shot", "--participant", "story", "--participant", "character")
    command(nodes[0], *begin)
    use_patterns(nodes)
    command(nodes[0], "services", "register", "unpolled", "--mode", "pull")
    assert Sender(nodes[0]).send("unpolled") == 202
    tick = ("--every", "1s", "--sender", "story", "--target", "character", "--type", "tick")
    command(nodes[0], "schedules", "set", "tick", *tick)
    stack.enter_context(load(nodes, ["story", "character", "story", "billing", "search", "mistyped"]))
    prometheus = stack.enter_context(watching(folder / "prometheus", nodes))
    for shown in ("rate(hub_service_attempts_total[10s]) > 0", "hub_service_dead_letters > 0"):
        until(f"there is {shown}", lambda shown=shown: bool(prometheus.query(shown)))  # type: ignore[misc]
    return Scene(nodes, prometheus)


def use_patterns(nodes: list[Node]) -> None:
    """Publishes, pulls, retries a key, and waits for a reply, at each node."""
    command(nodes[0], "services", "register", "mailer", "--mode", "pull")
    command(nodes[0], "topics", "create", "events")
    command(nodes[0], "topics", "subscribe", "events", "mailer")
    send = ("messages", "send", "--sender", "story", "--type", "tested", "--content", "1")
    for node in nodes:
        command(node, *send, "--topic", "events", "--ordering-key", node.rest)
        received = command(node, "messages", "receive", "mailer", "--wait", "1m", "--output", "json")
        (message,) = json.loads(received)["messages"]
        command(node, "messages", "nack", message["id"], "--attempt", "1", "--delay", "1h")
        command(node, "messages", "ack", message["id"])
        command(node, *send, "--target", "character", "--wait", "1m")


def stuck_saga(node: Node, content: object = 1) -> str:
    """Starts a saga whose service rejects the compensation, too. Returns its id once it is stuck."""
    register(node, {"cards": Service(lambda _path: 422)})
    step = {
        "name": "pay",
        "target_service": "cards",
        "action": {"message_type": "charge", "content": content},
        "compensation": {"message_type": "refund", "content": content},
    }
    file = node.data.parent / "saga.json"
    file.write_text(json.dumps({"sender_service": "shop", "steps": [step]}))
    saga = str(json.loads(command(node, "sagas", "start", "-f", str(file), "--output", "json"))["id"])
    show = ("sagas", "get", saga, "--output", "json")
    until("the saga is stuck", lambda: json.loads(command(node, *show))["status"] == "stuck")
    return saga


def register(node: Node, services: dict[str, Service]) -> None:
    """Makes services known."""
    for name, service in services.items():
        command(node, "services", "register", name, service.url)


@pytest.fixture(scope="module")
def launched() -> Iterator[Browser]:
    with chromium() as found:
        yield found


@pytest.fixture
def browser(launched: Browser) -> Iterator[Browser]:
    """The browser. Its windows are closed after the test, because an open page keeps loading changes."""
    yield launched
    for context in launched.contexts:
        context.close()


@pytest.fixture(scope="session")
def embedded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """A cluster that keeps its messages itself."""
    with ExitStack() as stack:
        yield scene(stack, tmp_path_factory, "embedded", {})


@pytest.fixture(scope="session")
def production(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """A cluster with PostgreSQL, RabbitMQ and Redis."""
    with ExitStack() as stack:
        environment = stack.enter_context(servers())
        yield scene(stack, tmp_path_factory, "production", environment)
