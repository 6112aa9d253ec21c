"""A review of configuration shows every effect, and ordinary slips in the editor do no harm."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import ExitStack

import pytest
from playwright.sync_api import Page, expect
from test_console_approval import guarded, opened  # noqa: F401 (fixtures)
from test_console_log_in import ADMIN, READER, Guarded, send

import ssgovern.blocking
from ssgovern.blocking import Registry
from ssgovern.errors import InvalidArgumentError

Opened = Callable[[str, str], Page]
CONTENT = "textarea[name=content]"
LINES = "el => Math.round(el.offsetHeight / parseFloat(getComputedStyle(el).lineHeight))"


@pytest.fixture
def page(opened: Opened) -> Page:  # noqa: F811
    return opened("admin", ADMIN)


@pytest.fixture
def node(guarded: Guarded) -> Guarded:  # noqa: F811
    return guarded


@pytest.fixture
def reviewer(opened: Opened) -> Page:  # noqa: F811
    """Bob, who approves changes in the namespace prod."""
    return opened("bob", READER)


def connected(node: Guarded, namespace: str = "default", **options: str) -> Registry:
    return ssgovern.blocking.connect(
        node.node.address, token=node.token, namespace=namespace, timeout=60, **options
    )


def confirm(page: Page, button: str) -> None:
    page.click(button)
    page.click("#ask [value=yes]")


def test_a_trial_stays_a_trial_and_says_whom_it_reaches(
    node: Guarded, page: Page, accessible: Callable[[Page], None], shot: Callable[..., None]
) -> None:
    """Its audience outlasts a faulty text and a second check, and Enter starts it."""
    items = node.registry.configuration
    items.publish("pool.yaml", "size: 1\n")
    with ExitStack() as stack:
        for name in ("web", "worker"):
            program = stack.enter_context(connected(node, client_name=name))
            stack.callback(program.config("pool.yaml").close)
        page.goto("/config/edit?item=pool.yaml")
        page.fill(CONTENT, "size: 2\n")
        page.click("#check")
        expect(page.locator("#reach")).to_contain_text("all 2 programs")
        page.check("[name=to][value=some]")
        expect(page.locator("#reach .notice")).to_contain_text("the share is too small")
        page.fill("[name=names]", "web")
        expect(page.locator("#reach")).to_contain_text("about 1 of the 2 programs")
        accessible(page)
        page.fill("[name=names]", "nosuchhost")
        for text, result in (("size: [", ".fault"), ("size: 3\n", "#publish")):
            page.fill(CONTENT, text)
            page.click("#check")
            expect(page.locator(f"#review > {result}")).to_be_visible()
        expect(page.locator("#reach .notice")).to_contain_text("is listed with such a name")
        page.press("[name=names]", "Enter")

        expect(page.locator("#untried")).to_contain_text("nothing has tried it")
        assert items.get("pool.yaml").text == "size: 1\n"
        expect(page.locator("#config-followers .pill")).to_have_text(["○not in the trial"] * 2)
        page.click("#promote")
        expect(page.locator("#ask")).to_contain_text("nothing has tried it")
        page.click("#ask [value=yes]")
    expect(page.locator("#config-history")).to_contain_text("promoted version 2")
    expect(page.locator("#config-history")).not_to_contain_text("rolled back")
    page.click("#difference-2")
    confirm(page, "#restore-1")
    expect(page.locator("#config-facts dd").first).to_have_text("4 ●current")


def test_a_secret_keeps_its_content_when_its_details_change(node: Guarded, page: Page) -> None:
    """A plain item becomes secret by a tick, and no interface empties it without an acceptance."""
    items = node.registry.configuration
    items.publish("key.yaml", "key: hush\n")
    page.goto("/config/new?item=key.yaml")
    page.click("#next")
    expect(page.locator("#taken")).to_contain_text("key.yaml exists already")
    page.check("#item-secret")
    page.click("#check")
    expect(page.locator("#review")).to_contain_text("The item becomes secret")
    page.click("#publish")

    page.click("#edit")
    page.click("details.group summary")
    page.fill("#item-description", "of the shop")
    page.click("#check")
    expect(page.locator("#review")).to_contain_text("The secret content stays as it is")
    expect(page.locator(".effects")).to_have_text("Description: of the shop")
    assert "hush" not in page.content()
    page.click("#publish")
    expect(page.locator("#config-facts")).to_contain_text("of the shop")
    assert (items.get("key.yaml").text, items.get("key.yaml").secret) == ("key: hush\n", True)

    with pytest.raises(InvalidArgumentError, match="empty-secret"):
        items.publish("key.yaml", "")
    assert items.publish("key.yaml", "", accept=["empty-secret"]).size_bytes == 0


def test_only_a_reader_of_a_secret_can_make_its_content_public(
    node: Guarded,
    opened: Opened,  # noqa: F811
) -> None:
    """Keeping the content must not show it to a publisher who may not read it."""
    node.registry.configuration.publish("vault.yaml", "key: hush\n", secret=True)
    node.administer("users", "add", "pia", "--role", "config-publisher", "--password-stdin")
    page = opened("admin", ADMIN)
    page.goto("about:blank")
    page.context.clear_cookies()
    page.request.post("/login", form={"user": "pia", "password": READER})
    page.goto("/config/edit?item=vault.yaml")
    page.check("#item-secret")
    page.click("#check")
    page.click("#publish")
    expect(page.locator("#toasts")).to_contain_text("config-read-secret")
    assert node.registry.configuration.get("vault.yaml").secret


def test_a_reviewer_sees_what_the_author_saw(node: Guarded, page: Page, reviewer: Page) -> None:
    """That covers type, labels and secrecy. An admin can also read a proposed secret."""
    with connected(node, "prod") as prod:
        prod.configuration.publish("db.yaml", "password: old\n", secret=True)
    page.goto("/config/prod/default/db.yaml")
    page.locator(".proposal").get_by_role("button", name="Show it").click()
    expect(page.locator(".proposal pre")).to_have_text("password: old\n")
    reviewer.goto("/config/prod/default/db.yaml")
    expect(reviewer.get_by_role("button", name="Show it")).to_have_count(0)
    confirm(reviewer, "[id^=approve-]")

    page.click("#edit")
    page.fill(CONTENT, "password: new\n")
    page.select_option("#item-type", "properties")
    page.check("#item-secret")
    page.click("details.group summary")
    page.fill("#item-labels", "team=shop")
    page.click("#check")
    for tab, place in ((page, "#review"), (reviewer, ".proposal.open")):
        expect(tab.locator(f"{place} [data-secrecy=ends]")).to_be_visible()
        effects = tab.locator(f"{place} .effects li")
        expect(effects).to_have_text(["Type: yaml → properties", "Labels: team=shop"])
        expect(tab.locator(f"{place} [data-reach]")).to_contain_text("all 0 programs")
        if tab is page:
            page.click("#publish")


def test_a_refused_trial_is_resubmitted_from_its_own_text(
    node: Guarded, page: Page, reviewer: Page
) -> None:
    """Its audience comes with it, and a draft of the item does not take its place."""
    with connected(node, "prod") as prod:
        prod.configuration.publish("fee.yaml", "fee: 1\n")
    reviewer.goto("/config/prod/default/fee.yaml")
    confirm(reviewer, "[id^=approve-]")
    expect(reviewer.locator("#config-content")).to_contain_text("fee: 1")
    page.goto("/config/edit?ns=prod&item=fee.yaml")
    page.fill(CONTENT, "fee: 2\n")
    page.click("#check")
    page.check("[name=to][value=some]")
    page.fill("[name=names]", "web")
    page.click("#publish")
    reviewer.click("[id^=refuse-]")
    reviewer.fill("#refusal-comment", "   ")
    send(reviewer)
    expect(reviewer.locator("#refusal-comment-fault")).to_have_text("Write a reason.")
    reviewer.fill("#refusal-comment", "too high")
    send(reviewer)

    page.click("#edit")
    page.fill(CONTENT, "fee: a draft\n")
    page.goto("/config/prod/default/fee.yaml")
    page.locator(".proposal.refused").get_by_role("link", name="Edit and resubmit").click()
    page.click("#check")
    expect(page.locator("#review ins")).to_have_text("fee: 2")
    expect(page.locator("[name=to][value=some]")).to_be_checked()
    expect(page.locator("[name=names]")).to_have_value("web")


def test_a_refused_rule_is_resubmitted_in_the_editor_of_rules(
    node: Guarded, page: Page, reviewer: Page
) -> None:
    """No message names the item that stores it."""
    rule, path = "kind: call\nservice: pay\nrules:\n- {timeout: 9s}\n", "/config/prod/default"
    with connected(node, "prod") as prod:
        prod.configuration.publish("@pay/ssg-rules.call.yaml", rule)
    for tab in (reviewer, page):
        tab.goto(f"{path}/%40pay%2Fssg-rules.call.yaml")
    reviewer.click("[id^=refuse-]")
    reviewer.fill("#refusal-comment", "too long")
    send(reviewer)
    page.click("#config-closed a.name")
    page.locator(".proposal.refused").get_by_role("link", name="Edit and resubmit").click()
    expect(page.locator("#rule-content")).to_have_value(rule)
    page.fill("#rule-content", rule.replace("9s", "2s"))
    page.click("#publish")
    expect(page.locator("#toasts")).to_contain_text("pay.call")
    expect(reviewer.locator(".proposal.open")).to_contain_text("2s")


def test_a_copy_counts_what_it_replaces_and_can_skip_it(node: Guarded, page: Page) -> None:
    """Its preview, the comparison and a promotion all hide passwords."""
    text = "url: mysql://shop:{0}pw@{0}host/db\njwt.secret: |\n  {0}block\n"
    with connected(node, "test") as test, connected(node, "stage") as stage:
        for name in ("a.yaml", "b.yaml", "c.yaml"):
            test.configuration.publish(name, text.format("new"))
        test.configuration.publish("d.yaml", "a: 1\n", secret=True)
        stage.configuration.publish("a.yaml", text.format("old"))
        stage.configuration.publish("b.yaml", "a: 1\n", secret=True)

        page.goto("/config/compare?ns=test&to=stage")
        expect(page.locator(".compared", has_text="d.yaml")).to_contain_text("is not copied")
        compared = page.locator(".compared", has_text="a.yaml")
        page.set_viewport_size({"width": 390, "height": 820})
        assert compared.locator(".check", has_text="jwt.secret").evaluate(LINES) == 1
        expect(compared.locator("tr", has_text="url")).to_contain_text("A hidden part differs")
        for key in ("url", "jwt.secret"):
            compared.get_by_label(key).check()
        compared.get_by_role("button").click()
        expect(compared.locator(".review")).to_contain_text("newhost")
        shown = page.content()

        page.goto("/config/copy?ns=test&to=stage")
        page.click("#check")
        counts = "New items: 1. Existing items that will be replaced: 2. Secrets among them: 1."
        expect(page.locator("#batch-counts")).to_have_text(counts)
        shown += page.content()
        assert [
            secret for secret in ("newpw", "oldpw", "newblock", "oldblock") if secret in shown
        ] == []
        page.get_by_label("Skip the existing items (2)").check()
        page.get_by_role("button", name="Publish all (1)").click()
        expect(page.locator("#toasts")).to_contain_text("1")
        assert [item.version.version for item in stage.configuration.items()] == [1, 1, 1]


def test_a_key_that_would_never_work_is_refused(page: Page) -> None:
    """Its last day must not be over."""
    page.goto("/gateway")
    page.locator("[hx-get$='/add']").first.click()
    page.fill("#key-name", "partner")
    page.fill("#key-until", "2020-01-01")
    send(page)
    expect(page.locator("#key-until-fault")).to_contain_text("This day is over")


def test_a_second_proposed_key_is_refused_in_the_consoles_words(page: Page) -> None:
    """The message names neither the item that stores the keys nor a command."""
    for name in ("first", "second"):
        page.goto("/gateway?ns=prod")
        page.locator("[hx-get$='/add']").first.click()
        page.fill("#key-name", name)
        send(page)
        expect(page.locator("#sheet")).to_contain_text(re.compile("I have saved it|your pending"))
    refusal = page.locator("#sheet [data-fault='*']")
    expect(refusal).to_contain_text("would discard your pending proposal")
    expect(refusal).not_to_contain_text(re.compile("ssg-|ss-govern"))


def test_a_second_split_says_what_the_form_can_do(node: Guarded, page: Page) -> None:
    """The earlier split would hide it, and a form cannot reorder rules."""
    split = "{name: canary, to: {version: v1}}"
    rules = f"{{kind: route, service: till, rules: [{split}]}}"
    node.registry.configuration.publish("@till/ssg-rules.route.yaml", rules)
    page.goto("/rules/default/default/till/edit?kind=route&rule=0")
    page.get_by_label("Version").first.fill("v2")
    expect(page.locator("main")).to_contain_text("Edit or narrow the earlier one")
