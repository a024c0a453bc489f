"""The console in a real browser: why did a message not arrive, and what helps?"""

from __future__ import annotations

import csv
import io
import itertools
import json
import os
import re
import signal
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, expect

from conftest import register, stuck_saga
from console import PAGES, Visitor, opened
from hub import CALM, PROGRAM, Node, Service, cluster, command, make_token, nowhere, until

NASTY = '=1+1<script>document.title="taken"</script>"\'>&amp;{{ 7*7 }}\u202eabc'
SHELL = "-x 'a' \"b\" $(exit 3);`false` \\ \u202e*"
SCOPES = (
    "messages:send",
    "messages:read",
    "messages:receive",
    "messages:track",
    "messages:admin",
    "services:register",
    "services:read",
    "topics:manage",
    "topics:subscribe",
    "transactions",
    "breakers:admin",
    "cluster:admin",
)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """A cluster of its own: what these tests break is not to disturb others."""
    environment = {"CIRCUIT_BREAKER_TIMEOUT": "10m", **CALM}
    with cluster(tmp_path_factory.mktemp("console"), [environment] * 3) as found:
        yield found


def post(node: Node, path: str, body: object) -> dict[str, object]:
    """Calls the API."""
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{node.rest}/api/v1{path}", json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, timeout=20) as answer:
        found = json.load(answer)
    assert isinstance(found, dict)
    return found


def send(node: Node, target: str, content: object = 1, number: str = "A-1000", query: str = "") -> str:
    """Sends a message; its id."""
    message = {
        "sender_service": "shop",
        "target_service": target,
        "message_type": "order.created",
        "content": content,
        "metadata": {"correlation_id": number},
    }
    return str(post(node, f"/messages{query}", message)["id"])


def status(node: Node, message: str) -> str:
    return str(json.loads(command(node, "messages", "get", message, "--output", "json"))["status"])


def arrives(node: Node, message: str) -> None:
    until(f"{message} is delivered", lambda: status(node, message) == "delivered")


def overview(browser: Browser, node: Node, finding: str) -> Visitor:
    """Opens the overview and follows what it says."""
    visitor = Visitor(opened(browser, node.rest))
    expect(visitor.page.locator(".findings")).to_contain_text(finding)
    visitor.link(finding)
    return visitor


def test_a_dead_target(browser: Browser, nodes: list[Node]) -> None:
    command(nodes[0], "services", "register", "shipping", f"http://{nowhere()}")
    messages = [send(nodes[0], "shipping") for _ in range(8)]
    until("the breaker opens", lambda: "open" in command(nodes[0], "breakers", "show", "shipping"))
    visitor = overview(browser, nodes[0], "Deliveries to shipping fail")
    expect(visitor.page.locator(".why")).to_contain_text("does not run at its address")
    visitor.button("Correct the address")
    visitor.page.fill(":popover-open input[type=url]", Service().url)
    visitor.confirm()
    for message in messages:
        arrives(nodes[0], message)
    assert visitor.clicks <= 4


def test_a_wrong_secret(browser: Browser, nodes: list[Node]) -> None:
    answers = [401]
    service = Service(lambda _path: answers[0])
    post(
        nodes[0], "/services/register", {"name": "invoices", "url": service.url, "retry": {"max_retries": 0}}
    )
    messages = [send(nodes[0], "invoices") for _ in range(16)]
    show = ("breakers", "show", "invoices", "--output", "json")
    until("the breaker opens", lambda: json.loads(command(nodes[0], *show))["state"] != "closed")
    visitor = overview(browser, nodes[0], "Deliveries to invoices fail")
    expect(visitor.page.locator(".why")).to_contain_text("did not accept the hub's signature")
    visitor.button("Make a new secret")
    visitor.confirm()
    expect(visitor.page.locator("main")).to_contain_text("whsec_")
    answers[0] = 200
    command(nodes[0], "breakers", "reset", "invoices")
    for message in messages:
        arrives(nodes[0], message)
    assert visitor.clicks <= 4


