"""PostgreSQL in a container."""

from contextlib import contextmanager, suppress

import psycopg
from owner import owner_label

from support import run, until

# A commit returns at once, and stays in memory until something asks for a flush.
LATE_FLUSH = ["synchronous_commit=off", "wal_writer_delay=10s", "bgwriter_lru_maxpages=0", "autovacuum=off"]


class PostgresServer:
    def __init__(self, container):
        self.container = container
        self.url = f"postgresql://test:test@{run('docker', 'port', container, '5432')}/test"

    def connect(self):
        return psycopg.connect(self.url, autocommit=True)

    def wal_writer(self):
        """Its process id, or `None` while the server starts."""
        with suppress(psycopg.OperationalError), self.connect() as db:
            return db.execute(
                "SELECT max(pid) FROM pg_stat_activity WHERE backend_type = 'walwriter'"
            ).fetchone()[0]

    def signal_wal_writer(self, name):
        run("docker", "exec", self.container, "sh", "-c", f"kill -{name} {self.wal_writer()}")

    def crash(self):
        """If one of its processes is killed, PostgreSQL discards its memory, and recovers from the log."""
        killed = self.wal_writer()
        self.signal_wal_writer("KILL")
        until(lambda: self.wal_writer() not in (None, killed))


def hash_password_fully(db):
    """lib/pq and JDBC refuse a password that is hashed only once, as in the image for tests."""
    db.execute("SET scram_iterations = 4096")
    db.execute("ALTER ROLE test PASSWORD 'test'")


@contextmanager
def postgres_server(*settings):
    options = ["-d", "--rm", "--label", owner_label(), "-p", "127.0.0.1::5432"]
    options += [f"--env=POSTGRES_{name}=test" for name in ["USER", "PASSWORD", "DB"]]
    command = ["postgres", *(f"--{setting}" for setting in settings)]
    container = run("docker", "run", *options, "message-hub/postgres:17", *command)

    try:
        server = PostgresServer(container)
        until(server.wal_writer)
        yield server
    finally:
        run("docker", "rm", "--force", container)
