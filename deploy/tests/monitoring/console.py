"""The console in a real browser."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

from playwright.sync_api import Browser, Locator, Page, sync_playwright

# The browser must not look for anything outside.
QUIET = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)
PAGES = (
    "",
    "/messages",
    "/dead-letters",
    "/services",
    "/topics",
    "/schedules",
    "/breakers",
    "/transactions",
    "/sagas",
    "/access",
    "/cluster",
    "/audit",
)


@contextmanager
def chromium() -> Iterator[Browser]:
    """The browser that CHROMIUM names, or one on the path. The headless shell is the faster one."""
    installed = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    program = os.environ.get("CHROMIUM") or installed
    assert program, "install chromium, or name it in CHROMIUM"
    with sync_playwright() as play:
        browser = play.chromium.launch(executable_path=program, args=list(QUIET))
        try:
            yield browser
        finally:
            browser.close()


def opened(
    browser: Browser,
    rest: str,
    path: str = "",
    *,
    width: int = 1280,
    scheme: Literal["light", "dark"] = "light",
    script: bool = True,
    bypass_csp: bool = True,
) -> Page:
    """A new window with a page of the node that listens there."""
    context = browser.new_context(
        viewport={"width": width, "height": 800},
        color_scheme=scheme,
        java_script_enabled=script,
        base_url=f"http://{rest}",
        # So that axe can be loaded into the page.
        bypass_csp=bypass_csp,
    )
    context.set_default_timeout(20_000)
    page = context.new_page()
    page.goto(f"/ui{path}")
    return page


class Visitor:
    """Somebody who uses a page, and counts the clicks."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.clicks = 0

    def click(self, what: Locator) -> None:
        what.first.click()
        self.clicks += 1

    def link(self, text: str) -> None:
        self.click(self.page.get_by_role("link", name=text))

    def button(self, text: str) -> None:
        """Clicks a button outside of any sheet."""
        self.click(self.page.locator("button:visible").filter(has_text=text))

    def confirm(self) -> None:
        """Clicks the first button of the open sheet."""
        self.click(self.page.locator(":popover-open .buttons button"))
