"""Runs the services of `programs/shop`, each with its own database, their relays and a payment provider."""

import json
import os
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from random import Random
from typing import Any

import httpx
import psycopg

from message_hub import Hub, HubError
from message_hub.types import SagaStepView, SagaView
from support import PROJECT, SECRET, Process, create_database, http, http_server, kill, run, until

COMMANDS = {
    "orders": [sys.executable, PROJECT / "programs/shop/orders.py"],
    "payments": [sys.executable, PROJECT / "programs/shop/payments.py"],
    "shipping": ["node", PROJECT / "programs/shop/shipping.mjs"],
}
# No constraint on `order_id`, so that work which is done twice shows as two rows.
TABLES = {
    "orders": "orders (id INT PRIMARY KEY, status TEXT, parcel INT, reason TEXT);"
    " CREATE TABLE requests (id TEXT PRIMARY KEY)",
    "payments": "ledger (id SERIAL PRIMARY KEY, order_id INT, kind TEXT, amount INT, payment TEXT,"
    " UNIQUE (payment, kind))",
    "shipping": "parcels (id SERIAL PRIMARY KEY, order_id INT, payment TEXT)",
}
SENDERS = ["orders", "payments"]
# Short waits keep the test fast, and many retries let a slow machine take minutes for a deploy.
RETRY = {"cap_ms": 3000, "max_retries": 100}


@dataclass
class Order:
    id: int
    price: int
    # The reason for which the business must refuse it.
    refusal: str | None
    is_express: bool


@dataclass
class Payment:
    id: str
    saga_id: str
    order_id: int
    amount: int
    request_id: str
    status: str = "open"
    # How many webhooks the shop has acknowledged.
    webhooks: int = 0
    # Whether a compensation has asked for it while there was nothing to refund.
    was_found_unpaid: bool = False


class Provider:
    """A payment provider. It keeps the first response to each idempotency key, even a refusal."""

    def __init__(self, send_webhook: Callable[[dict[str, Any]], None]) -> None:
        self.payments: list[Payment] = []
        # Entries of (payment, kind, amount). Only its idempotency key keeps a refund from being paid twice.
        self.ledger: list[tuple[str, str, int]] = []
        self._send_webhook = send_webhook
        self._responses: dict[str, int] = {}
        self._held: set[tuple[str, str]] = set()
        self._changed = threading.Condition()

    def handle(self, path: str, headers: dict[str, str], body: bytes) -> httpx.Response | int:
        fields = json.loads(body)
        with self._changed:
            if path == "/payments/search":
                found = self._find(fields["saga_id"])
                for payment in found:
                    payment.was_found_unpaid |= payment.status == "open"
                return httpx.Response(200, json=[vars(payment) for payment in found])

            key = headers["idempotency-key"]
            if key not in self._responses:
                self._responses[key] = {"/payments": self._open, "/refunds": self._refund}[path](fields)

            calls = {(path, payment.request_id) for payment in self._find(fields["saga_id"])}
            self._changed.wait_for(lambda: not calls & self._held)
            return self._responses[key]

    def _find(self, saga_id: str) -> list[Payment]:
        return [payment for payment in self.payments if payment.saga_id == saga_id]

    def _open(self, fields: dict[str, Any]) -> int:
        self.payments.append(Payment(id=f"pay_{len(self.payments) + 1}", **fields))
        return 201

    def _refund(self, fields: dict[str, Any]) -> int:
        [payment] = self._find(fields["saga_id"])
        if payment.status != "confirmed":
            return 409
        self.ledger.append((payment.id, "refund", payment.amount))
        return 201

    @contextmanager
    def holding(self, path: str, request_id: str) -> Iterator[None]:
        """Calls for one checkout take effect, but get their response only when the block ends."""
        with self._changed:
            self._held.add((path, request_id))
        try:
            yield
        finally:
            with self._changed:
                self._held.remove((path, request_id))
                self._changed.notify_all()

    def confirm(self, payment: Payment) -> None:
        with self._changed:
            payment.status = "confirmed"
            self.ledger.append((payment.id, "charge", payment.amount))

    def notify(self, payment: Payment) -> None:
        """Repeats the webhook until the shop has acknowledged it."""
        self._send_webhook(vars(payment).copy())
        with self._changed:
            payment.webhooks += 1

    def has_refunded(self, payment: Payment) -> bool:
        return (payment.id, "refund", payment.amount) in self.ledger


