"""TCP proxies that add distance and count bytes, without limiting the bandwidth."""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from threading import Lock, Thread

from .processes import HOST, PORTS


class Link:
    """Uses threads, because asyncio rounds each delay up to a whole millisecond."""

    def __init__(self, round_trip_ms: float = 0) -> None:
        self.bytes = 0
        self._lock = Lock()
        self._one_way_seconds = round_trip_ms / 2 / 1000

    @contextmanager
    def proxy(self, target: str) -> Iterator[str]:
        """Yields an address that leads to `target` through this link."""
        host, _, target_port = target.rpartition(":")
        port = next(PORTS)
        with socket.create_server((HOST, port)) as listener:
            Thread(target=self._accept, args=(listener, (host, int(target_port))), daemon=True).start()
            try:
                yield f"{HOST}:{port}"
            finally:
                listener.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener: socket.socket, target: tuple[str, int]) -> None:
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                Thread(target=self._connect, args=(client, target), daemon=True).start()

    def _connect(self, client: socket.socket, target: tuple[str, int]) -> None:
        with suppress(OSError), client, socket.create_connection(target) as server:
            responses = Thread(target=self._forward, args=(server, client), daemon=True)
            responses.start()
            self._forward(client, server)
            responses.join()

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        in_flight: SimpleQueue[tuple[float, bytes] | None] = SimpleQueue()

        def read() -> None:
            with suppress(OSError):
                while data := source.recv(256 * 1024):
                    in_flight.put((time.monotonic() + self._one_way_seconds, data))
                    with self._lock:
                        self.bytes += len(data)
            in_flight.put(None)

        Thread(target=read, daemon=True).start()
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, data in iter(in_flight.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)
