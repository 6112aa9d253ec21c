"""Secrets and approval in the console: two people with browsers of their own."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Browser, Page, expect
from test_console_log_in import ADMIN, READER, Guarded, enter

import ssgovern.blocking

Shot = Callable[[Page, str], None]


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    root = tmp_path_factory.mktemp("guarded")
    one = Guarded(root)
    (root / "keys").write_text("0a" * 32)
    one.node.arguments += ("--config-keys-file", str(root / "keys"))
    try:
        one.start()
        grant = "prod * config-read,config-approve"
        one.administer("roles", "set", "release", "--grant", grant)
        one.administer(
            "users", "add", "bob", "--role", "operator", "--role", "release", "--password-stdin"
        )
        yield one
    finally:
        one.stop()


@pytest.fixture
def opened(browser: Browser, guarded: Guarded) -> Iterator[Callable[[str, str], Page]]:
    """Open a browser with a logged-in user."""
    contexts = []

    def opening(user: str, password: str) -> Page:
        context = browser.new_context(
            base_url=f"http://127.0.0.1:{guarded.http_port}", locale="en-US"
        )
        contexts.append(context)
        context.set_default_timeout(90_000)
        page = context.new_page()
        enter(page, user, password)
        return page

    yield opening
    for context in contexts:
        context.close()


def test_a_secret_is_shown_on_a_click(
    guarded: Guarded, opened: Callable[[str, str], Page], shot: Shot
) -> None:
    """A secret is revealed by a click, only until the page is left, and the read is audited."""
    guarded.registry.configuration.publish("db.yaml", "user: shop\npassword: hush\n", secret=True)
    page = opened("admin", ADMIN)
    page.goto("/config/default/default/db.yaml")
    expect(page.locator("#config-content")).to_contain_text("The content is secret")
    assert "hush" not in page.content()
    page.get_by_role("button", name="Show it").click()
    expect(page.locator("#revealed pre")).to_have_text("user: shop\npassword: hush\n")
    shot(page, "secret")
    page.reload()
    expect(page.locator("#reveal")).to_be_visible()
    assert "hush" not in page.content()
    page.goto("/audit")
    expect(page.locator("main")).to_contain_text("Show the secret default/default/db.yaml")


def test_two_people_publish(
    guarded: Guarded, opened: Callable[[str, str], Page], shot: Shot
) -> None:
    """A proposer cannot approve their own change; a second user sees the diff and can."""
    admin, bob = opened("admin", ADMIN), opened("bob", READER)
    admin.goto("/config/edit?ns=prod&item=orders.yaml")
    admin.locator("textarea[name=content]").fill("pool: 3\n")
    admin.locator("#check").click()
    admin.locator("#publish").click()
    expect(admin.locator("#config-proposals ins")).to_contain_text("pool: 3")
    expect(admin.get_by_role("button", name="Approve")).to_have_count(0)
    expect(admin.get_by_role("button", name="Withdraw")).to_be_visible()

    bob.goto("/")
    waiting = bob.locator("#health").get_by_role("link", name="orders.yaml in prod awaits approval")
    expect(waiting).to_have_attribute("href", "/config/prod/default/orders.yaml", timeout=90_000)
    bob.goto("/config?ns=prod")
    bob.locator("#config-waiting").get_by_role("link", name="orders.yaml").click()
    expect(bob.locator("#config-proposals ins")).to_contain_text("pool: 3")
    shot(bob, "proposal")
    bob.get_by_role("button", name="Approve").click()
    bob.locator("#ask").get_by_role("button", name="Approve").click()
    expect(bob.locator("#config-content")).to_contain_text("pool: 3")
    expect(bob.locator("#config-proposals section")).to_have_count(0)
    expect(bob.locator("#config-history")).to_contain_text("approved by bob")
    with ssgovern.blocking.connect(
        guarded.node.address, token=guarded.token, namespace="prod"
    ) as registry:
        assert registry.configuration.get("orders.yaml").approved_by == "bob"


def test_a_change_goes_through_a_refusal_to_production(
    guarded: Guarded,
    opened: Callable[[str, str], Page],
    accessible: Callable[[Page], None],
    shot: Shot,
) -> None:
    """Approval is turned on, and a change is refused, corrected and approved, all by clicks."""
    for name in ("dev", "lea"):
        roles = ("--role", "reader", "--role", "config-publisher")
        guarded.administer("users", "add", name, *roles, "--password-stdin")
    admin, dev, lea = opened("admin", ADMIN), opened("dev", READER), opened("lea", READER)
    admin.get_by_role("link", name="Approvals").click()
    admin.get_by_role("link", name="Turn approval on or off").click()
    admin.get_by_role("button", name="New namespace").click()
    admin.locator("#namespace-id").fill("live")
    admin.get_by_label("Changes need approval").check()
    expect(admin.locator("#no-reviewers")).to_be_visible()
    admin.get_by_label("lea").check()
    expect(admin.locator("#no-reviewers")).to_be_hidden()
    admin.locator("#namespace-production").check()
    accessible(admin)
    admin.get_by_role("button", name="Save").click()
    expect(admin.locator("#namespace-live")).to_contain_text("required")

    def submit(text: str) -> None:
        dev.locator("textarea[name=content]").fill(text)
        dev.locator("#check").click()
        dev.get_by_role("button", name="Submit for approval").click()
        expect(dev.locator(".proposal.open ins")).to_contain_text(text.strip())

    dev.goto("/config/edit?ns=live&item=pool.yaml")
    assert dev.title().startswith("[live] ")
    submit("size: 9999\n")
    expect(lea.locator("nav a", has_text="Approvals").locator(".count")).to_have_text("1")
    lea.get_by_role("link", name="Approvals").click()
    expect(lea.locator("#approval-scope")).to_contain_text("live")
    accessible(lea)
    lea.locator("#inbox-to_review").get_by_role("link", name="pool.yaml").click()
    lea.get_by_role("button", name="Refuse").click()
    lea.get_by_label("Reason").fill("too <b>large</b>")
    banner = "sheet => getComputedStyle(sheet, '::before').content"
    assert lea.locator("#sheet[data-production]").evaluate(banner) == "none"
    accessible(lea)
    lea.locator("#sheet").get_by_role("button", name="Refuse").click()

    dev.get_by_role("link", name="Approvals").click()
    expect(dev.locator("#inbox-own")).to_contain_text("too <b>large</b>")
    shot(dev, "inbox")
    dev.locator("#inbox-own").get_by_role("link", name="pool.yaml").click()
    accessible(dev)
    dev.get_by_role("link", name="Edit and resubmit").click()
    expect(dev.locator("textarea[name=content]")).to_have_value("size: 9999\n")
    expect(dev.locator("#continued")).to_contain_text("too <b>large</b>")
    submit("size: 9\n")
    dev.get_by_role("button", name="Withdraw").click()
    expect(dev.locator("#ask")).to_contain_text("Withdraw your proposal")
    expect(dev.locator("#ask [data-production]")).to_be_hidden()
    dev.locator("#ask [value=yes]").click()
    expect(dev.locator(".proposal.open")).to_have_count(0)
    dev.goto("/config/edit?ns=live&item=pool.yaml")
    expect(dev.locator("#editor")).to_contain_text("This needs approval")
    submit("size: 99\n")
    expect(lea.locator(".proposal.open ins")).to_contain_text("size: 99")
    lea.get_by_role("button", name="Approve").click()
    expect(lea.locator("#ask [data-production]")).to_be_visible()
    lea.locator("#ask").get_by_role("button", name="Approve").click()
    expect(dev.locator("#config-content")).to_contain_text("size: 99")
    admin.goto("/telemetry/changes?ns=live")
    expect(admin.locator(".changes")).to_contain_text("approved by lea")
    expect(admin.locator(".changes")).to_contain_text("To undo: ss-govern config delete")

    dev.get_by_role("button", name="Propose to delete").click()
    expect(dev.locator("#ask")).to_contain_text("nothing changes until a reviewer approves")
    dev.locator("#ask [value=yes]").click()
    admin.goto("/access")
    expect(admin.locator("#remove-dev")).to_have_attribute("data-ask", re.compile("live/pool.yaml"))
    admin.locator("#remove-dev").click()
    admin.locator("#ask [value=yes]").click()
    expect(lea.locator(".proposal.outdated")).to_contain_text("Its author was removed")
    expect(lea.get_by_role("button", name="Approve")).to_have_count(0)

    admin.goto("/namespaces")
    admin.locator("#namespace-live").get_by_role("button").click()
    admin.get_by_label("Changes need approval").uncheck()
    admin.get_by_role("button", name="Save").click()
    expect(admin.locator("#approval-off")).to_contain_text("Confirm that you want")
    admin.get_by_label("Yes, turn approval off").check()
    admin.get_by_role("button", name="Save").click()
    expect(admin.locator("#namespace-live")).not_to_contain_text("required")
    admin.goto("/audit?of_namespace=live")
    for sentence in (
        "Marked live as production",
        "Turn approval on for live",
        "Refuse a change of live/default/pool.yaml",
        "Withdraw a change of live/default/pool.yaml",
        "Turn approval off for live",
    ):
        expect(admin.locator("#audit").get_by_text(sentence, exact=True)).to_have_count(1)


def test_a_proposal_is_not_replaced_without_a_warning(
    guarded: Guarded, opened: Callable[[str, str], Page]
) -> None:
    """The editor, a copy and a promotion warn its author, who can continue from its text."""
    guarded.registry.configuration.publish("cart.yaml", "retries: 2\n")
    page, bob = opened("admin", ADMIN), opened("bob", READER)
    content, editor = page.locator("textarea[name=content]"), "/config/edit?ns=prod&item=cart.yaml"
    for size in (3, 4):
        page.goto(editor)
        content.fill(f"pool: {size}\n")
        page.locator("#check").click()
        page.locator("#publish").click()
        expect(page.locator("#config-proposals ins")).to_contain_text(f"pool: {size}")
        if size == 3:
            bob.goto("/config/prod/default/cart.yaml")
            bob.get_by_role("button", name="Approve").click()
            bob.locator("#ask").get_by_role("button", name="Approve").click()
            expect(bob.locator("#config-content")).to_contain_text("pool: 3")

    warning = page.get_by_text("This replaces your proposal")
    page.goto("/config/copy?ns=default&group=default&item=cart.yaml")
    page.get_by_label("To namespace").fill("prod")
    page.get_by_role("button", name="Check and show").click()
    expect(warning).to_be_visible()
    page.goto("/config/compare?ns=default&item=cart.yaml&to=prod")
    page.locator("[value=retries]").check()
    page.get_by_role("button", name="Promote").click()
    expect(warning).to_be_visible()
    page.goto(editor)
    expect(content).to_have_value("pool: 3\n")
    page.get_by_role("link", name="Edit and resubmit").click()
    expect(content).to_have_value("pool: 4\n")
    content.fill("pool: 5\n")
    page.locator("#check").click()
    expect(page.locator("#publish")).to_be_visible()
    expect(warning).to_have_count(0)

    roles = ("--role", "reader", "--role", "config-publisher")
    guarded.administer("users", "add", "eve", *roles, "--password-stdin")
    other = opened("eve", READER)
    other.goto(f"{editor}&from=proposal")
    expect(other.locator("textarea[name=content]")).to_have_value("pool: 3\n")


def test_a_second_rule_warns_that_it_replaces_the_proposed_one(
    opened: Callable[[str, str], Page],
) -> None:
    """A form starts from the published rules, which lack the proposed one."""
    page, form = opened("admin", ADMIN), "/rules/prod/default/cart/edit?kind=limit&rule=0"
    page.goto(f"{form}&set-rate=5/s&set-path=/a")
    expect(page.locator("#review")).to_contain_text("at most 5 requests")
    page.locator("#publish").click()
    expect(page.locator("main")).to_contain_text("Awaiting approval")
    bob = opened("bob", READER)
    bob.goto("/approvals")
    bob.get_by_role("link", name="cart.limit").click()
    expect(bob.locator(".rule-change")).to_contain_text("at most 5 requests")
    page.goto(f"{form}&set-rate=5/s&set-path=/b")
    expect(page.locator("#review")).to_contain_text("This replaces your proposal")


def test_a_secret_edit_outlives_the_log_in_without_being_stored(
    guarded: Guarded, opened: Callable[[str, str], Page]
) -> None:
    """After a log-in in another tab the edit is published. The browser's storage never has it."""
    guarded.registry.configuration.publish("key.yaml", "key: old\n", secret=True)
    page = opened("admin", ADMIN)
    content = page.locator("textarea[name=content]")
    page.goto("/config/edit?item=new.yaml")
    content.fill("key: soon secret\n")
    assert page.evaluate("localStorage.length") == 1
    page.get_by_label("Secret: kept encrypted").check()
    assert page.evaluate("localStorage.length") == 0
    page.once("dialog", lambda leaving: leaving.accept())
    page.goto("/config/edit?item=key.yaml")
    content.fill("key: hush\n")
    page.context.clear_cookies()
    page.locator("#check").click()
    with page.context.expect_page() as other:
        page.get_by_role("link", name="Log in in a new tab").click()
    enter(other.value, "admin", ADMIN)
    other.value.close()
    expect(page.locator("#login-ended")).to_contain_text("logged in again", timeout=90_000)
    assert "hush" not in page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    page.locator("#check").click()
    page.locator("#publish").click()
    page.locator("#reveal").click()
    expect(page.locator("#revealed")).to_contain_text("key: hush")


