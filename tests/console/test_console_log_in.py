"""Console login and access control in a real browser."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from console_site import listens
from playwright.sync_api import Browser, Locator, Page, expect
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import Instance, PermissionDeniedError, UnauthenticatedError

ADMIN, READER = "a good long password", "another good password"
Shot = Callable[[Page, str], None]
SERVICE = "/services/default/default/orders"
PAGES = (
    "/",
    "/services",
    SERVICE,
    "/config",
    "/config/default/default/orders.yaml?version=2&against=1",
    "/config/default/default/orders.yaml?version=1",
    "/cluster",
    "/sessions",
    "/events?kind=all",
    "/audit",
    "/access",
)
CONTRAST = Path(__file__).with_name("contrast.js").read_text("utf-8")


def command(*arguments: str, said: str) -> str:
    """Run `ss-govern access`; return what it prints."""
    done = run_forked("access", *arguments, typed=said)
    assert done.returncode == 0, done.stderr
    return done.stdout


class Guarded:
    """A node whose access is controlled: an admin, a reader, and a service with an instance."""

    def __init__(self, root: Path) -> None:
        data_dir = root / "node"
        said = command("init", "-d", str(data_dir), "--password-stdin", said=f"{ADMIN}\n")
        found = re.search(r"^token\s+(\S+)$", said, re.MULTILINE)
        assert found is not None, said
        self.token = found[1]
        self.http_port = free_port()
        self.node = NodeProcess(data_dir, "--http-port", str(self.http_port))
        self.registry = ssgovern.blocking.connect(self.node.address, token=self.token, timeout=60.0)

    def start(self) -> None:
        self.node.start()
        self.registry.open()
        self.registry.register_all(
            [("orders", Instance(id="orders-1", host="10.0.0.1", port=8080))]
        )
        for content in ("pool: 3\n", "pool: 4\n"):
            self.registry.configuration.publish("orders.yaml", content)
        self.administer("users", "add", "rita", "--role", "reader", "--password-stdin")

    def administer(self, *arguments: str) -> str:
        """Change access as the admin; new users get the reader's password."""
        shown = ("-s", self.node.address, "--token", self.token)
        return command(*arguments, *shown, said=f"{READER}\n")

    def stop(self) -> None:
        self.registry.close()
        self.node.kill()

    def is_enabled(self) -> bool:
        return self.registry.get("orders")[0].enabled


