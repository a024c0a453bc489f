"""Runs one client, and measures it from outside."""

import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from ..processes import ENVIRONMENT, cpu_seconds, peak_mib

START_SECONDS = 60


@dataclass
class Trial:
    rate: float
    cpu_us: float
    peak_mib: float


@dataclass
class Sample:
    done: int
    time: float
    cpu_seconds: float


def run_client(command: str, folder: Path, variables: dict[str, str], seconds: float, backlog: int) -> Trial:
    with subprocess.Popen(
        command.split(), cwd=folder, env=ENVIRONMENT | variables, stdout=subprocess.PIPE
    ) as client:
        try:
            first, *_, last = sample(client, seconds, backlog)
            done = last.done - first.done
            return Trial(
                rate=done / (last.time - first.time),
                cpu_us=(last.cpu_seconds - first.cpu_seconds) / done * 1e6,
                peak_mib=peak_mib(client.pid),
            )
        finally:
            client.kill()


def sample(client: subprocess.Popen[bytes], seconds: float, backlog: int) -> list[Sample]:
    """Leaves out the time before the first message, and after the last one of a backlog."""
    assert client.stdout
    samples: list[Sample] = []
    start_deadline = time.monotonic() + START_SECONDS
    for done in map(int, client.stdout):
        now = time.monotonic()
        if 0 < backlog <= done or (samples and now > samples[0].time + seconds):
            return samples
        if done:
            samples.append(Sample(done, now, cpu_seconds(client.pid)))
        elif now > start_deadline:
            raise TimeoutError(f"{client.args!r} has not got a message through")
    raise RuntimeError(f"{client.args!r} has failed")
