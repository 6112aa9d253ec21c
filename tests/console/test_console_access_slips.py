"""Ordinary slips in the forms of users, roles, instances and silences do no harm."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from console_site import listens
from playwright.sync_api import Browser, Page, expect
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until
from test_console_log_in import (
    ADMIN,
    READER,
    Guarded,
    enter,
    is_at,
    log_in,
    row_of,
    send,
    shown_once,
)

import ssgovern.blocking


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    one = Guarded(tmp_path_factory.mktemp("slips"))
    try:
        one.start()
        yield one
    finally:
        one.stop()


@pytest.fixture
def page(browser: Browser, guarded: Guarded) -> Iterator[Page]:
    """The admin's browser."""
    url = f"http://127.0.0.1:{guarded.http_port}"
    with browser.new_context(base_url=url, locale="en-US") as context:
        context.set_default_timeout(60_000)
        enter(page := context.new_page(), "admin", ADMIN)
        yield page


def test_the_first_admins_password_stays_until_it_is_saved(
    browser: Browser, tmp_path: Path, accessible: Callable[[Page], None]
) -> None:
    """The dialog outlasts the start of access control, and the login page helps afterwards."""
    node = NodeProcess(tmp_path, "--http-port", str(port := free_port()))
    node.start()
    try:
        wait_until(lambda: listens(port))
        with browser.new_context(base_url=f"http://127.0.0.1:{port}", locale="en-US") as context:
            context.set_default_timeout(90_000)
            (page := context.new_page()).goto("/access")
            page.get_by_role("button", name="Add user").click()
            page.fill("#access-name", "root")
            page.uncheck("[name=roles][value=admin]")
            send(page)
            expect(page.locator("[data-fault~=roles]")).to_contain_text("tick the role admin")
            page.check("[name=roles][value=admin]")
            page.locator("#sheet menu .primary").dblclick()
            expect(page.locator("#login-ended")).to_be_attached()
            page.keyboard.press("Escape")
            page.keyboard.press("Escape")
            password = page.locator("#sheet .secret code").inner_text()
            page.get_by_role("button", name="I have saved it").click()
            is_at(page, "/login")
            log_in(page, "root", "not the password")
            expect(page.get_by_role("alert")).to_be_visible()
            expect(page.locator("[name=user]")).to_have_value("root")
            page.get_by_text("Lost the password?").click()
            expect(page.get_by_text("access init --recover")).to_be_visible()
            accessible(page)
            log_in(page, "root", password)
            is_at(page, "/access")
    finally:
        node.kill()


def test_a_form_outlasts_the_end_of_its_login(guarded: Guarded, page: Page) -> None:
    """The entries stay, and are accepted after a login in another tab."""
    page.goto("/access")
    page.get_by_role("button", name="New token").click()
    page.fill("#access-note", "harness")
    page.check("[name=roles][value=operator]")
    enter(other := page.context.new_page(), "admin", ADMIN)
    page.context.clear_cookies()
    send(page)
    expect(page.locator("#sheet #login-ended")).to_contain_text("Your login has ended")
    enter(other, "admin", ADMIN)
    expect(page.locator("#login-ended")).to_contain_text("logged in again")
    send(page)
    token = shown_once(page)

    with ssgovern.blocking.connect(guarded.node.address, token=token, timeout=60) as registry:
        for is_enabled in (False, True):
            registry.update("orders", "orders-1", enabled=is_enabled, any_owner=True)
    for query in ("q=Harness", f"q={token.split('_')[1]}", "q=harn", "of_service=Order"):
        page.goto(f"/audit?{query}")
        expect(page.locator("#audit")).to_contain_text("Enable orders-1 of default/default/orders")


def test_a_new_row_of_a_role_grants_nothing(page: Page, accessible: Callable[[Page], None]) -> None:
    """An added or removed row is ignored, and an existing role is not replaced by a new one."""
    page.goto("/access")
    for _ in range(2):
        page.get_by_role("button", name="New role").click()
        page.fill("#access-name", "cart-only")
        page.fill("[name='namespace.0']", "shop")
        page.fill("[name='service.0']", "cart")
        for _ in range(2):
            page.get_by_role("button", name="Add row").click()
        page.check("[name='actions.2'][value=admin]")
        page.get_by_role("button", name="Remove row").last.click()
        accessible(page)
        send(page)
        expect(row_of(page, "roles", "cart-only").locator(".mono")).to_have_text(["shop / cart"])
    expect(page.locator("[data-fault~=name]")).to_have_text("cart-only exists already")