def test_a_logout_removes_the_drafts_from_the_browser(opened: Callable[[str, str], Page]) -> None:
    """A login that merely ends keeps them, so that no work is lost."""
    page = opened("admin", ADMIN)
    page.goto("/config/edit?item=left.yaml")
    page.locator("textarea[name=content]").fill("password: hush\n")
    enter(page, "admin", ADMIN)
    assert "hush" in page.evaluate("JSON.stringify(localStorage)")
    page.get_by_role("button", name="Log out").click()
    page.wait_for_url("**/login*")
    assert "hush" not in page.evaluate("JSON.stringify([localStorage, sessionStorage])")


def test_a_preview_admits_that_it_could_not_check_a_rule(
    guarded: Guarded, opened: Callable[[str, str], Page]
) -> None:
    """A user who lacks a right for the check must not conclude that the rule will be enforced."""
    rules = "default default/@orders/* config-read,config-publish"
    guarded.administer("roles", "set", "team", "--grant", rules, "--grant", "default */cart read")
    guarded.administer("users", "add", "tim", "--role", "team", "--password-stdin")
    page = opened("tim", READER)
    page.goto("/rules/default/default/orders/edit?kind=limit&rule=0&set-rate=5/s")
    expect(page.locator("#review")).to_contain_text("not all processes were checked: no right")
