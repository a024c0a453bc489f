"""A cluster with single sign-on at a real identity provider, and the people who use it."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from playwright.sync_api import Browser, Page, expect

from console import opened
from hub import Node, Service, command, configured, until
from provider import CLIENT_SECRET, Provider, grant, issuer, providing, table
from proxy import proxying

# Entra ID names groups by UUIDs, and puts up to 200 into a token.
MANY_GROUPS = [str(uuid.UUID(int=number)) for number in range(200)]
ACCOUNTS = {
    "ada": ["team-shop"],
    "grace": MANY_GROUPS,
    "intern": ["interns"],
    "leaver": ["team-shop"],
    "newcomer": ["/team-shop"],
    "operator": ["platform"],
}
METADATA = json.dumps({"correlation_id": "A-1000"})
OPERATOR_SCOPES = ["cluster:admin", "messages:admin", "messages:send", "services:read", "services:register"]
INTERNS = grant(group="interns", manages=["shop-*"])
GRANTS = (
    grant(group="team-shop", manages=["orders", "shop-*"])
    + grant(group="platform", service="ops", scopes=OPERATOR_SCOPES)
    + INTERNS
    + "".join(grant(group=group, manages=[f"project-{number}"]) for number, group in enumerate(MANY_GROUPS))
)


@dataclass
class Site:
    """A cluster behind a load balancer, and its identity provider."""

    address: str
    nodes: list[Node]
    provider: Provider
    settings: str

    def operate(self, *words: str) -> str:
        return command(self.nodes[0], *words, token=self.provider.token("operator"))

    def status(self, message: str) -> str:
        return str(json.loads(self.operate("messages", "get", message, "--output", "json"))["status"])

    def wait_for(self, status: str, messages: list[str]) -> None:
        until(f"{messages} are {status}", lambda: all(self.status(one) == status for one in messages))

    def start_saga(self, participant: str, sender: str = "ops") -> str:
        """Starts a saga whose only step is for this service, and waits. Returns its id."""
        action = {"message_type": f"{participant}.asked", "content": 1}
        step = {"name": "ask", "target_service": participant, "action": action}
        file = self.nodes[0].data.parent / "saga.json"
        file.write_text(
            json.dumps({"sender_service": sender, "steps": [{**step, "wait": {"timeout_seconds": 3600}}]})
        )
        return str(json.loads(self.operate("sagas", "start", "-f", str(file), "--output", "json"))["id"])

    def dead_letters(self, target: str, count: int) -> list[str]:
        """Registers a service that rejects this many messages, and accepts later ones. Returns the ids."""
        statuses = iter([422] * count)
        service = Service(lambda _path: next(statuses, 200))
        self.operate("services", "register", target, service.url)

        send = ("messages", "send", "--sender", "ops", "--target", target, "--type", f"{target}.changed")
        options = ("--content", f'"for {target}"', "--metadata", METADATA, "--output", "json")
        messages = [json.loads(self.operate(*send, *options))["id"] for _ in range(count)]
        self.wait_for("dead_letter", messages)
        return messages


@contextmanager
def running(folder: Path, size: int, **sso: str) -> Iterator[Site]:
    """The last node gets every callback and nothing else, so no sign-in can rely on a node's memory."""

    def choose(path: str) -> Node:
        return nodes[-1] if path.startswith("/ui/sso/callback") else nodes[0]

    with proxying(choose) as address, providing(folder, ACCOUNTS, f"http://{address}") as provider:
        client = table(
            "[ui.sso]", issuer="company", url=f"http://{address}", client_secret=CLIENT_SECRET, **sso
        )
        settings = issuer(provider) + client + GRANTS
        with configured(folder, settings, size) as nodes:
            yield Site(address, nodes, provider, settings)


@contextmanager
def running_by_address(folder: Path, verified: list[str], grants: str) -> Iterator[Site]:
    """One node whose grants name addresses. Only UserInfo says which accounts have a verified one."""
    with (
        proxying(lambda _path: nodes[0]) as address,
        providing(folder, ACCOUNTS, f"http://{address}", verified) as provider,
    ):
        client = table("[ui.sso]", issuer="company", url=f"http://{address}", client_secret=CLIENT_SECRET)
        settings = issuer(provider, groups_claim="email") + client + grants
        with configured(folder, settings) as nodes:
            yield Site(address, nodes, provider, settings)


def go_to_provider(page: Page) -> None:
    page.get_by_role("link", name="Continue with single sign-on").click()


def log_in(page: Page, person: str) -> None:
    page.get_by_label("Login").fill(person)
    page.get_by_role("button", name="Log in").click()


def signed_in(browser: Browser, site: Site, person: str, path: str = "") -> Page:
    page = opened(browser, site.address, path, bypass_csp=False)
    go_to_provider(page)
    log_in(page, person)
    expect(page.locator(".who")).to_contain_text(f"{person}@example.com")
    return page


def visit(page: Page, path: str) -> int:
    """Opens a page, and returns its status."""
    response = page.goto(path)
    assert response is not None
    return response.status


def is_signed_in(page: Page) -> bool:
    return page.request.get("/ui/services", max_redirects=0).status != 303
