"""Messages that a TypeScript service cannot read."""

import pytest

from support import ended, service, until

pytestmark = pytest.mark.parametrize("variant", ["node:express", "node:pull"])


def test_an_unreadable_pivot_is_retried_and_logged_without_values(server, hub, variant, tmp_path):
    attempts = {}
    with service(server, variant, tmp_path) as target:
        for message_type in ("unknown", "typed"):
            action = {"message_type": message_type, "content": "a private value", "max_retries": 1}
            pivot = {"name": "ship", "target_service": target.name, "pivot": True, "action": action}
            saga = hub.wait_for_saga(hub.start_saga([pivot]), timeout=120)
            assert saga["status"] == "stuck"

            [message] = saga["steps"][0]["messages"]
            attempts[message_type] = len(hub.call("GET", f"/messages/{message['id']}")["attempts"])

    assert target.output().count("no handler for the type unknown") == attempts["unknown"] >= 2
    assert target.output().count("'typed': the content is invalid") == attempts["typed"] >= 2
    assert "a private value" not in target.output()


def test_outside_a_saga_only_a_missing_handler_is_retried(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path) as target:
        invalid = ended(hub, hub.send(target.name, "typed", "ten"))
        assert invalid["reason"] == "rejected"
        assert len(invalid["attempts"]) == 1

        unknown = hub.send(target.name, "unknown", None)
        until(lambda: hub.call("GET", f"/messages/{unknown}")["status"] == "retrying")
