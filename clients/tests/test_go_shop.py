"""The shop of test_deploys.py, with its payments service in Go."""

import pytest
import test_deploys
from shop import Shop
from test_deploys import IS_LONG, MODES, ROUNDS

from go_project import GO_PROJECT
from message_hub.testing import HubServer

pytestmark = pytest.mark.timeout(900 * ROUNDS)


@pytest.fixture(params=MODES, ids=lambda modes: modes["payments"])
def shop(request, postgres, tmp_path, monkeypatch):
    # A data race ends the program, and so fails the test.
    monkeypatch.setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0")

    with HubServer(nodes=3 if IS_LONG else 1) as server, Shop(server, tmp_path, request.param) as shop:
        shop.commands["payments"] = [GO_PROJECT / "bin/ledger"]
        shop.open(postgres)
        yield shop


@pytest.mark.extended
def test_the_ledgers_stay_equal_through_kills_timeouts_and_late_webhooks(shop):
    test_deploys.test_every_confirmed_payment_is_shipped_or_refunded_through_all_kills(shop)


@pytest.mark.extended
def test_the_ledgers_stay_equal_through_deploys_and_a_kill_inside_a_transaction(shop):
    test_deploys.test_deploys_cancel_no_order_and_refund_no_shipped_parcel(shop)
