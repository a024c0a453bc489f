"""Relays report to the hub, which shows the outboxes that need attention."""

import time

import pytest

from relays import IS_LONG, LISTEN, REPORTS, assert_rows_pass, drain, message, only_sqlite, proxy_to, token
from support import http, http_server, unique_name, until


class Sender:
    """A service with a token of its own, and what the hub shows of its outbox."""

    def __init__(self, server):
        self.name = unique_name()
        self.operator = server.client("operator")
        self.env = server.env | {"MESSAGE_HUB_TOKEN": token(server, self.name)}

    def relay(self, outbox, **env):
        return outbox.relay(self.env | env, sender=None)

    def shown(self):
        services = self.operator.call("GET", f"/stats?service={self.name}")["services"]
        return next((one.get("outbox") or {} for one in services if one["name"] == self.name), {})

    def wait_for(self, **expected):
        until(lambda: expected.items() <= self.shown().items())

    def has_finding(self):
        findings = self.operator.call("GET", "/overview")["findings"]
        return any(one["kind"] == "outbox" and one["service"] == self.name for one in findings)


@pytest.fixture
def sender(server):
    return Sender(server)


def test_an_outbox_is_stuck_until_its_old_row_is_gone_and_a_clean_stop_is_no_finding(outbox, target, sender):
    outbox.insert(message(target, 1, "a", priority=99), message(target, 2, "a"))
    outbox.execute("UPDATE hub_outgoing SET created_at = '2020-01-01 00:00:00' WHERE id = 1")

    with sender.relay(outbox) as relay:
        sender.wait_for(status="stuck", relays=1, rows=2, refused_rows=1)
        assert sender.shown()["oldest_seconds"] > 1e8
        until(sender.has_finding)

        outbox.execute("DELETE FROM hub_outgoing WHERE id = 1")
        sender.wait_for(status="working", rows=0, refused_rows=0)

        relay.terminate()
        assert relay.wait(60) == 0
    sender.wait_for(status="stopped")
    until(lambda: not sender.has_finding())


def test_a_row_that_gets_no_retry_shows_in_the_overview_at_once(outbox, target, sender):
    outbox.insert(message(target, 1, expires_at="2020-01-01T00:00:00Z"))

    with sender.relay(outbox):
        sender.wait_for(status="stuck", rows=1, refused_rows=1)
        shown = sender.shown()
        assert shown["oldest_seconds"] < 60
        assert "get no retry" in shown["explanation"]
        until(sender.has_finding)


@only_sqlite
def test_a_relay_without_its_table_reports_all_the_same(outbox, sender):
    outbox.execute("DROP TABLE hub_outgoing")
    with sender.relay(outbox):
        sender.wait_for(relays=1)

        # A failure counts after a minute.
        if IS_LONG:
            sender.wait_for(status="failing")
            until(sender.has_finding)


@only_sqlite
def test_a_killed_relay_is_not_shown_as_stopped(outbox, sender):
    with sender.relay(outbox) as relay:
        sender.wait_for(status="working")
        relay.kill()
    assert sender.shown()["status"] == "working"

    # The hub waits 45 seconds for the next report.
    if IS_LONG:
        sender.wait_for(status="silent")
        until(sender.has_finding)
        with sender.relay(outbox):
            sender.wait_for(status="working", relays=1)
            until(lambda: not sender.has_finding())


def test_relays_of_two_services_on_one_table_refuse_rows_without_a_sender(server, outbox, target, sender):
    other = Sender(server)
    with (
        proxy_to(server) as proxy,
        sender.relay(outbox, MESSAGE_HUB_URL=proxy.url),
        other.relay(outbox, MESSAGE_HUB_URL=proxy.url),
    ):
        for one in (sender, other):
            one.wait_for(status="shared")
            until(one.has_finding)

        def times_named(service):
            return sum(response.json().get("shared_with") == service.name for response in proxy.responses)

        # A relay has read the first response once it reports again.
        until(lambda: times_named(sender) > 1 and times_named(other) > 1)
        outbox.insert(message(target, "unnamed"))
        outbox.wait_for("refused")
        assert "sender_service" in outbox.column("last_error")[0]
        assert outbox.column("retry_at") == [None]

    assert drain(target) == []


@only_sqlite
def test_a_relay_that_starts_on_the_table_of_another_service_sends_none_of_its_rows(
    server, outbox, target, sender
):
    with sender.relay(outbox) as owner:
        sender.wait_for(status="working")
        owner.kill()
    outbox.insert(message(target, "unnamed"))
    # The hub answers reports from a view that is up to a second old.
    time.sleep(1)

    with Sender(server).relay(outbox):
        outbox.wait_for("refused")
    assert drain(target) == []


@only_sqlite
def test_rows_pass_while_a_report_hangs(server, outbox, target):
    with (
        proxy_to(server, hangs=lambda path, body: path == REPORTS) as proxy,
        outbox.relay(proxy.env, LISTEN) as relay,
    ):
        until(lambda: proxy.unanswered)
        assert_rows_pass(outbox, target)
        assert relay.is_ready()

        relay.terminate()
        assert relay.wait(60) == 0


@only_sqlite
def test_rows_reach_a_hub_that_takes_no_reports(server, outbox, target):
    reports = []

    def without_reports(path, headers, body):
        if path != REPORTS:
            return http.post(server.url + path, headers=headers, content=body)
        reports.append(body)
        return 404

    with (
        http_server(without_reports) as url,
        outbox.relay(server.env | {"MESSAGE_HUB_URL": url}, LISTEN) as relay,
    ):
        until(lambda: reports)
        assert_rows_pass(outbox, target)
        assert relay.is_ready()
