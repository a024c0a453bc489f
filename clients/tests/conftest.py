import os
import sqlite3
import subprocess
from contextlib import closing

import psycopg
import pytest
from owner import owner_label

from message_hub._commits import databases
from message_hub._warnings import warn_once
from message_hub.testing import HubServer
from support import create_database, run, unique_name, until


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
def released_server():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESSAGE_HUB_BIN", os.environ["MESSAGE_HUB_RELEASED"])
        server = HubServer()
    with server:
        yield server


@pytest.fixture(scope="module")
def hub(server):
    return server.client("tester")


@pytest.fixture(scope="session")
def postgres():
    login = [f"--env=POSTGRES_{name}=test" for name in ["USER", "PASSWORD", "DB"]]
    container = run(
        "docker",
        "run",
        "-d",
        "--rm",
        "--label",
        owner_label(),
        "-p",
        "127.0.0.1::5432",
        *login,
        "message-hub/postgres:17",
    )
    try:
        until(
            lambda: (
                subprocess.run(["docker", "exec", container, "pg_isready", "-qh", "127.0.0.1"]).returncode
                == 0
            )
        )
        yield f"postgresql://test:test@{run('docker', 'port', container, '5432')}/test"
    finally:
        run("docker", "rm", "--force", container)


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
