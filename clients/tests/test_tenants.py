"""What a handler sends has the tenant of its message, unless it names its own or none."""

import json

import httpx
import pytest

from message_hub import Hub, ReplyError
from relays import proxy_to
from support import http_server, pull_service, service, unique_name, until

WAYS = ["send", "publish", "request", "batch", "saga", "transaction", "held", "table", "table-saga"]
NOT_IN_GO = ["transaction", "held"]


@pytest.fixture(scope="module", params=["python:asgi", "python:pull", "node:express", "node:pull", "go:pull"])
def forwarder(request, server, tmp_path_factory):
    folder = tmp_path_factory.mktemp("service")
    with service(server, request.param, folder) as process:
        # Once it has replied, its tables exist.
        server.client("tester").request(process.name, "echo", None, timeout=120)
        server.relay(folder / "service.db", sender=process.name)
        yield process.name


@pytest.fixture
def recorder(server):
    """A service that subscribes to the topic `NAME.events`, and the tenant that it has got with each type."""
    tenants = {}

    def record(path, _headers, body):
        if path == "/messages":
            envelope = json.loads(body)
            tenants[envelope["message_type"]] = envelope.get("tenant")
        return httpx.Response(200, json={"state": "prepared"}) if path.endswith("/prepare") else 200

    with http_server(record) as url:
        hub = server.client(unique_name())
        hub.register(url)
        hub.create_topic(f"{hub.service}.events")
        hub.subscribe(f"{hub.service}.events")
        yield hub.service, tenants


@pytest.mark.parametrize(
    ("incoming", "own", "expected"),
    [
        ('Zoë "100%"', None, 'Zoë "100%"'),
        ("acme", "globex", "globex"),
        (None, None, None),
        ("acme", "NO_TENANT", None),
    ],
    ids=["inherited", "own", "none", "not-inherited"],
)
def test_each_way_to_send_passes_the_tenant_on(request, hub, forwarder, recorder, incoming, own, expected):
    target, tenants = recorder
    content = {"target": target, "tenant": own}
    hub.request(forwarder, "forward", content, tenant=incoming, max_retries=0, timeout=120)

    is_go = request.node.callspec.params["forwarder"].startswith("go:")
    ways = [way for way in WAYS if not (is_go and way in NOT_IN_GO)]
    until(lambda: len(tenants) == len(ways))
    assert tenants == dict.fromkeys(ways, expected)


def test_a_repeat_without_a_tenant_is_a_repeat_and_one_with_another_is_refused(hub, forwarder, target):
    def forward(tenant):
        return hub.request(forwarder, "forward-with-key", target.service, tenant=tenant, max_retries=0)

    first = forward("acme")
    with pytest.raises(ReplyError):
        forward("globex")

    assert forward(None) == first
    assert hub.call("GET", f"/messages/{first['send']}")["tenant"] == "acme"


def test_a_saga_leaves_out_unset_fields_whose_null_would_change_the_hash_of_a_stored_start(server):
    action = {"message_type": "t", "content": None}
    step = {"name": "pay", "target_service": pull_service(server).service, "action": action}
    with proxy_to(server) as proxy, Hub("tester", url=proxy.url, token=server.token) as hub:
        hub.start_saga([step], tenant=None)

    [response] = proxy.responses
    assert json.loads(response.request.content).keys() == {"sender_service", "timeout_seconds", "steps"}