class Shop(ExitStack):
    """`modes` has the delivery mode of each service."""

    def __init__(self, server, folder, modes):
        super().__init__()
        self.server = server
        self.folder = folder
        self.modes = modes
        self.commands = dict(COMMANDS)
        # Its calls outlast the restart of a node.
        self.hub = self.enter_context(Hub("operator", url=server.url, token=server.token, timeout=120))
        self.provider = Provider(lambda payment: self.post("payments", "/webhook", payment))
        self.orders = []
        self.customers = []
        self.kills = Counter()
        self.relays = {}
        # The running processes of each service, oldest first.
        self.workers = {service: [] for service in COMMANDS}
        self._database_urls = {}
        self._databases = {}

    def open(self, postgres):
        self._provider_url = self.enter_context(http_server(self.provider.handle))
        sdk_tables = run(sys.executable, "-m", "message_hub.schema", "postgresql")
        for service, table in TABLES.items():
            url = self._database_urls[service] = create_database(postgres)
            database = self._databases[service] = self.enter_context(psycopg.connect(url, autocommit=True))
            database.execute(sdk_tables)
            database.execute(f"CREATE TABLE {table}")
            if self.modes[service] == "pull":
                self._register(service)
            self.start(service, "stable")
        for service in SENDERS:
            self.start_relay(service)

    def start(self, service, release):
        """Starts a worker beside those that the service has."""
        mode = self.modes[service]
        env = {"RELEASE": release, "MODE": mode, "POSTGRES": self._database_urls[service], "SECRET": SECRET}
        env["PROVIDER"] = self._provider_url
        worker = self.enter_context(
            Process(self.commands[service], self.folder, os.environ | self.server.env | env)
        )
        worker.release = release
        worker.url = worker.expect(r"running on (\S+)\s|consuming")[1]
        self.workers[service].append(worker)
        if mode == "push":
            self._register(service, instances=[{"id": str(worker.pid), "url": f"{worker.url}/hub"}])
        return worker

    def _register(self, service, **fields):
        delivery = {"mode": self.modes[service]}
        self.server.client(service).register(delivery=delivery, retry=RETRY, signing_secret=SECRET, **fields)

    def stop_oldest(self, service):
        worker = self.workers[service].pop(0)
        self._deregister(service, worker)
        worker.terminate()
        worker.wait(120)

    def kill_oldest(self, service):
        worker = self.workers[service].pop(0)
        worker.kill()
        assert worker.wait() == -signal.SIGKILL
        self.kills[f"{service} worker"] += 1
        self._deregister(service, worker)

    def _deregister(self, service, worker):
        if self.modes[service] == "push":
            self.hub.call("DELETE", f"/services/{service}/instances/{worker.pid}")

    def hang_after_shipping(self, order_id: int) -> None:
        """The newest shipping worker will commit this order's parcel, and never ack."""
        (self.folder / f"hang-{self.workers['shipping'][-1].pid}-{order_id}").touch()

    def start_relay(self, service: str) -> None:
        command = ["message-hub", "relay", f"--sender={service}"]
        env = os.environ | self.server.env | {"MESSAGE_HUB_RELAY_DATABASE": self._database_urls[service]}
        self.relays[service] = self.enter_context(Process(command, self.folder, env))

    def kill_relay(self, service: str) -> None:
        relay = self.relays.pop(service)
        relay.kill()
        assert relay.wait() == -signal.SIGKILL
        self.kills[f"{service} relay"] += 1

    @contextmanager
    def leader_killed(self, group: str) -> Iterator[None]:
        """Kills the node that leads a group. After the block, waits until `dev` has restarted it."""
        leader = until(lambda: self.hub.call("GET", "/cluster")["groups"][group].get("leader"))
        nodes = [json.loads(path.read_text()) for path in self.server.folder.glob("data/*/endpoints.json")]
        urls = {node["rest_url"].rstrip("/"): node["pid"] for node in nodes}
        [url] = [url for url in urls if http.get(f"{url}/health").json()["node_id"] == leader]

        kill(urls[url])
        self.kills["node"] += 1
        yield
        until(lambda: succeeds("GET", f"{url}/readyz"))

    def wait_until_idle(self) -> None:
        """No handler of a message writes a row, so the outboxes keep only the approvals that came late."""
        rows = (
            "SELECT id FROM hub_outgoing WHERE (status = 'refused' AND starts_with(last_error, 'HUB-1705')"
            " AND message::json #>> '{saga_signal,step}' = 'approve') IS NOT TRUE"
        )
        until(lambda: not any(self.query(service, rows) for service in SENDERS), 240)
        self.server.wait_until_idle(timeout=240)

    def post(self, service: str, path: str, body: object = None) -> None:
        """Repeats a request until it succeeds, because its worker may be killed."""
        until(lambda: succeeds("POST", self.workers[service][-1].url + path, body))

    def place(self, refusal=None):
        worker = self.workers["orders"][-1]
        number = len(self.orders) + 1
        order = Order(id=number, price=100 + number, refusal=refusal, is_express=worker.release == "express")
        checkout = {
            "id": order.id,
            "price": order.price,
            "card": "expired" if refusal == "card declined" else "valid",
            "item": "anvil" if refusal == "out of stock" else "rope",
        }
        http.post(f"{worker.url}/orders", json=checkout).raise_for_status()
        self.orders.append(order)
        return order

    def query(self, service, sql, *parameters):
        return self._databases[service].execute(sql, parameters).fetchall()

    @contextmanager
    def locked(self, service, table):
        """Blocks writes to a table. Yields a function that waits until a handler is blocked."""
        with psycopg.connect(self._database_urls[service]) as connection:
            connection.execute(f"LOCK TABLE {table} IN EXCLUSIVE MODE")
            blocked = "SELECT pid FROM pg_stat_activity WHERE %s = ANY(pg_blocking_pids(pid))"
            yield lambda: until(lambda: self.query(service, blocked, connection.info.backend_pid))

    def outbox_deletions_locked(self, service: str) -> AbstractContextManager[Callable[[], object]]:
        """Like `locked`. The relay still sends rows, but their deletion has to check a foreign key."""
        sql = "CREATE TABLE IF NOT EXISTS receipts (outgoing_id BIGINT REFERENCES hub_outgoing (id))"
        self._databases[service].execute(sql)
        return self.locked(service, "receipts")

    def responses(self, order, message_type):
        """What the hub has recorded as the responses to one of an order's messages."""
        query = f"correlation_id=order-{order.id}&message_type={message_type}"
        return [
            attempt["response"] or ""
            for message in self.hub.call("GET", f"/messages?{query}")["items"]
            for attempt in self.hub.call("GET", f"/messages/{message['id']}")["attempts"]
        ]


