"""A service in a pod: it writes numbers to its outbox table until /data/stop exists, and consumes them."""

from __future__ import annotations

import json
import logging
import sqlite3
import threading
import time
from pathlib import Path

from message_hub import Hub, Message, Receiver

log = logging.getLogger("orders")


def write_rows() -> None:
    database = sqlite3.connect("/data/orders.db", isolation_level=None, timeout=30)
    database.execute("PRAGMA journal_mode = WAL")
    database.executescript(Path("/data/schema.sql").read_text())

    number = 0
    while not Path("/data/stop").exists():
        number += 1
        message = {"target_service": "orders", "message_type": "entry", "content": number}
        database.execute("INSERT INTO hub_outgoing (message) VALUES (?)", [json.dumps(message)])
        log.info("written %d", number)
        time.sleep(0.5)

    log.info("stopped %d", number)


def record(message: Message) -> None:
    log.info("received %d", message.content)


def main() -> None:
    logging.basicConfig(format="%(message)s")
    log.setLevel(logging.INFO)

    hub = Hub(service="orders")
    hub.register(delivery={"mode": "pull"})
    threading.Thread(target=write_rows, daemon=True).start()

    receiver = Receiver()
    receiver.on("entry")(record)
    hub.consume(receiver)


if __name__ == "__main__":
    main()
