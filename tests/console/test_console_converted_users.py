"""Users from Nacos, an instance's metadata, and who uses what, in a real browser and in Chinese."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import httpx
from playwright.sync_api import Browser, Page, expect
from support.forked import run_forked
from support.migrating import wait_serving
from support.nacos_clients import nacos_port
from support.nacos_users import dump
from test_console_log_in import ADMIN, READER, Guarded, enter

_PAY = "/services/default/default/pay"


def test_a_colleague_from_nacos_logs_in_and_does_the_daily_work(
    browser: Browser,
    tmp_path: Path,
    accessible: Callable[[Page], None],
    shot: Callable[[Page, str], None],
) -> None:
    """After the conversion and a new password, the pages work with the rights from Nacos."""
    site, port = Guarded(tmp_path), nacos_port()
    site.node.arguments += ("--nacos-port", str(port))
    try:
        site.start()
        wait_serving(site.node, port)
        (tmp_path / "users.sql").write_text(dump())
        server = "-s", site.node.address, "--token", site.token
        done = run_forked(
            "migrate",
            "import-users",
            "--dump",
            f"{tmp_path}/users.sql",
            "--without-tokens",
            *server,
        )
        assert "Imported 2 users" in done.stdout + done.stderr, done
        for name, metadata in (
            ("pay", {"dubbo.endpoints": "[]", "old": "1"}),
            ("providers:com.shop.Pay:1.0:", {"application": "pay", "methods": "charge,refund"}),
        ):
            site.registry.register(name, host="10.0.0.7", port=20880, metadata=metadata)
        site.registry.register("consumers:com.shop.Pay:1.0:", host="10.0.0.9", port=1, weight=0)
        url = f"http://127.0.0.1:{site.http_port}"
        with browser.new_context(base_url=url, locale="zh-CN") as context:
            context.set_default_timeout(90_000)
            page = context.new_page()

            def log_in(password: str) -> None:
                page.locator("[name=user]").fill("nacos")
                page.locator("[name=password]").fill(password)
                page.keyboard.press("Enter")

            page.goto("/login")
            log_in("nacos")
            expect(page.get_by_role("alert")).to_contain_text("转为普通用户")
            enter(page, "admin", ADMIN)
            page.goto("/access")
            page.locator("#convert-users").click()
            page.get_by_label("shop").uncheck()
            accessible(page)
            shot(page, "convert")
            page.locator("#convert-save").click()
            expect(page.locator("#users tr", has_text="ex-nacos.ROLE_ADMIN")).to_have_count(1)
            expect(page.locator("#users tr", has_text="来自 Nacos")).to_contain_text("shop")

            page.goto("about:blank")
            context.clear_cookies()
            page.goto("/login")
            log_in("nacos")
            page.locator("[name=new]").fill(READER)
            accessible(page)
            shot(page, "weak-password")
            log_in("nacos")
            expect(page.get_by_role("alert")).to_contain_text("密码已修改")
            log_in(READER)
            page.wait_for_url(f"{url}/")
            expect(page.locator("main")).to_contain_text("一切正常")

            for name in ("pay", "providers:com.shop.Pay:1.0:"):
                poll = {"serviceName": name, "app": "<b>web", "clientIP": "10.0.0.8"}
                listing = f"http://127.0.0.1:{port}/nacos/v1/ns/instance/list"
                httpx.get(
                    listing, params=poll, headers={"accessToken": site.token}, trust_env=False
                )
            page.goto(_PAY)
            for text in ("com.shop.Pay", "refund", "10.0.0.7:20880", "<b>web"):
                expect(page.locator("#dubbo-interfaces")).to_contain_text(text)
            page.get_by_role("button", name="编辑元数据").click()
            field = page.locator("#instance-metadata")
            assert field.input_value().startswith('{\n  "dubbo.endpoints"')
            field.fill("env=gray")
            page.locator("#metadata-save").click()
            expect(page.locator("#instance-metadata-fault")).to_contain_text("JSON")
            field.fill('{"dubbo.endpoints": "[]", "release": 1.10}')
            accessible(page)
            shot(page, "metadata")
            page.locator("#metadata-save").click()
            expect(page.locator(".toast.warn")).to_contain_text("元数据已修改")
            expect(page.locator("#instances")).to_contain_text("release=1.10")
            [instance] = site.registry.get("pay")
            assert instance.metadata == {"dubbo.endpoints": "[]", "release": "1.10"}
            accessible(page)
            shot(page, "dubbo-service")

            page.locator("#subscribers").get_by_role("link", name="10.0.0.8").click()
            expect(page.locator("#uses tr")).to_contain_text(["<b>web"])
            accessible(page)
            shot(page, "uses")
            assert "com.shop.Pay" in page.request.get("/search?q=shop.pay").text()
    finally:
        site.stop()
