"""People sign in to the console at a real identity provider, and repair what belongs to their team."""

from __future__ import annotations

import json
import re
import urllib.parse
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from console import PAGES, Visitor, opened
from hub import Service, get, make_token, reload, until
from provider import grant
from proxy import proxying
from sso import (
    INTERNS,
    Site,
    go_to_provider,
    is_signed_in,
    log_in,
    running,
    running_by_address,
    signed_in,
    visit,
)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running(tmp_path_factory.mktemp("sso"), size=2) as found:
        yield found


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


def test_an_open_page_outlives_its_session(browser: Browser, tmp_path: Path) -> None:
    with running(tmp_path, size=1, session_ttl="10s") as site:
        page = signed_in(browser, site, "ada", "/services?sort=rate")
        (first,) = [cookie for cookie in page.context.cookies() if cookie["name"] == "message-hub-session"]

        with page.expect_response(re.compile("/ui/sso/callback"), timeout=60_000):
            until(
                "the session ends",
                lambda: get(f"http://{site.address}/api/v1/session", first["value"])[0] == 401,
            )

        expect(page).to_have_url(f"http://{site.address}/ui/services?sort=rate")
        expect(page.locator(".who")).to_contain_text("ada@example.com")


def test_the_end_of_a_session_keeps_what_was_typed(browser: Browser, site: Site) -> None:
    page = signed_in(browser, site, "ada")
    page.get_by_role("searchbox").fill("order-17")

    page.context.clear_cookies(name="message-hub-session")

    expect(page.locator("#session-ended")).to_be_visible(timeout=60_000)
    expect(page.get_by_role("searchbox")).to_have_value("order-17")


def test_only_an_address_that_user_info_calls_verified_gets_its_grant(
    browser: Browser, tmp_path: Path
) -> None:
    grants = "".join(grant(group=f"{name}@example.com", manages=["orders"]) for name in ["ada", "intern"])
    with running_by_address(tmp_path, ["ada"], grants) as site:
        assert is_signed_in(signed_in(browser, site, "ada"))

        page = opened(browser, site.address)
        go_to_provider(page)
        log_in(page, "intern")

        expect(page.get_by_role("alert")).to_contain_text("has not verified its address")
        assert not is_signed_in(page)


def test_a_person_without_a_grant_is_told_which_groups_came(browser: Browser, site: Site) -> None:
    page = opened(browser, site.address)
    go_to_provider(page)
    log_in(page, "newcomer")

    expect(page.get_by_role("alert")).to_contain_text('has "/team-shop". There is a grant for "team-shop"')
    assert not is_signed_in(page)


@pytest.mark.parametrize(
    ("iss", "refusal"), [("&iss=http://localhost:1", "and not from"), ("", "does not say that it is from")]
)
def test_a_response_that_does_not_name_the_provider_opens_no_session(
    browser: Browser, site: Site, iss: str, refusal: str
) -> None:
    page = signed_in(browser, site, "ada")
    page.get_by_role("button", name="Sign out").click()
    expect(page.locator("h1")).to_have_text("Sign in")
    at_provider = page.request.get("/ui/sso/start", max_redirects=0).headers["location"]
    callback = page.request.get(at_provider, max_redirects=0).headers["location"]
    assert "code=" in callback

    page.goto(re.sub("&iss=[^&]+", iss, callback))

    expect(page.get_by_role("alert")).to_contain_text(refusal)
    assert not is_signed_in(page)


def test_a_link_from_another_site_opens_its_page_and_other_tabs_still_work(
    browser: Browser, site: Site
) -> None:
    site.operate("services", "register", "shop-linked", "--mode", "pull")
    visitor = Visitor(signed_in(browser, site, "ada", "/services/shop-linked"))
    chat = visitor.page.context.new_page()
    chat.goto(site.provider.page(f"<a href='http://{site.address}/ui/services/shop-linked'>Alert</a>"))

    chat.get_by_role("link", name="Alert").click()

    expect(chat.locator("h1")).to_contain_text("shop-linked")
    visitor.button("Pause deliveries")
    visitor.confirm()
    expect(visitor.page.locator(".notice")).to_contain_text("Deliveries are paused")


def test_another_site_can_neither_post_a_form_nor_open_the_api(browser: Browser, site: Site) -> None:
    site.operate("services", "register", "shop-target", "--mode", "pull")
    page = signed_in(browser, site, "ada")
    cookies = page.context.cookies(f"http://{site.address}/ui")
    fields = {
        "form": page.locator("[name=form]").first.input_value(),
        "method": "PUT",
        "path": "/api/v1/services/shop-target/pause",
    }
    inputs = "".join(f"<input name='{name}' value='{value}'>" for name, value in fields.items())

    page.goto(
        site.provider.page(f"<form method=post action='http://{site.address}/ui/act'>{inputs}<button>Win")
    )
    page.get_by_role("button", name="Win").click()
    expect(page.locator("h1")).to_have_text("Nothing was done")

    page.goto(site.provider.page(f"<a href='http://{site.address}/api/v1/services'>Win</a>"))
    with page.expect_response(re.compile("/api/v1/services")) as response:
        page.get_by_role("link", name="Win").click()
    assert response.value.status == 401

    assert not json.loads(site.operate("services", "get", "shop-target", "--output", "json"))["paused"]
    assert page.context.cookies(f"http://{site.address}/ui") == cookies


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

    site.operate("revocations", "add", "--subject", "leaver@example.com")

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


