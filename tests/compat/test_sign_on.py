"""Single sign-on with a real provider and a real browser, on a node that is not the controller."""

from __future__ import annotations

import json
import os
import re
import socket
import stat
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from installers.sign_on import PROVIDER
from playwright.sync_api import Browser, Page, expect
from support.browsers import chromium
from support.clusters import Cluster
from support.forked import ForkedCommand, run_forked
from support.ports import free_port
from support.waiting import wait_until

from ssgovern.server.service.access import new_token

PASSWORD = "a good long password"
SECRET = "s3cret+with/odd=characters:%"
ROLES = "admin=cn=platform,ou=groups; operator=ops; removed=*"
Open = Callable[[], Page]

pytestmark = pytest.mark.timeout(300)
expect.set_options(timeout=60_000)


class Company:
    """A provider, and a cluster of a candidate and a second node, which has the console."""

    def __init__(self, root: Path) -> None:
        self.root, self.token = root, new_token(os.urandom)
        self.provider_port, http_port = free_port(), free_port()
        self.console = f"http://127.0.0.1:{http_port}"
        self.people: dict[str, dict[str, Any]] = {}
        (root / "secret").write_text(f"{SECRET}\n")
        self.cluster = Cluster(
            *(root, 1, 1, "--cluster-secret", os.urandom(32).hex()),
            *("--access-admin-token-hash", f"{self.token.id}:{self.token.hash.hex()}"),
        )
        self.node = self.cluster.nodes[2]
        self.node.arguments += (
            *("--http-port", str(http_port), "--http-public-url", self.console),
            *("--sso-issuer", f"http://localhost:{self.provider_port}/"),
            *("--sso-client-id", "govern", "--sso-client-secret-file", str(root / "secret")),
            *("--sso-roles", ROLES, "--sso-scopes", "profile email groups"),
        )
        self.provider = self.start_provider()

    def start_provider(self) -> subprocess.Popen[bytes]:
        arguments = [str(self.provider_port), str(self.root / "people.json"), SECRET]
        callback = f"{self.console}/login/sso/callback"
        self.provider = subprocess.Popen(
            ["node", "provider.js", *arguments, callback], cwd=PROVIDER
        )

        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.provider_port)) == 0

        wait_until(listens, seconds=120)
        return self.provider

    def stop_provider(self) -> None:
        self.provider.kill()
        self.provider.wait()

    def until_ready(self) -> None:
        def is_ready() -> bool:
            with suppress(httpx.TransportError):
                return httpx.get(f"{self.console}/healthz/ready", trust_env=False).is_success
            return False

        wait_until(is_ready, self.node.said, 120)

    def admin(self, *arguments: str, code: int = 0) -> str:
        shown = ("-s", self.node.address, "--token", self.token.text, "--timeout", "60")
        done = run_forked(*arguments, *shown, typed=f"{PASSWORD}\n")
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def sign_on(self, page: Page, subject: str, **claims: object) -> None:
        """Answer the provider's pages."""
        self.people[subject] = claims
        (self.root / "people.json").write_text(json.dumps(self.people))
        page.locator("input[name=login]").fill(subject)
        page.locator("input[name=password]").fill("any")
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue").click()

    def enter(self, page: Page, subject: str, path: str = "/", **claims: object) -> Page:
        page.goto(self.console + path)
        page.get_by_role("link", name="Single sign-on").click()
        self.sign_on(page, subject, **claims)
        return page


@pytest.fixture(autouse=True)
def _no_thread_left() -> None:
    """Disable the per-test check: the browser's threads live as long as the module."""


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    one = Company(tmp_path_factory.mktemp("company"))
    try:
        one.cluster.start()
        one.until_ready()
        one.admin("access", "users", "add", "root", "--role", "admin", "--password-stdin")
        yield one
    finally:
        one.cluster.kill()
        one.stop_provider()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture
def new_page(browser: Browser) -> Iterator[Open]:
    with ExitStack() as contexts:

        def opening() -> Page:
            context = browser.new_context(locale="en-US")
            contexts.callback(context.close)
            context.set_default_timeout(60_000)
            # The provider's pages ask for a font from the internet.
            context.route("https://**", lambda route: route.abort())
            return context.new_page()

        yield opening


