"""The plain SQL, the metadata of SQLAlchemy and the relay agree on the tables."""

import re

import pytest
from alembic import command
from alembic.config import Config
from sqlalchemy import make_url

from message_hub import schema
from orms import on_both, query, run_script, sync_url

pytestmark = on_both

ENV = """
from alembic import context
from message_hub.sqlalchemy import SQLAlchemyDatabase
from sqlalchemy import NullPool, create_engine
from sqlalchemy.orm import sessionmaker

engine = create_engine({url!r}, poolclass=NullPool)
database = SQLAlchemyDatabase(sessionmaker(engine))
with engine.begin() as connection:
    context.configure(connection, target_metadata=[database.metadata], compare_server_default=True)
    context.run_migrations()
"""


@pytest.fixture
def plain_sql(database_url):
    return schema.sql(make_url(database_url).drivername)


@pytest.fixture
def alembic(database_url, tmp_path):
    command.init(Config(tmp_path / "alembic.ini"), str(tmp_path / "migrations"))
    (tmp_path / "migrations/env.py").write_text(ENV.format(url=sync_url(database_url)))
    return Config(tmp_path / "alembic.ini")


def test_the_plain_sql_has_the_table_of_the_relay(server, database_url, plain_sql):
    printed = server.run("relay", "--database", database_url, "--print-schema")
    own = plain_sql[plain_sql.index("CREATE TABLE IF NOT EXISTS hub_outgoing") :]
    assert re.sub("--.*", "", printed).split() == own.split()


def test_alembic_adopts_the_tables_of_the_plain_sql(database_url, plain_sql, alembic):
    run_script(database_url, plain_sql)
    command.check(alembic)


def test_a_generated_migration_leaves_no_difference_and_takes_a_plain_insert(database_url, alembic):
    command.revision(alembic, autogenerate=True)
    command.upgrade(alembic, "head")
    command.check(alembic)

    query(database_url, "INSERT INTO hub_outgoing (message) VALUES ('{}'), ('{}')")
    keys = query(database_url, "SELECT idempotency_key FROM hub_outgoing WHERE status = 'pending' AND id > 0")
    assert len(set(keys)) == 2
