"""Access control over HTTP: authentication by header or cookie, and required rights."""

from __future__ import annotations

import re
from html import unescape
from urllib.parse import urlencode

import pytest
from support.access_site import BODY, HASH, ORDERS, ROLES, SECRET, Guarded, PlainPasswords, bearer
from support.web import Site

from ssgovern import limits
from ssgovern.core.controller.access import AccessState, Grant, Role, Token, User
from ssgovern.errors import ErrorCode, TooManyAttemptsError
from ssgovern.model import Reach, ServiceKey, shard_of
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import OPERATIONS
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.api.http.port.attempts import Attempts
from ssgovern.server.api.http.port.auth import Gate
from ssgovern.server.service.access import Access
from ssgovern.wire.pb import native_pb2


@pytest.fixture
def site() -> Guarded:
    return Guarded()


def path_of(operation: Operation, service: str = "orders") -> str:
    names = {
        "namespace": "prod",
        "group": "default",
        "service": service,
        "item": service,
        "shard": "1",
        "node": "1",
    }
    return re.sub(r"\{(\w+)\}", lambda found: names.get(found[1], "x"), operation.path)


# --- authentication -----------------------------------------------------------------------


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"authorization": "Bearer"},
        {"authorization": f"Bearer ssg_reader_{SECRET[:-1]}0"},
        {"authorization": f"Bearer ssg_nosuch_{SECRET}"},
        {"authorization": f"Basic ssg_reader_{SECRET}"},
        {"authorization": "Bearer ssg_node_" + "0" * 64},
        {"authorization": "Bearer " + "x" * 5_000},
        {"cookie": "ssgovern-session=" + "0" * 64},
        {"cookie": "ssgovern-session="},
    ],
)
def test_invalid_credentials_get_401(headers: dict[str, str], site: Guarded) -> None:
    """Every operation answers missing or invalid credentials with 401 and a challenge."""
    for operation in OPERATIONS:
        answer = site.ask(path_of(operation), operation.method, headers=headers)
        assert answer.status_code == 401, operation.id
        assert answer.json()["code"] == ErrorCode.UNAUTHENTICATED
        assert answer.headers["www-authenticate"] == "Bearer"


def test_health_is_for_everybody_and_metrics_are_not(site: Guarded) -> None:
    """Health checks need no token, but metrics require the read right."""
    assert site.ask("/healthz/live").status_code == 200
    assert site.ask("/healthz/ready").status_code == 200
    assert site.ask("/metrics").status_code == 401
    assert site.ask("/metrics", headers=bearer("reader")).status_code == 200


@pytest.mark.parametrize("role", ROLES)
def test_each_operation_requires_its_right(role: str, site: Guarded) -> None:
    """Each operation returns 403 exactly if the role lacks the right listed in the table."""
    for operation in OPERATIONS:
        answer = site.ask(
            path_of(operation),
            operation.method,
            headers={**bearer(role), **BODY},
            content=b"{}" if operation.body is not None else None,
        )
        denied = answer.status_code == 403 and answer.json()["code"] == ErrorCode.PERMISSION_DENIED
        if answer.status_code != 400 or operation.body is None:
            assert denied is (operation.action not in ROLES[role]), operation.id


OF_THE_CLUSTER = {"listSessions"}
"""Read by who may read everything; what takes the right to administer is not for others either."""


