"""Senders that lose a node or a response."""

import re

import pytest

from message_hub.testing import HubServer
from support import http, http_server, kill, message_leader, program, unique_name, until

pytestmark = pytest.mark.parametrize("variant", ["python:sync", "python:async", "node", "go"])


def start_burst(server, variant, folder, first_url):
    sink = server.client(unique_name())
    sink.register(delivery={"mode": "pull"})
    env = server.env | {"MESSAGE_HUB_URL": f"{first_url},{server.url}", "SERVICE": sink.service}
    return sink, program("burst", variant, folder, **env)


def assert_each_stored_once(sink, burst, folder):
    (folder / "stop").touch()
    assert burst.wait(120) == 0
    sent = [(int(number), sent_id) for number, sent_id in re.findall(r"sent (\d+) (\S+)", burst.output())]
    stored = []
    receive = {"max": 100, "lease_seconds": 300, "wait_seconds": 1}
    while messages := sink.call("POST", f"/services/{sink.service}/receive", receive)["messages"]:
        stored += [(message["content"], message["id"]) for message in messages]
    assert sorted(stored) == sorted(sent)


@pytest.mark.extended
def test_a_burst_through_a_leader_that_is_killed_stores_each_message_once(variant, tmp_path):
    with HubServer(nodes=3) as cluster:
        url, pid = message_leader(cluster.client("tester"), cluster.folder / "data")
        sink, burst = start_burst(cluster, variant, tmp_path, url)
        with burst:
            burst.expect("sent 100 ")
            kill(pid)
            burst.expect(f"sent {burst.output().count('sent') + 100} ")
            assert_each_stored_once(sink, burst, tmp_path)


@pytest.mark.parametrize("status", [None, 502], ids=["cut connection", "bad gateway"])
def test_a_send_whose_response_is_lost_stores_its_message_once(server, variant, status, tmp_path):
    lost = []

    def forward(path, headers, body):
        accepted = http.post(server.url + path, headers=headers, content=body).json()
        lost.extend(one["id"] for one in accepted.get("results", [accepted]))
        return status

    with http_server(forward) as proxy:
        sink, burst = start_burst(server, variant, tmp_path, proxy)
        with burst:
            burst.expect(until(lambda: lost)[0])
            assert_each_stored_once(sink, burst, tmp_path)
