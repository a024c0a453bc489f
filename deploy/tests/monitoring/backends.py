"""PostgreSQL, RabbitMQ and Redis in containers, from the images of deploy/servers."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from hub import until
from owner import owner_label

WORD = "message_hub"


def docker(*words: str) -> str:
    """What a docker command prints."""
    done = subprocess.run(["docker", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"docker {words[0]}: {done.stderr}"
    return done.stdout.strip()


def answers(container: str, *command: str) -> bool:
    """Whether a command succeeds in a container."""
    done = subprocess.run(["docker", "exec", container, *command], capture_output=True, check=False)
    return done.returncode == 0


def postgres_container(environment: dict[str, str]) -> str:
    """The container behind DATABASE_URL."""
    port = environment["DATABASE_URL"].rpartition(":")[2].partition("/")[0]
    return docker("ps", "--quiet", "--filter", f"publish={port}")


def lose_markers(environment: dict[str, str]) -> None:
    """Deletes the markers, as a failover to an old standby would."""
    delete = ("psql", "--username", WORD, "--command", "DELETE FROM markers")
    until("a marker is lost", lambda: docker("exec", postgres_container(environment), *delete) != "DELETE 0")


def begin_and_forget(environment: dict[str, str]) -> None:
    """Begins a transaction in the database that nobody ends."""
    container = postgres_container(environment)
    forgotten = "BEGIN; SELECT txid_current(); SELECT pg_sleep(3600)"
    docker("exec", "--detach", container, "psql", "--username", WORD, "--command", forgotten)
    active = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    look = ("psql", "--username", WORD, "--tuples-only", "--command", active)
    until("the transaction has begun", lambda: "1" in docker("exec", container, *look))


@contextmanager
def servers() -> Iterator[dict[str, str]]:
    """The three, and the environment with which a node uses them."""
    started: list[str] = []

    def start(port: int, *words: str) -> str:
        label = owner_label()
        started.append(docker("run", "-d", "--rm", "--label", label, "-p", f"127.0.0.1::{port}", *words))
        return docker("port", started[-1], str(port)).splitlines()[0]

    try:
        login = (
            "-e",
            f"POSTGRES_USER={WORD}",
            "-e",
            f"POSTGRES_PASSWORD={WORD}",
            "-e",
            f"POSTGRES_DB={WORD}",
        )
        postgres = start(5432, *login, "--shm-size", "256m", "message-hub/postgres:17")
        user = ("-e", f"RABBITMQ_DEFAULT_USER={WORD}", "-e", f"RABBITMQ_DEFAULT_PASS={WORD}")
        rabbitmq = start(5672, *user, "-e", "RABBITMQ_NODENAME=rabbit@localhost", "message-hub/rabbitmq:4")
        redis = start(6379, "message-hub/redis:8", "redis-server", "--requirepass", WORD)
        greet = r"exec 3<>/dev/tcp/127.0.0.1/5672 && printf 'AMQP\0\0\11\1' >&3 && head -c 1 <&3 | grep -qa ."
        until("PostgreSQL answers", lambda: answers(started[0], "pg_isready", "-q", "-h", "127.0.0.1"))
        until("RabbitMQ answers", lambda: answers(started[1], "bash", "-c", greet))
        yield {
            "DATABASE_URL": f"postgres://{WORD}:{WORD}@{postgres}/{WORD}",
            "RABBITMQ_URL": f"amqp://{WORD}:{WORD}@{rabbitmq}/%2f",
            "REDIS_URL": f"redis://:{WORD}@{redis}/0",
        }
    finally:
        for container in started:
            docker("rm", "-f", "-v", container)
