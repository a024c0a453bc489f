"""Values that are sent as meant, or refused."""

import pickle
from datetime import timedelta

import pytest

from message_hub import Hub, MemoryInbox, Retry
from message_hub._calls import Call, ReplyWait, saga_polls
from message_hub._outcome import DROPPED_REPLY
from message_hub._proxies import proxy_for


def test_a_retry_of_only_this_message_needs_a_delay():
    assert Retry(60, only_this=True).after == 60
    with pytest.raises(ValueError, match="needs a delay"):
        Retry("busy", only_this=True)


@pytest.mark.parametrize("retry", [Retry(60), Retry(timedelta(minutes=1)), Retry("busy", after=60)])
def test_a_retry_takes_its_delay_in_every_form(retry):
    assert pickle.loads(pickle.dumps(retry)).after == 60


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_direct"),
    [
        ("10.1.2.3", "localhost, 10.0.0.0/8", True),
        ("11.1.2.3", "10.0.0.0/8,fd00::/8", False),
        ("[fd00::7]", "fd00::/8", True),
        ("[::1]", "[::1]:8200", True),
        ("hub.internal", ".INTERNAL", True),
        ("hub.internal", "http://hub.internal:8200", True),
        ("hub.internal", "hub.internal:80", False),
        ("github", "hub", False),
        ("hub", "*", True),
    ],
)
def test_no_proxy_takes_networks_domains_and_ports(host, no_proxy, is_direct):
    proxy = proxy_for(f"http://{host}:8200", {"http": "proxy:3128", "no": no_proxy})
    assert proxy == (None if is_direct else "http://proxy:3128")


def test_a_socks_proxy_is_refused_with_the_cure():
    with pytest.raises(ValueError, match="socks5 proxy: add the node to NO_PROXY"):
        proxy_for("http://hub:8200", {"all": "socks5://proxy:1080"})


def test_a_client_bypasses_the_proxy_for_a_network(hub_server, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "fd00::/8,127.0.0.0/8")
    assert Hub("a").call("GET", "/topics")["items"] == []


def test_a_long_wait_consists_of_calls_that_a_proxy_does_not_cut():
    assert next(saga_polls("id", 3600)).wait < 30
    assert ReplyWait(Call("POST", "/messages"), 3600).next_call().wait < 30


def test_an_inbox_above_its_bytes_drops_old_replies_but_remembers_their_messages():
    inbox = MemoryInbox(max_bytes=2500)
    for name in "abc":
        inbox.set(name, "1" * 1000)
    assert [inbox.get(name) for name in "abc"] == [DROPPED_REPLY, "1" * 1000, "1" * 1000]