def test_a_paused_service(browser: Browser, nodes: list[Node]) -> None:
    register(nodes[0], {"stock": Service()})
    command(nodes[0], "services", "pause", "stock", "--reason", "stock taking until noon")
    message = send(nodes[0], "stock")
    visitor = overview(browser, nodes[0], "stock taking until noon")
    visitor.button("Resume deliveries")
    arrives(nodes[0], message)
    assert visitor.clicks <= 4


def test_a_limit_overrides_the_registration_until_it_is_unset(browser: Browser, nodes: list[Node]) -> None:
    registration = {"name": "labels", "url": Service().url, "delivery": {"max_concurrency": 50}}
    post(nodes[0], "/services/register", registration)
    visitor = Visitor(opened(browser, nodes[0].rest, "/services/labels"))
    row = visitor.page.locator("#owners tr", has_text="delivery.max_concurrency")

    visitor.click(visitor.page.locator("summary", has_text="Settings"))
    visitor.button("Limit concurrency")
    visitor.page.fill(":popover-open input[type=number]", "2")
    visitor.confirm()
    expect(row.locator("[data-label=Value]")).to_have_text("2")
    expect(row).to_contain_text("operator overrides 50 of the registration")

    visitor.button("Unset")
    visitor.confirm()
    expect(row.locator("[data-label=Value]")).to_have_text("50")


def test_a_changed_address_keeps_its_weight(browser: Browser, nodes: list[Node]) -> None:
    instance = {"id": "canary", "url": Service().url, "weight": 10}
    post(nodes[0], "/services/register", {"name": "parcels", "instances": [instance]})
    visitor = Visitor(opened(browser, nodes[0].rest, "/services/parcels"))
    moved = Service().url

    visitor.button("Change the address")
    visitor.page.fill(":popover-open input[type=url]", moved)
    visitor.confirm()

    expect(visitor.page.locator("#instances")).to_contain_text(moved)
    [shown] = json.loads(command(nodes[0], "services", "get", "parcels", "--output", "json"))["instances"]
    assert (shown["url"], shown["weight"]) == (moved, 10)


def test_rejected_content(browser: Browser, nodes: list[Node]) -> None:
    answers = [422]
    register(nodes[0], {"orders": Service(lambda _path: answers[0])})
    message = send(nodes[0], "orders", {"quantity": -4})
    until("the hub gives up", lambda: status(nodes[0], message) == "dead_letter")
    visitor = overview(browser, nodes[0], "orders has a dead letter")
    expect(visitor.page.locator(".why")).to_contain_text("refused the content")
    visitor.link("See the message")
    visitor.button("Correct and send")
    answers[0] = 200
    visitor.page.get_by_label("Content, as JSON").fill('{"quantity": "four"}')
    visitor.confirm()
    expect(visitor.page.locator("h1")).to_have_text("Delivered")
    assert status(nodes[0], message) == "discarded"
    assert visitor.clicks <= 4


def test_a_missing_registration(browser: Browser, nodes: list[Node]) -> None:
    message = send(nodes[0], "payments", query="?allow_unregistered=true")
    visitor = overview(browser, nodes[0], "payments is not registered")
    visitor.button("Register payments")
    visitor.page.fill(":popover-open input[type=url]", Service().url)
    visitor.confirm()
    arrives(nodes[0], message)
    assert visitor.clicks <= 4


def test_a_stuck_saga_is_found_from_the_overview_and_resolved(browser: Browser, nodes: list[Node]) -> None:
    stuck_saga(nodes[0])
    visitor = overview(browser, nodes[0], "saga is stuck")
    visitor.click(visitor.page.locator("#list tbody a"))
    expect(visitor.page.locator(".why")).to_contain_text("has not undone the step")
    visitor.button("Resolve as done")
    visitor.page.get_by_label("What you did or found").fill("refunded by bank transfer")
    visitor.confirm()
    expect(visitor.page.locator("h1")).to_have_text("Compensated")
    expect(visitor.page.locator(".timeline")).to_contain_text("refunded by bank transfer")
    assert visitor.clicks <= 4


