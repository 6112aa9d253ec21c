"""The live-update script in a real browser, fed by the test instead of a node."""

from __future__ import annotations

from collections.abc import Iterator
from importlib.resources import files
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, Route, expect

ADDRESS = "http://console.example/"
STATIC = files("ssgovern.server.api.http.console").joinpath("static")
SCRIPT = "".join(STATIC.joinpath(name).read_text("utf-8") for name in ("entries.js", "live.js"))
PAGE = """<!doctype html><div id="banner" hidden data-text=""><span></span><button></button></div>
<div id="live" data-live="/live" data-words="{}"><span></span></div><input id="search">
<table><tbody id="rows"></tbody></table><script src="live.js"></script>"""
SOURCE = """window.EventSource = class extends EventTarget {
  constructor() { super(); window.source = this; }
  close() { this.closed = true; }
}"""
TELL = "(told) => source.dispatchEvent(new MessageEvent('set', { data: JSON.stringify(told) }))"


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    def answer(route: Route) -> None:
        is_script = route.request.url.endswith("live.js")
        kind = "text/javascript" if is_script else "text/html"
        route.fulfill(body=SCRIPT if is_script else PAGE, content_type=kind)

    with browser.new_context() as context:
        page = context.new_page()
        page.add_init_script(SOURCE)
        page.route("**/*", answer)
        page.goto(ADDRESS)
        yield page


def row(text: str) -> str:
    return f'<tr id="a"><td>{text}</td><td><input type="range"></td></tr>'


def test_a_recreated_row_shows_current_data(page: Page) -> None:
    """A recreated row does not get an update that was deferred while the old row was in use."""

    def tell(rows: list[str], **pieces: str) -> None:
        told: dict[str, Any] = {"lists": {"rows": rows}, "pieces": pieces}
        page.evaluate(TELL, told)

    tell(["a"], a=row("first"))
    page.locator("#a input").focus()
    tell(["a"], a=row("second"))
    expect(page.locator("#a")).to_have_text("first")
    tell([])
    tell(["a"], a=row("third"))
    page.locator("#search").focus()
    page.locator("#search").blur()
    page.wait_for_timeout(200)
    expect(page.locator("#a")).to_have_text("third")


def test_a_node_that_was_away_for_long_has_time_to_answer(page: Page) -> None:
    """The page's reconnect backoff does not count toward the node's silence timeout."""
    page.clock.install()
    page.reload()
    for _ in range(10):
        page.evaluate("source.onerror()")
        page.clock.run_for(10_000)
    page.evaluate("source.onerror()")
    page.clock.run_for(10_000 + 3_000)
    assert not page.evaluate("source.closed")
    page.evaluate(TELL, {})
    expect(page.locator("#banner")).to_be_hidden()


def test_a_slow_connection_eventually_recovers(page: Page) -> None:
    """A page recovers even if resending its content takes longer than the silence timeout."""
    page.clock.install()
    page.add_init_script("""setInterval(() => {
      const told = new MessageEvent('set', { data: '{}' });
      const mine = window.source;
      if (mine.begun === undefined) mine.begun = Date.now();
      if (!mine.closed && Date.now() - mine.begun > 12000) mine.dispatchEvent(told);
    }, 100)""")
    page.reload()
    page.clock.run_for(60_000)
    expect(page.locator("#banner")).to_be_hidden()
    assert not page.evaluate("source.closed")
