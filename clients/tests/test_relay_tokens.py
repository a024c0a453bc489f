"""A relay follows its token file, and a sidecar stays up without a valid token."""

import pytest

from relays import LISTEN, contents, message, only_sqlite
from support import until

pytestmark = only_sqlite


@pytest.fixture
def file(tmp_path):
    return tmp_path / "token"


@pytest.fixture
def env(server, file):
    return {"MESSAGE_HUB_URL": server.url, "MESSAGE_HUB_TOKEN": "", "MESSAGE_HUB_TOKEN_FILE": str(file)}


@pytest.mark.parametrize("variable", ["refused", ""], ids=["variable", "file"])
def test_a_wrong_token_ends_a_relay_without_probes_before_the_first_row(outbox, file, env, variable):
    file.write_text("refused")
    with outbox.relay(env | {"MESSAGE_HUB_TOKEN": variable}) as relay:
        assert relay.wait(60) == 3
        assert "HUB-1102" in relay.output()


@pytest.mark.parametrize("start", ["refused", "missing"])
def test_a_sidecar_is_alive_and_unready_until_its_file_has_a_valid_token(
    server, outbox, target, file, env, start
):
    if start == "refused":
        file.write_text("refused")
    outbox.insert(message(target, 1))

    with outbox.relay(env, LISTEN) as relay:
        relay.expect("HUB-1102" if start == "refused" else f"{file}.*No such file")
        assert relay.get("/livez").is_success
        assert not relay.is_ready()

        file.write_text(f"{server.token}\r\n", "utf-16")
        outbox.wait_for()
        until(relay.is_ready)
    assert contents(target) == [1]


def test_a_sidecar_stays_up_with_a_refused_token_in_its_variable(outbox, env):
    with outbox.relay(env | {"MESSAGE_HUB_TOKEN": "refused"}, LISTEN) as relay:
        relay.expect("HUB-1102")
        assert not relay.is_ready()

        relay.terminate()
        assert relay.wait(60) == 0


def test_a_relay_that_has_worked_outlasts_a_missing_file_and_a_late_renewal(server, outbox, target, file):
    file.write_text(server.token)
    with outbox.relay({"MESSAGE_HUB_URL": server.url}, f"--token-file={file}") as relay:
        relay.expect("relaying")
        file.unlink()
        outbox.insert(message(target, 1, "a"))
        outbox.wait_for()

        file.write_text("refused")
        outbox.insert(message(target, 2, "a"))
        relay.expect("HUB-1102")
        assert outbox.column("status") == ["pending"]

        file.write_text(server.token)
        outbox.wait_for()
    assert contents(target) == [1, 2]


def test_the_token_variable_takes_precedence_over_an_inherited_file(server, outbox, env):
    with outbox.relay(env | server.env) as relay:
        relay.expect("relaying")
