"""A reverse proxy in front of the console."""

from __future__ import annotations

import http.client
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler

from hub import Node, Server


@contextmanager
def proxying(choose: Callable[[str], Node], token: str = "") -> Iterator[str]:
    """The address of a proxy that chooses a node by the path. Given a token, it adds a bearer header."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = dict(self.headers)
            if token:
                headers["Authorization"] = f"Bearer {token}"

            with closing(http.client.HTTPConnection(choose(self.path).rest)) as connection:
                connection.request(self.command, self.path, body or None, headers)
                response = connection.getresponse()

                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                while chunk := response.read1():
                    self.wfile.write(chunk)

        do_POST = do_GET

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