def waiting_saga(node: Node, key: str) -> str:
    """Starts a saga that waits for two signals, and sends no message. Returns its id."""
    steps = [{"name": name, "wait": {"timeout_seconds": 3600}} for name in ("approve", "pack")]
    return str(post(node, "/sagas", {"sender_service": "shop", "key": key, "steps": steps})["id"])


def test_a_waiting_saga_is_found_by_its_key_and_signalled(browser: Browser, nodes: list[Node]) -> None:
    waiting_saga(nodes[0], "order-7")
    visitor = Visitor(opened(browser, nodes[0].rest, "/find?q=order-7"))
    page = visitor.page
    expect(page.locator("h1")).to_have_text("Waiting at the step approve")

    value = '{"price":1.10,"weight":1e400}'
    visitor.button("Go on")
    page.fill(":popover-open textarea", value)
    expect(page.locator(":popover-open .hand")).to_contain_text(f"--value='{value}'")
    visitor.confirm()
    expect(page.get_by_label("Value", exact=True)).to_have_text(value)

    visitor.button("Reject")
    page.get_by_label("Why you reject it").fill(NASTY)
    visitor.confirm()
    expect(page.locator("h1")).to_have_text("Compensated")
    expect(page.locator(".timeline q")).to_have_text(NASTY)


def test_the_commands_of_a_signal_work_without_a_value(browser: Browser, nodes: list[Node]) -> None:
    page = opened(browser, nodes[0].rest, f"/sagas/{waiting_saga(nodes[0], 'order-8')}")
    environment = {"PATH": f"{Path(PROGRAM).parent}:{os.environ['PATH']}"}

    for button in ("#signal-pack [data-copy^=curl]", "#signal-approve [data-copy^=message-hub]"):
        expect(page.locator(button)).to_be_enabled()
        text = page.locator(button).get_attribute("data-copy")
        assert text is not None
        subprocess.run(["bash", "-c", text], env=environment, check=True, capture_output=True)

    expect(page.locator("h1")).to_have_text("Completed")


def test_a_message_is_found_by_its_correlation_id(browser: Browser, nodes: list[Node]) -> None:
    register(nodes[0], {"billing": Service()})
    message = send(nodes[1], "billing", number="B-77")
    arrives(nodes[1], message)
    page = opened(browser, nodes[2].rest)
    # By keyboard alone.
    page.keyboard.press("/")
    page.keyboard.type("B-77")
    page.keyboard.press("Enter")
    expect(page.locator("#list li")).to_have_count(1)
    page.locator("#list li a").first.focus()
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("Delivered")
    page.goto(f"/ui/find?q={message}")
    expect(page.locator("h1")).to_have_text("Delivered")


@pytest.fixture(scope="module")
def publication(nodes: list[Node]) -> str:
    """The second publication of a key. Its copy waits behind that of the first, which nobody pulls."""
    command(nodes[0], "services", "register", "printer", "--mode", "pull")
    command(nodes[0], "topics", "create", "news")
    command(nodes[0], "topics", "subscribe", "news", "printer", "--type", "*", "--type", NASTY)
    message = {"sender_service": "shop", "topic": "news", "message_type": "t", "ordering_key": NASTY}
    post(nodes[0], "/messages", {**message, "content": 1})
    second = str(post(nodes[0], "/messages", {**message, "content": 2})["id"])
    until("it is fanned out", lambda: status(nodes[0], second) == "delivered")
    return second


def test_a_publication_leads_to_its_copy_and_to_the_messages_of_its_key(
    browser: Browser, nodes: list[Node], publication: str
) -> None:
    page = opened(browser, nodes[0].rest)
    page.goto(f"/ui/messages/{publication}")
    page.get_by_role("link", name="printer").click()
    expect(page.locator(f"a[href$='/ui/messages/{publication}']")).to_be_visible()
    page.locator("a[href*='ordering_key=']").first.click()
    expect(page.locator("#list tbody tr")).to_have_count(2)