@pytest.fixture(scope="module")
def guarded(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    one = Guarded(tmp_path_factory.mktemp("guarded"))
    try:
        one.start()
        yield one
    finally:
        one.stop()


@pytest.fixture
def page(browser: Browser, guarded: Guarded) -> Iterator[Page]:
    """A browser that is not logged in."""
    context = browser.new_context(base_url=f"http://127.0.0.1:{guarded.http_port}", locale="en-US")
    context.set_default_timeout(90_000)
    yield context.new_page()
    context.close()


def log_in(page: Page, user: str, password: str) -> None:
    page.locator("input[name=user]").fill(user)
    page.locator("input[name=password]").fill(password)
    page.get_by_role("button", name="Log in").click()


def is_at(page: Page, path: str) -> None:
    come_back = r"(\?next=[^&]+)?" if path == "/login" else ""
    expect(page).to_have_url(re.compile(rf"^http://[^/]+{path}{come_back}$"))


def disable(page: Page) -> None:
    page.get_by_role("button", name="Disable").click()
    page.locator("#ask").get_by_role("button", name="Disable").click()


def test_an_admin_logs_in_acts_and_logs_out(guarded: Guarded, page: Page) -> None:
    """Pages and actions require a login with the right password, and again after logout."""
    page.goto(SERVICE)
    is_at(page, "/login")
    log_in(page, "admin", "not the password")
    expect(page.get_by_role("alert")).to_contain_text("name or password is wrong")
    log_in(page, "admin", ADMIN)
    is_at(page, SERVICE)
    expect(page.locator(".who")).to_have_text("admin")
    disable(page)
    expect(page.locator("#instances")).to_contain_text("out of service")
    wait_until(lambda: not guarded.is_enabled())
    guarded.registry.update("orders", "orders-1", enabled=True, any_owner=True)
    page.goto("/audit")
    expect(page.locator("#audit")).to_contain_text("orders-1")
    page.get_by_role("button", name="Log out").click()
    is_at(page, "/login")
    page.goto(SERVICE)
    is_at(page, "/login")


def test_a_reader_reads_and_is_told_what_is_missing(guarded: Guarded, page: Page) -> None:
    """A reader sees live pages, without buttons that need another right."""
    page.goto("/")
    log_in(page, "rita", READER)
    is_at(page, "/")
    page.goto(SERVICE)
    expect(page.locator("#instances")).to_contain_text("orders-1")
    page.wait_for_selector(".live.live")
    expect(page.locator("#instances").get_by_role("button")).to_have_count(0)
    page.goto("/events")
    expect(page.locator(".tabs")).not_to_contain_text("Audit")
    page.goto("/audit")
    expect(page.locator("main")).to_contain_text("rita lacks the right 'admin'")


def test_the_search_box_finds_only_what_a_user_may_see(guarded: Guarded, page: Page) -> None:
    """The right to read a service covers its rules, but no item and no page for admins."""
    for service in ("vault-open", "vault-shut"):
        guarded.registry.register(service, host="10.0.0.3", port=8080)
        rule = f"kind: call\nservice: {service}\nrules:\n- {{name: patience, timeout: 2s}}\n"
        guarded.registry.configuration.publish(f"@{service}/ssg-rules.call.yaml", rule)
    guarded.registry.configuration.publish("vault-open.yaml", "pool: 1")
    guarded.administer("roles", "set", "open", "--grant", "default default/vault-open read")
    guarded.administer("users", "add", "olga", "--role", "open", "--password-stdin")

    def found(text: str) -> list[str]:
        answer = page.request.get("/search", params={"q": text})
        assert answer.ok
        return sorted(re.findall(r"<b>(.*?)</b>", answer.text()))

    assert page.request.get("/search?q=vault").status == 401
    page.goto("/login?next=/events")
    log_in(page, "admin", ADMIN)
    is_at(page, "/events")
    # Each name is found as a service, and as an application with what it uses.
    assert len(found("vault")) == 7
    assert found("tokens") == ["Users and rights"]
    page.get_by_role("button", name="Log out").click()
    is_at(page, "/login")
    # The address names the previous page if that page was the first to notice the log-out.
    page.goto("/login")
    log_in(page, "olga", READER)
    is_at(page, "/")
    assert found("vault") == ["vault-open", "vault-open", "vault-open.call"]
    assert found("patience") == ["vault-open.call"]
    assert found("tokens") == found("logs") == []


def test_a_restricted_reader_sees_only_permitted_services(guarded: Guarded, page: Page) -> None:
    """Names, counts and events cover only the services that the user may currently read."""

    def let_read(pattern: str) -> None:
        guarded.administer("roles", "set", "team", "--grant", f"default {pattern} read")

    def register(*services: str) -> None:
        instance = Instance(id="a", host="10.0.0.2", port=8080)
        guarded.registry.register_all([(service, instance) for service in services])

    def is_all_there_is(*services: str) -> None:
        names = page.locator("#services tr .name")
        expect(names).to_have_text(list(services))
        assert "payments" not in page.content()

    register("payments", "team-cart")
    let_read("default/team-*")
    guarded.administer("users", "add", "tom", "--role", "team", "--password-stdin")
    page.goto("/")
    log_in(page, "tom", READER)
    is_at(page, "/")
    expect(page.locator("#cards .card")).to_have_count(2)
    expect(page.locator("#cards .card").first).to_contain_text("1")
    expect(page.locator("#recent")).to_contain_text("team-cart")
    assert "payments" not in page.content()
    page.get_by_role("link", name="Services", exact=True).click()
    page.wait_for_selector(".live.live")
    is_all_there_is("team-cart")
    register("payments-2", "team-pay")
    is_all_there_is("team-cart", "team-pay")
    let_read("default/*-pay")
    is_all_there_is("team-pay")
    page.get_by_role("link", name="What happened").click()
    page.get_by_role("link", name="Instance events").click()
    expect(page.locator("#events tr")).to_have_count(1)
    expect(page.locator("#events")).to_contain_text("team-pay")
    assert "payments" not in page.content()
    page.goto("/sessions")
    expect(page.locator("main")).to_contain_text("tom lacks the right 'read' for everything")


# --- users, roles and tokens --------------------------------------------------------------


def enter(page: Page, user: str, password: str) -> None:
    """Log in, replacing any previous login."""
    # A live page would notice the end of its login, and its redirect would interrupt ours.
    page.goto("about:blank")
    page.context.clear_cookies()
    page.goto("/")
    log_in(page, user, password)
    is_at(page, "/")


def send(page: Page) -> None:
    page.locator("#sheet menu .primary").click()


def shown_once(page: Page) -> str:
    """Return the secret that a dialog shows, and close it."""
    secret = page.locator("#sheet .secret code").text_content()
    assert secret
    page.keyboard.press("Escape")
    expect(page.locator("#sheet .secret")).to_be_visible()
    page.get_by_role("button", name="I have saved it").click()
    expect(page.locator("#sheet > *")).to_have_count(0)
    # Unlike `page.content()`, a locator waits if the page goes on to the login.
    assert secret not in page.locator("html").inner_html()
    return secret


def row_of(page: Page, table: str, text: str) -> Locator:
    return page.locator(f"#{table} tbody tr").filter(has_text=text)


def test_an_admin_makes_a_user_who_logs_in(guarded: Guarded, page: Page) -> None:
    """The user form shows errors by field and the generated password once; password resets, role
    changes and removal take effect immediately."""
    enter(page, "admin", ADMIN)
    page.goto("/access")
    page.get_by_role("button", name="Add user").click()
    page.locator("#sheet input[name=name]").fill("no such name!")
    page.locator("#sheet input[name=preset][value='']").check()
    send(page)
    expect(page.locator("#sheet [data-fault~=name]")).to_contain_text("letters, digits")
    expect(page.locator("#sheet input[name=name]")).to_be_focused()
    page.locator("#sheet input[name=name]").fill("eve")
    page.locator("#sheet input[value=reader]").check()
    send(page)
    password = shown_once(page)
    expect(row_of(page, "users", "eve")).to_contain_text("reader")

    with page.context.browser.new_context(  # type: ignore[union-attr]
        base_url=f"http://127.0.0.1:{guarded.http_port}", locale="en-US"
    ) as other:
        eve = other.new_page()
        eve.goto("/")
        log_in(eve, "eve", password)
        is_at(eve, "/")
        eve.wait_for_selector(".live.live")
        eve.goto("/access")
        expect(eve.locator("main")).to_contain_text("lacks the right 'admin'")
        eve.goto("/")

        row_of(page, "users", "eve").get_by_role("button", name="Roles").click()
        page.locator("#sheet input[value=admin]").check()
        send(page)
        expect(row_of(page, "users", "eve")).to_contain_text("admin")
        eve.goto("/access")
        expect(eve.locator("#users")).to_contain_text("eve")

        row_of(page, "users", "eve").get_by_role("button", name="New password").click()
        page.locator("#sheet input[name=password]").fill("short")
        send(page)
        expect(page.locator("#sheet [data-fault=password]")).to_contain_text("at least")
        page.locator("#sheet input[name=password]").fill("chosen by the admin")
        send(page)
        expect(page.locator("#sheet")).to_be_hidden()
        # A page whose login has ended must not report a lost connection.
        is_at(eve, "/login")
        log_in(eve, "eve", "chosen by the admin")
        is_at(eve, "/access")

        for button, state in (("Disable", "disabled"), ("Enable", "active")):
            row_of(page, "users", "eve").get_by_role("button", name=button).click()
            page.locator("#ask").get_by_role("button", name=button).click()
            expect(row_of(page, "users", "eve")).to_contain_text(state)
            is_at(eve, "/login")

        row_of(page, "users", "eve").get_by_role("button", name="Remove").click()
        page.locator("#ask").get_by_role("button", name="Remove").click()
        expect(row_of(page, "users", "eve")).to_have_count(0)
        is_at(eve, "/login")

    page.goto("/audit")
    expect(page.locator("#audit")).to_contain_text("from reader to reader, admin")
    assert password not in page.content()
    assert "chosen by" not in page.content()


def test_a_reader_changes_its_own_password(guarded: Guarded, page: Page) -> None:
    """A reader can change their own password without further rights, and log in with it."""
    enter(page, "rita", READER)
    page.goto("/services")
    page.get_by_role("button", name="Change password").click()
    current, new = (page.locator(f"#sheet input[name={name}]") for name in ("current", "password"))
    expect(current).to_be_focused()
    current.fill("not the password")
    new.fill("short")
    send(page)
    expect(page.locator("#sheet [data-fault=password]")).to_contain_text("at least")
    new.fill("one that rita chose")
    send(page)
    expect(page.locator("#sheet [data-fault~=current]")).to_contain_text("not your current")
    expect(current).to_be_focused()
    current.fill(READER)
    send(page)
    is_at(page, "/login")
    log_in(page, "rita", READER)
    expect(page.get_by_role("alert")).to_contain_text("wrong")
    log_in(page, "rita", "one that rita chose")
    is_at(page, "/")
    enter(page, "admin", ADMIN)
    page.goto("/audit?q=rita")
    expect(page.locator("#audit")).to_contain_text("Change own password")
    assert "rita chose" not in page.content()


def test_errors_are_in_the_language_of_the_console(guarded: Guarded, page: Page) -> None:
    """A Chinese page shows the node's errors in Chinese, at fields and in notifications."""
    enter(page, "admin", ADMIN)
    page.goto("/access?lang=zh")
    page.get_by_role("button", name="添加用户").click()
    page.locator("#sheet input[name=name]").fill("rita")
    page.locator("#sheet input[value=viewer]").check()
    page.locator("#sheet input[name=namespaces]").fill("*")
    send(page)
    expect(page.locator("#sheet [data-fault~=name]")).to_have_text("rita 已存在")
    page.keyboard.press("Escape")
    row_of(page, "users", "rita").get_by_role("button", name="删除").click()
    guarded.administer("users", "remove", "rita")
    page.locator("#ask").get_by_role("button", name="删除").click()
    expect(page.locator("#toasts .bad")).to_have_text("用户 rita 不存在")


def test_the_admin_cannot_lock_itself_out(guarded: Guarded, page: Page) -> None:
    """An admin cannot remove their own admin rights."""
    enter(page, "admin", ADMIN)
    page.goto("/access")
    me = row_of(page, "users", "(you)")
    expect(me).to_contain_text("admin")
    expect(me.get_by_role("button", name="Remove")).to_have_count(0)
    me.get_by_role("button", name="Roles").click()
    page.locator("#sheet input[value=admin]").uncheck()
    send(page)
    expect(page.locator("#sheet [data-fault~=roles]")).to_contain_text("lock you out")
    page.keyboard.press("Escape")
    expect(me.get_by_role("button", name="Roles")).to_be_focused()


def test_a_service_gets_its_least_rights(
    guarded: Guarded, page: Page, shot: Shot, accessible: Callable[..., None]
) -> None:
    """The form shows the grants, gives a working token, and replaces a role only on request."""
    enter(page, "admin", ADMIN)
    page.goto("/services/default/default/orders")
    page.get_by_role("button", name="Grant access").click()
    page.get_by_label("Services that it calls").fill("payments")
    page.get_by_label("sentinel").check()
    expect(page.locator("#grant-lines")).to_contain_text("SENTINEL_GROUP/orders-* config-read")
    accessible(page)
    shot(page, "grant")
    send(page)
    token = shown_once(page)
    page.get_by_role("button", name="Grant access").click()
    expect(page.get_by_label("Services that it calls")).to_have_value("payments")
    expect(page.get_by_label("sentinel")).to_be_checked()
    expect(page.locator("#grant-days")).to_have_value("90")
    page.get_by_label("Services that it calls").fill("")
    expect(page.locator("#grant-lines")).to_contain_text("- default default/payments read")
    send(page)
    expect(page.locator("#sheet [data-fault~=replace]")).to_contain_text("has other grants")
    with ssgovern.blocking.connect(guarded.node.address, token=token, timeout=20.0) as registry:
        registry.get("payments")
        page.locator("#grant-replace").check()
        page.locator("#grant-token").uncheck()
        send(page)
        expect(page.locator("#sheet")).to_be_hidden()
        with pytest.raises(PermissionDeniedError):
            registry.get("payments")


def test_a_token_is_made_used_and_revoked(guarded: Guarded, page: Page, shot: Shot) -> None:
    """A token is shown once and authenticates programs until it is revoked."""
    enter(page, "admin", ADMIN)
    page.goto("/access")
    page.get_by_role("button", name="New role").click()
    page.locator("#sheet input[name=name]").fill("orders-only")
    page.locator("#sheet input[name='service.0']").fill("default/orders")
    send(page)
    expect(page.locator("#sheet [data-fault~=grants]")).to_contain_text("Enter * for all")
    page.locator("#sheet input[name='namespace.0']").fill("*")
    send(page)
    expect(row_of(page, "roles", "orders-only")).to_contain_text("* / default/orders")
    page.get_by_role("button", name="New token").click()
    send(page)
    expect(page.locator("#sheet [data-fault~=roles]")).to_contain_text("choose a role")
    page.locator("#sheet input[name=note]").fill("for the test")
    page.locator("#sheet input[value=orders-only]").check()
    send(page)
    token = shown_once(page)
    with ssgovern.blocking.connect(guarded.node.address, token=token, timeout=20.0) as registry:
        assert registry.get("orders")[0].id == "orders-1"
        with pytest.raises(PermissionDeniedError):
            registry.get("payments")
    row = row_of(page, "tokens", "for the test")
    shot(page, "access")
    row.get_by_role("button", name="Revoke").click()
    page.locator("#ask").get_by_role("button", name="Revoke").click()
    expect(row).to_contain_text("revoked")
    with (
        pytest.raises(UnauthenticatedError),
        ssgovern.blocking.connect(guarded.node.address, token=token, timeout=20.0) as registry,
    ):
        registry.get("orders")
    role = row_of(page, "roles", "orders-only")
    role.get_by_role("button", name="Remove").click()
    page.locator("#ask").get_by_role("button", name="Remove").click()
    expect(role).to_have_count(0)
    page.goto("/audit")
    expect(page.locator("#audit")).to_contain_text("orders-only")
    assert token.rpartition("_")[2] not in page.content()


@pytest.mark.long
def test_every_page_is_accessible(page: Page, accessible: Callable[[Page], None]) -> None:
    """axe-core finds no fault, and all text has the contrast of WCAG 2.1, level AA."""
    page.goto("/login")
    accessible(page)
    log_in(page, "admin", ADMIN)
    is_at(page, "/")
    for path in PAGES:
        page.goto(path)
        page.wait_for_selector(".live.live")
        accessible(page)
    page.get_by_role("button", name="New token").click()
    expect(page.locator("#sheet")).to_be_visible()
    accessible(page)


def test_creating_the_first_admin_turns_on_login(browser: Browser, tmp_path: Path) -> None:
    """On a loopback-only node, the console creates the first admin and then requires a login."""
    port = free_port()
    node = NodeProcess(tmp_path / "open", "--http-port", str(port))
    node.start()
    try:
        wait_until(lambda: listens(port))
        with browser.new_context(base_url=f"http://127.0.0.1:{port}", locale="en-US") as context:
            page = context.new_page()
            page.goto("/access")
            expect(page.locator("#access-off")).to_contain_text("Access control is off")
            page.get_by_role("button", name="Add user").click()
            expect(page.locator("#sheet")).to_contain_text("everybody has to log in")
            page.locator("#sheet input[name=name]").fill("ann")
            page.locator("#sheet input[name=password]").fill(ADMIN)
            send(page)
            is_at(page, "/login")
            log_in(page, "ann", ADMIN)
            is_at(page, "/access")
            expect(page.locator(".who")).to_have_text("ann")
    finally:
        node.kill()
