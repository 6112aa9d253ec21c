"""Traffic rules in the console: people with browsers, and a governed caller that obeys them."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.parse import quote

import httpx
import pytest
from console_site import listens
from playwright.sync_api import Browser, Page, expect
from support.callees import HttpCallee, publish_rules
from support.waiting import wait_until
from test_console_log_in import CONTRAST, Guarded

import ssgovern.blocking
import ssgovern.httpx
from ssgovern import Instance
from ssgovern.capabilities.rules.console.fields import FORMS
from ssgovern.sdk.client.admin.access import AccessAdministration

Shot = Callable[[Page, str], None]
Opened = Callable[..., Page]
CART = "/rules/default/default/cart"
ROUTE = """\
# Ask the cart team before changing this.
kind: route
service: cart
rules:
- name: testers  # see the test plan
  match: {headers: {x-user: qa-*}}
  to: {version: v2}
- name: canary
  split:
  - {to: {version: v1}, weight: 100}  # the stable one
"""
LIMITS = """\
kind: limit
service: {service}
rules:
- {{name: reads, rate: 1000/s}}  # measured
- {{name: writes, match: {{method: POST}}, rate: 100/s}}
"""


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    one = Guarded(tmp_path_factory.mktemp("rules"))
    one.node.arguments += ("--telemetry-start", "never")
    try:
        one.node.start()
        one.registry.open()
        wait_until(lambda: listens(one.http_port))
        yield one
    finally:
        one.stop()


@pytest.fixture(scope="module")
def caller(guarded: Guarded) -> Iterator[httpx.Client]:
    """A governed client of `cart`, whose two instances answer with their versions."""
    callees = [HttpCallee(version, 200) for version in ("v1", "v2")]
    guarded.registry.register_all(
        [
            (
                "cart",
                Instance(
                    id=f"cart-{service.name}",
                    host="127.0.0.1",
                    port=service.port,
                    version=service.name,
                ),
            )
            for service in callees
        ]
    )
    address, token = guarded.node.address, guarded.token
    with (
        ssgovern.blocking.connect(address, token=token, client_name="web") as registry,
        ssgovern.httpx.blocking_client(registry, base_url="http://cart") as client,
    ):
        yield client
    for callee in callees:
        callee.stop()


@pytest.fixture
def opened(browser: Browser, guarded: Guarded) -> Iterator[Opened]:
    """Open a page as the admin, or with another token. Any error of a script fails the test."""
    contexts, complaints = [], list[str]()

    def opening(path: str, token: str = guarded.token) -> Page:
        context = browser.new_context(
            base_url=f"http://127.0.0.1:{guarded.http_port}",
            locale="en-US",
            viewport={"width": 1366, "height": 900},
            extra_http_headers={"authorization": f"Bearer {token}"},
        )
        contexts.append(context)
        context.set_default_timeout(90_000)
        page = context.new_page()
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on(
            "console",
            lambda message: complaints.append(message.text) if "Policy" in message.text else None,
        )
        page.goto(path)
        return page

    yield opening
    for context in contexts:
        context.close()
    assert complaints == []


def text_of(guarded: Guarded, service: str, kind: str) -> str:
    return guarded.registry.configuration.get(f"@{service}/ssg-rules.{kind}.yaml").text


def fill(page: Page, **texts: str) -> None:
    for name, text in texts.items():
        page.locator(f"main [name={name}]").fill(text)


def publish(page: Page, shown: str) -> None:
    """Publish once the difference shows a text."""
    expect(page.locator("#reviewed .difference")).to_contain_text(shown, timeout=90_000)
    page.locator("#publish").click()
    page.wait_for_selector("#rules-table")


def confirm(page: Page, word: str) -> None:
    page.locator("main").get_by_role("button", name=word).click()
    page.locator("#ask").get_by_role("button", name=word).click()


def test_a_caller_obeys_the_slider(
    guarded: Guarded, caller: httpx.Client, opened: Opened, shot: Shot
) -> None:
    """A slider moves calls to a running version and keeps the text; history takes it back."""

    def reached() -> set[str]:
        return {caller.get("/").text for _ in range(20)}

    publish_rules(guarded.registry, ROUTE)
    wait_until(lambda: reached() == {"v1"})
    page = opened(CART)
    page.get_by_role("slider", name="v2").fill("100")
    expect(page.locator(".canary output")).to_have_text(["0%", "100%"])
    page.locator(".canary .primary").click()
    expect(page.locator("#sheet ins").last).to_contain_text("{to: {version: v2}, weight: 100}")
    shot(page, "rules-review")
    page.locator("#publish").click()
    wait_until(lambda: reached() == {"v2"})
    added = "  - {to: {version: v2}, weight: 100}\n"
    assert text_of(guarded, "cart", "route") == ROUTE.replace("100", "0") + added
    expect(page.locator("#rules-followers tr", has_text="web")).to_contain_text("cart.route · 2")

    fill(page, headers="X-User: qa-7")
    page.locator("#explain").click()
    expect(page.locator("#explanation .result")).to_have_text("the call goes to cart-v2")
    expect(page.locator("#explanation")).to_contain_text("cart.route#testers")
    assert page.evaluate(CONTRAST, [4.5, 3.0]) == {}

    page.get_by_role("link", name="History").click()
    confirm(page, "Roll back")
    wait_until(lambda: reached() == {"v1"})


def test_a_caller_obeys_the_button(caller: httpx.Client, opened: Opened, shot: Shot) -> None:
    """A switch made in the form works from the service's page, is audited, and stays text."""
    name = "<img src=x> & #1"
    page = opened(CART)
    page.locator("#new-switch").click()
    fill(page, name=name, status="200", json='{"items": []}')
    publish(page, "items")
    assert caller.get("/").text in ("v1", "v2")
    page.goto("/services/default/default/cart")
    page.locator("#tab-rules").click()
    confirm(page, "Turn on")
    wait_until(lambda: caller.get("/").text == '{"items":[]}')
    expect(page.locator("#rules-table tr", has_text=name)).to_contain_text("Turn off")
    expect(page.locator("main img")).to_have_count(0)
    confirm(page, "Turn off")
    wait_until(lambda: caller.get("/").text in ("v1", "v2"))
    page.goto("/audit")
    row = page.locator("tr", has_text="Publish default/default/@cart/ssg-rules.switch").first
    expect(row).to_contain_text(name)