def test_groups_give_roles_and_the_audit_names_the_person(company: Company, new_page: Open) -> None:
    """The wanted page opens, an LDAP name is one group, and the last local admin must stay."""
    claims = {"email": "o'neil@example.com", "groups": ["cn=platform,ou=groups", "other"]}
    page = company.enter(new_page(), "u1", "/audit", **claims)
    expect(page).to_have_url(f"{company.console}/audit")
    expect(page.locator("main")).to_contain_text("o_neil@example.com")
    expect(page.get_by_text("Change password")).to_have_count(0)
    assert re.search(r"o_neil@example.com\s+admin", company.admin("access", "users", "list"))
    assert "nobody would be left" in company.admin("access", "users", "remove", "root", code=2)
    assert re.search(r"set user o_neil@example.com.*roles.*admin", company.admin("audit"), re.S)
    assert "roles that do not exist: removed" in company.node.said()
    assert "HTTP Request" not in company.node.said()
    assert SECRET not in company.node.said() + company.admin("audit")


def test_a_provider_cannot_name_somebody_else(company: Company, new_page: Open) -> None:
    """A local user's name is refused, and a disabled person cannot return under a new name."""
    page = company.enter(new_page(), "u2", preferred_username="root", groups=["ops"])
    expect(page.get_by_role("alert")).to_contain_text("belongs to another user")
    page = company.enter(new_page(), "u2", preferred_username="bob", groups=["ops"])
    expect(page.get_by_role("button", name="Log out")).to_be_visible()
    company.admin("access", "users", "set", "bob", "--disable")
    page = company.enter(new_page(), "u2", preferred_username="robert", groups=["ops"])
    expect(page.get_by_role("alert")).to_contain_text("user bob is disabled")


def test_people_are_told_from_local_users(company: Company, new_page: Open) -> None:
    """The console offers them no password, and the command says what a password does."""
    claims = {"preferred_username": "hal", "groups": {"cn=platform,ou=groups": {"1": "co"}}}
    page = company.enter(new_page(), "u8", "/access", **claims)
    rows = page.locator("#users tr")
    expect(rows.filter(has_text="hal")).to_contain_text("single sign-on")
    expect(rows.filter(has_text="New password")).to_contain_text("root")
    listed = json.loads(company.admin("access", "users", "list", "--json"))
    assert [user["name"] for user in listed if not user["sso"]] == ["root"]
    said = company.admin("access", "users", "set", "hal", "--password-stdin")
    assert "replaces single sign-on" in said


def test_the_command_line_logs_in_until_the_groups_are_gone(
    company: Company, new_page: Open, tmp_path: Path
) -> None:
    """The saved token goes only to its server, acts as the person, and follows their roles."""
    env = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path), "BROWSER": "true"}
    server = ("-s", company.node.address)
    with (tmp_path / "said").open("w") as said:
        login = ForkedCommand(("login", company.console, *server), stderr=said, env=env)
    wait_until(lambda: "command=" in (tmp_path / "said").read_text())
    page = new_page()
    page.goto((tmp_path / "said").read_text().split()[-1])
    # A second attempt still ends at the waiting command.
    page.get_by_role("link", name="Cancel").click()
    page.get_by_role("link", name="Single sign-on").click()
    company.sign_on(page, "u3", preferred_username="cleo", groups="ops")
    page.get_by_role("button", name="Log in the command line").click()
    expect(page.locator("body")).to_contain_text("Return to the terminal")
    assert login.wait(60) == 0
    assert stat.S_IMODE((tmp_path / "ss-govern/logins.json").stat().st_mode) == 0o600
    assert run_forked("services", *server, env=env).returncode == 0
    assert run_forked("audit", *server, env=env).returncode != 0
    assert re.search(r"token \w+ of cleo", company.admin("audit", "--who", "cleo"))
    assert "create token cleo" in company.admin("audit")
    other = run_forked("services", "-s", company.cluster.nodes[1].address, env=env)
    assert other.returncode != 0

    page = company.enter(new_page(), "u3", preferred_username="cleo", groups=["<b>sales</b>"])
    expect(page.get_by_role("alert")).to_contain_text("that the provider sent (<b>sales</b>)")
    assert run_forked("services", *server, env=env).returncode != 0
    assert "Logged out" in run_forked("logout", *server, env=env).stdout