class Customer:
    """Has one order, which is paid at the provider and needs an approval."""

    def __init__(self, shop: Shop, rng: Random) -> None:
        self.shop = shop
        self.rng = Random(rng.random())
        self.order_id = len(shop.customers) + 1
        self.price = 100 + self.order_id
        self.key = f"order-{self.order_id}"
        self.checkouts = 0
        self.double_clicks = 0
        self.has_cancelled = False
        # How its sagas may end, oldest first: each is `completed`, or has this cause.
        self.allowed_outcomes: list[list[str]] = []
        shop.customers.append(self)

    def request_id(self, checkout: int) -> str:
        return f"checkout-{self.order_id}-{checkout}"

    def check_out(self, pay_within_seconds: int = 3600, item: str = "rope") -> None:
        self.checkouts += 1
        self._checkout = {
            "id": self.order_id,
            "price": self.price,
            "card": "valid",
            "item": item,
            "request_id": self.request_id(self.checkouts),
            "pay_within_seconds": pay_within_seconds,
        }
        self.shop.post("orders", "/checkouts", self._checkout)

    def click_again(self) -> None:
        self.double_clicks += 1
        self.shop.post("orders", f"/checkouts?click={self.double_clicks}", self._checkout)

    def approve(self) -> None:
        self.shop.post("orders", f"/orders/{self.order_id}/approve")

    def deny(self) -> None:
        self.shop.post("orders", f"/orders/{self.order_id}/deny")

    def cancel(self) -> None:
        self.has_cancelled = True
        self.shop.post("orders", f"/orders/{self.order_id}/cancel")

    def pay(self) -> None:
        payment = self.wait_for_payment()
        self.shop.provider.confirm(payment)
        self.shop.provider.notify(payment)

    def fail_to_pay(self) -> None:
        payment = self.wait_for_payment()
        payment.status = "declined"
        self.shop.provider.notify(payment)

    def hesitate(self, seconds: float) -> None:
        time.sleep(self.rng.uniform(0, seconds))

    def expect(self, *outcomes: str) -> None:
        """A second call allows another result."""
        self.allowed_outcomes.append(list(outcomes))

    def payment(self) -> Payment | None:
        """That of the last checkout, once the shop has opened it."""
        request_id = self.request_id(self.checkouts)
        return next((one for one in self.shop.provider.payments if one.request_id == request_id), None)

    def wait_for_payment(self) -> Payment:
        return until(self.payment)

    def sagas(self) -> list[SagaView]:
        """Oldest first."""
        items = self.shop.hub.find_sagas(self.key, sender="orders")
        return [self.shop.hub.call("GET", f"/sagas/{item['id']}") for item in reversed(items)]

    def wait_for(self, condition: Callable[[SagaView], object]) -> SagaView:
        """Waits for the saga of the last checkout."""
        items = until(lambda: self.shop.hub.find_sagas(self.key, sender="orders")[::-1][self.checkouts - 1 :])
        path = f"/sagas/{items[0]['id']}"
        return until(lambda: condition(saga := self.shop.hub.call("GET", path)) and saga)

    def wait_for_step(self, name: str, status: str) -> SagaView:
        return self.wait_for(lambda saga: step(saga, name)["status"] == status)

    def wait_for_end(self) -> SagaView:
        return self.wait_for(lambda saga: "ended_at" in saga)

    def expire_wait(self, name: str) -> None:
        saga = self.wait_for_step(name, "waiting")
        try:
            self.shop.hub.call("POST", f"/sagas/{saga['id']}/expire", {"step": name})
        except HubError as error:
            # If the node is killed before it responds, the repeat finds that the wait has ended.
            if error.code != "HUB-1702":
                raise


def step(saga: SagaView, name: str) -> SagaStepView:
    return next(one for one in saga["steps"] if one["name"] == name)


def succeeds(method: str, url: str, body: object = None) -> bool:
    """False if the server is down. An error that it responds with fails the test, unless it is a 503."""
    with suppress(httpx.TransportError):
        response = http.request(method, url, json=body)
        return response.status_code != 503 and response.raise_for_status().is_success
    return False