@pytest.mark.long
def test_a_newcomer_splits_retries_and_limits(
    guarded: Guarded, opened: Opened, accessible: Callable[[Page], None]
) -> None:
    """Each form, filled in by its labels, changes what real calls do."""

    def new(kind: str, sentence: str, **texts: str) -> None:
        page.locator(f"#new-{kind}").click()
        for label, text in texts.items():
            page.get_by_role("textbox", name=label).or_(
                page.get_by_role("combobox", name=label)
            ).first.fill(text)
        if kind == "limit":
            page.get_by_label("Place of enforcement").select_option("caller")
        expect(page.locator("#reviewed .sentence")).to_contain_text(sentence, timeout=90_000)
        publish(page, kind)
        expect(page.locator("#rules-table")).to_contain_text(sentence)

    def status(path: str = "/", **headers: str) -> int:
        return client.get(path, headers=headers).status_code

    with ExitStack() as stack:
        for version, code in (("v1", 200), ("v2", 500)):
            stack.callback((callee := HttpCallee(version, code)).stop)
            guarded.registry.register("till", host="127.0.0.1", port=callee.port, version=version)
        registry = stack.enter_context(
            ssgovern.blocking.connect(guarded.node.address, token=guarded.token)
        )
        client = stack.enter_context(
            ssgovern.httpx.blocking_client(registry, base_url="http://till")
        )
        status()
        page = opened("/rules")
        page.get_by_role("link", name="New rule").click()
        page.get_by_label("Service", exact=True).fill("till")
        page.get_by_label("Traffic split").check()
        page.get_by_role("button", name="Continue").click()
        page.get_by_role("button", name="v2").first.click()
        fill(page, percent="a tenth")
        page.locator("#publish").click()
        expect(page.locator("#rule-percent-fault")).to_contain_text("a share from 0% to 100%")
        expect(page.locator("#rule-percent")).to_be_focused()
        page.evaluate("for (const each of document.querySelectorAll('details')) each.open = true")
        accessible(page)
        fill(page, percent="0")
        publish(page, "{to: {version: v1}, weight: 100}")
        wait_until(lambda: {status() for _ in range(20)} == {200})

        # The narrower rule is put before the split, which would hide it.
        new(
            "route", "with the header x-qa=1: send all calls to v2", Version="v2", Headers="x-qa: 1"
        )
        wait_until(lambda: status(**{"x-qa": "1"}) == 500)
        texts = {"Time-out": "1 s", "Retries": "2"}
        new("call", "Time out after 1 s; retry up to 2 times", **texts)
        assert "timeout: 1 s\n  retry: {attempts: 3}" in text_of(guarded, "till", "call")
        texts = {"Rate": "1/h", "Paths": "GET /pay/{id}", "User key": "X-User"}
        new("limit", "1 request an hour for each value of the header x-user", **texts)
        wait_until(lambda: status("/pay/1", **{"x-user": "ann"}) == 429)
        assert (status("/pay/2", **{"x-user": "bob"}), status(**{"x-user": "ann"})) == (200, 200)