@pytest.mark.parametrize("where", ["primary", "elsewhere"])
def test_each_operation_respects_the_scope_of_a_role(where: str, site: Guarded) -> None:
    """A scoped role gets 403 exactly for other services and the cluster, and no response leaks
    them."""
    hidden = ServiceKey("prod", "default", "hidden")
    for key in (hidden, hidden._replace(service="shop-1"), ServiceKey("hidden", "shop-1", "a")):
        site.register("a", key=key)
        site.publish("x", key=key)
    site.rig.places.set(shard_of(*hidden), where)
    for operation in OPERATIONS:
        for service in ("shop-1", "hidden"):
            answer = site.ask(
                path_of(operation, service),
                operation.method,
                headers={**bearer("shop"), **BODY},
                content=b"{}" if operation.body is not None else None,
            )
            is_one = "{service}" in operation.path or "{item}" in operation.path
            of_another = is_one and service == "hidden"
            of_all = operation.id in OF_THE_CLUSTER or operation.action == "admin"
            # A transaction spans services, so it takes the right for its whole namespace.
            of_all |= operation.action.startswith("transactions-")
            if answer.status_code != 400 or operation.body is None:
                assert (answer.status_code == 403) is (of_another or of_all), operation.id
            assert of_another or "hidden" not in answer.text, operation.id
    # One of the operations deleted it.
    site.publish("x", key=hidden._replace(service="shop-1"))
    for path, told in (
        ("/namespaces", [{"namespace": "prod"}]),
        ("/namespaces/hidden/services", []),
        ("/namespaces/prod/services", ["shop-1"]),
        ("/namespaces/prod/services?name=*i*&page_size=1", []),
        ("/namespaces/prod/changes", ["shop-1"]),
        ("/namespaces/prod/config/default", ["shop-1"]),
        ("/namespaces/hidden/config/shop-1", []),
    ):
        answer = site.ask(f"/api/v1{path}", headers=bearer("shop")).json()
        [found] = [answer[name] for name in ("services", "namespaces", "items") if name in answer]
        assert [entry.get("service", entry.get("name", entry)) for entry in found] == told
        assert answer.get("next_page_token") is None


def test_mutations_require_more_than_the_read_right() -> None:
    """No operation with a mutating method is open to readers."""
    for operation in OPERATIONS:
        # A poll is a POST only because its list of services is too long for a URL, and
        # every caller of a service counts its calls against that service's shared limits.
        if operation.method != "GET" and operation.id not in (
            "pollAll",
            "pollServices",
            "shareLimits",
        ):
            assert operation.action != "read", operation.id


def test_a_right_is_for_its_services(site: Guarded) -> None:
    """Access to another service, group or namespace is denied, naming the missing right."""
    shop = "/api/v1/namespaces/prod/services/default/shop-cart"
    assert site.ask(shop, headers=bearer("shop")).status_code == 200
    for target in (ORDERS, shop.replace("prod", "test"), shop.replace("default", "other")):
        answer = site.ask(target, headers=bearer("shop"))
        assert answer.status_code == 403
        assert answer.json()["fields"]["action"] == "read"
    for tricky in ("/shop-%2e%2e%2forders", "/%2e%2e", "/shop-cart%2f..%2f..%2forders"):
        answer = site.ask(
            "/api/v1/namespaces/test/services/default" + tricky, headers=bearer("shop")
        )
        assert answer.status_code == 403


def test_a_service_query_requires_a_right_to_that_service(site: Guarded) -> None:
    """Queries naming a service need a right to it, overviews any read right, and events are
    scoped."""
    events = "/api/v1/events?namespace=prod&group=default"
    for target, status in (
        (f"{events}&service=shop-cart", 200),
        (f"{events}&service=orders", 403),
        (events, 200),
        ("/api/v1/events?cluster=true", 200),
        ("/api/v1/cluster", 200),
        ("/api/v1/sessions", 403),
    ):
        site.cluster_client.reach = None
        assert site.ask(target, headers=bearer("shop")).status_code == status, target
        if "events" in target and status == 200:
            assert site.cluster_client.reach == Reach([ServiceKey("prod", "default", "shop-*")])
    site.ask(events, headers=bearer("reader"))
    assert site.cluster_client.reach is None


def test_revocation_applies_to_the_next_request(site: Guarded) -> None:
    """Revoked credentials stop working immediately, including existing logins."""
    cookie = {"cookie": site.cookie()}
    assert site.ask(ORDERS, headers=cookie).status_code == 200
    site.access.replace(AccessState({"zoe": User("zoe", "x", ("admin",))}))
    assert site.ask(ORDERS, headers=cookie).status_code == 401
    assert site.ask(ORDERS, headers=bearer("reader")).status_code == 401


# --- logging in ---------------------------------------------------------------------------


def test_the_login_cookie_suffices_for_reading(site: Guarded) -> None:
    """The login cookie authorizes reads and is hidden from scripts and other sites."""
    answer = site.log_in()
    assert (answer.status_code, answer.headers["location"]) == (303, "/")
    said = answer.headers["set-cookie"]
    assert "HttpOnly" in said
    assert "SameSite=Strict" in said
    assert "Secure" not in said
    cookie = said.partition(";")[0]
    assert site.ask(ORDERS, headers={"cookie": cookie}).status_code == 200
    assert site.ask(ORDERS, headers={"cookie": f"a=b; {cookie}; c=d"}).status_code == 200


