"""Runs `message-hub relay`, and reads what it has not sent yet."""

import asyncio
import os
import re
import sqlite3
import subprocess
from contextlib import closing
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from .._runtime import submit

_FIRST_ROW = "SELECT coalesce(last_error, status) FROM hub_outgoing ORDER BY id LIMIT 1"


class Relay:
    def __init__(self, program: str, url: str, sender: str, env: dict[str, str], log: Path) -> None:
        self._url = re.sub(r"^(\w+)\+\w+://", r"\1://", url)
        self._log = log
        env = os.environ | env | {"MESSAGE_HUB_RELAY_DATABASE": url}
        with log.open("w") as output:
            self._process = subprocess.Popen(
                [program, "relay", "--sender", sender], stdout=output, stderr=output, env=env
            )

    def unsent(self) -> str | None:
        """Why the first row is still there, if there is one."""
        if self._process.poll() is not None:
            raise RuntimeError(f"the relay has ended:\n{self._log.read_text('utf-8', errors='replace')}")
        row = self._first_row()
        return f"hub_outgoing: {row[0]}" if row else None

    def close(self) -> None:
        self._process.terminate()
        self._process.wait()

    def _first_row(self) -> Any:
        """Uses whichever driver the application has."""
        if not self._url.startswith(("postgres://", "postgresql://")):
            connection = sqlite3.connect(self._url.removeprefix("sqlite:///").partition("?")[0], timeout=30)
        elif driver := next(filter(find_spec, ["psycopg", "psycopg2"]), None):
            connection = import_module(driver).connect(self._url)
        else:
            return submit(lambda: asyncio.run(self._first_row_with_asyncpg())).result()

        with closing(connection), closing(connection.cursor()) as cursor:
            cursor.execute(_FIRST_ROW)
            return cursor.fetchone()

    async def _first_row_with_asyncpg(self) -> Any:
        connection = await import_module("asyncpg").connect(self._url)
        try:
            return await connection.fetchrow(_FIRST_ROW)
        finally:
            await connection.close()
