"""The bridge to Nacos on the console's first page."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import Browser, Page, expect
from test_console_log_in import ADMIN, READER, Guarded, enter

import ssgovern.blocking
from ssgovern.cli.doctor.bridges import REPORTS, BridgeReport


def test_only_admins_see_a_stopped_bridge_and_its_conflicts(
    browser: Browser,
    tmp_path: Path,
    accessible: Callable[[Page], None],
    shot: Callable[[Page, str], None],
) -> None:
    """The panel is in both languages, and shows the names of items as text."""
    then_ms, node = round(time.time() * 1000) - 600_000, Guarded(tmp_path)
    report = BridgeReport("nacos/old:8848", 1, then_ms, then_ms, 12, 3, 40, 1, conflicts="<b>a")
    system = ssgovern.blocking.connect(
        node.node.address, namespace=REPORTS.namespace, token=node.token, timeout=60.0
    )
    url = f"http://127.0.0.1:{node.http_port}"
    try:
        node.start()
        with system:
            system.register_all([(REPORTS.service, report.to_instance())], group=REPORTS.group)
        with browser.new_context(base_url=url, locale="en-US") as context:
            enter(page := context.new_page(), "admin", ADMIN)
            for text in ("old:8848", "Stopped", "has copied nothing for", "<b>a"):
                expect(page.locator("#migrate-bridges")).to_contain_text(text)
            accessible(page)
            shot(page, "bridge")
            page.goto("/?lang=zh")
            expect(page.locator("#migrate-bridges")).to_contain_text("需要人工决定")
        with browser.new_context(base_url=url, locale="en-US") as context:
            enter(page := context.new_page(), "rita", READER)
            expect(page.locator("#cards")).to_be_visible()
            assert "old:8848" not in page.content()
    finally:
        node.stop()