def test_a_new_job_replaces_the_old_one(
    guarded: Guarded, page: Page, accessible: Callable[[Page], None], shot: Callable[..., None]
) -> None:
    """The form shows the rights before and after, also those that a colleague gives meanwhile."""
    page.goto("/access")
    page.get_by_role("button", name="Add user").click()
    page.fill("#access-name", "dev")
    page.fill("#access-namespaces", "shop")
    page.check("[name=preset][value=viewer]")
    page.fill("#access-password", "short")
    send(page)
    expect(page.locator("[data-fault~=password]")).to_be_visible()
    assert "shop-viewer" not in guarded.administer("roles", "list")
    page.check("[name=preset][value=developer]")
    page.fill("#access-password", READER)
    send(page)

    row_of(page, "users", "shop-developer").get_by_role("button", name="Roles").click()
    page.check("[name=preset][value=viewer]")
    page.fill("#access-namespaces", "shop")
    expect(page.locator("#rights del", has_text="config-publish")).to_be_visible()
    accessible(page)
    shot(page, "roles")
    guarded.administer("users", "set", "dev", "--role", "shop-developer", "--role", "reader")
    send(page)
    expect(page.locator("#sheet [data-fault='*']")).to_contain_text("somebody else changed this")
    expect(page.locator("[name=roles][value=reader]")).to_be_checked()
    expect(page.locator("#rights del", has_text="config-publish")).to_be_visible()
    send(page)
    roles = page.locator("#users tr", has=page.get_by_text("dev", exact=True)).locator(".tag")
    expect(roles).to_have_text(["reader", "shop-viewer"])


def test_a_new_password_ends_all_logins(guarded: Guarded, page: Page, browser: Browser) -> None:
    """That includes the command's, and the audit log names the account of a failed login."""
    guarded.administer("users", "add", "max", "--role", "reader", "--password-stdin")
    login = f"/login?command=0-{'a' * 32}"
    token = page.request.post(login, form={"user": "max", "password": READER}).json()["token"]
    page.goto("/access")
    row_of(page, "users", "max").get_by_role("button", name="New password").click()
    send(page)
    shown_once(page)
    assert run_forked("get", "orders", "-s", guarded.node.address, "--token", token).returncode
    assert page.request.post(login, form={"user": "max", "password": READER}).status == 401
    page.goto("/audit")
    expect(page.locator("#audit")).to_contain_text("Log in as max")
    expect(page.locator("#audit")).not_to_contain_text("/login")


def test_ones_own_generated_password_outlasts_the_login(guarded: Guarded, page: Page) -> None:
    """The new password ends the login, and the page still waits until it is saved."""
    guarded.administer("users", "add", "otto", "--role", "admin", "--password-stdin")
    enter(page, "otto", READER)
    page.goto("/access")
    row_of(page, "users", "otto").get_by_role("button", name="New password").click()
    send(page)
    expect(page.locator("#login-ended")).to_be_attached()
    password = shown_once(page)
    is_at(page, "/login")
    log_in(page, "otto", password)
    is_at(page, "/access")


def test_enabling_a_user_revives_no_login(guarded: Guarded, page: Page) -> None:
    """A browser that was closed while its user was disabled must log in again."""
    guarded.administer("users", "add", "dora", "--role", "reader", "--password-stdin")
    enter(page, "dora", READER)
    page.goto("about:blank")
    for option in ("--disable", "--enable"):
        guarded.administer("users", "set", "dora", option)
    page.goto("/services")
    is_at(page, "/login")


def test_the_last_instance_leaves_the_traffic_only_on_purpose(guarded: Guarded, page: Page) -> None:
    """A weight of 0 and a removal both warn, in the console and in the command."""
    guarded.registry.register("last", host="127.0.0.1", port=1, ephemeral=False)
    page.goto("/services/default/default/last")
    weight = page.get_by_role("spinbutton")
    weight.fill("0")
    weight.press("Enter")
    expect(page.locator("#hazards")).to_contain_text("last will have no instance left in traffic")
    assert guarded.registry.get("last")[0].weight
    page.locator("#hazards [type=checkbox]").check()
    page.get_by_role("button", name="Make the change").click()
    expect(page.locator("#instances")).to_contain_text("weight 0")

    words = "update", "last", "127.0.0.1:1", "-s", guarded.node.address, "--token", guarded.token
    assert "no instance left" in run_forked(*words, "--weight", "0").stderr
    assert "no instance left" not in run_forked(*words, "--weight", "5").stderr
    expect(weight).to_have_value("5")
    page.get_by_role("button", name="Edit").click()
    page.locator("#sheet textarea").fill("no JSON")
    send(page)
    expect(page.locator("#sheet")).to_contain_text('such as {"env": "gray"}.')
    page.keyboard.press("Escape")
    page.get_by_role("button", name="Remove").click()
    expect(page.locator("#ask-warning")).to_contain_text("no instance left")
    page.click("#ask [value=yes]")
    wait_until(lambda: not guarded.registry.get("last"))