def orders_without_postcode(site: Site, target: str, tenants: list[str]) -> None:
    """Gives a service a dead letter with its own text for each tenant. The service accepts later tries."""
    statuses = iter([422] * len(tenants))
    service = Service(
        lambda _path: next(statuses, 200),
        lambda request: f"address of order {json.loads(request)['content']} has no postcode",
    )
    site.operate("services", "register", target, service.url)

    common = {"sender_service": "ops", "target_service": target, "message_type": "order.placed"}
    rows = [json.dumps({**common, "tenant": tenant, "content": n}) for n, tenant in enumerate(tenants)]
    file = site.nodes[0].data.parent / "orders.jsonl"
    file.write_text("\n".join(rows))
    site.operate("messages", "send", "--file", str(file))
    until("all are dead letters", lambda: dead_letter_count(site, target) == len(tenants))


def dead_letter_count(site: Site, target: str) -> int:
    return int(json.loads(site.operate("services", "backlog", target, "--output", "json"))["dead_letters"])


def test_one_button_replays_200_dead_letters_whose_texts_differ_in_a_number(
    browser: Browser, site: Site
) -> None:
    orders_without_postcode(site, "shop-shipping", ["acme"] * 200)
    visitor = Visitor(signed_in(browser, site, "ada", "/services/shop-shipping"))
    expect(visitor.page.locator("#groups [data-label=Cause]")).to_contain_text(["order <*> has no postcode"])

    visitor.button("Replay all")
    visitor.confirm()

    expect(visitor.page.locator("#jobs")).to_contain_text("200 of 200", timeout=60_000)
    assert dead_letter_count(site, "shop-shipping") == 0


def test_all_that_match_a_tenant_and_a_local_time_are_counted_and_discarded(
    browser: Browser, site: Site
) -> None:
    orders_without_postcode(site, "shop-labels", ["acme", "acme", "globex"])
    state = signed_in(browser, site, "ada").context.storage_state()
    page = browser.new_page(storage_state=state, timezone_id="Asia/Tokyo")
    page.goto(f"http://{site.address}/ui/dead-letters?service=shop-labels")
    an_hour_ago = f"{datetime.now(timezone(timedelta(hours=9))) - timedelta(hours=1):%Y-%m-%dT%H:%M}"

    page.get_by_label("Tenant").fill("acme")
    page.get_by_label("Died from").fill(an_hour_ago)
    page.get_by_role("button", name="Find").click()
    expect(page.locator("#list tbody tr")).to_have_count(2)
    expect(page.get_by_label("Died from")).to_have_value(an_hour_ago)
    page.get_by_role("link", name="Discard all that match").click()
    page.get_by_role("button", name="Discard 2 dead letters", exact=True).click()

    until("one is left", lambda: dead_letter_count(site, "shop-labels") == 1)


def test_a_team_sees_who_holds_up_its_saga_and_no_link_leads_to_a_refusal(
    browser: Browser, site: Site
) -> None:
    site.operate("services", "register", "billing", "--mode", "pull")
    site.operate("services", "pause", "billing")
    saga = site.start_saga("billing", sender="shop-web")
    nightly = ("--cron", "@yearly", "--sender", "shop-web", "--target", "billing", "--type", "report")
    site.operate("schedules", "set", "shop-web-report", *nightly)
    site.operate("schedules", "run", "shop-web-report")
    visitor = Visitor(signed_in(browser, site, "ada"))

    visitor.link('billing holds up a saga of shop-web at the step "ask"')

    expect(visitor.page).to_have_url(re.compile(saga))
    expect(visitor.page.get_by_role("button", name="Abort").first).to_be_visible()
    links = links_of(
        visitor.page, [f"/ui/sagas/{saga}", "/ui/messages?sender_service=shop-web", "/ui/schedules"]
    )
    for link in links | links_of(visitor.page, [link for link in links if ".csv" not in link]):
        response = visitor.page.request.get(link)
        assert response.ok and "may not see" not in response.text(), link


def links_of(page: Page, paths: list[str]) -> set[str]:
    """The links to the console in the content of these pages."""
    links: set[str] = set()
    for path in paths:
        page.goto(path)
        found = page.locator("main a[href^='/ui']").evaluate_all(
            "all => all.map((a) => a.getAttribute('href'))"
        )
        links.update(found)
    return links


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
    site.operate("access", "set", service, "--sender", "ops", "--sender", service)
    site.operate("services", "pause", service)
    site.start_saga(service)
    nightly = ("--cron", "@yearly", "--sender", service, "--target", service, "--type", "report")
    site.operate("schedules", "set", f"{service}-report", *nightly)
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
            "/schedules",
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