@pytest.fixture(scope="module")
def everything(nodes: list[Node], publication: str) -> tuple[str, ...]:
    """The paths of all pages, with something to show on each."""
    rejects = Service(lambda _path: 400)
    register(nodes[0], {"archive": rejects})
    message = send(nodes[0], "archive", {"note": NASTY}, NASTY)
    until("the hub gives up", lambda: status(nodes[0], message) == "dead_letter")
    command(nodes[0], "services", "pause", "archive", "--reason", NASTY)
    begun = json.loads(command(nodes[0], "transactions", "begin", "--timeout", "10m", "--output", "json"))
    of_topic = (f"/messages/{publication}", "/services/news", "/services/printer")
    report = ("--cron", "@yearly", "--sender", "shop", "--target", "printer", "--type", NASTY)
    command(nodes[0], "schedules", "set", "report", *report, "--content", json.dumps(NASTY))
    command(nodes[0], "schedules", "run", "report")
    others = (f"/transactions/{begun['id']}", f"/sagas/{stuck_saga(nodes[0], NASTY)}", "/schedules/report")
    searches = (f"/timeline?correlation_id={urllib.parse.quote(NASTY)}", "/sagas?status=ended")
    waiting = f"/sagas/{waiting_saga(nodes[0], NASTY)}"
    return (
        *PAGES,
        f"/messages/{message}",
        "/services/archive",
        *others,
        *of_topic,
        *searches,
        waiting,
        "/session",
    )


@pytest.mark.parametrize(("width", "scheme"), [(1280, "light"), (360, "dark")])
def test_everybody_can_read_all_pages(
    browser: Browser, nodes: list[Node], everything: tuple[str, ...], width: int, scheme: str
) -> None:
    page = opened(browser, nodes[0].rest, width=width, scheme="dark" if scheme == "dark" else "light")
    for path in (*everything, "/dead-letters/preview?action=discard&service=archive"):
        page.goto(f"/ui{path}")
        assert page.title() != "taken", path
        assert not page.evaluate("document.documentElement.scrollWidth > innerWidth"), f"{path} is too wide"
        found = Axe().run(page)
        assert found.violations_count == 0, f"{path}: {found.generate_report()}"


def test_reading_needs_no_script(browser: Browser, nodes: list[Node], everything: tuple[str, ...]) -> None:
    page = opened(browser, nodes[0].rest, script=False)
    for path in everything:
        answer = page.goto(f"/ui{path}")
        assert answer is not None and answer.status == 200, path
    page.goto(f"/ui{everything[len(PAGES)]}")
    expect(page.locator(".json").first).to_contain_text("=1+1<script>")
    expect(page.locator(".timeline")).to_contain_text("answered 400")


def test_a_spreadsheet_sees_no_formulas(nodes: list[Node], everything: tuple[str, ...]) -> None:
    assert everything
    with urllib.request.urlopen(f"http://{nodes[0].rest}/ui/messages.csv?target_service=archive") as answer:
        rows = list(csv.DictReader(io.TextIOWrapper(answer, "utf-8-sig")))
    assert [row["metadata.correlation_id"] for row in rows] == [f"'{NASTY}"]


def test_what_is_copied_works(browser: Browser, nodes: list[Node], everything: tuple[str, ...]) -> None:
    page = opened(browser, nodes[0].rest)
    environment = {"PATH": f"{Path(PROGRAM).parent}:{os.environ['PATH']}"}
    for path in everything:
        page.goto(f"/ui{path}")
        texts = page.locator(".hand:not([popover] *) [data-copy]").evaluate_all(
            "all => all.map(button => button.dataset.copy)"
        )
        assert texts, path
        for text in texts:
            done = subprocess.run(
                ["bash", "-c", text], env=environment, capture_output=True, text=True, check=False
            )
            assert done.returncode == 0 and '"code":"HUB' not in done.stdout, f"{text}: {done}"
    page.goto("/ui/services/archive")
    resume = (
        page.locator(".act", has_text="Resume deliveries")
        .locator("[data-copy^=curl]")
        .get_attribute("data-copy")
    )
    assert resume is not None
    subprocess.run(["bash", "-c", resume], env=environment, check=True, capture_output=True)
    # The open page shows it by itself.
    expect(page.locator("#state")).not_to_contain_text("has paused deliveries")


