"""Programs call the hub with the tokens of a real identity provider, while keys and settings change."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hub import PROGRAM, Node, command, configured, get, make_token, reload, until
from provider import AUDIENCE, Provider, grant, issuer, providing, table

ACCOUNTS = {"worker": ["team-shop"]}
WORKER = grant(
    subject="worker", service="orders", scopes=["services:read", "services:register", "messages:receive"]
)


@pytest.fixture
def provider(tmp_path: Path) -> Iterator[Provider]:
    with providing(tmp_path, ACCOUNTS) as found:
        yield found


def named(provider: Provider) -> str:
    return issuer(provider) + WORKER


def discovered(provider: Provider) -> str:
    return table("[auth]", issuer=provider.url, audience=AUDIENCE, discover=True)


def status(node: Node, token: str) -> int:
    """The status of one call that needs `services:read`."""
    return get(f"http://{node.rest}/api/v1/services", token)[0]


def kid(token: str) -> str:
    return str(json.loads(base64.urlsafe_b64decode(token.partition(".")[0] + "=="))["kid"])


@pytest.mark.parametrize("settings", [named, discovered])
def test_a_node_that_restarts_while_the_provider_is_down_accepts_its_tokens(
    provider: Provider, tmp_path: Path, settings: Callable[[Provider], str]
) -> None:
    token = provider.token("worker")
    with configured(tmp_path, settings(provider)) as (node,):
        until("the node has saved the keys", lambda: list(node.data.glob("jwks-*.json")))
        node.kill()
        provider.rotate_key()
        with_unknown_key = provider.token("worker")
        provider.stop()

        node.start()
        until("the node is ready", node.is_ready)
        assert status(node, token) == 200

        code, problem = get(f"http://{node.rest}/api/v1/services", with_unknown_key)
        assert code == 503
        assert json.loads(problem)["code"] == "HUB-1106"
        assert status(node, token) == 200


@pytest.mark.parametrize("settings", [named, discovered])
def test_the_first_token_with_a_new_key_is_accepted(
    provider: Provider, tmp_path: Path, settings: Callable[[Provider], str]
) -> None:
    old = provider.token("worker")
    with configured(tmp_path, settings(provider)) as (node,):
        assert status(node, old) == 200

        provider.rotate_key()
        new = provider.token("worker")

        assert kid(new) != kid(old)
        assert status(node, new) == 200
        assert status(node, old) == 200


@pytest.mark.parametrize("settings", [named, discovered])
def test_a_token_for_another_application_is_refused(
    provider: Provider, tmp_path: Path, settings: Callable[[Provider], str]
) -> None:
    with configured(tmp_path, settings(provider)) as (node,):
        assert status(node, provider.token("worker")) == 200
        assert status(node, provider.token("worker", audience="chat-api")) == 401


def test_a_node_with_the_keys_of_a_provider_and_no_audience_does_not_start(
    provider: Provider, tmp_path: Path
) -> None:
    (tmp_path / "message-hub.toml").write_text(table("[auth]", issuer=provider.url, discover=True))

    done = subprocess.run(
        [PROGRAM, "serve"], env={}, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False
    )

    assert done.returncode != 0
    assert "auth.audience" in done.stderr


def test_an_address_without_a_flag_counts_only_if_the_operator_trusts_it(tmp_path: Path) -> None:
    reader = grant(group="worker@example.com", scopes=["services:read"])
    with (
        providing(tmp_path, ACCOUNTS, verified=[]) as provider,
        configured(tmp_path, issuer(provider, groups_claim="email") + reader) as (node,),
    ):
        token = provider.token("worker")
        assert status(node, token) == 403

        reload([node], issuer(provider, groups_claim="email", trust_email=True) + reader)
        until("the token is accepted", lambda: status(node, token) == 200)


def test_an_issuer_that_a_reload_adds_has_only_its_own_grants(provider: Provider, tmp_path: Path) -> None:
    with providing(tmp_path, ACCOUNTS) as partner, configured(tmp_path, named(provider)) as (node,):
        token = partner.token("worker")
        assert status(node, token) == 401

        both = named(provider) + issuer(partner, "partner")
        reload([node], both)
        until("the token is valid, but has no rights", lambda: status(node, token) == 403)

        reload([node], both + grant("partner", subject="worker", scopes=["services:read"]))
        until("the token is accepted", lambda: status(node, token) == 200)
        assert status(node, provider.token("worker")) == 200
        assert status(node, partner.token("worker", audience="wiki")) == 401


def test_a_withdrawn_grant_ends_a_waiting_call_and_a_stream(provider: Provider, tmp_path: Path) -> None:
    token = provider.token("worker")
    with ThreadPoolExecutor() as pool, configured(tmp_path, named(provider)) as (node,):
        command(node, "services", "register", "orders", "--mode", "pull", token=token)
        receive = ("messages", "receive", "orders", "--wait", "1m", "--output", "json")
        call = pool.submit(command, node, *receive, token=token)
        url = f"http://{node.rest}/api/v1/services/watch"
        headers = {"Authorization": f"Bearer {token}", "Accept": "text/event-stream"}
        request = urllib.request.Request(url, headers=headers)
        stream = pool.submit(urllib.request.urlopen(request, timeout=60).read)
        until("the call waits", lambda: "\nhub_consumers_waiting 1\n" in node.metrics())
        assert not stream.done()

        reload([node], issuer(provider))

        assert json.loads(call.result(timeout=30))["messages"] == []
        assert b"orders" in stream.result(timeout=30)
        assert status(node, token) == 403


def test_whoami_names_the_grants_of_a_token(provider: Provider, tmp_path: Path) -> None:
    teams = grant(group="team-shop", manages=["shop-*"]) + grant(group="team-blog", manages=["blog"])
    with configured(tmp_path, named(provider) + teams) as (node,):
        printed = command(node, "whoami", token=provider.token("worker"))

    caller, _, grants = printed.partition("GRANT OF")
    assert "company#worker" in caller
    assert re.search(r"company .*worker .*orders .*messages:receive", grants)
    assert re.search(r"company .*team-shop .*shop-\*", grants)
    assert re.search(r"client_id +worker", grants)
    assert "blog" not in printed


def test_a_token_made_beside_the_settings_has_their_issuer(provider: Provider, tmp_path: Path) -> None:
    options = ("--service", "ops", "--scope", "services:read")
    with configured(tmp_path, discovered(provider)) as (node,):
        assert status(node, make_token(*options)) == 401
        assert status(node, make_token(*options, folder=tmp_path)) == 200


def test_the_command_line_sends_as_the_service_of_the_grant(provider: Provider, tmp_path: Path) -> None:
    sender = grant(subject="worker", service="orders", scopes=["messages:send", "messages:read"])
    message = ("--target", "mail", "--type", "t", "--content", "1", "--allow-unregistered")
    token = provider.token("worker")

    with configured(tmp_path, issuer(provider) + sender) as (node,):
        command(node, "messages", "send", *message, token=token)
        until("the message is listed", lambda: "orders" in command(node, "messages", "list", token=token))


def test_the_refusal_for_keys_behind_a_redirect_names_its_target(provider: Provider, tmp_path: Path) -> None:
    moved = table(
        "[auth.issuers.company]", issuer=provider.url, audience=AUDIENCE, jwks_url=f"{provider.url}/moved"
    )
    with configured(tmp_path, moved + WORKER) as (node,):
        code, text = get(f"http://{node.rest}/api/v1/services", provider.token("worker"))

    assert code == 503
    assert f"a redirect to {provider.url}/jwks" in text
    assert "jwks_url" in text
