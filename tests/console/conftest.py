"""A cluster of real nodes and a real browser, both shared by the tests of a module."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from console_site import Site
from playwright.sync_api import Browser, Page, expect
from support.browsers import chromium

WAIT_MS = 90_000.0
"""A node compiles all templates for its first page, which takes long on a loaded machine."""
REFUSED = ("Failed to load", "Response Status Error Code", "htmx:sendError", "htmx:afterRequest")
"""Messages that the browser and htmx log for a rejected or unanswered request."""
AXE = Path(__file__).with_name("axe.min.js")
RUN_AXE = """async () => {
    const rules = { "color-contrast": { enabled: false } };
    const { violations } = await axe.run({ preload: false, resultTypes: ["violations"], rules });
    return violations.flatMap((rule) => rule.nodes.map((at) => `${rule.help}: ${at.target}`));
}"""
"""contrast.js replaces axe's rule for contrast, which is slow and skips the text of charts."""

# The option holds for the whole process, so no module sets its own.
expect.set_options(timeout=60_000)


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


@pytest.fixture(scope="session")
def accessible() -> Callable[[Page], None]:
    """Assert that a page, in its present state, passes axe-core and is legible in both themes."""
    if not AXE.is_file():
        pytest.skip("axe-core is missing: install npm, and run scripts/fetch_axe.py")
    axe, contrast = AXE.read_text("utf-8"), AXE.with_name("contrast.js").read_text("utf-8")

    def check(page: Page) -> None:
        if not page.evaluate("'axe' in window"):
            page.evaluate(f"() => {{ {axe}\n}}")
        assert page.evaluate(RUN_AXE) == [], page.url
        chosen = page.evaluate("document.documentElement.dataset.theme")
        for theme in ("dark", "light") if chosen == "light" else ("light", "dark"):
            page.evaluate("theme => { document.documentElement.dataset.theme = theme; }", theme)
            assert page.evaluate(contrast, [4.5, 3]) == {}, (page.url, theme)

    return check


@pytest.fixture
def shot() -> Callable[[Page, str], None]:
    """Save a screenshot for the documentation if SCREENSHOTS names a directory."""
    folder = os.environ.get("SCREENSHOTS")

    def taking(page: Page, name: str) -> None:
        if folder:
            page.wait_for_timeout(1500)
            page.screenshot(path=str(Path(folder) / f"{name}.png"))

    return taking
