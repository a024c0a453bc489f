"""A shop takes orders while its services are deployed, rolled back, broken and killed."""

import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from shop import Customer, Shop, step

from message_hub.testing import HubServer
from message_hub.types import SagaView
from support import until

IS_LONG = os.environ.get("HUB_LONG") == "1"
SEED = int(os.environ.get("HUB_SOAK_SEED", "1"))
ROUNDS = 3 if IS_LONG else 1
BATCH = [None, "card declined", None, "out of stock"] * (8 if IS_LONG else 1)
MODES = [{"orders": "push", "payments": "pull", "shipping": "push"}]
if IS_LONG:
    MODES.append({"orders": "pull", "payments": "push", "shipping": "pull"})

# Those of each customer, oldest first.
Sagas = dict[Customer, list[SagaView]]


@pytest.fixture(params=MODES, ids=lambda modes: "-".join(modes.values()))
def shop(request, postgres, tmp_path):
    with HubServer(nodes=3 if IS_LONG else 1) as server, Shop(server, tmp_path, request.param) as shop:
        shop.open(postgres)
        yield shop


@pytest.mark.extended
@pytest.mark.timeout(900 * ROUNDS)
def test_deploys_cancel_no_order_and_refund_no_shipped_parcel(shop):
    for stage in [add_types, roll_back, release_wrong_schemas] * ROUNDS:
        stage(shop)
        shop.wait_until_idle()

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
    shop.wait_until_idle()
    shop.stop_oldest("shipping")


def roll_back(shop):
    """A new worker commits a pivot and is killed before its ack. The retry goes to an old worker."""
    shop.hang_after_shipping(len(shop.orders) + 1)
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
    shop.wait_until_idle()
    deploy(shop, "shipping", "stable")
    deploy(shop, "payments", "stable")


def release_wrong_schemas(shop):
    """Workers cannot read the first step, the pivot and the invoice, until a fix is deployed."""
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

    # The hub retries only the steps by itself.
    for message in shop.hub.call("GET", "/dead-letters?limit=500")["items"]:
        if message["message_type"] in ("invoice.issue", "fee.book"):
            shop.server.run("dead-letters", "replay", message["id"])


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
    expected += [(order.id, "fee", order.price) for order in shop.orders]
    expected += [(order.id, "forecast", order.price) for order in shop.orders if order.is_express]
    assert sorted(shop.query("payments", "SELECT order_id, kind, amount FROM ledger")) == sorted(expected)


# --- Checkouts that wait for a webhook and an approval -----------------------------------------------------


@pytest.mark.extended
@pytest.mark.timeout(900 * ROUNDS)
def test_every_confirmed_payment_is_shipped_or_refunded_through_all_kills(shop: Shop) -> None:
    print(f"to repeat: HUB_LONG={IS_LONG:d} HUB_SOAK_SEED={SEED} bash .ci/clients -k shipped_or_refunded")
    rng = Random(SEED)

    for _ in range(ROUNDS):
        stages = rng.sample(STAGES, len(STAGES))
        visits = VISITS * (4 if IS_LONG else 1)
        rng.shuffle(visits)

        # A stage forces its own case, and its fault also strikes the customers who are in the shop by then.
        with ThreadPoolExecutor(8) as threads:
            running = []
            for index, stage in enumerate(stages):
                for visit in visits[index :: len(stages)]:
                    running.append(threads.submit(visit, Customer(shop, rng)))
                stage(shop, Customer(shop, rng))
            for visit in running:
                visit.result()

        # The shop also counts as idle while a short wait has yet to time out.
        for customer in shop.customers:
            customer.wait_for_end()
        shop.wait_until_idle()

        sagas = {customer: customer.sagas() for customer in shop.customers}
        assert_payments_are_shipped_or_refunded(shop, sagas)
        assert_ledgers_agree_with_the_provider(shop, sagas)
        assert_sagas_end_as_expected(sagas)
        assert shop.hub.call("GET", "/dead-letters")["items"] == []

    cases = count_cases(shop, sagas)
    print(f"{len(sagas)} orders, {sum(map(len, sagas.values()))} sagas: {cases}, kills: {dict(shop.kills)}")
    assert min(cases.values()) >= ROUNDS, cases
    victims = [
        "node",
        "orders relay",
        "payments relay",
        "orders worker",
        "payments worker",
        "shipping worker",
    ]
    assert all(shop.kills[victim] >= ROUNDS for victim in victims), shop.kills


