"""A shop takes orders while its services are deployed, rolled back, broken and killed."""

import os

import pytest
from shop import Shop

from message_hub.testing import HubServer
from support import until

IS_LONG = os.environ.get("HUB_LONG") == "1"
ROUNDS = 3 if IS_LONG else 1
BATCH = [None, "card declined", None, "out of stock"] * (8 if IS_LONG else 1)
MODES = [{"orders": "push", "payments": "pull", "shipping": "push"}]
if IS_LONG:
    MODES.append({"orders": "pull", "payments": "push", "shipping": "pull"})


@pytest.fixture(params=MODES, ids=lambda modes: "-".join(modes.values()))
def shop(request, postgres, tmp_path):
    with HubServer(nodes=3 if IS_LONG else 1) as server, Shop(server, tmp_path, request.param) as shop:
        shop.open(postgres)
        yield shop


@pytest.mark.timeout(900 * ROUNDS)
def test_deploys_cancel_no_order_and_refund_no_shipped_parcel(shop):
    for stage in [add_types, roll_back, release_wrong_schemas] * ROUNDS:
        stage(shop)
        shop.server.wait_until_idle(timeout=240)

        assert_no_shipped_parcel_is_refunded(shop)
        assert_only_refused_orders_are_cancelled(shop)
        assert_ledgers_agree(shop)
        assert shop.hub.call("GET", "/dead-letters")["items"] == []


def add_types(shop):
    """The sender is deployed first, so old workers get a step and an event that they do not know."""
    deploy(shop, "orders", "express")
    order = place_batch(shop)
    wait_for_response(shop, order, "parcel.express", "no handler")
    wait_for_response(shop, order, "order.placed", "no handler")

    # The old payments worker dies inside a transaction.
    with shop.locked("payments", "ledger") as wait_for_handler:
        place_batch(shop)
        wait_for_handler()
        shop.start("payments", "express")
        shop.kill_oldest("payments")

    # All orders end while an old and a new shipping worker run side by side.
    shop.start("shipping", "express")
    place_batch(shop)
    shop.server.wait_until_idle(timeout=240)
    shop.stop_oldest("shipping")


def roll_back(shop):
    """A new worker commits a pivot and is killed before its ack. The retry goes to an old worker."""
    [new_worker] = shop.workers["shipping"]
    (shop.folder / f"hang-{new_worker.pid}").touch()
    order = shop.place()
    until(lambda: shop.query("shipping", "SELECT id FROM parcels WHERE order_id = %s", order.id))

    shop.start("shipping", "stable")
    shop.kill_oldest("shipping")
    wait_for_response(shop, order, "parcel.express", "no handler")

    # The orders worker dies while it handles the end of a saga. Until its table is locked, none may end.
    shop.server.run("services", "pause", "payments")
    place_batch(shop)
    with shop.locked("orders", "orders") as wait_for_handler:
        shop.server.run("services", "resume", "payments")
        wait_for_handler()
        shop.start("orders", "stable")
        shop.kill_oldest("orders")

    # Only the new release can finish the express orders, so it runs until they have ended.
    deploy(shop, "shipping", "express")
    shop.server.wait_until_idle(timeout=240)
    deploy(shop, "shipping", "stable")
    deploy(shop, "payments", "stable")


def release_wrong_schemas(shop):
    """Workers cannot read the steps before, at and after the pivot, until a fix is deployed."""
    deploy(shop, "shipping", "wrong-schema")
    paid = place_batch(shop)
    wait_for_response(shop, paid, "parcel.ship", "postcode")

    deploy(shop, "payments", "wrong-schema")
    unpaid = place_batch(shop)
    wait_for_response(shop, unpaid, "card.charge", "currency")
    assert_only_refused_orders_are_cancelled(shop)

    deploy(shop, "shipping", "stable")
    wait_for_response(shop, paid, "invoice.issue", "currency")
    deploy(shop, "payments", "stable")


def deploy(shop, service, release):
    """Replaces a service's worker while orders are in progress."""
    shop.start(service, release)
    place_batch(shop)
    shop.stop_oldest(service)


def place_batch(shop):
    """Places orders of every kind, and returns one that must ship."""
    orders = [shop.place(refusal) for refusal in BATCH]
    return next(order for order in orders if not order.refusal)


def wait_for_response(shop, order, message_type, text):
    until(lambda: any(text in response for response in shop.responses(order, message_type)))


def assert_no_shipped_parcel_is_refunded(shop):
    shipped = shop.query("shipping", "SELECT order_id FROM parcels")
    refunded = shop.query("payments", "SELECT order_id FROM ledger WHERE kind = 'refund'")
    assert not set(shipped) & set(refunded), "shipped parcels are refunded"


def assert_only_refused_orders_are_cancelled(shop):
    cancelled = shop.query("orders", "SELECT id, reason FROM orders WHERE status = 'cancelled'")
    refused = {(order.id, order.refusal) for order in shop.orders if order.refusal}
    assert not set(cancelled) - refused, "orders are cancelled that the business did not refuse"


def assert_ledgers_agree(shop):
    statuses = dict(shop.query("orders", "SELECT id, status FROM orders"))
    assert statuses == {order.id: "cancelled" if order.refusal else "shipped" for order in shop.orders}

    parcels = shop.query("shipping", "SELECT order_id, id FROM parcels")
    announced = shop.query("orders", "SELECT id, parcel FROM orders WHERE status = 'shipped'")
    assert sorted(parcels) == sorted(announced)

    kinds = {None: ["charge", "invoice"], "out of stock": ["charge", "refund"], "card declined": []}
    expected = [(order.id, kind, order.price) for order in shop.orders for kind in kinds[order.refusal]]
    expected += [(order.id, "forecast", order.price) for order in shop.orders if order.is_express]
    assert sorted(shop.query("payments", "SELECT order_id, kind, amount FROM ledger")) == sorted(expected)
