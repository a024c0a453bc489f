"""The project that .ci/go has built from docs/go.md and programs/go."""

from support import PROJECT

GO_PROJECT = PROJECT / "go"


def create_tables(server, db, url):
    """In Go, that is left to the application's migrations."""
    db.execute(server.run("relay", "--database", url, "--print-schema"))
    db.execute((GO_PROJECT / "schema.sql").read_text())

    # lib/pq refuses a password that is hashed only once, as in the image for tests.
    db.execute("SET scram_iterations = 1000")
    db.execute("ALTER ROLE test PASSWORD 'test'")