@pytest.mark.parametrize("kind", sorted(FORMS))
@pytest.mark.long
def test_a_form_is_accessible(
    kind: str, opened: Opened, accessible: Callable[[Page], None]
) -> None:
    """With all of its groups open."""
    page = opened(f"{CART}/edit?kind={kind}&rule=0")
    page.evaluate("for (const each of document.querySelectorAll('details')) each.open = true")
    accessible(page)


def test_one_rule_is_deleted(guarded: Guarded, opened: Opened) -> None:
    """Regression: only a whole document could be deleted. The last rule can go too."""
    before = LIMITS.format(service="shelf")
    publish_rules(guarded.registry, before)
    page = opened("/rules/default/default/shelf")
    for name, left in (("writes", 1), ("reads", 0)):
        page.locator("#rules-table tr", has_text=name).get_by_role("button", name="Delete").click()
        expect(page.locator("#sheet .difference")).to_contain_text(name, timeout=90_000)
        page.locator("#publish").click()
        expect(page.locator("#rules-table .sentence")).to_have_count(left, timeout=90_000)
        if left:
            assert text_of(guarded, "shelf", "limit").splitlines() == before.splitlines()[:-1]


def test_a_form_warns_of_a_rule_without_effect(caller: httpx.Client, opened: Opened) -> None:
    """Regression: an entry for a misspelt service was published without a warning."""
    page = opened("/rules/default/default/gateway/edit?kind=entry&rule=0")
    fill(page, forward="cart=9, crat=1")
    warning = page.locator("#reviewed [data-warning]", has_text="instance")
    expect(warning).to_contain_text("no instance of crat", timeout=90_000)


def test_the_review_warns_of_a_route_without_instances(
    caller: httpx.Client, opened: Opened
) -> None:
    """It names the versions that run, and the document can still be published."""
    assert caller.get("/").is_success
    page = opened(f"{CART}/edit?kind=route&part=next")
    rule = "{order: -1, match: {path: '/items/{id}'}, to: {version: v3}}"
    fill(page, content=f"{{kind: route, service: cart, part: next, rules: [{rule}]}}")
    expect(page.locator("#reviewed [data-warning]")).to_contain_text("have version=v1|v2")
    expect(page.locator("#publish")).to_be_enabled()


