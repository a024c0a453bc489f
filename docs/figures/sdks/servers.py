"""Gives a measurement a new hub or a new queue, with a backlog. Yields the variables for the client."""

import itertools
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

import pika

from ..hub import SERVICE, message, start_hub
from ..orders import encode
from ..postgres import database
from ..processes import wait_until
from .options import Options

BATCH_BYTES = 4_000_000
# RabbitMQ's default is no limit.
PREFETCH = 100


@contextmanager
def hub(options: Options, backlog: list[object]) -> Iterator[dict[str, str]]:
    with (
        database(options.database_url) if options.database_url else nullcontext() as database_url,
        start_hub(options.program, options.nodes, None, database_url=database_url) as leader,
    ):
        messages = map(message, backlog)
        while batch := list(itertools.islice(messages, min(1000, BATCH_BYTES // options.size))):
            leader.call("POST", "messages/batch", {"messages": batch})
        # A listing makes the database catch up with the log.
        leader.call("GET", "messages?limit=1")
        yield {"URL": leader.url, "NAME": SERVICE, "MESSAGE_HUB_TOKEN": leader.token}


@contextmanager
def rabbitmq(url: str, backlog: list[object]) -> Iterator[dict[str, str]]:
    """The queue is a quorum queue, which syncs before it confirms, as the hub does."""
    name = f"figures-{uuid.uuid4().hex}"
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
        try:
            for content in backlog:
                channel.basic_publish("", name, encode(content), pika.BasicProperties(delivery_mode=2))
            wait_until(
                "the backlog is stored",
                lambda: channel.queue_declare(name, passive=True).method.message_count == len(backlog),
            )
            yield {"URL": url, "NAME": name, "PREFETCH": str(PREFETCH)}
        finally:
            channel.queue_delete(name)