def pay_before_the_action_ends(customer: Customer) -> None:
    with customer.shop.provider.holding("/payments", customer.request_id(1)):
        customer.check_out()
        customer.approve()
        customer.pay()
        customer.wait_for(lambda saga: "signal" in step(saga, "pay"))
    customer.expect("completed")


def pay_with_two_webhooks(customer: Customer) -> None:
    customer.check_out()
    customer.pay()
    customer.hesitate(0.5)
    customer.shop.provider.notify(customer.payment())
    customer.approve()
    customer.expect("completed")


def pay_after_the_timeout(customer: Customer) -> None:
    customer.check_out(pay_within_seconds=1)
    customer.wait_for_end()
    customer.pay()
    customer.shop.provider.notify(customer.payment())
    customer.expect("timeout")


def pay_at_about_the_timeout(customer: Customer) -> None:
    customer.check_out(pay_within_seconds=1)
    customer.approve()
    customer.wait_for_payment()
    customer.hesitate(2)
    customer.pay()
    customer.expect("completed")
    customer.expect("timeout")


def pay_without_a_webhook(customer: Customer) -> None:
    with customer.shop.provider.holding("/payments", customer.request_id(1)):
        customer.check_out(pay_within_seconds=1)
        customer.shop.provider.confirm(customer.wait_for_payment())
    customer.expect("timeout")


def never_pay(customer: Customer) -> None:
    customer.check_out(pay_within_seconds=1)
    customer.approve()
    customer.expect("timeout")


def get_denied(customer: Customer) -> None:
    customer.check_out()
    customer.pay()
    customer.deny()
    customer.expect("rejected")


def get_no_approval(customer: Customer) -> None:
    customer.check_out()
    customer.pay()
    customer.expire_wait("approve")
    customer.expect("timeout")


def order_what_is_out_of_stock(customer: Customer) -> None:
    customer.check_out(item="anvil")
    customer.pay()
    customer.approve()
    customer.expect("rejected")


def click_twice(customer: Customer) -> None:
    customer.check_out()
    customer.click_again()
    customer.pay()
    customer.approve()
    customer.expect("completed")


def cancel_and_check_out_again(customer: Customer) -> None:
    customer.check_out()
    customer.pay()
    customer.cancel()

    customer.check_out()
    customer.approve()
    customer.pay()
    customer.expect("aborted", "completed")


def cancel_at_a_random_moment(customer: Customer) -> None:
    def pay_if_possible() -> None:
        # An early abort withdraws the action, and then there is nothing to pay.
        customer.wait_for(lambda saga: customer.payment() or "ended_at" in saga)
        if customer.payment():
            customer.pay()

    actions = customer.rng.sample([pay_if_possible, customer.approve, customer.cancel], 3)
    customer.check_out()
    for action in actions:
        customer.hesitate(0.3)
        action()

    customer.expect("aborted")
    # The approval's row follows that of an earlier abort, but the webhook's row has another relay.
    if actions.index(customer.approve) < actions.index(customer.cancel):
        customer.expect("completed")


def cancel_at_about_the_pivot(customer: Customer) -> None:
    customer.check_out()
    customer.pay()
    customer.wait_for_step("approve", "waiting")
    customer.approve()
    customer.hesitate(0.2)
    customer.cancel()
    customer.expect("aborted")
    customer.expect("completed")


VISITS = [
    pay_before_the_action_ends,
    pay_with_two_webhooks,
    pay_after_the_timeout,
    pay_at_about_the_timeout,
    pay_without_a_webhook,
    never_pay,
    get_denied,
    get_no_approval,
    order_what_is_out_of_stock,
    click_twice,
    cancel_and_check_out_again,
    *[cancel_at_a_random_moment] * 4,
    *[cancel_at_about_the_pivot] * 2,
]


