"""ASGI and WSGI applications around a function from headers and body to a response."""

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping, MutableMapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

Event = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Event]]
Send = Callable[[Event], Awaitable[None]]
AsgiApp = Callable[[Event, Receive, Send], Awaitable[None]]
WsgiApp = Callable[[dict[str, Any], Callable[..., object]], Iterable[bytes]]

# The hub sends at most 3 MiB of content.
MAX_BODY_BYTES = 4 << 20


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes = b""
    extra_headers: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def state(cls, state: str) -> "Response":
        return cls(200, json.dumps({"state": state}).encode())

    @classmethod
    def error(cls, status: int, reason: str, headers: Mapping[str, str] | None = None) -> "Response":
        return cls(status, json.dumps({"reason": reason}).encode(), headers or {})

    def headers(self) -> list[tuple[str, str]]:
        headers = list(self.extra_headers.items())
        if self.body:
            headers += [("content-type", "application/json"), ("content-length", str(len(self.body)))]
        return headers


TOO_LARGE = Response.error(413, "the body is over 4 MiB")


def asgi_app(handle: Callable[[dict[str, str], bytes], Awaitable[Response]]) -> AsgiApp:
    async def app(scope: Event, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        body = bytearray()
        while len(body) <= MAX_BODY_BYTES:
            event = await receive()
            if event["type"] == "http.disconnect":
                return
            body += event.get("body", b"")
            if not event.get("more_body"):
                break
        headers = {
            name.decode("latin-1").lower(): value.decode("latin-1") for name, value in scope["headers"]
        }
        response = TOO_LARGE if len(body) > MAX_BODY_BYTES else await handle(headers, bytes(body))
        encoded = [(name.encode(), value.encode()) for name, value in response.headers()]
        await send({"type": "http.response.start", "status": response.status, "headers": encoded})
        await send({"type": "http.response.body", "body": response.body})

    return app


def wsgi_app(handle: Callable[[dict[str, str], bytes], Response]) -> WsgiApp:
    def app(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
        headers = {
            name.removeprefix("HTTP_").lower().replace("_", "-"): value
            for name, value in environ.items()
            if name.startswith("HTTP_")
        }
        # A proxy may pass the body on in chunks, without its length.
        unknown_length = MAX_BODY_BYTES + 1 if environ.get("wsgi.input_terminated") else 0
        length = environ.get("CONTENT_LENGTH", "")
        body = environ["wsgi.input"].read(
            min(int(length), MAX_BODY_BYTES + 1) if length.isdecimal() else unknown_length
        )
        response = TOO_LARGE if len(body) > MAX_BODY_BYTES else handle(headers, body)
        start_response(f"{response.status} {HTTPStatus(response.status).phrase}", response.headers())
        return [response.body]

    return app