def test_the_map_shows_the_failing_service_and_who_is_affected(browser: Browser, tmp_path: Path) -> None:
    with cluster(tmp_path, [CALM] * 3) as (first, second, third):
        register(first, {"inventory": Service(lambda _path: 500), "wallet": Service()})
        command(first, "topics", "create", "characters")
        command(first, "topics", "subscribe", "characters", "inventory")
        common = {"message_type": "t", "content": 1}
        post(first, "/messages", {**common, "sender_service": "character", "topic": "characters"})
        for node in (first, second, third):
            send(node, "wallet")
        page = opened(browser, first.rest)
        expect(page.locator(".node.failing .name")).to_have_text(["inventory"])
        expect(page.locator(".node.affected .name")).to_have_text(["character"])
        page.locator(".node", has_text="wallet").click()
        expect(page.locator("#traffic [data-label=Messages]")).to_have_text(["3"])
        third.kill()
        expect(page.locator("#traffic")).to_contain_text("are missing: it does not answer")
        expect(page.locator("figure").first).to_contain_text(
            re.compile("without node 3.*peak at least", re.S)
        )
        page.goto("/ui/cluster")
        expect(page.locator(".why")).to_contain_text("message-hub cluster remove 3", timeout=30_000)


def message_in(node: Node, state: str, target: str) -> str:
    """A message full of shell characters in this state, for a service of its own."""
    if state != "unregistered":
        code = {"rejected": 422, "exhausted": 500, "retrying": 500}.get(state, 200)
        url = Service(lambda _path: code).url
        post(node, "/services/register", {"name": target, "url": url, "retry": {"base_ms": 30_000}})
    if state in ("paused", "behind"):
        command(node, "services", "pause", target)
    if state == "forced_open":
        command(node, "breakers", "force-open", target, "--reason", NASTY)
    fields: dict[str, dict[str, object]] = {
        "exhausted": {"max_retries": 0},
        "retrying": {"max_retries": 100},
        "scheduled": {"delay_seconds": 3600},
        "held": {"check": {"path": "/check"}, "sender_service": target},
        "behind": {"ordering_key": SHELL},
    }
    body = {"sender_service": "shop", "target_service": target, "message_type": SHELL, "content": SHELL}
    path = "/messages?hold=true" if state == "held" else "/messages?allow_unregistered=true"
    for _ in range(2 if state == "behind" else 1):
        message = str(post(node, path, {**body, **fields.get(state, {})})["id"])
    reached = {"rejected": "dead_letter", "exhausted": "dead_letter", "retrying": "retrying"}.get(state)
    until(f"it is {state}", lambda: reached in (None, status(node, message)))
    return message


@pytest.fixture(scope="module")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with cluster(tmp_path_factory.mktemp("lone"), [CALM]) as (node,):
        yield node


@pytest.mark.parametrize(
    "state",
    [
        "rejected",
        "exhausted",
        "retrying",
        "scheduled",
        "held",
        "paused",
        "behind",
        "forced_open",
        "unregistered",
    ],
)
def test_each_command_for_a_message_runs_in_a_shell(browser: Browser, lone: Node, state: str) -> None:
    page = opened(browser, lone.rest, "/audit")
    environment = {"PATH": f"{Path(PROGRAM).parent}:{os.environ['PATH']}", "MESSAGE_HUB_URL": lone.rest}
    address = Service().url
    # A command may end the state, so each gets a message of its own.
    for number in itertools.count():
        message = message_in(lone, state, f"{state}-{number}")
        page.goto(f"/ui/messages/{message}")
        texts = page.locator("[data-copy]").evaluate_all("all => all.map(button => button.dataset.copy)")
        shown = json.loads(command(lone, "messages", "get", message, "--output", "json"))
        if action := shown["waiting_for"].get("action"):
            assert f"messages get {message}" not in action, "it leads in a circle"
            texts.append(action)
        if number >= len(texts):
            break
        text = re.sub(r"\u2039address\u203a|\bURL$", address, texts[number])
        done = subprocess.run(
            ["bash", "-c", text], env=environment, capture_output=True, text=True, check=False
        )
        # The test of a failing service says so with its exit code.
        assert done.returncode == int("services test" in text) and '"code":"HUB' not in done.stdout, done
        stored = json.loads(
            command(lone, "messages", "list", "--target", shown["target_service"], "-o", "json")
        )
        sent = [one for one in stored["items"] if one["message_type"] != "hub.test"]
        assert {(one["message_type"], one["content"]) for one in sent} == {(SHELL, SHELL)}, text
    assert number >= 4


