"""Access control over HTTP: who is let in by header or cookie, and what each operation takes."""

from __future__ import annotations

import re
from html import unescape
from urllib.parse import urlencode

import pytest
from guarded import BODY, HASH, ORDERS, ROLES, SECRET, Guarded, PlainPasswords, bearer
from web import Site

from ssgovern import limits
from ssgovern.api.http.console.console import Console
from ssgovern.api.http.operation import Operation
from ssgovern.api.http.operations import OPERATIONS
from ssgovern.api.http.port.app import HttpApp
from ssgovern.api.http.port.attempts import Attempts
from ssgovern.api.http.port.auth import Gate
from ssgovern.controller.access import AccessState, Grant, Role, Token, User
from ssgovern.errors import ErrorCode, TooManyAttemptsError
from ssgovern.model import Reach, ServiceKey, shard_of
from ssgovern.service.access import Access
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


# --- who is let in ------------------------------------------------------------------------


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
def test_who_shows_nothing_that_is_known_is_refused(headers: dict[str, str], site: Guarded) -> None:
    """Anonymous, tampered, made up: 401, and how to be known, for every operation."""
    for operation in OPERATIONS:
        answer = site.ask(path_of(operation), operation.method, headers=headers)
        assert answer.status_code == 401, operation.id
        assert answer.json()["code"] == ErrorCode.UNAUTHENTICATED
        assert answer.headers["www-authenticate"] == "Bearer"


def test_health_is_for_everybody_and_metrics_are_not(site: Guarded) -> None:
    """A supervisor needs no token; what counts things takes the right to read."""
    assert site.ask("/healthz/live").status_code == 200
    assert site.ask("/healthz/ready").status_code == 200
    assert site.ask("/metrics").status_code == 401
    assert site.ask("/metrics", headers=bearer("reader")).status_code == 200


@pytest.mark.parametrize("role", ROLES)
def test_each_operation_takes_its_right(role: str, site: Guarded) -> None:
    """For each operation and each role: 403 exactly if the role has not what the table says."""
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
def test_each_operation_tells_of_what_may_be_read(where: str, site: Guarded) -> None:
    """For each operation and a role with all rights but for some services only: 403 exactly if it
    is about another service, or the cluster itself; and no trace of others in any answer, from
    wherever it comes."""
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
        assert [each.get("service", each.get("name", each)) for each in found] == told
        assert answer.get("next_page_token") is None


def test_every_operation_that_changes_takes_more_than_reading() -> None:
    """An operation that is added with a method that changes cannot be left open to readers."""
    for operation in OPERATIONS:
        if operation.method != "GET":
            assert operation.action != "read", operation.id


def test_a_right_is_for_its_services(site: Guarded) -> None:
    """Another service, group or namespace is refused, and the error says what is missing."""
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


def test_what_is_asked_of_a_service_takes_a_right_to_it(site: Guarded) -> None:
    """Wherever its name is said; what tells of many, and how the cluster is, takes any right to
    read, and events are asked of nodes for the services that it is for."""
    events = "/api/v1/events?namespace=prod&group=default"
    for target, status in (
        (f"{events}&service=shop-cart", 200),
        (f"{events}&service=orders", 403),
        (events, 200),
        ("/api/v1/events?cluster=true", 200),
        ("/api/v1/cluster", 200),
        ("/api/v1/sessions", 403),
    ):
        site.gateway.reach = None
        assert site.ask(target, headers=bearer("shop")).status_code == status, target
        if "events" in target and status == 200:
            assert site.gateway.reach == Reach([ServiceKey("prod", "default", "shop-*")])
    site.ask(events, headers=bearer("reader"))
    assert site.gateway.reach is None


def test_rights_that_are_taken_are_gone_with_the_next_request(site: Guarded) -> None:
    """A token that is revoked ends at once, also what has been logged in."""
    cookie = {"cookie": site.cookie()}
    assert site.ask(ORDERS, headers=cookie).status_code == 200
    site.access.replace(AccessState({"zoe": User("zoe", "x", ("admin",))}))
    assert site.ask(ORDERS, headers=cookie).status_code == 401
    assert site.ask(ORDERS, headers=bearer("reader")).status_code == 401


# --- logging in ---------------------------------------------------------------------------


