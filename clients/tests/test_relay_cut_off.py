"""A relay that gets no response from a node leaves the rows to another relay, or another node."""

from relays import LISTEN, assert_rows_pass, contents, message, only_sqlite, proxy_to
from support import until


def test_a_relay_that_is_cut_off_takes_no_rows_until_the_hub_responds(server, outbox, target):
    with proxy_to(server) as proxy, outbox.relay(proxy.env, LISTEN) as cut_off:
        cut_off.expect("relaying")
        proxy.cut_off()
        outbox.insert(message(target, 1))

        until(lambda: not cut_off.is_ready())
        requests = len(proxy.unanswered_batches())
        until(lambda: len(proxy.unanswered_batches()) > requests)
        with outbox.relay(server.env):
            outbox.wait_for()
            assert contents(target) == [1]
            assert_rows_pass(outbox, target)
        assert not any(proxy.unanswered_batches()[1:])

        proxy.reconnect()
        assert_rows_pass(outbox, target)


@only_sqlite
def test_a_relay_prefers_the_node_that_has_responded(server, outbox, target):
    with proxy_to(server) as hanging:
        hanging.cut_off()
        with outbox.relay(server.env | {"MESSAGE_HUB_URL": f"{hanging.url},{server.url}"}):
            until(lambda: hanging.unanswered)
            assert_rows_pass(outbox, target)

        assert not any(hanging.unanswered_batches())