def kill_a_node_during_a_wait(shop: Shop, customer: Customer) -> None:
    customer.check_out()
    customer.approve()
    customer.wait_for(
        lambda saga: step(saga, "pay")["status"] == "waiting" and "signal" in step(saga, "approve")
    )

    with shop.leader_killed(["control", "messages"][shop.kills["node"] % 2]):
        customer.pay()
    customer.expect("completed")


def kill_the_relay_before_it_deletes_an_abort(shop: Shop, customer: Customer) -> None:
    """The next relay sends the start and the abort again."""
    shop.kill_relay("orders")
    customer.check_out()
    customer.cancel()
    customer.check_out()

    with shop.outbox_deletions_locked("orders") as wait_for_relay:
        shop.start_relay("orders")
        wait_for_relay()
        shop.kill_relay("orders")
    shop.start_relay("orders")

    customer.pay()
    customer.approve()
    customer.expect("aborted", "completed")


def kill_the_relay_of_a_signal_until_it_is_late(shop: Shop, customer: Customer) -> None:
    """The webhook is in time, so only the compensation can refund."""
    shop.kill_relay("payments")
    customer.check_out()
    customer.pay()
    customer.expire_wait("pay")
    customer.wait_for_end()

    shop.start_relay("payments")
    customer.expect("timeout")


def kill_payments_between_a_refund_and_its_entry(shop: Shop, customer: Customer) -> None:
    """The provider repeats the late webhook, and the next worker asks for the same refund."""
    customer.check_out()
    payment = customer.wait_for_payment()
    customer.cancel()
    customer.wait_for_end()

    with ThreadPoolExecutor(1) as thread, shop.provider.holding("/refunds", payment.request_id):
        paying = thread.submit(customer.pay)
        until(lambda: shop.provider.has_refunded(payment))
        shop.start("payments", "stable")
        shop.kill_oldest("payments")
    paying.result()
    customer.expect("aborted")


def kill_orders_at_the_end_of_a_declined_checkout(shop: Shop, customer: Customer) -> None:
    customer.check_out()
    with shop.locked("orders", "orders") as wait_for_handler:
        customer.fail_to_pay()
        customer.wait_for_end()
        wait_for_handler()
        shop.start("orders", "stable")
        shop.kill_oldest("orders")

    customer.check_out()
    customer.pay()
    customer.approve()
    customer.expect("rejected", "completed")


def kill_shipping_after_an_abort_that_is_too_late(shop: Shop, customer: Customer) -> None:
    """The parcel is committed, but the hub knows only that the pivot has had an attempt."""
    shop.hang_after_shipping(customer.order_id)
    customer.check_out()
    customer.pay()
    customer.approve()
    until(lambda: shop.query("shipping", "SELECT id FROM parcels WHERE order_id = %s", customer.order_id))

    customer.cancel()
    unsent = "SELECT id FROM hub_outgoing WHERE message::json ->> 'key' = %s"
    until(lambda: not shop.query("orders", unsent, customer.key))
    shop.start("shipping", "stable")
    shop.kill_oldest("shipping")
    customer.expect("completed")


def cancel_before_the_first_attempt_of_the_pivot(shop: Shop, customer: Customer) -> None:
    shop.server.run("services", "pause", "shipping")
    customer.check_out()
    customer.pay()
    customer.approve()
    customer.wait_for_step("ship", "running")

    customer.cancel()
    customer.wait_for(lambda saga: "cause" in saga)
    shop.server.run("services", "resume", "shipping")
    customer.expect("aborted")


STAGES = [
    kill_a_node_during_a_wait,
    kill_the_relay_before_it_deletes_an_abort,
    kill_the_relay_of_a_signal_until_it_is_late,
    kill_payments_between_a_refund_and_its_entry,
    kill_orders_at_the_end_of_a_declined_checkout,
    kill_shipping_after_an_abort_that_is_too_late,
    cancel_before_the_first_attempt_of_the_pivot,
]


