"""The TypeScript SDK with databases, drizzle-kit and a bundler."""

import json
import re
import sqlite3

import psycopg
import pytest

from support import PROJECT, ROOT, SECRET, USER_ENV, Process, pull_service, run, statuses, unique_name, until

DRIZZLE_KIT = PROJECT / "node_modules/.bin/drizzle-kit"
TABLES = ["hub_inbox", "hub_outbox", "hub_branch", "hub_saga_step", "hub_outgoing"]


@pytest.fixture
def url(database, tmp_path):
    return database[1].get("POSTGRES", f"file:{tmp_path}/service.db")


@pytest.mark.parametrize(
    ("suite", "driver", "database"),
    [
        ("drizzle", "node-postgres", "postgres"),
        ("drizzle", "postgres-js", "postgres"),
        ("drizzle", "libsql", "sqlite"),
        ("maintenance", "postgres-js", "postgres"),
        ("maintenance", "libsql", "sqlite"),
        ("pg", "node-postgres", "postgres"),
        ("signals", "node-postgres", "postgres"),
        ("signals", "postgres-js", "postgres"),
        ("signals", "libsql", "sqlite"),
    ],
    indirect=["database"],
)
def test_the_database_suite_passes(suite, driver, url):
    env = USER_ENV | {"DRIVER": driver, "DATABASE": url}
    run("node", "--test", "--test-timeout=240000", f"test/databases/{suite}.test.mjs", cwd=PROJECT, env=env)


def describe(db, table):
    """Columns with their defaults, and indexes."""
    if isinstance(db, sqlite3.Connection):
        queries = [
            f"""SELECT name, type LIKE '%INT%', "notnull" OR pk, dflt_value, pk
                FROM pragma_table_info('{table}')""",
            f"""SELECT lower(replace(replace(sql, '`', ''), ' ', '')) FROM sqlite_master
                WHERE type = 'index' AND tbl_name = '{table}'""",
        ]
    else:
        queries = [
            f"""SELECT column_name, data_type, is_nullable, column_default, identity_generation
                FROM information_schema.columns
                WHERE (table_schema, table_name) = (current_schema(), '{table}')""",
            f"SELECT indexdef FROM pg_indexes WHERE (schemaname, tablename) = (current_schema(), '{table}')",
        ]
    return {row for query in queries for row in db.execute(query)}


def tables_after(db, script):
    for table in TABLES:
        db.execute(f"DROP TABLE IF EXISTS {table}")
    getattr(db, "executescript", db.execute)(script)
    return {table: describe(db, table) for table in TABLES}


def test_drizzle_kit_the_sdk_and_the_relay_make_the_same_tables(server, db, url):
    module, kit_dialect, dialect = (
        ["sqlite"] * 3 if url.startswith("file:") else ["pg", "postgresql", "postgres"]
    )
    folder = PROJECT / unique_name()
    folder.mkdir()
    (folder / "schema.ts").write_text(f'export * from "message-hub/drizzle/{module}";')
    run(DRIZZLE_KIT, "generate", "--schema=schema.ts", f"--dialect={kit_dialect}", cwd=folder)
    [migration] = [path.read_text() for path in folder.glob("drizzle/*.sql")]
    sdk = run("node", "-p", f"require('message-hub').schemaSql('{dialect}')", cwd=PROJECT)
    relay = server.run("relay", "--print-schema", "--database", url.removeprefix("file:"))

    expected = tables_after(db, sdk)
    assert all(expected.values())
    assert tables_after(db, migration) == expected
    assert tables_after(db, relay)["hub_outgoing"] == expected["hub_outgoing"]

    # As docs/drizzle.md says for tables that exist.
    adopting = re.sub(r"CREATE (TABLE|INDEX)", r"\g<0> IF NOT EXISTS", migration)
    assert tables_after(db, sdk + adopting) == expected


def test_the_service_in_the_manual_runs(server, postgres):
    folder = PROJECT / unique_name()
    folder.mkdir()
    for block in re.findall(r"```ts\n(.*?)```", (ROOT / "docs/drizzle.md").read_text(), re.S):
        (folder / block.split()[1]).write_text(block.replace("3000", "0"))

    url = postgres.removesuffix("test") + folder.name
    with psycopg.connect(postgres, autocommit=True) as db:
        db.execute(f"CREATE DATABASE {folder.name}")
    config = {"dialect": "postgresql", "schema": "schema.ts", "dbCredentials": {"url": url}}
    (folder / "drizzle.config.json").write_text(json.dumps(config))
    run(DRIZZLE_KIT, "generate", cwd=folder)
    run(DRIZZLE_KIT, "migrate", cwd=folder)
    assert "No changes detected" in run(DRIZZLE_KIT, "push", "--verbose", cwd=folder)

    env = USER_ENV | server.env | {"DATABASE_URL": url, "INVENTORY_SECRET": SECRET}
    with Process(["node", "--import=tsx", "inventory.ts"], folder, env):
        server.relay(url, sender="inventory")
        shop = pull_service(server)
        until(lambda: "inventory" in [item["name"] for item in shop.call("GET", "/services")["items"]])
        shop.subscribe("items")

        assert shop.request("inventory", "item.bought", {"name": "sword"}) == {"id": 1, "name": "sword"}
        until(lambda: statuses(shop, shop.service) == ["pending"])


@pytest.mark.parametrize(("module_format", "name"), [("esm", "app.mjs"), ("cjs", "app.cjs")])
def test_a_minified_bundle_joins_transactions_and_needs_no_optional_package(module_format, name, tmp_path):
    script = """
        import { Database } from "message-hub";
        import "message-hub/drizzle";
        const query = (_, sql) => console.log(sql);
        const database = new Database({ dialect: "sqlite", transaction: (work) => work({}), query });
        database.transaction(() => database.transaction(() => {}));
    """
    options = ["--bundle", "--minify", "--platform=node", f"--format={module_format}"]
    outputs = [f"--outfile={tmp_path / name}", f"--metafile={tmp_path}/meta.json"]
    run(PROJECT / "node_modules/.bin/esbuild", *options, *outputs, input=script, cwd=PROJECT)

    assert "RELEASE SAVEPOINT" in run("node", tmp_path / name)
    inputs = json.loads((tmp_path / "meta.json").read_text())["inputs"]
    assert not re.search("opentelemetry|drizzle-orm|fastify|zod", " ".join(inputs))
