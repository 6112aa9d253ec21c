"""Everyday tasks with configuration, among 5,000 items, in English and in Chinese."""

from __future__ import annotations

import asyncio
import zipfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from console_site import listens
from playwright.sync_api import Browser, Page, expect
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking

Shot = Callable[[Page, str], None]
NAMESPACES, ITEMS_EACH, GROUPS = ("default", "dev", "prod", "test"), 1_250, ("default", "pay")
REDIS_USERS = {"en": (7, 640, 1201), "zh": (8, 641, 1202)}
"""By language, the items of prod and test that name that language's Redis host."""


class Stocked(NamedTuple):
    """A node with 5,000 items."""

    address: str
    console: str
    nacos_port: int

    def text_of(self, namespace: str, number: int) -> str:
        with ssgovern.blocking.connect(self.address, namespace=namespace, timeout=60.0) as client:
            return client.configuration.get(name_of(number), group=group_of(number)).text


class Visitor(NamedTuple):
    """Somebody at the console's list of items."""

    page: Page
    language: str

    def words(self, english: str, chinese: str) -> str:
        return chinese if self.language == "zh" else english

    def click(self, english: str, chinese: str) -> None:
        link, button = (
            self.page.get_by_role(role, name=self.words(english, chinese), exact=True)
            for role in ("link", "button")
        )
        link.or_(button).click()


def name_of(number: int) -> str:
    return f"{('orders', 'payments', 'search')[number % 3]}-{number:04}.yaml"


def group_of(number: int) -> str:
    return GROUPS[number % len(GROUPS)]


def content_of(namespace: str, number: int) -> str:
    host = f"cache-{number}"
    for language, numbers in REDIS_USERS.items():
        if number in numbers and namespace in ("prod", "test"):
            host = f"redis-{language}-1.internal"
    return f"# {namespace}\nserver:\n  port: 8080\nspring:\n  redis:\n    host: {host}\n"


async def stock(address: str) -> None:
    for namespace in NAMESPACES:
        async with ssgovern.connect(address, namespace=namespace, timeout=120.0) as client:
            for first in range(0, ITEMS_EACH, 50):
                async with asyncio.TaskGroup() as tasks:
                    for n in range(first, first + 50):
                        name, content = name_of(n), content_of(namespace, n)
                        tasks.create_task(
                            client.configuration.publish(name, content, group=group_of(n))
                        )


@pytest.fixture(scope="module")
def stocked(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stocked]:
    http, nacos = free_port(), nacos_port()
    ports = ("--http-port", str(http), "--nacos-port", str(nacos))
    node = NodeProcess(tmp_path_factory.mktemp("stocked") / "node", *ports)
    node.start()
    try:
        wait_until(lambda: listens(http))
        # Playwright has this thread's event loop.
        with ThreadPoolExecutor(1) as pool:
            pool.submit(asyncio.run, stock(node.address)).result()
        yield Stocked(node.address, f"http://127.0.0.1:{http}", nacos)
    finally:
        node.kill()


@pytest.fixture(params=["en", "zh"])
def visitor(
    request: pytest.FixtureRequest, browser: Browser, stocked: Stocked
) -> Iterator[Visitor]:
    context = browser.new_context(
        base_url=stocked.console, locale=request.param, viewport={"width": 1366, "height": 820}
    )
    context.set_default_timeout(90_000)
    errors: list[str] = []
    page = context.new_page()
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.goto("/config")
    yield Visitor(page, request.param)
    context.close()
    assert errors == []


def test_the_items_that_name_a_redis_host_are_found_and_changed(
    stocked: Stocked, visitor: Visitor, shot: Shot
) -> None:
    """One is changed in the editor, and the others together."""
    page, language = visitor
    old, new = (f"redis-{language}-{n}.internal" for n in (1, 2))
    rows = page.locator("#config tr")
    page.get_by_label(visitor.words("Search in contents", "搜索内容")).fill(old)
    expect(rows).to_have_count(6)
    for at in range(3):
        rows.nth(at).get_by_role("checkbox").check()
    shot(page, visitor.words("config-search", "config-search-zh"))

    rows.last.get_by_role("link", name=visitor.words("Edit", "编辑")).click()
    content = page.locator("textarea[name=content]")
    content.fill(content.input_value().replace(old, new))
    visitor.click("Check and show the difference", "检查并显示差异")
    expect(page.locator("#review ins")).to_contain_text(new)
    shot(page, f"config-editor-{language}")
    visitor.click("Publish", "发布")
    expect(rows).to_have_count(5)

    page.locator("[data-tick-all]").check()
    visitor.click("Replace text…", "替换文本…")
    page.get_by_label(visitor.words("With", "替换为"), exact=True).fill(new)
    page.keyboard.press("Enter")
    expect(page.locator("#review ins")).to_have_count(5)
    shot(page, f"config-replace-{language}")
    visitor.click("Publish all (5)", "全部发布（5）")
    expect(page.locator("#config-empty")).to_contain_text(visitor.words("No item", "没有匹配"))
    for namespace in ("prod", "test"):
        for number in REDIS_USERS[language]:
            wanted = content_of(namespace, number).replace(old, new)
            assert stocked.text_of(namespace, number) == wanted