def assert_payments_are_shipped_or_refunded(shop: Shop, sagas: Sagas) -> None:
    confirmed = [payment for payment, kind, _ in shop.provider.ledger if kind == "charge"]
    refunded = [payment for payment, kind, _ in shop.provider.ledger if kind == "refund"]
    shipped = [payment for (payment,) in shop.query("shipping", "SELECT payment FROM parcels")]
    assert Counter(shipped + refunded) == Counter(confirmed), (
        "a payment is not either shipped or refunded once"
    )

    statuses = {saga["id"]: saga["status"] for own in sagas.values() for saga in own}
    assert set(statuses.values()) == {"completed", "compensated"}
    shipped_sagas = {payment.saga_id for payment in shop.provider.payments if payment.id in shipped}
    assert shipped_sagas == {saga_id for saga_id, status in statuses.items() if status == "completed"}


def assert_ledgers_agree_with_the_provider(shop: Shop, sagas: Sagas) -> None:
    booked = shop.query("payments", "SELECT payment, kind, amount FROM ledger WHERE kind <> 'invoice'")
    assert sorted(booked) == sorted(shop.provider.ledger)

    served = [customer for customer, own in sagas.items() if own[-1]["status"] == "completed"]
    invoices = shop.query("payments", "SELECT order_id, amount FROM ledger WHERE kind = 'invoice'")
    assert sorted(invoices) == [(customer.order_id, customer.price) for customer in served]

    statuses = dict(shop.query("orders", "SELECT id, status FROM orders"))
    assert statuses == {one.order_id: "shipped" if one in served else "cancelled" for one in sagas}

    parcels = shop.query("shipping", "SELECT order_id, id FROM parcels")
    announced = shop.query("orders", "SELECT id, parcel FROM orders WHERE status = 'shipped'")
    assert sorted(parcels) == sorted(announced)


def assert_sagas_end_as_expected(sagas: Sagas) -> None:
    for customer, own in sagas.items():
        assert [saga.get("cause", saga["status"]) for saga in own] in customer.allowed_outcomes, own


def count_cases(shop: Shop, sagas: Sagas) -> dict[str, int]:
    """Counts what the hub and the provider have recorded, and not what the customers meant to do."""
    by_id = {saga["id"]: saga for own in sagas.values() for saga in own}
    paid = [payment for payment in shop.provider.payments if payment.status == "confirmed"]
    unpaid = [payment for payment in shop.provider.payments if payment.status == "open"]
    pay_steps = {saga_id: step(saga, "pay") for saga_id, saga in by_id.items()}
    timed_out = {saga_id for saga_id, pay in pay_steps.items() if pay["wait"].get("timed_out")}
    approvals = [step(saga, "approve") for saga in by_id.values()]
    decisions = [approval["signal"]["rejects"] for approval in approvals if "signal" in approval]
    aborted_pivots = [step(saga, "ship") for saga in by_id.values() if saga.get("cause") == "aborted"]

    return {
        "early webhooks": sum(
            "signal" in pay_steps[one.saga_id]
            and "began_at" not in pay_steps[one.saga_id]["wait"]
            and by_id[one.saga_id]["status"] == "completed"
            for one in paid
        ),
        "double webhooks": sum(one.webhooks > 1 for one in paid),
        "webhooks after the compensation": sum(one.was_found_unpaid and one.webhooks > 0 for one in paid),
        "signals that were late at the hub": sum("late_signal" in pay for pay in pay_steps.values()),
        "lost webhooks": sum(one.webhooks == 0 and one.saga_id in timed_out for one in paid),
        "unpaid orders": sum(one.saga_id in timed_out for one in unpaid),
        "approvals": decisions.count(False),
        "denials": decisions.count(True),
        "approvals that timed out": sum("timed_out" in approval["wait"] for approval in approvals),
        "aborts before the pivot": sum(not pivot["messages"] for pivot in aborted_pivots),
        "aborts at the pivot": sum(bool(pivot["messages"]) for pivot in aborted_pivots),
        "aborts that came too late": sum(
            customer.has_cancelled and own[0]["status"] == "completed" for customer, own in sagas.items()
        ),
        "second checkouts": sum(len(own) == 2 for own in sagas.values()),
        "double clicks": sum(customer.double_clicks for customer, own in sagas.items() if len(own) == 1),
    }