def test_a_live_update_keeps_a_typed_weight_and_its_revision(guarded: Guarded, page: Page) -> None:
    """The row shows the update, and the node refuses the weight that was typed before it."""
    guarded.registry.register("typed", host="127.0.0.1", port=1, ephemeral=False)
    page.goto("/services/default/default/typed")
    page.get_by_role("spinbutton").fill("7")
    page.click("h1")
    guarded.registry.update(
        "typed", "127.0.0.1:1", weight=30, metadata_set={"by": "bob"}, any_owner=True
    )
    expect(page.locator("#instances .tag")).to_have_text("by=bob")
    expect(page.get_by_role("spinbutton")).to_have_value("7")
    page.get_by_role("spinbutton").press("Enter")
    expect(page.locator("#toasts")).to_contain_text("somebody else changed this")
    expect(page.get_by_role("spinbutton")).to_have_value("30")


def test_who_uses_what_lists_a_services_own_items(guarded: Guarded, page: Page) -> None:
    """A program is found with its items by its name, and by the address that it has registered."""
    guarded.registry.configuration.publish("@mailer/app.yaml", "a: 1\n")
    node = guarded.node.address
    with ssgovern.blocking.connect(node, token=guarded.token, client_name="mailer") as mailer:
        mailer.register("mailer", host="127.0.0.9", port=1)
        with closing(mailer.config("@mailer/app.yaml")):
            for text in ("mailer", "127.0.0.9"):
                page.goto(f"/uses?q={text}")
                expect(page.locator("main")).to_contain_text("@mailer/app.yaml")
                expect(page.locator("main")).not_to_contain_text("127.0.0.1")


def test_a_namespace_with_a_name_that_is_taken_gets_a_warning(page: Page) -> None:
    """The audit log finds its naming by the namespace, and shows no JSON."""
    page.goto("/namespaces")
    for id_ in ("x1", "x2"):
        page.get_by_role("button", name="New namespace").click()
        page.fill("#namespace-id", id_)
        page.fill("#namespace-name", "Shop staging")
        send(page)
        expect(page.locator(f"#namespace-{id_}")).to_be_visible()
    expect(page.locator(".toast.warn")).to_contain_text("x1 has the same name")
    page.goto("/audit?of_namespace=x2")
    expect(page.locator("#audit")).to_have_text(re.compile("Name the namespace.*name set to Shop"))


def test_a_silence_names_its_alarms_and_is_made_once(guarded: Guarded, page: Page) -> None:
    """An empty form does nothing, and names that match nothing get a warning."""
    page.goto("/telemetry/alarms")
    page.get_by_text("New silence").click()
    expect(page.locator("#silence [data-choice=orders]")).to_be_visible()
    assert not page.evaluate("document.getElementById('silence').checkValidity()")
    page.fill("#silence-service", "paymnets")
    page.fill("#silence-name", "*")
    for _ in range(2):
        page.keyboard.press("Enter")
    expect(page.locator(".toast.warn")).to_contain_text("no service or alarm is called paymnets")
    # A further Enter focuses an empty field, which must not hold back the list.
    page.press("#silence-service", "Enter")
    expect(page.locator("#tm-silences tbody tr")).to_have_count(1)
    expect(page.locator("#silence-service")).to_have_value("")


def test_an_alarm_without_the_right_is_not_shown_as_removed(guarded: Guarded, page: Page) -> None:
    """Its page names the missing right."""
    guarded.administer("roles", "set", "stock", "--grant", "default stock read")
    guarded.administer("users", "add", "sam", "--role", "stock", "--password-stdin")
    enter(page, "sam", READER)
    page.goto("/telemetry/alarm?service=payments&name=errors")
    expect(page.locator("main")).to_contain_text("sam lacks the right 'read'")