def test_all_matches_of_a_search_are_selected(visitor: Visitor) -> None:
    """The selection covers later pages, and a search with too many matches selects nothing."""
    page = visitor.page
    page.goto("/config?ns=dev&q=0")
    page.click("#tick-matching")
    expect(page.locator(".toast.bad")).to_contain_text("500")
    page.goto("/config?ns=dev&q=00")
    page.click("#tick-matching")
    matches = sum("00" in name_of(number) for number in range(ITEMS_EACH))
    assert matches > page.locator("#config tr").count()
    expect(page.locator("#ticked strong")).to_contain_text(str(matches))


def test_three_items_are_copied_from_test_to_prod(
    stocked: Stocked, visitor: Visitor, shot: Shot
) -> None:
    """They are ticked in three searches, and a mistyped namespace is pointed out."""
    page, language = visitor
    numbers = {"en": (100, 555, 1111), "zh": (101, 556, 1112)}[language]
    page.locator("#namespace").select_option(label="test (1,250)")
    page.wait_for_url("**/config?ns=test*")
    rows = page.locator("#config tr")
    expect(rows).to_have_count(50)
    shot(page, f"config-list-{language}")
    for number in numbers:
        page.get_by_label(visitor.words("Search by name", "按名称")).fill(f"{number:04}")
        expect(rows.locator("a.name")).to_have_text([name_of(number)])
        rows.get_by_role("checkbox").check()
    visitor.click("Copy to…", "复制到…")
    target = page.get_by_label(visitor.words("To namespace", "目标命名空间"))
    target.fill("prdo")
    target.press("Enter")
    meant = visitor.words("Did you mean prod?", "你是指 prod 吗？")
    expect(page.locator("#destination")).to_contain_text(meant)
    shot(page, f"config-copy-{language}")
    target.fill("prod")
    target.press("Enter")
    expect(page.locator("#review ins")).to_have_text(["# test"] * 3)
    visitor.click("Publish all (3)", "全部发布（3）")
    expect(page.locator("#namespace")).to_have_value("prod")
    for number in numbers:
        assert stocked.text_of("prod", number) == content_of("test", number)
    assert stocked.text_of("prod", 102) == content_of("prod", 102)


def test_a_nacos_export_is_moved_in_and_read_on_nacoss_port(
    stocked: Stocked, visitor: Visitor, shot: Shot, tmp_path: Path
) -> None:
    """The defaults of the form are right for it."""
    page, language = visitor
    items = {(group, f"shop-{language}.yaml"): f"组: {group}\n" for group in ("DEFAULT_GROUP", "G")}
    file = tmp_path / "nacos_config_export.zip"
    with zipfile.ZipFile(file, "w") as archive:
        listed = (f"- dataId: {name}\n  group: {group}\n  type: yaml\n" for group, name in items)
        archive.writestr(".metadata.yml", "metadata:\n" + "".join(listed))
        for path, content in items.items():
            archive.writestr("/".join(path), content)
    visitor.click("Import a zip", "导入 zip")
    page.locator("#zip").set_input_files(file)
    expect(page.locator("[name=file]")).not_to_have_value("")
    visitor.click("Check and show the difference", "检查并显示差异")
    expect(page.locator("#review")).to_contain_text(visitor.words("Nacos clients", "Nacos 客户端"))
    shot(page, f"config-import-{language}")
    visitor.click("Publish all (2)", "全部发布（2）")
    expect(page.locator("#toasts .good")).to_contain_text("2")
    for (group, name), content in items.items():
        url = f"http://127.0.0.1:{stocked.nacos_port}/nacos/v1/cs/configs"
        assert httpx.get(url, params={"dataId": name, "group": group}, timeout=60).text == content


@pytest.mark.parametrize("visitor", ["en"], indirect=True)
def test_a_weight_is_shown_as_nacos_sees_it(stocked: Stocked, visitor: Visitor, shot: Shot) -> None:
    """It follows the field while one types, before anything is set."""
    page, url = visitor.page, f"http://127.0.0.1:{stocked.nacos_port}/nacos/v1/ns/instance"
    instance = {"serviceName": "orders", "ip": "127.0.0.1", "port": "1", "ephemeral": "false"}
    httpx.post(url, params=instance, timeout=60).raise_for_status()
    page.goto("/services/default/default/orders")
    expect(page.locator("[data-nacos-weight]")).to_have_text("1")
    page.locator(".weight input").fill("2")
    expect(page.locator("[data-nacos-weight]")).to_have_text("0.02")
    shot(page, "nacos-weight")


@pytest.mark.parametrize("visitor", ["en"], indirect=True)
def test_an_action_on_a_later_page_returns_to_the_first(visitor: Visitor) -> None:
    """The later page may be empty by then."""
    page = visitor.page
    page.goto("/config?ns=dev&group=pay&after_ns=dev&after_group=pay&after=search")
    page.locator("[data-tick]").first.check()
    visitor.click("Delete…", "删除…")
    expect(page.locator("#publish")).to_have_attribute("data-then", "/config?ns=dev&group=pay")
