"""A cluster of real nodes and a real browser, both shared by the tests of a module."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from browsers import chromium
from console_site import Site
from playwright.sync_api import Browser, Page

WAIT_MS = 90_000.0
"""A node compiles all templates for its first page, which takes long on a loaded machine."""
REFUSED = ("Failed to load", "Response Status Error Code")
"""Messages that the browser and htmx log for a rejected request."""


@pytest.fixture(autouse=True)
def _no_thread_left() -> None:
    """Disable the per-test check: the shared client's threads live as long as the module."""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture(scope="module")
def site(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Depends on the browser fixture, so that no node starts if there is no browser."""
    site = Site(tmp_path_factory.mktemp("console"))
    site.cluster.start()
    try:
        for number in site.ports:
            site.wait(number)
        yield site
    finally:
        site.cluster.kill()


@pytest.fixture
def open_page(browser: Browser, site: Site) -> Iterator[Callable[..., Page]]:
    """Open a console page. Any browser error fails the test."""
    complaints: list[str] = []
    contexts = []

    def opening(path: str = "/", number: int = 1, **options: Any) -> Page:
        options = {"locale": "en-US", "viewport": {"width": 1366, "height": 820}, **options}
        context = browser.new_context(**options)
        contexts.append(context)
        context.set_default_timeout(WAIT_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on(
            "console",
            lambda said: (
                complaints.append(said.text)
                if said.type == "error" and not said.text.startswith(REFUSED)
                else None
            ),
        )
        page.on("dialog", lambda dialog: complaints.append(f"a dialog: {dialog.message}"))
        page.goto(site.address(number) + path)
        page.wait_for_selector(".live.live")
        return page

    yield opening
    for context in contexts:
        context.close()
    assert complaints == []


@pytest.fixture
def shot() -> Callable[[Page, str], None]:
    """Save a screenshot for the documentation if SSGOVERN_SCREENSHOTS names a directory."""
    folder = os.environ.get("SSGOVERN_SCREENSHOTS")

    def taking(page: Page, name: str) -> None:
        if folder:
            page.wait_for_timeout(1500)
            page.screenshot(path=str(Path(folder) / f"{name}.png"))

    return taking
