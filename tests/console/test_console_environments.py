"""Named namespaces in the console: naming, forms, comparing and promoting, in Chinese."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Browser, Page, expect
from test_console_log_in import ADMIN, Guarded, enter

import ssgovern.blocking

PROD, TEST = "7c1f3a52-9b0e-4d6a-8f21-5e3b9d4c7a10", "2e8d6b94-1a7c-4f35-b0d2-8c6e4a9f1b37"


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    root = tmp_path_factory.mktemp("guarded")
    one = Guarded(root)
    (root / "keys").write_text("0a" * 32)
    one.node.arguments += ("--config-keys-file", str(root / "keys"))
    try:
        one.start()
        for namespace, text in ((TEST, "url: test\nwait: 2s\n"), (PROD, "url: prod # own\n")):
            with ssgovern.blocking.connect(
                one.node.address, token=one.token, namespace=namespace
            ) as client:
                client.configuration.publish("app.yaml", text)
                client.configuration.publish("db.yaml", f"key: hush-{namespace}", secret=True)
        yield one
    finally:
        one.stop()


@pytest.fixture
def page(browser: Browser, guarded: Guarded, accessible: Callable[[Page], None]) -> Iterator[Page]:
    """An admin's browser, after the admin has named production."""
    context = browser.new_context(base_url=f"http://127.0.0.1:{guarded.http_port}", locale="en-US")
    context.set_default_timeout(90_000)
    page = context.new_page()
    enter(page, "admin", ADMIN)
    page.goto("/namespaces?lang=zh")
    row = page.get_by_role("row").filter(has_text=PROD)
    row.get_by_role("button").click()
    page.get_by_label("名称").fill(TEST)
    page.get_by_role("button", name="保存").click()
    expect(page.locator("#namespace-name-fault")).to_contain_text("另一个命名空间的 ID")
    page.get_by_label("名称").fill("线上 <b>")
    page.get_by_label("生产环境").check()
    accessible(page)
    page.get_by_role("button", name="保存").click()
    expect(row).to_contain_text("生产环境")
    yield page
    context.close()


def test_forms_offer_the_name_and_store_the_id(page: Page, guarded: Guarded) -> None:
    """A typed name and `DEFAULT_GROUP` lead to the id and to the group that Nacos clients read."""
    page.goto("/config/new")
    page.locator("#new-item").fill("b.yaml")
    page.locator("#new-ns").fill("线上 <b>")
    page.locator("#new-group").fill("DEFAULT_GROUP")
    page.locator("#next").click()
    expect(page.locator("#editor")).to_have_attribute(
        "action", f"/review/config/{PROD}/default/b.yaml"
    )
    expect(page.locator("#namespace-line.production")).to_contain_text("线上 <b>")
    page.goto("/access")
    page.locator("[hx-get='/access/users/add']").click()
    page.locator("#access-name").fill("li")
    page.get_by_role("button", name="线上 <b> · 生产环境").click()
    expect(page.locator("#sheet output")).to_contain_text("线上 <b>")
    page.locator("#access-namespaces").fill("线上 <b>, nowhere")
    page.locator("#access-save").click()
    expect(page.locator("#sheet")).to_contain_text("命名空间 nowhere 中还没有任何服务或配置")
    page.reload()
    expect(page.locator(f"#roles [title^='{PROD}']")).to_contain_text("线上 <b>")


def test_a_missing_key_is_found_and_promoted(
    page: Page, accessible: Callable[[Page], None], shot: Callable[[Page, str], None]
) -> None:
    """Only the reviewed keys are published, and a secret's comparison is audited, not shown."""
    page.goto(f"/config?ns={TEST}")
    page.get_by_role("link", name="环境对比").click()
    page.get_by_label("目标命名空间").select_option(label="线上 <b> · 生产环境")
    page.get_by_role("button", name="对比").click()
    expect(page.locator(".compared")).to_have_count(2)
    assert "hush" not in page.content()
    item = page.locator(".compared").first
    expect(item.locator("tbody tr").first).to_contain_text("缺少")
    item.get_by_label("wait").check()
    item.get_by_role("button", name="同步到").click()
    expect(item.locator("[data-production]")).to_contain_text("线上 <b>")
    accessible(page)
    shot(page, "compare")
    item.get_by_label("url").check()
    item.get_by_role("button", name="发布").click()
    expect(page.locator("#toasts")).to_contain_text("请重新预览")
    item.get_by_label("url").uncheck()
    item.get_by_role("button", name="发布").click()
    expect(page.locator("#config-content pre")).to_have_text("url: prod # own\nwait: 2s\n")
    page.goto("/audit?lang=en")
    expect(page.locator("main")).to_contain_text("Show the secret 线上 <b>/default/db.yaml")


def test_a_trial_for_an_address_reaches_all_of_it(page: Page) -> None:
    """Nacos's beta has only addresses, so the share must not stay at its default unnoticed."""
    page.goto(f"/config/edit?ns={PROD}&item=app.yaml")
    page.locator("#editor details summary").click()
    page.locator("#item-description").fill("changed")
    page.locator("#check").click()
    page.locator("[value=some]").check()
    page.locator("[name=names]").fill("10.0.0.7")
    expect(page.locator("[name=percent]")).to_have_value("100")