def test_who_logs_in_reads_by_the_cookie_alone(site: Guarded) -> None:
    """The cookie is out of reach of scripts and other sites, and is good for reading."""
    answer = site.log_in()
    assert (answer.status_code, answer.headers["location"]) == (303, "/")
    said = answer.headers["set-cookie"]
    assert "HttpOnly" in said
    assert "SameSite=Strict" in said
    assert "Secure" not in said
    cookie = said.partition(";")[0]
    assert site.ask(ORDERS, headers={"cookie": cookie}).status_code == 200
    assert site.ask(ORDERS, headers={"cookie": f"a=b; {cookie}; c=d"}).status_code == 200


def test_over_tls_the_cookie_stays_there() -> None:
    """A port with TLS gives a cookie that is never sent without, nor set by other hosts."""
    said = Guarded(secure=True).log_in().headers["set-cookie"]
    assert said.startswith("__Host-")
    assert "; Secure" in said


def test_a_cookie_changes_nothing_without_its_token(site: Guarded) -> None:
    """Another site's form has the cookie sent, and not what the page was given."""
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
    """Also after a wrong password; with names that hold anything."""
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
def test_nobody_is_sent_elsewhere(target: str, site: Guarded) -> None:
    """Whatever is named as the page to go on with, a log-in leads to one of this node."""
    site.front = HttpApp(site, pages=Console(site, lambda: 0, site.gate), gate=site.gate)
    said = {"user": "ann", "password": "correct horse"}
    address = f"/login?{urlencode({'next': target})}"
    location = site.ask(address, "POST", content=urlencode(said).encode()).headers["location"]
    assert location in ("/", "/%2F%2Fevil.example/")
    assert (
        site.ask(address + "&a" * 9, "POST", content=urlencode(said).encode()).headers["location"]
        == "/"
    )


def test_who_logs_out_is_out(site: Guarded) -> None:
    """The cookie is good for nothing then, wherever it was copied to."""
    cookie = {"cookie": site.cookie()}
    assert site.ask("/logout", "POST", headers=cookie).status_code == 403
    csrf = {"x-csrf-token": site.gate.csrf(cookie)}
    answer = site.ask("/logout", "POST", headers={**cookie, **csrf})
    assert answer.status_code == 204
    assert "content-length" not in answer.headers
    assert "Max-Age=0" in answer.headers["set-cookie"]
    assert site.ask(ORDERS, headers=cookie).status_code == 401


def test_a_login_ends_by_itself(site: Guarded) -> None:
    """After its time the cookie is nobody's."""
    cookie = {"cookie": site.cookie()}
    site.now_ms += limits.HTTP_LOGIN_MS
    assert site.ask(ORDERS, headers=cookie).status_code == 401


@pytest.mark.parametrize(
    ("user", "password"),
    [("ann", "wrong"), ("nobody", "correct horse"), ("bob", ""), ("", ""), ("ann", "")],
)
def test_wrong_names_and_passwords_are_told_alike(user: str, password: str, site: Guarded) -> None:
    """The answer is the same, and a password is compared in each case: it takes as long."""
    answer = site.log_in(user, password)
    assert answer.status_code == 401
    assert answer.json()["detail"] == "name or password is wrong"
    assert "set-cookie" not in answer.headers
    assert site.passwords.asked == 1


def test_a_node_that_may_not_know_everybody_yet_calls_no_password_wrong(site: Guarded) -> None:
    """Right after a restart of the cluster nobody is known: that is not the user's fault."""
    site.access.is_behind = lambda: True
    answer = site.log_in("new", "correct horse")
    assert answer.status_code == 503
    assert answer.json()["code"] == ErrorCode.UNAVAILABLE
    assert site.log_in().status_code == 303


def test_a_change_at_a_node_that_may_not_know_everybody_yet_is_asked_for_later(
    site: Guarded,
) -> None:
    """Also what is written down of it asks who it was, and is not told either."""
    site.access.is_behind = lambda: True
    stranger = {"authorization": f"Bearer ssg_nosuch_{SECRET}"}
    answer = site.ask(f"{ORDERS}/instances/a", "DELETE", headers=stranger)
    assert answer.status_code == 503
    assert answer.json()["code"] == ErrorCode.UNAVAILABLE


@pytest.mark.parametrize("other", ['seen={"a":1}', "note=a b", "x[0]=1", "name=é", "=", ""])
def test_cookies_of_others_on_the_same_host_do_not_log_out(other: str, site: Guarded) -> None:
    """Browsers send them, too, whatever port they are of, and they may hold anything."""
    for cookie in (f"{other}; {site.cookie()}", f"{site.cookie()}; {other}"):
        assert site.ask(ORDERS, headers={"cookie": cookie.encode()}).status_code == 200


