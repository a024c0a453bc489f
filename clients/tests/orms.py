"""One interface to each Python ORM, so that a test is written once. Async sessions run it in `run_sync`."""

import asyncio
import json
import sqlite3
from contextlib import closing

import django
import psycopg
import pytest
from django.conf import settings
from django.db import connections, models, transaction
from sqlalchemy import create_engine, make_url, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

from message_hub import Receiver, schema
from message_hub._runtime import background_loop
from message_hub.django import DjangoDatabase
from message_hub.sqlalchemy import AsyncSQLAlchemyDatabase, SQLAlchemyDatabase
from message_hub.testing import deliver
from support import unique_name

on_both = pytest.mark.parametrize("database_url", ["sqlite", "postgres"], indirect=True)
on_postgres = pytest.mark.parametrize("database_url", ["postgres"], indirect=True)

settings.configure()
django.setup()


def connect(url):
    if url.startswith("sqlite"):
        return closing(sqlite3.connect(make_url(url).database, timeout=30, isolation_level=None))
    return psycopg.connect(url, autocommit=True)


def query(url, sql):
    """The first column."""
    with connect(url) as connection:
        cursor = connection.execute(sql)
        return [row[0] for row in cursor] if cursor.description else []


def run_script(url, script):
    with connect(url) as connection:
        getattr(connection, "executescript", connection.execute)(script)


def sync_url(url):
    return url.replace("postgresql:", "postgresql+psycopg:")


def async_url(url):
    return url.replace("postgresql:", "postgresql+asyncpg:").replace("sqlite:", "sqlite+aiosqlite:")


def django_settings(url):
    url = make_url(url)
    if url.drivername == "sqlite":
        return {"ENGINE": "django.db.backends.sqlite3", "NAME": url.database}
    login = {"USER": url.username, "PASSWORD": url.password, "HOST": url.host, "PORT": url.port}
    return {"ENGINE": "django.db.backends.postgresql", "NAME": url.database, **login}


def in_loop(coroutine):
    """Runs in the loop that `deliver` and WSGI use for async handlers."""
    return asyncio.run_coroutine_threadsafe(coroutine, background_loop.get()).result()


class Base(DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "effects"
    name: Mapped[str] = mapped_column(primary_key=True)


class DjangoEffect(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label = "tests"
        db_table = "effects"


class Orm:
    def __init__(self, url):
        self.url = url
        run_script(url, schema.sql(make_url(url).drivername) + "CREATE TABLE effects (name TEXT PRIMARY KEY)")

    def adapt(self, function):
        return function

    def deliver(self, handler, content=None, timeout=None, **fields):
        """A new receiver each time, so that only the database remembers a message."""
        receiver = Receiver(handler_timeout=timeout)
        receiver.on("test")(self.database.once(self.adapt(handler)))
        return deliver(receiver, "test", content, **fields)

    def effects(self):
        return query(self.url, "SELECT name FROM effects ORDER BY name")

    def sent(self):
        rows = query(self.url, "SELECT message FROM hub_outgoing ORDER BY id")
        return [json.loads(row)["content"] for row in rows]


class SyncAlchemy(Orm):
    def __init__(self, url):
        super().__init__(url)
        self.open()

    def open(self):
        self.engine = create_engine(sync_url(self.url))
        self.sessions = sessionmaker(self.engine)
        self.database = SQLAlchemyDatabase(self.sessions)

    def add(self, session, name):
        session.add(Effect(name=name))
        session.flush()

    def execute(self, session, sql):
        session.execute(text(sql))

    def savepoint(self, session):
        return session.begin_nested()

    def roll_back(self, session):
        session.rollback()

    def close(self):
        self.engine.dispose()


class AsyncAlchemy(SyncAlchemy):
    def open(self):
        self.engine = create_async_engine(async_url(self.url))
        self.sessions = async_sessionmaker(self.engine)
        self.database = AsyncSQLAlchemyDatabase(self.sessions)

    def adapt(self, function):
        async def run(argument, session):
            return await session.run_sync(lambda inner: function(argument, inner))

        run.__wrapped__ = function
        return run

    def close(self):
        in_loop(self.engine.dispose())


class Django(Orm):
    def __init__(self, url):
        super().__init__(url)
        self.alias = unique_name()
        connections.settings[self.alias] = connections.settings["default"] | django_settings(url)
        self.database = DjangoDatabase(self.alias)

    def add(self, connection, name):
        DjangoEffect.objects.using(self.alias).create(name=name)

    def execute(self, connection, sql):
        connection.cursor().execute(sql)

    def savepoint(self, connection):
        return transaction.atomic(self.alias)

    def roll_back(self, connection):
        transaction.set_rollback(True, self.alias)

    def close(self):
        connections[self.alias].close()


ORMS = [SyncAlchemy, AsyncAlchemy, Django]