def test_a_token_can_be_pasted(company: Company, new_page: Open, tmp_path: Path) -> None:
    """With --no-browser the page shows the token."""
    page = new_page()
    page.goto(f"{company.console}/login/sso?command=0-{'0' * 32}")
    company.sign_on(page, "u4", preferred_username="dan", groups=["ops"])
    typed = page.locator("input[readonly]").input_value() + "\n"
    env, server = {**os.environ, "XDG_CONFIG_HOME": str(tmp_path)}, ("-s", company.node.address)
    done = run_forked("login", company.console, "--no-browser", *server, typed=typed, env=env)
    assert done.returncode == 0, done.stderr
    assert run_forked("services", *server, env=env).returncode == 0
    env["SS_GOVERN_TOKEN"] = company.token.text
    done = run_forked("login", company.console, "--no-browser", *server, typed=typed, env=env)
    assert "use SS_GOVERN_TOKEN instead" in done.stderr


def test_a_long_address_and_a_long_group_do_no_harm(company: Company, new_page: Open) -> None:
    """The address does not overfill the cookie, and the message fits a phone."""
    page = new_page()
    page.set_viewport_size({"width": 390, "height": 700})
    company.enter(page, "u7", "/audit?q=" + "," * 1900, preferred_username="gus", groups="g" * 90)
    expect(page.get_by_role("alert")).to_contain_text("gus has no role")
    assert page.evaluate("document.documentElement.scrollWidth") == 390


def test_only_the_browser_that_began_can_end_once(company: Company, new_page: Open) -> None:
    """The provider's answer works neither in another browser nor a second time."""
    page, answers = new_page(), []
    page.on("request", lambda sent: "/sso/callback" in sent.url and answers.append(sent.url))
    company.enter(page, "u5", preferred_username="eve", groups=["ops"])
    expect(page.get_by_role("button", name="Log out")).to_be_visible()
    for where, why in ((new_page(), "another browser"), (page, "used or expired code")):
        where.goto(answers[0])
        expect(where.get_by_role("alert")).to_contain_text(why)


def test_a_local_admin_gets_in_while_the_provider_is_down(company: Company, new_page: Open) -> None:
    """The node starts without its provider, and the failure's page has the password form."""
    company.stop_provider()
    company.node.kill()
    company.node.start()
    company.until_ready()
    page = new_page()
    page.goto(company.console)
    page.get_by_role("link", name="Single sign-on").click()
    expect(page.get_by_role("alert")).to_contain_text("cannot be reached")
    page.locator("input[name=user]").fill("root")
    page.locator("input[name=password]").fill(PASSWORD)
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("button", name="Log out")).to_be_visible()
    company.start_provider()
    page = company.enter(new_page(), "u6", preferred_username="fay", groups=["ops"])
    expect(page.get_by_role("button", name="Log out")).to_be_visible()


def _signed_on(company: Company, path: str) -> tuple[httpx.Response, dict[str, str]]:
    """Sign on as `ivy` without a browser; return the last page and the console's cookies."""
    company.people["u9"] = {"preferred_username": "ivy", "groups": ["ops"]}
    (company.root / "people.json").write_text(json.dumps(company.people))
    with httpx.Client(trust_env=False, follow_redirects=True, timeout=60) as web:
        page = web.get(company.console + path)
        page = web.post(page.url, data={"prompt": "login", "login": "u9", "password": "any"})
        page = web.post(page.url, data={"prompt": "consent"})
        return page, {"cookie": f"ssgovern-session={web.cookies.get('ssgovern-session')}"}


@pytest.mark.parametrize("commands", [("set ivy --disable", "set ivy --enable"), ("remove ivy",)])
def test_a_new_sign_on_revives_no_login(company: Company, commands: tuple[str, ...]) -> None:
    """A person who returns has the same name and subject, and yet none of the earlier logins."""

    def log_in() -> list[dict[str, str]]:
        page = _signed_on(company, f"/login/sso?command=0-{'0' * 32}")[0]
        token = page.text.partition('readonly value="')[2].partition('"')[0]
        assert token, page.text
        return [_signed_on(company, "/login/sso")[1], {"authorization": f"Bearer {token}"}]

    def statuses(logins: list[dict[str, str]]) -> list[int]:
        url = f"{company.console}/api/v1/namespaces/default/services"
        return [httpx.get(url, headers=login, trust_env=False).status_code for login in logins]

    earlier = log_in()
    assert statuses(earlier) == [200, 200]
    for command in commands:
        company.admin("access", "users", *command.split())
    assert statuses([*earlier, *log_in()]) == [401, 401, 200, 200]