def test_guessing_is_slowed_down(site: Guarded) -> None:
    """After a few failures nothing is even compared for a while, not the right password either."""
    for _ in range(limits.HTTP_LOGIN_FAILURES_MAX):
        assert site.log_in("ann", "wrong").status_code == 401
    asked = site.passwords.asked
    answer = site.log_in()
    assert answer.status_code == 429
    assert int(answer.json()["fields"]["retry_after_s"]) >= 1
    assert site.passwords.asked == asked
    site.now_ms += limits.HTTP_LOGIN_PAUSE_MS_MAX
    assert site.log_in().status_code == 303


def test_who_guesses_keeps_no_others_out(site: Guarded) -> None:
    """Behind a load balancer all come from one address: under another name, and under any in a
    browser that is known, one gets in; the address is slowed down only when many have failed."""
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


def test_many_people_who_mistype_are_no_guesser() -> None:
    """Somebody always does: of an address with many people behind it, what is long ago is over."""
    attempts = Attempts()
    pause_ms = 2 * limits.HTTP_LOGIN_FAILURES_MS // limits.HTTP_LOGIN_FAILURES_WIDE_MAX
    for number in range(10 * limits.HTTP_LOGIN_FAILURES_WIDE_MAX):
        attempts.begin(f"user-{number}", "10.0.0.1", number * pause_ms)


def test_who_gets_in_does_not_count_as_failed() -> None:
    """However many log in from one address."""
    attempts = Attempts()
    for number in range(2 * limits.HTTP_LOGIN_FAILURES_WIDE_MAX):
        attempts.was_right(attempts.begin(f"user-{number}", "10.0.0.1", 0))
    assert len(attempts) == 0


def test_one_user_logs_nobody_else_out(site: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    """Who logs in more often than one may ends the oldest log-ins of their own."""
    monkeypatch.setattr(limits, "HTTP_LOGINS_PER_USER_MAX", 3)
    users = (User("ann", "correct horse", ("admin",)), User("bob", "battery staple", ("reader",)))
    site.access.replace(AccessState({user.name: user for user in users}))
    bob = site.log_in("bob", "battery staple").headers["set-cookie"].partition(";")[0]
    anns = [site.cookie() for _ in range(5)]
    there = [site.ask("/api/v1/status", headers={"cookie": each}).status_code for each in anns]
    assert there == [401, 401, 200, 200, 200]
    assert site.ask("/api/v1/status", headers={"cookie": bob}).status_code == 200


def test_failures_are_counted_for_a_bounded_number() -> None:
    """However many names are tried, memory is not what they take; the pause has an end."""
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
    """What is longer than a name and a password is refused before it is kept."""
    answer = site.log_in("ann", "x" * limits.HTTP_LOGIN_BYTES_MAX)
    assert answer.status_code == 400
    assert site.passwords.asked == 0


def test_the_page_of_the_login_runs_no_script(site: Guarded) -> None:
    """What somebody typed is shown as text, under a policy that allows no script at all."""
    page = site.ask("/login")
    assert "script-src" not in page.headers["content-security-policy"]
    assert "default-src 'none'" in page.headers["content-security-policy"]
    for _ in range(2):
        answer = site.ask(
            "/login", "POST", headers={"accept": "text/html"}, content=b"user=<script>&password=x"
        )
        assert answer.status_code == 401
        assert "<script>" not in answer.text


def test_nothing_is_asked_where_access_is_not_controlled() -> None:
    """On loopback, with nobody set up, a gate lets everybody through."""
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


def test_changes_and_refusals_are_written_down(site: Guarded) -> None:
    """What is changed and who is refused is in the audit, with who it was and without secrets;
    what is read is not."""
    site.ask(ORDERS, headers=bearer("reader"))
    site.ask(f"{ORDERS}/instances/a", "PATCH", headers={**bearer("operator"), **BODY}, json={})
    site.ask(f"{ORDERS}/instances/a", "PATCH", headers={**bearer("reader"), **BODY}, json={})
    site.ask(ORDERS)
    site.log_in("ann", "not this one")
    page = site.audit.page(native_pb2.AuditRequest())
    seen = [(each.who, each.action, each.outcome) for each in reversed(page.entries)]
    assert seen == [
        ("token operator", "patch", "invalid_argument"),
        ("token reader", "patch", "permission_denied"),
        ("anybody", "get", "unauthenticated"),
        ("anybody", "post", "unauthenticated"),
    ]
    said = page.SerializeToString()
    assert SECRET.encode() not in said
    assert b"not this one" not in said


def test_a_token_for_metrics_reads_no_service(site: Guarded) -> None:
    """What the document says of Prometheus: a role for nothing that is there is enough."""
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
