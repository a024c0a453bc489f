"""Starts the service that counts deliveries: cli/devtools/examples/receiver.rs."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .processes import background, http, new_address, wait_for_url, wait_until


@dataclass
class Receiver:
    url: str

    def count(self) -> int:
        return int(http.get(f"{self.url}/count").text)

    def wait_for(self, count: int) -> None:
        wait_until(f"{count} messages have arrived", lambda: self.count() >= count, interval=0.02)


@contextmanager
def start_receiver(program: Path, handler_ms: int = 0) -> Iterator[Receiver]:
    address = new_address()
    with background(program, address, str(handler_ms)):
        wait_for_url(f"http://{address}/count")
        yield Receiver(f"http://{address}")