def test_two_people_edit_one_document(guarded: Guarded, opened: Opened, shot: Shot) -> None:
    """A form never publishes over a newer version, merges with it, and yields for its own rule."""
    before = LIMITS.format(service="stock")
    publish_rules(guarded.registry, before)
    page = opened("/rules/default/default/stock/edit?kind=limit&rule=1")
    fill(page, rate="7/s")
    expect(page.locator("#reviewed ins")).to_contain_text("7/s")
    shot(page, "rules-form")
    theirs = before.replace("rules:\n", "rules:\n- {name: first, concurrency: 9}\n")
    publish_rules(guarded.registry, theirs)
    page.locator("#publish").click()
    page.wait_for_selector("#rules-table")
    assert text_of(guarded, "stock", "limit") == theirs.replace("1000/s", "7/s")

    page.goto("/rules/default/default/stock/edit?kind=limit&rule=2")
    publish_rules(guarded.registry, theirs)
    fill(page, rate="3/s")
    page.locator("#publish").click()
    expect(page.locator("#reviewed")).to_contain_text("Somebody has changed this rule")
    expect(page.locator("#publish")).to_be_enabled()
    assert text_of(guarded, "stock", "limit") == theirs


def test_a_fault_is_shown_at_its_place(guarded: Guarded, opened: Opened, shot: Shot) -> None:
    """Both editors refuse bad YAML by line and column; a review names clients without rules."""
    bad = "kind: call\nservice: mail\nrules:\n- {timeuot: 1s}\n"
    page = opened("/config/edit?item=@mail/ssg-rules.call.yaml")
    fill(page, content=bad)
    page.locator("#check").click()
    expect(page.locator("#review")).to_contain_text("line 4, column 4")
    page.goto("/rules/default/default/mail/edit?kind=call")
    fill(page, content=bad)
    expect(page.locator("#review")).to_contain_text("line 4, column 4")
    page.locator("#go-to-fault").click()
    shot(page, "rules-fault")
    page.keyboard.type("X")
    assert page.locator("textarea[name=content]").input_value().index("X") == bad.index("timeuot")
    guarded.registry.register("mail", host="127.0.0.1", port=25)
    with guarded.registry.subscribe("mail"):
        fill(page, content=bad.replace("timeuot", "timeout"))
        expect(page.locator("#unable")).to_contain_text("follows the service, but no rules")
        publish(page, "timeout")
        expect(page.locator("#rules-followers")).to_contain_text("follows no rules")


def test_rights_and_approval(guarded: Guarded, opened: Opened, shot: Shot) -> None:
    """A protected lane needs a second person, who sees only their rules and changes none."""

    async def token_of_approver() -> str:
        async with ssgovern.connect(guarded.node.address, token=guarded.token) as registry:
            access = AccessAdministration(registry)
            grants = [
                ("prod", "default/pay", ["read"]),
                ("prod", "default/@ssg-all/*", ["config-approve"]),
            ]
            await access.set_role("release", grants)
            return (await access.create_token(roles=["release"])).token

    # Playwright runs an event loop on this thread.
    with ThreadPoolExecutor(1) as pool:
        token = pool.submit(asyncio.run, token_of_approver()).result()
    address = guarded.node.address
    with ssgovern.blocking.connect(address, token=guarded.token, namespace="prod") as prod:
        publish_rules(prod, LIMITS.format(service="pay"), LIMITS.format(service="hidden"))
    admin = opened("/rules?ns=prod")
    admin.locator("#new-lane").click()
    fill(admin, name="gray", enter="web", headers="x-tenant=acme")
    publish(admin, "x-tenant: acme")
    expect(admin.locator("#config-waiting")).to_contain_text("lane.gray")

    other = opened("/rules?ns=prod", token)
    other.locator("#config-waiting a").click()
    confirm(other, "Approve")
    expect(admin.locator("#rules-table")).to_contain_text("with the header x-tenant=acme")
    other.goto("/rules?ns=prod")
    expect(other.locator("#documents a.name")).to_have_text(["lane.gray", "pay.limit"])
    shot(other, "rules-list")
    other.get_by_role("link", name="pay.limit").click()
    expect(other.locator("#rules-table")).to_contain_text("At most 1,000 requests a second")
    expect(other.locator("#rules-table .button")).to_have_count(0)
    ours = {"x-ss-govern-console": "1"}
    for method, path in (
        ("GET", "/rules/prod/default/hidden"),
        ("GET", "/rules/prod/default/pay/edit?kind=limit"),
        ("POST", "/review/rules/prod/default/hidden/explanation"),
        ("POST", "/review/rules/prod/default/pay?kind=limit&of=hidden"),
        ("POST", "/do/rules/prod/default/pay/publish?kind=limit&version=1"),
        ("POST", "/do/rules/prod/default/pay/switch?name=x&on=true"),
    ):
        answer = other.request.fetch(path, method=method, headers=ours)
        assert answer.status == 403, path
        assert "action" in answer.json()["fields"], "refused for a right, not for its origin"


