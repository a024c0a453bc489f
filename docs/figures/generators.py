"""Runs the load generators: `message-hub bench`, and wrk for Restate and for realistic content."""

import json
import logging
import random
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

from .options import Options
from .orders import encode
from .processes import run


@dataclass
class Load:
    accepted: int
    failed: int
    seconds: float
    p99_ms: float


def wrk(url: str, bodies: Iterable[object], seconds: int, token: str = "") -> Load:
    script = Path(__file__).with_name("post.lua")
    with NamedTemporaryFile() as file:
        Path(file.name).write_bytes(b"\n".join(map(encode, bodies)))
        variables = {"BODIES": file.name, "TOKEN": token, "SEED": str(random.getrandbits(48))}
        output = run("wrk", "-t1", "-c64", f"-d{seconds}s", "--timeout=30s", "-s", script, url, **variables)
    load = Load(**json.loads(output.splitlines()[-1]))
    if load.failed:
        logging.warning("warning: some requests failed, and do not count: %s", load)
    return load


def bench(options: Options, arguments: str) -> Any:
    """Returns the report, or fails if a message was lost."""
    return json.loads(run(options.program.path, "bench", *arguments.split(), "--output", "json"))


def steady(options: Options, arguments: str, seconds: int) -> Any:
    warm_up = "0s" if options.quick else "1s"
    report = bench(options, f"{arguments} --duration {options.seconds(seconds)}s --warm-up {warm_up}")
    if report["failures"]:
        logging.warning("warning: some requests of %s failed: %s", report["subject"], report["failures"])
    return report
