"""An admin gives a colleague one namespace, and the colleague works in it, in both languages."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.ports import free_port
from support.transacting import stuck_transfer
from support.waiting import wait_until
from test_console_log_in import ADMIN, READER, Guarded, enter

import ssgovern
import ssgovern.blocking
from ssgovern.bilingual import LANGUAGES, Language
from ssgovern.bridges.sites import status
from ssgovern.server.api.http.console.rendering import renderers

Shot = Callable[[Page, str], None]
ITEMS = {"others": 4_800, "shop-en": 100, "shop-zh": 100}
SLOW_MS = 90_000
"""The Overview reuses what it has checked for some seconds."""


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    one = Guarded(tmp_path_factory.mktemp("teams"))
    # A rollout needs a collector.
    one.node.arguments += ("--telemetry-start", "always", "--telemetry-free-bytes", "0")
    one.node.arguments += ("--telemetry-http-port", str(free_port()), "--telemetry-grpc-port", "0")

    async def fill() -> None:
        for namespace, count in ITEMS.items():
            async with connected(one, namespace) as registry:
                publish = registry.configuration.publish
                for first in range(0, count, 100):
                    names = (f"{namespace}-{first + index}.txt" for index in range(100))
                    await asyncio.gather(*(publish(name, "pool=3\n") for name in names))

    try:
        one.node.start()
        in_thread(fill())
        url = f"http://127.0.0.1:{one.http_port}/api/v1/telemetry/services"
        with httpx.Client(headers={"authorization": f"Bearer {one.token}"}, timeout=60.0) as http:
            wait_until(lambda: http.get(url).is_success)
        yield one
    finally:
        one.node.kill()


def connected(guarded: Guarded, namespace: str) -> ssgovern.Registry:
    address = guarded.node.address
    return ssgovern.connect(address, token=guarded.token, namespace=namespace, timeout=120.0)


def in_thread(work: Coroutine[None, None, None]) -> None:
    """Playwright occupies this thread's event loop."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(asyncio.run, work).result()


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_colleague_works_in_one_namespace(
    browser: Browser, guarded: Guarded, language: Language, shot: Shot
) -> None:
    """One form makes the user, who is taught to connect, can open all of the menu, changes an item
    and a weight, sees the work that waits, and sees nothing of other namespaces."""
    say, namespace, user = renderers()[language].say, f"shop-{language}", f"olga-{language}"
    url, address = f"http://127.0.0.1:{guarded.http_port}", guarded.node.address

    async def get_stuck() -> None:
        async with connected(guarded, namespace) as registry:
            await stuck_transfer(registry)

    with (
        browser.new_context(base_url=url, locale=language) as context,
        ssgovern.blocking.connect(
            address, token=guarded.token, namespace=namespace, timeout=60.0
        ) as shop,
    ):
        context.set_default_timeout(SLOW_MS)
        page = context.new_page()
        enter(page, "admin", ADMIN)
        page.get_by_role("link", name=say("administration"), exact=True).click()
        page.get_by_role("link", name=say("access"), exact=True).click()
        page.get_by_role("button", name=say("add_users")).click()
        page.fill("#sheet [name=name]", user)
        page.fill("#sheet [name=password]", READER)
        page.check("[name=preset][value=operator]")
        page.get_by_label(say("preset_namespaces")).fill(namespace)
        page.get_by_label(say("preset_new")).check()
        shot(page, f"team-{language}-form")
        page.click("#sheet menu .primary")
        expect(page.locator("#users")).to_contain_text(f"{namespace}-operator")

        page.goto("/config?ns=others")
        page.locator("[data-tick]").first.check()

        enter(page, user, READER)
        expect(page.locator("#guide")).to_contain_text(f"-s {address} -n {namespace}")
        shot(page, f"team-{language}-empty")
        shop.register("orders", host="127.0.0.1", port=1, version="v1")
        expect(page.locator("#arrived")).to_contain_text("orders")
        for link in [locator.get_attribute("href") for locator in page.locator("nav a").all()[1:]]:
            answer = page.goto(str(link))
            assert (answer and answer.status) == 200, link
            if link in ("/namespaces", "/uses", "/approvals"):
                # These pages cover all of a user's namespaces.
                assert "ns=others" not in page.content(), link
                continue
            expect(page.locator("#namespace")).to_have_value(namespace)
            assert "others" not in page.locator("#namespace").inner_text(), link

        page.goto("/config?ns=*")
        expect(page.locator("#ticked")).to_be_hidden()
        page.fill("#q", f"{namespace}-42")
        expect(page.locator("#config tr")).to_have_count(1)
        page.get_by_role("link", name=f"{namespace}-42.txt").first.click()
        page.get_by_role("link", name=say("edit"), exact=True).click()
        page.wait_for_load_state()
        page.fill("textarea[name=content]", "pool=4\n")
        page.click("#check")
        page.click("#publish")
        expect(page.locator("#config-content")).to_contain_text("pool=4")
        assert shop.configuration.get(f"{namespace}-42.txt").text == "pool=4\n"
        answer = page.goto("/config/others/default/others-42.txt")
        assert (answer and answer.status) == 403

        page.goto(f"/services/{namespace}/default/orders")
        page.get_by_role("spinbutton").fill("500")
        page.keyboard.press("Enter")
        expect(page.locator("#timeline")).to_contain_text("500")
        assert [instance.weight for instance in shop.get("orders")] == [500]
        shot(page, f"team-{language}-service")

        page.get_by_role("link", name=say("tab_rollouts"), exact=True).last.click()
        page.wait_for_load_state()
        page.fill("[name=to]", "v2")
        page.click("#rollout-start")
        expect(page.locator("#toasts")).to_contain_text("v2")
        expect(page.locator("#rollouts")).to_contain_text("v2")
        dead = status.LinkReport("west-a", started_ms=1).to_instance()
        shop.register_all([(status.service_of("north"), dead)], group=status.GROUP)
        in_thread(get_stuck())
        page.goto("/")
        for text in (
            say("rollouts_why_waiting", service="orders"),
            say("transactions_why_stuck", n=1, namespace=namespace),
            "north",
        ):
            expect(page.locator("#health")).to_contain_text(text, timeout=SLOW_MS)
        assert "others" not in page.locator("main").inner_text()
        shot(page, f"team-{language}-overview")
        page.goto("/services?attention=1")
        expect(page.locator("#services tr")).to_contain_text([say("rollouts_waits")])
        page.goto("/rollouts")
        expect(page.locator("#rollouts")).to_contain_text("orders")
