"""A relay with the column types, encodings, locks and rights of PostgreSQL."""

import psycopg
import pytest

from relays import LISTEN, Outbox, assert_odd_rows_wait_alone, assert_rows_pass, contents, message
from support import create_database, pull_service, unique_name, until


@pytest.fixture
def outbox(request, postgres, tmp_path):
    """In a database of its own, whose encoding is the parameter."""
    encoding = getattr(request, "param", "UTF8")
    url = create_database(postgres, f"ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    with psycopg.connect(url, autocommit=True, client_encoding="UTF8") as db:
        yield Outbox(db, url, tmp_path)


@pytest.fixture
def restricted_env(server, outbox):
    """For a relay whose role does not own the table."""
    role = unique_name()
    outbox.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'test'")
    outbox.execute("GRANT SELECT, UPDATE, DELETE ON hub_outgoing TO PUBLIC")
    return server.env | {"MESSAGE_HUB_RELAY_DATABASE": outbox.url.replace("//test:", f"//{role}:")}


@pytest.mark.parametrize("kind", ["json", "jsonb"])
def test_the_message_may_be_a_json_column(server, outbox, target, kind):
    outbox.execute(f"ALTER TABLE hub_outgoing ALTER message TYPE {kind} USING message::{kind}")
    outbox.insert("null", message(target, {"name": "Zoë"}))

    with outbox.relay(server.env):
        outbox.wait_for("refused")
    assert contents(target) == [{"name": "Zoë"}]


def test_a_row_with_an_odd_value_arrives_once_or_is_refused_alone(server, outbox, target):
    changes = [
        "created_at = '-infinity', message = ''",
        "created_at = 'infinity'",
        "attempts = 2147483647, message = '{}'",
    ]
    for column in ["message", "idempotency_key", "created_at", "attempts"]:
        outbox.execute(f"ALTER TABLE hub_outgoing ALTER {column} DROP NOT NULL")
        changes.append(f"{column} = NULL")
    for row, change in enumerate(changes, 1):
        outbox.insert(message(target, row))
        outbox.execute(f"UPDATE hub_outgoing SET {change} WHERE id = ?", row)

    assert_odd_rows_wait_alone(server, outbox, target)


@pytest.mark.parametrize("outbox", ["SQL_ASCII", "WIN1252"], indirect=True)
def test_a_row_with_a_byte_that_is_no_character_arrives_once_or_is_refused_alone(server, outbox, target):
    columns = ["message", "idempotency_key", "traceparent", "tracestate", "correlation_id", "blocked_key"]
    for row, column in enumerate(columns, 1):
        outbox.insert(message(target, row))
        outbox.execute(rf"UPDATE hub_outgoing SET {column} = concat({column}, E'\x81') WHERE id = ?", row)

    assert_odd_rows_wait_alone(server, outbox, target)


@pytest.mark.parametrize("outbox", ["SQL_ASCII", "LATIN1", "WIN1252"], indirect=True)
def test_a_key_and_a_reason_that_the_database_cannot_encode_block_only_that_key(server, outbox, target):
    outbox.insert(message(target, 1, "東", **{"京": 1}), message(target, 2, "東"))
    with outbox.relay(server.env) as relay:
        outbox.wait_for("refused", "blocked")
        relay.expect("row 1 ")

        outbox.insert(message(target, 3, "東"), message(target, "NAME", "西").replace("NAME", "Zoë"))
        outbox.wait_for("refused", "blocked", "blocked")
        assert contents(target) == ["Zoë"]

        outbox.execute("DELETE FROM hub_outgoing WHERE id = 1")
        outbox.wait_for()
    assert contents(target) == [2, 3]


def test_a_locked_row_holds_up_no_other_key_and_keeps_its_order(server, outbox, target):
    outbox.insert(message(target, 1, "a"), message(target, 2, "a"))
    other = pull_service(server)

    with psycopg.connect(outbox.url) as operator:
        operator.execute("SELECT FROM hub_outgoing WHERE id = 1 FOR UPDATE")
        with outbox.relay(server.env):
            assert_rows_pass(outbox, other)
            until(lambda: max(outbox.column("id")) <= 2)

            operator.commit()
            outbox.wait_for()
    assert contents(target) == [1, 2]


@pytest.mark.parametrize("locked", [1, 2], ids=["invalid", "behind"])
def test_a_locked_row_that_cannot_be_sent_holds_up_only_its_key(server, outbox, target, locked):
    outbox.insert(message(target, 1, "a", priority=99), message(target, 2, "a"), message(target, 3, "a"))

    with psycopg.connect(outbox.url) as operator:
        operator.execute("SELECT FROM hub_outgoing WHERE id = %s FOR UPDATE", [locked])
        with outbox.relay(server.env):
            assert_rows_pass(outbox, target)
            until(lambda: outbox.column("id") == [1, 2, 3])

            operator.execute("DELETE FROM hub_outgoing WHERE id = 1")
            operator.commit()
            outbox.wait_for()
    assert contents(target) == [2, 3]


def test_a_relay_is_unready_while_a_policy_may_hide_rows(outbox, target, restricted_env):
    outbox.execute("ALTER TABLE hub_outgoing ENABLE ROW LEVEL SECURITY")
    outbox.execute("CREATE POLICY tenant ON hub_outgoing USING (id > 1)")
    outbox.insert(message(target, "hidden"), message(target, "visible"))

    with outbox.relay(restricted_env, LISTEN) as relay:
        relay.expect("row-level security")
        outbox.wait_for("pending")
        assert contents(target) == ["visible"]
        assert not relay.is_ready()

        outbox.execute("CREATE POLICY relay ON hub_outgoing USING (true)")
        outbox.wait_for()
        until(relay.is_ready)
    assert contents(target) == ["hidden"]


@pytest.mark.parametrize("missing", ["right", "policy"])
def test_a_relay_that_cannot_delete_sends_nothing(outbox, target, restricted_env, missing):
    if missing == "right":
        outbox.execute("REVOKE DELETE ON hub_outgoing FROM PUBLIC")
    else:
        outbox.execute("ALTER TABLE hub_outgoing ENABLE ROW LEVEL SECURITY")
        outbox.execute("CREATE POLICY reads ON hub_outgoing FOR SELECT USING (true)")
        outbox.execute("CREATE POLICY updates ON hub_outgoing FOR UPDATE USING (true)")
    outbox.insert(message(target, 1))

    with outbox.relay(restricted_env, LISTEN) as relay:
        relay.expect("DELETE" if missing == "right" else "row-level security")
        assert not relay.is_ready()
        assert contents(target) == []

        outbox.execute("GRANT DELETE ON hub_outgoing TO PUBLIC")
        outbox.execute("CREATE POLICY deletes ON hub_outgoing FOR DELETE USING (true)")
        outbox.wait_for()
        until(relay.is_ready)
    assert contents(target) == [1]


@pytest.mark.parametrize("parameter", ["schema", "search_path"])
def test_an_ignored_parameter_gives_a_warning(server, outbox, parameter):
    with outbox.relay(server.env, f"--database={outbox.url}?{parameter}=shop") as relay:
        relay.expect(f"warning.*{parameter}")
