"""`message-hub login` gets a token through a real browser and a real identity provider."""

from __future__ import annotations

import json
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from hub import PROGRAM, get
from sso import Site, go_to_provider, log_in, running


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running(tmp_path_factory.mktemp("login"), size=2) as found:
        yield found


def run(home: Path, address: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of a user who has set nothing but the hub's address."""
    command = [PROGRAM, *words, "--url", f"http://{address}"]
    return subprocess.run(command, env={"HOME": str(home)}, capture_output=True, text=True, check=False)


@contextmanager
def logging_in(
    browser: Browser, site: Site, home: Path, person: str, *options: str
) -> Iterator[tuple[subprocess.Popen[str], Page]]:
    """The command, and the page on which the person has signed in at the address that it has printed."""
    command = [PROGRAM, "login", "--url", f"http://{site.address}", *options]
    env = {"HOME": str(home), "BROWSER": "/bin/true"}
    with subprocess.Popen(
        command, env=env, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as login:
        try:
            assert login.stderr is not None
            page = browser.new_page()
            page.goto(next(line for line in login.stderr if line.startswith("http")).strip())
            log_in(page, person)
            yield login, page
        finally:
            login.kill()


def test_the_token_of_a_login_is_private_and_goes_only_to_its_hub(
    browser: Browser, site: Site, tmp_path: Path
) -> None:
    with logging_in(browser, site, tmp_path, "ada") as (login, page):
        page.get_by_role("link", name="Log in").click()
        expect(page.locator("body")).to_contain_text("return to your terminal")
        assert "as ada@example.com" in login.communicate(timeout=60)[1]

    assert json.loads(run(tmp_path, site.address, "whoami", "-o", "json").stdout)["groups"] == ["team-shop"]
    assert stat.S_IMODE((tmp_path / ".config/message-hub/logins.json").stat().st_mode) == 0o600
    assert "HUB-1101" in run(tmp_path, site.nodes[0].rest, "whoami").stderr
    token = run(tmp_path, site.address, "whoami", "--show-token").stdout.strip()
    assert get(f"http://{site.address}/api/v1/overview", token)[0] == 200

    assert run(tmp_path, site.address, "logout").returncode == 0
    assert "message-hub login" in run(tmp_path, site.address, "whoami").stderr


def test_a_pasted_code_logs_in_until_a_revocation(browser: Browser, site: Site, tmp_path: Path) -> None:
    with logging_in(browser, site, tmp_path, "leaver", "--no-browser") as (login, page):
        assert "as leaver@example.com" in login.communicate(page.locator("#code").inner_text(), timeout=60)[1]

    site.operate("revocations", "add", "--subject", "leaver@example.com")

    assert (
        f"log in again: message-hub login --url http://{site.address}"
        in run(tmp_path, site.address, "whoami").stderr
    )


def test_a_second_try_after_a_refusal_finishes_the_login(
    browser: Browser, site: Site, tmp_path: Path
) -> None:
    with logging_in(browser, site, tmp_path, "newcomer") as (login, page):
        expect(page.locator("body")).to_contain_text("still waits")

        # The provider would sign the same person in again.
        page.context.clear_cookies()
        go_to_provider(page)
        log_in(page, "ada")
        page.get_by_role("link", name="Log in").click()
        assert "as ada@example.com" in login.communicate(timeout=60)[1]


def test_the_code_of_another_login_is_not_taken(browser: Browser, site: Site, tmp_path: Path) -> None:
    with (
        logging_in(browser, site, tmp_path, "ada") as (login, own),
        logging_in(browser, site, tmp_path, "intern", "--no-browser") as (_, other),
    ):
        callback = own.get_by_role("link", name="Log in").get_attribute("href") or ""
        assert get(f"{callback.partition('?')[0]}?code={other.locator('#code').inner_text()}")[0] == 400

        own.get_by_role("link", name="Log in").click()
        assert "as ada@example.com" in login.communicate(timeout=60)[1]


def test_a_login_at_a_single_node_names_the_address_of_single_sign_on(site: Site, tmp_path: Path) -> None:
    done = run(tmp_path, site.nodes[0].rest, "login")

    assert done.returncode == 2
    assert f"message-hub login --url http://{site.address}" in done.stderr