def test_the_cookie_is_secure_over_tls() -> None:
    """A cookie issued over TLS is never sent in plaintext and cannot be set by other hosts."""
    said = Guarded(secure=True).log_in().headers["set-cookie"]
    assert said.startswith("__Host-")
    assert "; Secure" in said


def test_a_cookie_changes_nothing_without_its_token(site: Guarded) -> None:
    """A write with the cookie but without the CSRF token is rejected."""
    cookie = site.cookie()
    target = f"{ORDERS}/instances/a"
    change = {"cookie": cookie, **BODY}
    for csrf in ({}, {"x-csrf-token": "0" * 64}, {"x-csrf-token": ""}):
        answer = site.ask(target, "PATCH", headers={**change, **csrf}, json={"weight": 2})
        assert answer.status_code == 403
        assert answer.json()["fields"] == {"field": "x-csrf-token"}
    right = {"x-csrf-token": site.gate.csrf({"cookie": cookie})}
    answer = site.ask(target, "PATCH", headers={**change, **right}, json={"weight": 2})
    assert answer.status_code == 404
    other = site.ask(
        target, "PATCH", headers={**change, **right, "origin": "http://evil.example"}, json={}
    )
    assert other.status_code == 403


PAGE = "/services/prod/default/a%2Fb?q=x%26y&first=50"


def test_a_login_leads_to_the_page_that_was_asked_for(site: Guarded) -> None:
    """Login redirects to the requested page, even after a wrong password or with special
    characters."""
    site.front = HttpApp(site, pages=Console(site, lambda: 0, site.gate), gate=site.gate)
    address = site.ask(PAGE, headers={"accept": "text/html"}).headers["location"]
    form = site.ask(address)
    for password, status in (("wrong", 401), ("correct horse", 303)):
        action = unescape(re.findall('action="([^"]+)"', form.text)[0])
        said = {"user": "ann", "password": password}
        form = site.ask(
            action, "POST", headers={"accept": "text/html"}, content=urlencode(said).encode()
        )
        assert form.status_code == status
    assert form.headers["location"] == PAGE


@pytest.mark.parametrize(
    "target",
    [
        "//evil.example",
        "/%2F%2Fevil.example/",
        "/\\evil.example",
        "\\\\evil.example",
        "/\t/evil.example",
        "\t//evil.example",
        "https://evil.example/",
        "javascript:alert(1)",
        "evil.example",
        "/login?next=//evil",
        "/logout",
        "/x\r\nlocation: //evil.example",
        "/" + "x" * 5_000,
    ],
)
def test_login_is_not_an_open_redirect(target: str, site: Guarded) -> None:
    """Login only ever redirects to a page of this node."""
    site.front = HttpApp(site, pages=Console(site, lambda: 0, site.gate), gate=site.gate)
    said = {"user": "ann", "password": "correct horse"}
    address = f"/login?{urlencode({'next': target})}"
    location = site.ask(address, "POST", content=urlencode(said).encode()).headers["location"]
    assert location in ("/", "/%2F%2Fevil.example/")
    assert (
        site.ask(address + "&a" * 9, "POST", content=urlencode(said).encode()).headers["location"]
        == "/"
    )


def test_logout_invalidates_the_cookie(site: Guarded) -> None:
    """Logging out invalidates every copy of the cookie."""
    cookie = {"cookie": site.cookie()}
    assert site.ask("/logout", "POST", headers=cookie).status_code == 403
    csrf = {"x-csrf-token": site.gate.csrf(cookie)}
    answer = site.ask("/logout", "POST", headers={**cookie, **csrf})
    assert answer.status_code == 204
    assert "content-length" not in answer.headers
    assert "Max-Age=0" in answer.headers["set-cookie"]
    assert site.ask(ORDERS, headers=cookie).status_code == 401


def test_a_login_expires(site: Guarded) -> None:
    """The login cookie is rejected after its lifetime."""
    cookie = {"cookie": site.cookie()}
    site.now_ms += limits.HTTP_LOGIN_MS
    assert site.ask(ORDERS, headers=cookie).status_code == 401