def test_an_open_page_outlives_its_node_and_the_leader(browser: Browser, nodes: list[Node]) -> None:
    register(nodes[0], {"slow": Service()})
    command(nodes[0], "services", "pause", "slow")
    message = send(nodes[0], "slow")
    cluster_view = json.loads(command(nodes[0], "cluster", "status", "--output", "json"))
    leader = next(node for node in nodes if f"http://{node.rest}" == leader_url(cluster_view))
    page = opened(browser, leader.rest, f"/messages/{message}")
    expect(page.locator("h1")).to_have_text("Not delivered yet")
    leader.signal(signal.SIGKILL)
    expect(page.locator("#offline")).to_be_visible()
    other = next(node for node in nodes if node is not leader)
    until("another leads", lambda: other.is_ready())
    command(other, "services", "resume", "slow")
    leader.start()
    expect(page.locator("h1")).to_have_text("Delivered", timeout=60_000)
    expect(page.locator("#offline")).to_be_hidden()


def leader_url(view: dict[str, object]) -> str:
    """The address of the leader of `control`."""
    groups, members = view["groups"], view["nodes"]
    assert isinstance(groups, dict) and isinstance(members, list)
    return str(next(node["rest_url"] for node in members if node["id"] == groups["control"]["leader"]))


def token(*scopes: str) -> str:
    """A token of these scopes for the service `ada`."""
    return make_token("--service", "ada", "--scope", ",".join(scopes))


def test_the_menu_lists_what_each_scope_opens(browser: Browser, tmp_path: Path) -> None:
    with cluster(tmp_path, [{"MESSAGE_HUB_AUTH__ENABLED": "true"}]) as (node,):
        for scope in SCOPES:
            page = opened(browser, node.rest)
            page.fill("[name=token]", token(scope))
            page.get_by_role("button", name="Sign in").click()
            menu = page.get_by_role("navigation", name="Pages")
            expect(menu).to_be_visible()
            listed = menu.locator("a:not(.apart)").evaluate_all("all => all.map(link => link.pathname)")
            paths = [f"/ui{path}" for path in PAGES]
            assert listed == [path for path in paths if page.request.get(path, max_redirects=0).ok], scope
            expect(page).to_have_url(f"http://{node.rest}{listed[0] if listed else '/ui'}")
            page.context.close()


def test_only_what_the_token_may_do(browser: Browser, tmp_path: Path) -> None:
    with cluster(tmp_path, [{"MESSAGE_HUB_AUTH__ENABLED": "true"}]) as (node,):
        page = opened(browser, node.rest, "/cluster")
        expect(page.locator("h1")).to_have_text("Sign in")
        page.fill("[name=token]", "nonsense")
        page.get_by_role("button", name="Sign in").click()
        expect(page.get_by_role("alert").first).to_be_visible()
        page.fill("[name=token]", f"export MESSAGE_HUB_TOKEN={token('services:read')}")
        page.get_by_role("button", name="Sign in").click()
        expect(page.locator("h1")).to_have_text("Cluster")
        expect(page.get_by_role("button", name="Drain")).to_have_count(0)
        assert page.evaluate("document.cookie") == ""
        page.get_by_role("button", name="Sign out").click()
        page.fill("[name=token]", token("services:read", "cluster:admin"))
        page.get_by_role("button", name="Sign in").click()
        page.goto("/ui/cluster")
        expect(page.get_by_role("button", name="Drain").first).to_be_visible()
