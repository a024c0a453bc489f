"""Runs the services of `programs/shop`, each with its own database, and places orders."""

import os
import signal
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import psycopg

from support import PROJECT, SECRET, Process, create_database, http, run, until

COMMANDS = {
    "orders": [sys.executable, PROJECT / "programs/shop/orders.py"],
    "payments": [sys.executable, PROJECT / "programs/shop/payments.py"],
    "shipping": ["node", PROJECT / "programs/shop/shipping.mjs"],
}
# No constraint on `order_id`, so that work which is done twice shows as two rows.
TABLES = {
    "orders": "orders (id INT PRIMARY KEY, status TEXT, parcel INT, reason TEXT)",
    "payments": "ledger (id SERIAL PRIMARY KEY, order_id INT, kind TEXT, amount INT)",
    "shipping": "parcels (id SERIAL PRIMARY KEY, order_id INT)",
}
# Short waits keep the test fast, and many retries let a slow machine take minutes for a deploy.
RETRY = {"cap_ms": 3000, "max_retries": 100}


@dataclass
class Order:
    id: int
    price: int
    # The reason for which the business must refuse it.
    refusal: str | None
    is_express: bool


class Shop(ExitStack):
    """`modes` has the delivery mode of each service."""

    def __init__(self, server, folder, modes):
        super().__init__()
        self.server = server
        self.folder = folder
        self.modes = modes
        self.hub = server.client("operator")
        self.orders = []
        # The running processes of each service, oldest first.
        self.workers = {service: [] for service in COMMANDS}
        self._database_urls = {}
        self._databases = {}

    def open(self, postgres):
        sdk_tables = run(sys.executable, "-m", "message_hub.schema", "postgresql")
        for service, table in TABLES.items():
            url = self._database_urls[service] = create_database(postgres)
            database = self._databases[service] = self.enter_context(psycopg.connect(url, autocommit=True))
            database.execute(sdk_tables)
            database.execute(f"CREATE TABLE {table}")
            if self.modes[service] == "pull":
                self._register(service)
            self.start(service, "stable")
        self.server.relay(self._database_urls["orders"], sender="orders")

    def start(self, service, release):
        """Starts a worker beside those that the service has."""
        mode = self.modes[service]
        env = {"RELEASE": release, "MODE": mode, "POSTGRES": self._database_urls[service], "SECRET": SECRET}
        worker = self.enter_context(
            Process(COMMANDS[service], self.folder, os.environ | self.server.env | env)
        )
        worker.release = release
        self.workers[service].append(worker)
        worker.url = worker.expect(r"running on (\S+)\s|consuming")[1]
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
        self._deregister(service, worker)

    def _deregister(self, service, worker):
        if self.modes[service] == "push":
            self.hub.call("DELETE", f"/services/{service}/instances/{worker.pid}")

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

    def responses(self, order, message_type):
        """What the hub has recorded as the responses to one of an order's messages."""
        query = f"correlation_id=order-{order.id}&message_type={message_type}"
        return [
            attempt["response"] or ""
            for message in self.hub.call("GET", f"/messages?{query}")["items"]
            for attempt in self.hub.call("GET", f"/messages/{message['id']}")["attempts"]
        ]
