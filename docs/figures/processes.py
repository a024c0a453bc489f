"""Runs programs, waits for them, and reads what they use."""

import itertools
import logging
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx

HOST = "127.0.0.1"
# Below the ports that Linux gives to outgoing connections.
PORTS = itertools.count(25_000)
# The caller's other variables, such as DATABASE_URL, would configure the nodes.
ENVIRONMENT = {"PATH": os.environ["PATH"], "TMPDIR": tempfile.gettempdir()}

http = httpx.Client(timeout=20, trust_env=False)


def new_address() -> str:
    return f"{HOST}:{next(PORTS)}"


def run(*command: str | Path, **variables: str) -> str:
    done = subprocess.run(command, env=ENVIRONMENT | variables, capture_output=True, text=True, timeout=300)
    if done.returncode:
        raise RuntimeError(f"{command[0]} {command[1]} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def background(*command: str | Path, **variables: str) -> Iterator[int]:
    """Yields the id of a process, and shows the end of its output if the block fails."""
    with (
        tempfile.TemporaryFile("a+") as log,
        subprocess.Popen(command, env=ENVIRONMENT | variables, stdout=log, stderr=log) as process,
    ):
        try:
            yield process.pid
        except Exception:
            log.seek(0)
            logging.error("the last output of %s:\n%s", command[0], log.read()[-1000:])
            raise
        finally:
            process.kill()


def wait_until(what: str, holds: Callable[[], bool], interval: float = 0.05) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with suppress(httpx.HTTPError):
            if holds():
                return
        time.sleep(interval)
    raise TimeoutError(f"waited a minute until {what}")


def wait_for_url(url: str) -> None:
    wait_until(f"{url} responds", lambda: http.get(url).is_success)


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def peak_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
