"""A namespace for each test, and a hub in it."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from namespace import Namespace, eventually
from release import Release

# The user `postgres` of the official image.
POSTGRES_UID = 999


@pytest.fixture
def namespace(tmp_path: Path) -> Iterator[Namespace]:
    namespace = Namespace(os.environ["HUB_TEST_CONTEXT"], tmp_path)
    shell = namespace.shell

    shell(f"kubectl create namespace {namespace.name}")
    try:
        shell(f"kubectl label namespace {namespace.name} pod-security.kubernetes.io/enforce=restricted")
        eventually("there is a service account", lambda: namespace.get("serviceaccounts")["items"])
        yield namespace

        # pytest shows it only if the test has failed.
        print(namespace.describe())
    finally:
        shell(f"kubectl delete namespace {namespace.name} --wait=false")


def start_postgres(namespace: Namespace) -> str:
    """Returns the URL of its database."""
    password = secrets.token_hex(16)
    env = {"POSTGRES_USER": "hub", "POSTGRES_PASSWORD": password, "PGDATA": "/data/postgres"}
    container = {
        "image": os.environ.get("POSTGRES_IMAGE", "postgres:17"),
        "readinessProbe": {"tcpSocket": {"port": 5432}, "periodSeconds": 2},
        # On a busy machine, the database must get as much processor time as its nodes together.
        "resources": {"requests": {"cpu": "200m", "memory": "128Mi"}},
    }

    namespace.start_pod("postgres", POSTGRES_UID, env, container)
    namespace.shell("kubectl expose pod postgres --port 5432")
    return f"postgres://hub:{password}@postgres/hub"


@pytest.fixture(params=["builtin", "postgres"])
def store(request: pytest.FixtureRequest) -> str:
    """A test runs with both, unless it names one."""
    return str(request.param)


@pytest.fixture
def release(namespace: Namespace, store: str) -> Release:
    """Ready to be installed."""
    release = Release(namespace, os.environ["HUB_TEST_REPOSITORY"])
    if store == "postgres":
        release.set_values(secret={"values": {"DATABASE_URL": start_postgres(namespace)}})
    return release


@pytest.fixture
def hub(release: Release, store: str) -> Release:
    """Installed, with three voters."""
    release.install()

    (status,) = release.rows("cluster status")
    assert bool(status["groups"].get("messages")) == (store == "builtin")
    return release
