"""A proxy that records what an SDK sends, and lets the test decide what becomes of a request."""

import json
from concurrent.futures import Future
from contextlib import contextmanager
from queue import SimpleQueue

from support import http, http_server


class Exchange:
    def __init__(self, hub_url, path, headers, body):
        self.path = path.removeprefix("/api/v1")
        self.headers = headers
        self.body = json.loads(body)
        self.response = Future()
        self._request = http.build_request("POST", hub_url + path, headers=headers, content=body)

    def forward(self):
        """Returns the hub's response. The client still waits."""
        return http.send(self._request)

    def respond(self, response):
        """Takes a response, a status, or `None` to cut the connection."""
        self.response.set_result(response)

    def pass_on(self):
        response = self.forward()
        self.respond(response)
        return response.json()


class RecordingProxy:
    """A request for which `holds` is true waits for the test. The others pass."""

    def __init__(self, hub_url):
        self.exchanges = []
        self.holds = lambda exchange: False
        self._hub_url = hub_url
        self._held = SimpleQueue()

    def handle(self, *request):
        exchange = Exchange(self._hub_url, *request)
        self.exchanges.append(exchange)
        if not self.holds(exchange):
            return exchange.forward()
        self._held.put(exchange)
        return exchange.response.result()

    def hold_all(self):
        self.holds = lambda exchange: True

    def hold_no_more(self):
        self.holds = lambda exchange: False

    def next_held(self):
        return self._held.get(timeout=60)

    def close(self):
        self.hold_no_more()
        for exchange in self.exchanges:
            if not exchange.response.done():
                exchange.respond(None)


@contextmanager
def recording_proxy(hub_url):
    """Yields a `RecordingProxy`, with `url`."""
    proxy = RecordingProxy(hub_url)
    with http_server(proxy.handle) as proxy.url:
        try:
            yield proxy
        finally:
            proxy.close()
