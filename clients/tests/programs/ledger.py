"""Sends numbers in every way until the file `stop` exists, or consumes them: `ledger.py send|consume`."""

import itertools
import os
import sys
import time
from pathlib import Path

from message_hub import Hub, Receiver, SQLiteDatabase, outgoing


def step(name, number):
    message = {"message_type": name, "content": number}
    undo = {"message_type": "undo", "content": number}
    return {"name": name, "target_service": "ledger", "action": message, "compensation": undo}


def send():
    hub, database = Hub("shop", timeout=120), SQLiteDatabase("service.db")
    for number in itertools.count():
        hub.send("ledger", "send", number, tenant=f"tenant-{number % 3}")
        hub.send_batch([{"target_service": "ledger", "message_type": "batch", "content": number}])
        hub.publish("events", "publication", number)
        with database.transaction() as db:
            outgoing(db).send("ledger", "row", number, ordering_key="rows", ttl_seconds=3600)
            outgoing(db).start_saga([step("reserve", number), step("pay", number)], key=str(number))

        print(f"sent {number + 1}", flush=True)
        if Path("stop").exists():
            return
        time.sleep(0.2)


def consume():
    receiver = Receiver()
    for message_type in ("send", "batch", "publication", "row", "reserve", "pay", "undo"):

        @receiver.on(message_type)
        def record(message):
            os.write(1, f"got {message.type} {message.content} {message.id}\n".encode())

    Hub("ledger", timeout=120).consume(receiver, lease_seconds=5)


{"send": send, "consume": consume}[sys.argv[1]]()
