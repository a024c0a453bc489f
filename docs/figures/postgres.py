"""Gives a measurement an empty database of its own."""

import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import psycopg

from .link import Link


@contextmanager
def database(server_url: str, link: Link | None = None) -> Iterator[str]:
    name = f"figures_{uuid.uuid4().hex}"
    url = urlsplit(server_url)._replace(path=name)
    with psycopg.connect(server_url, autocommit=True) as server, ExitStack() as stack:
        server.execute(f"CREATE DATABASE {name}")
        stack.callback(server.execute, f"DROP DATABASE {name} WITH (FORCE)")
        if link:
            address = stack.enter_context(link.proxy(f"{server.info.host}:{server.info.port}"))
            user, at, _ = url.netloc.rpartition("@")
            url = url._replace(netloc=user + at + address)
        yield url.geturl()
