"""Connections that break, run out, or outlast a test."""

import asyncio
from contextlib import closing

import pytest
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import connections
from psycopg_pool import ConnectionPool, PoolTimeout
from sqlalchemy import create_engine, exc
from sqlalchemy.orm import sessionmaker

from message_hub import PostgresDatabase, Receiver
from message_hub.sqlalchemy import SQLAlchemyDatabase
from message_hub.testing import HubServer, deliver, deliver_async
from orms import Django, DjangoEffect, on_postgres, query, sync_url
from support import ended, pull_service, until

pytestmark = on_postgres

OTHER_CONNECTIONS = (
    "FROM pg_stat_activity"
    " WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)


@pytest.fixture
def django_receiver(database_url):
    with closing(Django(database_url)) as orm:
        connections.settings[orm.alias]["CONN_MAX_AGE"] = 600
        effects = DjangoEffect.objects.using(orm.alias)
        receiver = Receiver()
        receiver.on("sync")(lambda message: effects.count())

        @receiver.on("async")
        async def count(message):
            return await effects.acount()

        yield receiver


def test_an_async_django_handler_reconnects(hub_server, django_receiver, database_url):
    hub = pull_service(hub_server)
    hub_server.consume(hub.service, django_receiver)
    assert hub.request(hub.service, "async", None) == 0

    query(database_url, f"SELECT pg_terminate_backend(pid, 60000) {OTHER_CONNECTIONS}")
    [attempt] = ended(hub, hub.send(hub.service, "async", None, max_retries=0))["attempts"]
    assert "OperationalError" in attempt["response"]

    assert hub.request(hub.service, "async", None, max_retries=0) == 0


@pytest.mark.asyncio
async def test_an_async_django_handler_can_query_while_an_asgi_request_waits_for_it(django_receiver):
    # This is how Django runs a blocking view under ASGI.
    async with ThreadSensitiveContext():
        assert await sync_to_async(deliver)(django_receiver, "async", None) == 0


def test_the_test_helpers_leave_no_persistent_connection_of_django(django_receiver, database_url):
    def is_disconnected():
        return not query(database_url, f"SELECT pid {OTHER_CONNECTIONS}")

    with HubServer() as server:
        hub = pull_service(server)
        server.consume(hub.service, django_receiver)
        for message_type in ("sync", "async"):
            assert hub.request(hub.service, message_type, None) == 0
    until(is_disconnected)

    assert deliver(django_receiver, "async", None) == 0
    until(is_disconnected)

    assert asyncio.run(deliver_async(django_receiver, "sync", None)) == 0
    until(is_disconnected)


def test_a_transaction_that_exhausts_the_pool_of_sqlalchemy_names_the_cure(database_url, caplog):
    engine = create_engine(sync_url(database_url), pool_size=1, max_overflow=0, pool_timeout=0.01)
    with pytest.raises(exc.TimeoutError), SQLAlchemyDatabase(sessionmaker(engine)).transaction():
        engine.connect()
    engine.dispose()

    assert "waiting for a second connection" in caplog.text


def test_a_transaction_that_exhausts_the_pool_of_psycopg_names_the_cure(database_url, caplog):
    with (
        ConnectionPool(database_url, min_size=1) as pool,
        pytest.raises(PoolTimeout),
        PostgresDatabase(pool.connection).transaction(),
    ):
        pool.getconn(timeout=0.01)

    assert "waiting for a second connection" in caplog.text
