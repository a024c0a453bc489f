"""People sign in to the console at a real identity provider, and repair what belongs to their team."""

from __future__ import annotations

import json
import re
import urllib.parse
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from console import PAGES, Visitor, opened
from hub import Node, Service, command, configured, get, make_token, reload, until
from provider import CLIENT_SECRET, Provider, grant, issuer, providing, table
from proxy import proxying

# Entra ID names groups by UUIDs, and puts up to 200 into a token.
MANY_GROUPS = [str(uuid.UUID(int=number)) for number in range(200)]
ACCOUNTS = {
    "ada": ["team-shop"],
    "grace": MANY_GROUPS,
    "intern": ["interns"],
    "leaver": ["team-shop"],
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

    def start_saga(self, participant: str) -> str:
        """Starts a saga of `ops`, whose only step is for this service, and waits. Returns its id."""
        action = {"message_type": f"{participant}.asked", "content": 1}
        step = {"name": "ask", "target_service": participant, "action": action}
        file = self.nodes[0].data.parent / "saga.json"
        file.write_text(json.dumps({"steps": [{**step, "wait": {"timeout_seconds": 3600}}]}))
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


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running(tmp_path_factory.mktemp("sso"), size=2) as found:
        yield found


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


def test_a_sign_in_across_two_nodes_returns_to_the_requested_page(browser: Browser, site: Site) -> None:
    path = "/dead-letters?service=orders&message_type=a%20b%3Bc"
    page = signed_in(browser, site, "ada", path)

    expect(page).to_have_url(f"http://{site.address}/ui{path}")
    assert page.evaluate("document.cookie") == ""
    assert not [cookie for cookie in page.context.cookies() if cookie["name"].startswith("message-hub-sso")]

    page.get_by_role("button", name="Sign out").click()
    expect(page.locator("h1")).to_have_text("Sign in")
    assert not is_signed_in(page)


def test_a_session_has_the_grants_of_200_groups(browser: Browser, site: Site) -> None:
    page = signed_in(browser, site, "grace")

    session = page.evaluate("fetch('/api/v1/session').then((response) => response.json())")
    assert set(session["manages"]) == {f"project-{number}" for number in range(200)}


@pytest.mark.parametrize(
    ("parameter", "refusal"),
    [
        ("state", "This sign-in is not valid"),
        ("nonce", "does not belong to this sign-in"),
        ("code_challenge", "invalid_grant"),
    ],
)
def test_a_response_to_another_request_opens_no_session(
    browser: Browser, site: Site, parameter: str, refusal: str
) -> None:
    page = opened(browser, site.address)
    url = page.request.get("/ui/sso/start", max_redirects=0).headers["location"]
    page.goto(re.sub(f"{parameter}=[^&]+", f"{parameter}={'x' * 43}", url))
    log_in(page, "ada")

    expect(page.get_by_role("alert")).to_contain_text(refusal)
    assert not is_signed_in(page)

    go_to_provider(page)
    expect(page.locator(".who")).to_contain_text("ada@example.com")


def test_the_refusal_of_the_provider_is_shown(browser: Browser, site: Site) -> None:
    page = opened(browser, site.address)
    go_to_provider(page)
    log_in(page, "stranger")

    expect(page.get_by_role("alert")).to_contain_text("has no account")
    assert not is_signed_in(page)


@pytest.mark.parametrize("prefix", ["http://", "//", "/\\"])
def test_a_foreign_return_address_leads_to_the_overview(browser: Browser, site: Site, prefix: str) -> None:
    query = urllib.parse.urlencode({"then": f"{prefix}localhost:{site.provider.port}/ui"})
    page = signed_in(browser, site, "ada", f"/sign-in?{query}")

    expect(page).to_have_url(f"http://{site.address}/ui")


def test_an_expired_session_is_refused_even_if_its_cookie_is_kept(browser: Browser, tmp_path: Path) -> None:
    with running(tmp_path, size=1, session_ttl="10s") as site:
        page = signed_in(browser, site, "ada", "/services")
        state = page.context.storage_state()
        for cookie in state["cookies"]:
            cookie["expires"] = -1
        page = browser.new_page(storage_state=state, base_url=f"http://{site.address}")

        until("the session ends", lambda: not is_signed_in(page))
        page.goto("/ui/services")
        expect(page.locator("main")).to_contain_text("Your session has ended")

        go_to_provider(page)
        expect(page.locator("h1")).to_have_text("Services")


def test_a_withdrawn_grant_reaches_a_session(browser: Browser, site: Site) -> None:
    (message,) = site.dead_letters("shop-samples", 1)
    page = signed_in(browser, site, "intern")
    assert visit(page, f"/ui/messages/{message}") == 200

    reload(site.nodes, site.settings.replace(INTERNS, ""))

    until("the message is refused", lambda: visit(page, f"/ui/messages/{message}") == 403)
    assert "shop-samples" not in page.content()


def test_a_revocation_ends_only_the_session_of_its_subject(browser: Browser, site: Site) -> None:
    leaver = signed_in(browser, site, "leaver")
    colleague = signed_in(browser, site, "ada")

    site.operate("revocations", "add", "--subject", "company#leaver")

    expect(leaver.locator("main")).to_contain_text("Your session has ended")
    assert not is_signed_in(leaver)
    assert is_signed_in(colleague)


def test_a_token_of_the_hub_or_with_200_groups_can_be_pasted(browser: Browser, site: Site) -> None:
    site.operate("services", "register", "project-199", "--mode", "pull")

    for token in (make_token("--service", "grace", "--manages", "project-*"), site.provider.token("grace")):
        page = opened(browser, site.address, "/services")
        page.get_by_label("Token").fill(token)
        page.get_by_role("button", name="Sign in").click()

        expect(page.locator(".who")).to_contain_text("grace")
        expect(page.locator("main")).to_contain_text("project-199")


def test_the_bearer_header_of_a_proxy_needs_no_sign_in(browser: Browser, site: Site) -> None:
    (message,) = site.dead_letters("project-7", 1)

    with proxying(lambda _path: site.nodes[0], site.provider.token("grace")) as address:
        visitor = Visitor(opened(browser, address, f"/messages/{message}"))
        expect(visitor.page.locator(".who")).to_contain_text("company#grace")
        visitor.button("Replay")
        expect(visitor.page.locator("h1")).to_have_text("Delivered")


def audit_of_ada(site: Site) -> str:
    """The entries of the audit log that name her, as JSON."""
    _, text = get(f"http://{site.nodes[0].rest}/api/v1/audit", site.provider.token("operator"))
    entries = json.loads(text)["items"]
    return json.dumps([entry for entry in entries if "company#ada (ada@example.com)" in entry["actor"]])


def test_a_team_member_finds_and_replays_a_group_of_dead_letters(browser: Browser, site: Site) -> None:
    own = site.dead_letters("orders", 3)
    (foreign,) = site.dead_letters("payroll-export", 1)

    visitor = Visitor(signed_in(browser, site, "ada"))
    visitor.link("orders has 3 dead letters")
    visitor.button("Replay all")
    visitor.confirm()

    expect(visitor.page.locator("#jobs")).to_contain_text("3 of 3")
    site.wait_for("delivered", own)
    assert site.status(foreign) == "dead_letter"
    until("the audit log names the service", lambda: "orders" in audit_of_ada(site))


def test_a_team_member_replays_chosen_dead_letters(browser: Browser, site: Site) -> None:
    left, *chosen = site.dead_letters("shop-cart", 3)

    page = signed_in(browser, site, "ada", "/dead-letters")
    for message in chosen:
        page.get_by_role("checkbox", name=message).check()
    page.get_by_role("button", name="Replay the chosen ones").click()

    expect(page.locator("#jobs")).to_contain_text("2 of 2")
    site.wait_for("delivered", chosen)
    assert site.status(left) == "dead_letter"
    until("the audit log names the messages", lambda: all(one in audit_of_ada(site) for one in chosen))
    assert "all services" not in audit_of_ada(site)


def test_a_manager_is_offered_to_end_only_the_pause_of_a_manager(browser: Browser, site: Site) -> None:
    site.operate("services", "register", "shop-mail", "--mode", "pull")
    visitor = Visitor(signed_in(browser, site, "ada", "/services/shop-mail"))
    visitor.button("Pause deliveries")
    visitor.confirm()
    visitor.button("Resume deliveries")
    expect(visitor.page.locator(".notice")).to_have_text("Deliveries go on.")

    site.operate("services", "pause", "shop-mail")
    visitor.page.reload()

    expect(visitor.page.locator(".why")).to_contain_text("company#operator has paused")
    assert visitor.page.get_by_role("button", name="Resume deliveries").count() == 0


def test_the_map_of_a_manager_has_a_box_for_a_sender_of_another_team(browser: Browser, site: Site) -> None:
    site.dead_letters("shop-search", 1)

    for person in ("operator", "ada"):
        page = signed_in(browser, site, person, "/services/shop-search")
        expect(page.locator("svg text").filter(has_text=re.compile("^ops$")), person).to_be_visible()


def test_the_manager_of_a_participant_signals_its_step_but_cannot_abort(browser: Browser, site: Site) -> None:
    site.operate("services", "register", "shop-payments", Service().url)
    visitor = Visitor(signed_in(browser, site, "ada", f"/sagas/{site.start_saga('shop-payments')}"))
    expect(visitor.page.locator("h1")).to_have_text("Waiting at the step ask")
    assert visitor.page.get_by_role("button", name="Abort").count() == 0

    visitor.button("Go on")
    visitor.confirm()

    expect(visitor.page.locator("h1")).to_have_text("Completed")


def fill_pages(site: Site, service: str) -> str:
    """Gives a service something to show on each page. Returns the id of its dead letter."""
    (message,) = site.dead_letters(service, 1)
    site.operate("topics", "create", f"{service}-events")
    site.operate("topics", "subscribe", f"{service}-events", service)
    site.operate("access", "set", service, "--sender", "ops")
    site.operate("services", "pause", service)
    site.start_saga(service)
    return message


def test_every_page_shows_a_manager_only_its_own_team(browser: Browser, site: Site) -> None:
    own = fill_pages(site, "shop-stock")
    foreign = fill_pages(site, "payroll")
    operator = signed_in(browser, site, "operator")
    page = signed_in(browser, site, "ada")
    errors: list[Exception] = []
    page.on("pageerror", lambda error: errors.append(error))

    menu = page.locator("nav[aria-label=Pages] a[href^='/ui']").evaluate_all(
        "links => links.map((a) => a.pathname)"
    )
    assert menu == [
        f"/ui{path}"
        for path in (
            "",
            "/messages",
            "/dead-letters",
            "/services",
            "/topics",
            "/breakers",
            "/sagas",
            "/access",
        )
    ]

    lists = [*menu, "/ui/timeline?correlation_id=A-1000"]
    for path in lists:
        operator.goto(path)
        expect(operator.locator("main"), path).to_contain_text("payroll")

    for path in [*lists, "/ui/services/shop-stock", "/ui/services/shop-stock-events", f"/ui/messages/{own}"]:
        assert visit(page, path) == 200, path
        expect(page.locator("main"), path).to_contain_text("shop-stock")
        assert "payroll" not in page.content(), path
    expect(page.get_by_label("Content", exact=True)).to_contain_text("for shop-stock")
    assert not errors

    for path in ("/ui/messages.csv", "/ui/dead-letters.csv"):
        rows = page.request.get(path).text()
        assert own in rows, path
        assert foreign not in rows, path

    for path in {f"/ui{path}" for path in PAGES} - set(menu):
        assert visit(page, path) == 403, path

    assert visit(page, f"/ui/messages/{foreign}") == 404
    page.goto("/ui/services/payroll")
    expect(page.locator("main")).to_contain_text("may not see this service")
    assert "payroll.changed" not in page.content()
