"""Writes effects with their messages until SIGTERM, and rolls some of them back."""

import json
import random
import signal
import sqlite3
import sys
import time

import psycopg

url, target = sys.argv[1:]
if url.startswith("sqlite"):
    db, value = sqlite3.connect(url.removeprefix("sqlite:///"), timeout=30), "?"
else:
    db, value = psycopg.connect(url), "%s"

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
while not signal.sigtimedwait([signal.SIGTERM], 0.01):
    name = f"{time.monotonic_ns():020}"
    message = {
        "target_service": target,
        "message_type": "t",
        "content": name,
        "ordering_key": random.choice("abcdefgh"),
    }

    db.execute(f"INSERT INTO hub_outgoing (message) VALUES ({value})", [json.dumps(message)])
    db.execute(f"INSERT INTO effects VALUES ({value})", [name])
    if random.random() < 0.2:
        db.rollback()
    else:
        db.commit()
