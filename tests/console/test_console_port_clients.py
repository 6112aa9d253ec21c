"""The page of the other protocols' clients, in a real browser."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import httpx
from playwright.sync_api import Browser, Page, expect
from support.migrating import wait_serving
from support.nacos_clients import nacos_port
from test_console_log_in import ADMIN, READER, Guarded, enter


def test_an_administrator_sees_what_is_left_to_tighten(
    browser: Browser,
    tmp_path: Path,
    accessible: Callable[[Page], None],
    shot: Callable[[Page, str], None],
) -> None:
    """The client without a login comes first, and a reader has no such page."""
    site, port = Guarded(tmp_path), nacos_port()
    site.node.arguments += ("--nacos-port", str(port), "--nacos-anonymous-roles", "registrar")
    try:
        site.start()
        wait_serving(site.node, port)
        for name, token in (("billing", site.token), ("<b>shop", "")):
            url = f"http://127.0.0.1:{port}/nacos/v1/ns/instance?serviceName={name}&port=80"
            headers = {"accessToken": token, "user-agent": "Nacos-Java-Client:v1.4.1"}
            httpx.post(url, data={"ip": "10.0.0.7"}, headers=headers, trust_env=False, timeout=60)
        url = f"http://127.0.0.1:{site.http_port}"
        with browser.new_context(base_url=url, locale="en-US") as context:
            context.set_default_timeout(90_000)
            page = context.new_page()
            enter(page, "admin", ADMIN)
            page.get_by_role("link", name="Who is connected").click()
            page.get_by_role("link", name="Protocol clients").click()
            rows = page.locator("#clients tr")
            for text in ("<b>shop", "v1.4.1", "10.0.0.7", "via 127.0.0.1", "no login"):
                expect(rows.first).to_contain_text(text)
            accessible(page)
            shot(page, "clients")
            page.locator("#q").fill("bill")
            page.keyboard.press("Enter")
            expect(rows).to_have_count(1)
            page.goto("/clients?lang=zh")
            expect(rows.first).to_contain_text("未登录")
            enter(page, "rita", READER)
            expect(page.get_by_role("link", name="Protocol clients")).to_have_count(0)
            assert page.request.get("/clients").status == 403
    finally:
        site.stop()
