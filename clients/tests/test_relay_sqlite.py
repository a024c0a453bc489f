"""A relay leaves a SQLite file intact, and reads whatever its columns hold."""

import os
import shutil
import signal
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from relays import (
    LISTEN,
    Outbox,
    assert_odd_rows_wait_alone,
    assert_rows_pass,
    contents,
    message,
    only_sqlite,
    proxy_to,
    rows_in,
)
from support import effects, until

pytestmark = only_sqlite

ODD_VALUES = [
    "CAST(x'61ff' AS TEXT)",
    "x'00ff'",
    "x'6162'",
    "'a' || char(0) || 'b'",
    "''",
    "'soon'",
    "-1",
    "1.5",
    "9e999",
    "9223372036854775807",
]


def pause_between_reads(relay, file):
    """Pauses the relay unless it has the file open, so that it never reads half a copy."""
    relay.send_signal(signal.SIGSTOP)
    os.waitpid(relay.pid, os.WUNTRACED)

    is_open = any(link.readlink() == file for link in Path(f"/proc/{relay.pid}/fd").iterdir())
    if is_open:
        relay.send_signal(signal.SIGCONT)
    return not is_open


@pytest.mark.parametrize("state", ["idle", "waiting"])
def test_a_backup_that_is_restored_beside_a_relay_stays_whole(server, outbox, target, tmp_path, state):
    file, backup = tmp_path / "service.db", tmp_path / "backup.db"
    names = [f"{number:0200}" for number in range(1000)]
    outbox.execute("PRAGMA journal_mode = WAL")
    outbox.execute(f"INSERT INTO effects VALUES {','.join(['(?)'] * len(names))}", *names)
    outbox.execute("VACUUM INTO ?", str(backup))

    with proxy_to(server, hangs=rows_in) as proxy, outbox.relay(proxy.env) as relay:
        relay.expect("relaying")
        outbox.execute("DELETE FROM effects WHERE rowid % 7 = 0")
        if state == "waiting":
            outbox.insert(message(target, "before", "a"))
            until(lambda: proxy.unanswered)

        # The last connection to close removes the log.
        outbox.db.close()
        until(lambda: not (tmp_path / "service.db-wal").exists())
        until(lambda: pause_between_reads(relay, file))
        assert "warning" not in relay.output()
        shutil.copyfile(backup, file)
        relay.send_signal(signal.SIGCONT)

        with closing(sqlite3.connect(file, timeout=30, isolation_level=None)) as outbox.db:
            proxy.reconnect()
            outbox.insert(message(target, "after", "a"))
            outbox.wait_for()

            assert outbox.execute("PRAGMA integrity_check").fetchone()[0] == "ok"
            assert effects(outbox.db) == names
    assert contents(target)[-1] == "after"


def test_a_utf16_database_is_refused_with_the_cause(server, database, target, tmp_path):
    with closing(sqlite3.connect(tmp_path / "wide.db", isolation_level=None)) as db:
        db.execute("PRAGMA encoding = 'UTF-16'")
        outbox = Outbox(db, str(tmp_path / "wide.db"), tmp_path)
        outbox.insert(message(target, 1))

        with outbox.relay(server.env, LISTEN) as relay:
            relay.expect("UTF-16")
            assert not relay.is_ready()
        assert outbox.column("status") == ["pending"]


@pytest.mark.parametrize(
    "column",
    [
        "message",
        "idempotency_key",
        "created_at",
        "traceparent",
        "tracestate",
        "correlation_id",
        "attempts",
        "last_error",
        "retry_at",
        "blocked_key",
    ],
)
def test_a_row_with_an_odd_value_arrives_once_or_is_refused_alone(server, outbox, target, column):
    for row, value in enumerate(ODD_VALUES, 1):
        outbox.insert(message(target, row, f"key-{row}"))
        outbox.execute(f"UPDATE hub_outgoing SET {column} = {value} WHERE id = ?", row)

    assert_odd_rows_wait_alone(server, outbox, target)


@pytest.mark.parametrize("column", ["status", "attempts", "retry_at", "blocked_key", "created_at"])
def test_rows_pass_a_refused_row_with_an_odd_value(server, outbox, target, column):
    for row, value in enumerate(ODD_VALUES, 1):
        outbox.execute("INSERT INTO hub_outgoing (message, status, retry_at) VALUES ('{}', 'refused', 0)")
        outbox.execute(f"UPDATE hub_outgoing SET {column} = {value} WHERE id = ?", row)

    with outbox.relay(server.env):
        assert_rows_pass(outbox, target)