@pytest.mark.parametrize(
    ("user", "password"),
    [("ann", "wrong"), ("nobody", "correct horse"), ("bob", ""), ("", ""), ("ann", "")],
)
def test_wrong_names_and_passwords_are_indistinguishable(
    user: str, password: str, site: Guarded
) -> None:
    """A wrong name and a wrong password get the same response, and both cost a password check."""
    answer = site.log_in(user, password)
    assert answer.status_code == 401
    assert answer.json()["detail"] == "name or password is wrong"
    assert "set-cookie" not in answer.headers
    assert site.passwords.asked == 1


def test_a_lagging_node_does_not_report_a_wrong_password(site: Guarded) -> None:
    """A node that has not loaded all users yet does not report a password as wrong."""
    site.access.is_behind = lambda: True
    answer = site.log_in("new", "correct horse")
    assert answer.status_code == 503
    assert answer.json()["code"] == ErrorCode.UNAVAILABLE
    assert site.log_in().status_code == 303


def test_a_lagging_node_asks_to_retry_a_change(
    site: Guarded,
) -> None:
    """A node that has not loaded all users yet rejects a change as retryable."""
    site.access.is_behind = lambda: True
    stranger = {"authorization": f"Bearer ssg_nosuch_{SECRET}"}
    answer = site.ask(f"{ORDERS}/instances/a", "DELETE", headers=stranger)
    assert answer.status_code == 503
    assert answer.json()["code"] == ErrorCode.UNAVAILABLE


@pytest.mark.parametrize("other", ['seen={"a":1}', "note=a b", "x[0]=1", "name=é", "=", ""])
def test_foreign_cookies_do_not_break_the_login(other: str, site: Guarded) -> None:
    """Arbitrary cookies from other applications on the same host do not break a login."""
    for cookie in (f"{other}; {site.cookie()}", f"{site.cookie()}; {other}"):
        assert site.ask(ORDERS, headers={"cookie": cookie.encode()}).status_code == 200


def test_guessing_is_slowed_down(site: Guarded) -> None:
    """After a few failed logins, even the right password is rejected unchecked for a while."""
    for _ in range(limits.HTTP_LOGIN_FAILURES_MAX):
        assert site.log_in("ann", "wrong").status_code == 401
    asked = site.passwords.asked
    answer = site.log_in()
    assert answer.status_code == 429
    assert int(answer.json()["fields"]["retry_after_s"]) >= 1
    assert site.passwords.asked == asked
    site.now_ms += limits.HTTP_LOGIN_PAUSE_MS_MAX
    assert site.log_in().status_code == 303


def test_throttling_spares_other_users(site: Guarded) -> None:
    """Throttling spares other names and known browsers until an address has many failures."""
    known = {"cookie": site.cookie()}
    for _ in range(limits.HTTP_LOGIN_FAILURES_MAX + 1):
        answer = site.log_in("bob", "wrong")
    assert answer.status_code == 429
    assert site.log_in().status_code == 303
    for number in range(limits.HTTP_LOGIN_FAILURES_WIDE_MAX):
        answer = site.log_in(f"user-{number}", "wrong")
    assert answer.status_code == 429
    assert site.log_in().status_code == 429
    form = b"user=ann&password=correct+horse"
    assert site.ask("/login", "POST", headers=known, content=form).status_code == 303


def test_occasional_typos_do_not_throttle_an_address() -> None:
    """Old login failures expire, so occasional typos do not throttle a shared address."""
    attempts = Attempts()
    pause_ms = 2 * limits.HTTP_LOGIN_FAILURES_MS // limits.HTTP_LOGIN_FAILURES_WIDE_MAX
    for number in range(10 * limits.HTTP_LOGIN_FAILURES_WIDE_MAX):
        attempts.begin(f"user-{number}", "10.0.0.1", number * pause_ms)


def test_successful_logins_are_not_throttled() -> None:
    """Successful logins from one address never count as failures."""
    attempts = Attempts()
    for number in range(2 * limits.HTTP_LOGIN_FAILURES_WIDE_MAX):
        attempts.was_right(attempts.begin(f"user-{number}", "10.0.0.1", 0))
    assert len(attempts) == 0


