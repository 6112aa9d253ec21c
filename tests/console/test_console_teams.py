"""An admin gives a colleague one namespace, and the colleague works in it."""

from __future__ import annotations

from pathlib import Path

from playwright.sync_api import Browser, expect
from test_console_log_in import ADMIN, READER, Guarded, enter

import ssgovern.blocking
from ssgovern.capabilities.sites import status


def test_a_colleague_works_in_one_namespace(browser: Browser, tmp_path: Path) -> None:
    """The colleague is taught to connect, every menu entry opens, and waiting work is listed."""
    site = Guarded(tmp_path)
    url = f"http://127.0.0.1:{site.http_port}"
    try:
        site.node.start()
        with (
            browser.new_context(base_url=url, locale="en-US") as context,
            ssgovern.blocking.connect(
                site.node.address, token=site.token, namespace="shop", timeout=60.0
            ) as shop,
        ):
            context.set_default_timeout(90_000)
            page = context.new_page()
            enter(page, "admin", ADMIN)
            page.goto("/access")
            page.get_by_role("button", name="Add user").click()
            page.fill("#sheet [name=name]", "olga")
            page.fill("#sheet [name=password]", READER)
            page.check("[name=preset][value=operator]")
            page.get_by_label("In these namespaces").fill("shop")
            page.get_by_role("button", name="Create").click()
            expect(page.locator("#users")).to_contain_text("shop-operator")
            page.get_by_role("button", name="Log out").click()
            page.wait_for_url("**/login*")

            enter(page, "olga", READER)
            expect(page.locator("#guide")).to_contain_text(f"-s {site.node.address} -n shop")
            shop.register("orders", host="127.0.0.1", port=1, version="v1")
            expect(page.locator("#arrived")).to_contain_text("orders")
            for link in [each.get_attribute("href") for each in page.locator("nav a").all()[1:]]:
                answer = page.goto(str(link))
                assert (answer and answer.status) == 200, link
                expect(page.locator("#namespace")).to_have_value("shop")

            page.goto("/rules/shop/default/orders/edit?kind=breaker&rule=0&route=GET+/a/{id}")
            page.fill("[name=ratio]", "150")
            expect(page.locator("#review")).to_contain_text("Share of failed calls: expected")
            page.fill("[name=ratio]", "60")
            page.click("#publish:enabled")
            expect(page.locator("#rules-table")).to_contain_text("GET /a/{id}")

            page.goto("/rollouts/shop/default/orders")
            page.fill("[name=to]", "v2")
            page.click("#rollout-start")
            dead = status.LinkReport("west-a", started_ms=1).to_instance()
            shop.register_all([(status.service_of("north"), dead)], group=status.GROUP)
            expect(page.locator("#rollouts")).to_contain_text("v2")
            page.goto("/")
            for text in ("The rollout of orders is waiting", "Site north has not been copied"):
                expect(page.locator("#health")).to_contain_text(text, timeout=60_000)
            page.goto("/services?attention=1")
            expect(page.locator("#services tr")).to_contain_text(["rollout waits"])
    finally:
        site.node.kill()
