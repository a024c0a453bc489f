import sqlite3
from contextlib import closing
from functools import partial

import psycopg
import pytest
from bridges import start_bridge
from rabbitmq_server import rabbitmq_server

from message_hub._commits import databases
from message_hub._warnings import warn_once
from message_hub.testing import HubServer
from postgres_server import postgres_server
from relays import Outbox
from support import ROOT, create_database, pull_service, run, unique_name


@pytest.fixture(autouse=True)
def reset_sdk():
    """Manual outboxes look into every database of the process, and some warnings appear only once."""
    warn_once.cache_clear()
    yield
    databases.clear()


@pytest.fixture(scope="module")
def server():
    with HubServer() as server:
        yield server


@pytest.fixture(scope="module")
def released_clients(tmp_path_factory):
    """The folder `clients` of the last release."""
    folder = tmp_path_factory.mktemp("released")
    run("bash", "-o", "pipefail", "-c", 'bash .ci/released source clients | tar -x -C "$0"', folder, cwd=ROOT)
    return folder / "clients"


@pytest.fixture(scope="module")
def hub(server):
    return server.client("tester")


@pytest.fixture(scope="session")
def postgres():
    with postgres_server() as server:
        yield server.url


@pytest.fixture(params=["sqlite", "postgres"])
def database(request, tmp_path):
    """A connection to an empty database, and the environment with which a service uses it."""
    if request.param == "sqlite":
        connection, env = sqlite3.connect(tmp_path / "service.db", timeout=30, isolation_level=None), {}
    else:
        schema = unique_name()
        url = f"{request.getfixturevalue('postgres')}?options=-csearch_path%3D{schema}"
        connection, env = psycopg.connect(url, autocommit=True), {"POSTGRES": url}
        connection.execute(f"CREATE SCHEMA {schema}")
    with closing(connection):
        connection.execute("CREATE TABLE effects (name TEXT)")
        yield connection, env


@pytest.fixture
def db(database):
    return database[0]


@pytest.fixture
def database_url(request, tmp_path):
    """An empty database, for clients that take no search path. The default is SQLite."""
    if getattr(request, "param", "sqlite") == "sqlite":
        return f"sqlite:///{tmp_path}/app.db"
    return create_database(request.getfixturevalue("postgres"))


@pytest.fixture
def outbox(database, tmp_path):
    db, env = database
    return Outbox(db, env.get("POSTGRES", f"sqlite:///{tmp_path}/service.db"), tmp_path)


@pytest.fixture
def target(server):
    return pull_service(server)


@pytest.fixture(scope="module")
def broker():
    with rabbitmq_server() as broker:
        yield broker


@pytest.fixture
def start(broker, tmp_path):
    return partial(start_bridge, broker, tmp_path)


@pytest.fixture
def queue(broker):
    return broker.queue()