def test_a_rule_shows_who_enforces_it(
    guarded: Guarded, caller: httpx.Client, opened: Opened, shot: Shot
) -> None:
    """Regression: a limit that no instance applied was green. The HTTP API has the same status."""

    async def token_with_a_note() -> str:
        async with ssgovern.connect(guarded.node.address, token=guarded.token) as registry:
            made = await AccessAdministration(registry).create_token(roles=["admin"], note="deploy")
            return made.token

    with ThreadPoolExecutor(1) as pool:
        token = pool.submit(asyncio.run, token_with_a_note()).result()
    rules = "[{name: own, rate: 900/s}, {name: sent, rate: 900/s, at: caller}]"
    content = f"{{kind: limit, service: cart, part: status, rules: {rules}}}"
    caller.get("/")
    page, api = opened(CART, token), "/api/v1/namespaces/default"
    published = page.request.post(f"{api}/rules/default", data={"content": content}).json()
    assert [status["status"] for status in published["statuses"]] == ["not-enforced", "enforced"]

    own, sent = (
        page.locator("#rules-table tr", has_text=text) for text in ("name: own", "name: sent")
    )
    expect(own.locator("[data-status=not-enforced]")).to_contain_text("--proxy-port")
    expect(sent.locator("[data-status=enforced]")).to_contain_text("Enforced by web at")
    expect(page.locator("#documents")).to_contain_text("deploy (token ")
    shot(page, "rules-status")
    for path in ("followers", "explanation"):
        answer = page.request.get(f"{api}/services/default/cart/rules/{path}").json()
        statuses = {status["rule"]: status["status"] for status in answer["statuses"]}
        assert statuses["cart.limit.status#own"] == "not-enforced"


def test_a_harmful_change_needs_its_checkbox(
    guarded: Guarded, opened: Opened, accessible: Callable[[Page], None]
) -> None:
    """Both an editor and a single button send their request again, with the accepted code."""
    off = "kind: switch\nservice: risky\nrules:\n- {name: rush}\n"
    on, item = off.replace("rush", "rush, on: true"), "@risky/ssg-rules.switch.yaml"
    items = guarded.registry.configuration

    def accept(page: Page) -> None:
        dialog, version = page.locator("#hazards"), items.get(item).version
        expect(dialog).to_contain_text("risky.switch#rush is on, and this turns it off")
        accessible(page)
        dialog.get_by_role("button", name="Make the change").click()
        expect(dialog).to_be_visible()
        assert items.get(item).version == version
        dialog.get_by_role("checkbox", name="switch-off").check()
        dialog.get_by_role("button", name="Make the change").click()
        wait_until(lambda: items.history(item)[0].accepted == ("switch-off",))

    items.publish(item, on)
    page = opened("/rules/default/default/risky/edit?kind=switch")
    fill(page, content=off)
    expect(page.locator("#reviewed [data-warning=switch-off]")).to_be_visible(timeout=90_000)
    page.locator("#publish").click()
    accept(page)
    expect(page).to_have_url(re.compile("/risky$"))
    items.publish(item, on)
    page = opened(f"/config/default/default/{quote(item, safe='')}")
    confirm(page, "Delete")
    accept(page)