def test_one_user_logs_nobody_else_out(site: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user over the login limit evicts only their own oldest logins."""
    monkeypatch.setattr(limits, "HTTP_LOGINS_PER_USER_MAX", 3)
    users = (User("ann", "correct horse", ("admin",)), User("bob", "battery staple", ("reader",)))
    site.access.replace(AccessState({user.name: user for user in users}))
    bob = site.log_in("bob", "battery staple").headers["set-cookie"].partition(";")[0]
    anns = [site.cookie() for _ in range(5)]
    there = [site.ask("/api/v1/status", headers={"cookie": ann}).status_code for ann in anns]
    assert there == [401, 401, 200, 200, 200]
    assert site.ask("/api/v1/status", headers={"cookie": bob}).status_code == 200


def test_login_failure_tracking_is_bounded() -> None:
    """Login throttling uses bounded memory and a bounded delay, however many names are tried."""
    attempts = Attempts()
    for number in range(limits.HTTP_LOGIN_ATTEMPTS_MAX + 10):
        attempts.begin(f"{number}", f"{number}", 0)
    assert len(attempts) == limits.HTTP_LOGIN_ATTEMPTS_MAX
    now_ms = 0
    for _ in range(50):
        attempts.begin("ann", "10.0.0.1", now_ms)
        now_ms += limits.HTTP_LOGIN_PAUSE_MS_MAX
    with pytest.raises(TooManyAttemptsError):
        attempts.begin("ann", "10.0.0.1", now_ms - 1)
    attempts.begin("ann", "10.0.0.1", now_ms)


def test_a_login_is_a_small_form(site: Guarded) -> None:
    """An oversized login form is rejected before it is buffered."""
    answer = site.log_in("ann", "x" * limits.HTTP_LOGIN_BYTES_MAX)
    assert answer.status_code == 400
    assert site.passwords.asked == 0


def test_the_page_of_the_login_runs_no_script(site: Guarded) -> None:
    """The login page escapes user input, and its content security policy forbids scripts."""
    page = site.ask("/login")
    assert "script-src" not in page.headers["content-security-policy"]
    assert "default-src 'none'" in page.headers["content-security-policy"]
    for _ in range(2):
        answer = site.ask(
            "/login", "POST", headers={"accept": "text/html"}, content=b"user=<script>&password=x"
        )
        assert answer.status_code == 401
        assert "<script>" not in answer.text


def test_no_login_is_needed_without_access_control() -> None:
    """On loopback with no principals configured, every request is allowed."""
    site = Site()
    gate = Gate(
        Access(lambda: 0),
        PlainPasswords(),
        lambda: 0,
        site.runtime.random_bytes,
        secure=False,
    )
    site.front = HttpApp(site, gate=gate)
    assert site.ask(ORDERS).status_code == 200
    assert site.ask("/metrics").status_code == 200


def test_changes_and_denials_are_audited(site: Guarded) -> None:
    """Changes and denials are audited with the principal and without secrets; reads are not."""
    site.ask(ORDERS, headers=bearer("reader"))
    site.ask(f"{ORDERS}/instances/a", "PATCH", headers={**bearer("operator"), **BODY}, json={})
    site.ask(f"{ORDERS}/instances/a", "PATCH", headers={**bearer("reader"), **BODY}, json={})
    site.ask(ORDERS)
    site.log_in("ann", "not this one")
    page = site.audit.page(native_pb2.AuditRequest())
    seen = [(entry.who, entry.action, entry.outcome) for entry in reversed(page.entries)]
    assert seen == [
        ("token operator", "patch", "invalid_argument"),
        ("token reader", "patch", "permission_denied"),
        ("anybody", "get", "unauthenticated"),
        ("anybody", "log in", "unauthenticated"),
    ]
    said = page.SerializeToString()
    assert SECRET.encode() not in said
    assert b"not this one" not in said


def test_a_token_for_metrics_reads_no_service(site: Guarded) -> None:
    """A role that matches no service is enough to scrape metrics, as documented."""
    role = Role("metrics", (Grant("nothing", "nothing/nothing", ("read",)),))
    state = AccessState(
        {"zoe": User("zoe", "x", ("admin",))},
        {"metrics": Token("metrics", HASH, roles=("metrics",))},
        {"metrics": role},
    )
    site.access.replace(state)
    assert site.ask("/metrics", headers=bearer("metrics")).status_code == 200
    for target in (ORDERS, "/api/v1/sessions", "/api/v1/audit"):
        assert site.ask(target, headers=bearer("metrics")).status_code == 403
    site.register("a")
    assert site.ask("/api/v1/namespaces", headers=bearer("metrics")).json()["namespaces"] == []
