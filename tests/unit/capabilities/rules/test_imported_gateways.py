"""The routes of Spring Cloud Gateway and Zuul lead to the same places as entries."""

from __future__ import annotations

from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.importers import spring_cloud_gateway, zuul
from ssgovern.capabilities.rules.importers.conversion import convert
from ssgovern.capabilities.rules.language.reference import holds
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.errors import InvalidArgumentError

ROUTES = "spring.cloud.gateway.routes:\n"
REST = "- {id: rest, uri: 'lb://web', predicates: ['Path=/**']}\n"


class Imported:
    def __init__(self, *texts: str, tool: Any = spring_cloud_gateway) -> None:
        files = {str(number): each for number, each in enumerate(texts)}
        found = convert(tool.carry_over, files, "", values_in=tool.values_in)
        self.notes = "\n".join(found.notes)
        pieces = split_documents(found.text) if found.rules else ()
        self.documents = [check_text(each).document for _, each in pieces]

    def way(self, path: str, host: str = "a.test", **more: Any) -> str:
        """Return `service/path`, or the gateway's own answer."""
        rules = rules_for("gateway", self.documents, 0)
        request = request_from(path=path, ip="192.0.2.1", **more)
        found = explain_entry(rules, "gateway", host, request)
        if found.request is None:
            return found.explanation.result.split()[3].strip(":")
        return found.service + found.request.path


@pytest.mark.parametrize(
    ("pattern", "filters", "ways"),
    [
        ("/a/b/**", ["StripPrefix=2"], {"/a/b": "s/", "/a/b/c/d": "s/c/d", "/a/bc": "404"}),
        ("/a/**,/b/c/**", ["StripPrefix=1"], {"/a/x": "s/x", "/b/c/x": "s/c/x"}),
        ("/*/docs/**", ["StripPrefix=1", "PrefixPath=/v2"], {"/x/docs/y": "s/v2/docs/y"}),
        ("/u/{id}", ["SetPath=/users/{id}"], {"/u/7": "s/users/7", "/u/7/8": "404"}),
        ("/r/**", [r"RewritePath=/r/?(?<rest>.*), /$\{rest}"], {"/r": "s/", "/r/a/b": "s/a/b"}),
        ("/r/**", ["RewritePath=/r(?<rest>/?.*), /v1${rest}"], {"/r/a": "s/v1/a"}),
        ("/n/{id:[0-9]+}", [], {"/n/12": "s/n/12", "/n/12/": "s/n/12/", "/n/x": "404"}),
        ("/old/**", ["RedirectTo=301, https://b.test"], {"/old/x": "to"}),
    ],
)
def test_paths_keep_their_meaning(pattern: str, filters: list[str], ways: dict[str, str]) -> None:
    """Properties and YAML give the same entries."""
    quoted = ", ".join(f"'{each}'" for each in filters)
    as_yaml = f"{ROUTES}- {{uri: 'lb://s', predicates: ['Path={pattern}'], filters: [{quoted}]}}"
    settings = ["uri=lb://s", f"predicates[0]=Path={pattern}"]
    settings += [f"filters[{n}]={e}".replace("\\", "\\\\") for n, e in enumerate(filters)]
    prefix = "spring.cloud.gateway.server.webflux.routes[0]."
    imported = Imported(as_yaml)
    assert {path: imported.way(path) for path in ways} == ways
    assert Imported("\n".join(prefix + each for each in settings)).documents == imported.documents


@pytest.mark.parametrize(
    ("route", "named"),
    [
        ("predicates: [Path=/a/**], filters: [CheckLogin]", "CLOSED: CheckLogin"),
        ("predicates: [Path=/a/**], filters: [{name: TokenRelay}]", "CLOSED: TokenRelay"),
        ("predicates: [Path=/a/**], filters: [SetStatus=401]", "CLOSED: SetStatus"),
        ("predicates: [Path=/a/**, After=2020], filters: [CheckLogin]", "answers 503: After"),
        ("predicates: [Path=/a/**, Host=a.*], filters: [CheckLogin]", "answers 503"),
        ("predicates: ['Path=${base}/**'], filters: [CheckLogin]", "placeholder"),
        ("predicates: [Path=/a/**], filters: ['RewritePath=/a/v1/(.*),/$1', Jwt]", "RewritePath"),
        ("predicates: [Path=/a/**, RemoteAddr=10.0.0.0/8]", "other addresses get 403"),
        ("predicates: [Path=/a/**, 'RemoteAddr=${office}']", "answers 503"),
    ],
)
def test_a_guard_that_is_not_carried_over_closes_its_route(route: str, named: str) -> None:
    """Its requests reach neither its service nor a later route, even one with a host."""
    later = "- {id: host, uri: 'lb://web', predicates: [Host=a.test]}\n"
    imported = Imported(f"{ROUTES}- {{id: a, uri: 'lb://s', {route}}}\n{later}{REST}")
    assert named in imported.notes
    assert {imported.way("/a/1", host) for host in ("a.test", "b.test")} <= {"403", "503"}


@pytest.mark.parametrize(
    "more",
    [
        "spring.cloud.gateway.default-filters: [Auth]",
        "security.ignore.whites: [/login]",
        "sa-token: {token-name: a}",
        "spring.config.activate.on-profile: prod\nspring.security.user.name: a",
        "spring.profiles: prod\nspring.cloud.gateway.defaultFilters: [Auth]",
    ],
)
def test_signs_of_a_log_in_close_every_route(more: str) -> None:
    """Most gateways check tokens in a global filter, which their routes do not name."""
    assert Imported(ROUTES + REST).way("/a") == "web/a"
    imported = Imported(f"{ROUTES}{REST}---\n{more}")
    assert (imported.way("/a"), "CLOSED" in imported.notes) == ("403", True)


def test_conditions_headers_cors_retries_and_limits() -> None:
    """Routes are tried by `order`, and what is left out is named."""
    imported = Imported("""
spring.cloud.gateway:
  discovery.locator.enabled: true
  httpclient: {response-timeout: 5s, pool: {type: fixed}}
  globalcors.cors-configurations:
    '[/**]': {allowedOrigins: "https://a.test", allowedMethods: [PUT], allowCredentials: true}
  routes:
  - {id: rest, uri: '${WEB:http://web:8080}', order: 9}
  - {id: half, uri: 'lb://s', predicates: ['Weight=g, 5']}
  - id: a
    uri: lb:ws://s
    predicates:
    - Method=PUT,POST
    - 'Header=X-Id, \\d{1,3}'
    - {name: Query, args: {_genkey_0: v}}
    - Host=**.b.test
    filters:
    - AddRequestHeader=X-From, edge
    - RemoveResponseHeader=Server
    - {name: Retry, args: {retries: 2, statuses: BAD_GATEWAY, backoff: {factor: 2}}}
    - name: RequestRateLimiter
      args: {redis-rate-limiter.replenishRate: 10, key-resolver: "#{@ipKeyResolver}"}
""")
    sent = {"method": "PUT", "headers": {"x-id": "12"}}
    assert imported.way("/a?v", "x.b.test", **sent) == "s/a"
    assert imported.way("/a", "x.b.test", **sent) == imported.way("/a?v", **sent) == "web/a"
    [entry] = [e for e in rules_for("gateway", imported.documents, 0).entries if e.hosts]
    assert (entry.request_headers.add, entry.cors.credentials) == ((("x-from", "edge"),), True)
    callee = rules_for("s", imported.documents, 0)
    [call], [limit] = callee.calls, callee.limits
    assert (call.match.caller, call.attempt_timeout_s, call.retry.attempts) == (("gateway",), 5, 3)
    assert (limit.at, limit.by, limit.rate, limit.shared) == ("gateway", ("ip",), (10, 1), True)
    for word in (
        "discovery.locator",
        "httpclient.pool",
        "Weight",
        "backoff",
        "web:8080",
        "default",
    ):
        assert word in imported.notes


def test_a_time_out_holds_only_for_the_routes_that_had_it() -> None:
    """One route's time-out once cut the exports of another route to the same service."""
    imported = Imported("""
spring.cloud.gateway:
  httpclient.response-timeout: 1s
  routes:
  - {id: 导出, uri: "lb://s", predicates: [Path=/export/**], metadata: {response-timeout: -1}}
  - {id: 慢, uri: "lb://s", predicates: [Host=a.test, Path=/a], metadata: {response-timeout: 9000}}
  - {id: rest, uri: "lb://s", predicates: ["Path=/b/{x},/c/{x}"], filters: ["SetPath=/{x}/y"]}
""")
    own, calls = rules_for("gateway", imported.documents, 0), rules_for("s", imported.documents, 0)
    for path, wanted in (("/export/1", []), ("/a", [9]), ("/b/1", [1]), ("/c/1", [1])):
        seen = explain_entry(own, "gateway", "a.test", request_from(path=path)).request
        assert [e.attempt_timeout_s for e in calls.calls if holds(e.match, seen)] == wanted, path


def test_the_server_of_a_url_gets_its_own_name() -> None:
    """Its virtual hosts depend on that. Eureka's names in capitals lead to their services."""
    spring = Imported(f"""{ROUTES}
- {{id: a, uri: "http://files:81", predicates: [Path=/a]}}
- {{id: b, uri: "http://files:81", predicates: [Path=/b], filters: [PreserveHostHeader]}}
- {{id: c, uri: "http://files", predicates: [Path=/c], filters: [SetRequestHostHeader=c.test]}}
- {{id: d, uri: "lb://ORDER-SERVICE"}}""")
    text = "zuul.routes.a.url=http://files:81\nribbon.MaxAutoRetries=2\n"
    plain, kept = (Imported(text + e, tool=zuul) for e in ("", "zuul.add-host-header=true"))
    hosts = [
        dict(entry.request_headers.set).get("host")
        for each in (spring, plain, kept)
        for entry in rules_for("gateway", each.documents, 0).entries
    ]
    assert hosts == ["files:81", None, "c.test", None, "files:81", None]
    assert (spring.way("/d"), "MaxAutoRetries" in plain.notes) == ("order-service/d", True)


def test_zuul_strips_prefixes_and_hides_what_it_ignored() -> None:
    """A later file overrides an earlier one, and sensitive headers stay removed."""
    imported = Imported(
        """
zuul:
  prefix: /api
  ignored-patterns: /**/admin/**
  routes:
    web: /**
    users: /people/**
    orders: {path: /orders/**, serviceId: shop, stripPrefix: true, sensitiveHeaders: }
    legacy: {path: /old/**, url: "http://localhost:9000/base"}
""",
        "zuul.routes.orders.strip-prefix=false\nshop.ribbon.ReadTimeout=1500",
        tool=zuul,
    )
    ways = {
        "/api/people/1": "users/1",
        "/api/orders/1": "shop/orders/1",
        "/api/old/1": "legacy/base/1",
        "/api/else": "web/else",
        "/api/people/admin/1": "404",
        "/api/admin": "404",
        "/people/1": "404",
    }
    assert {path: imported.way(path) for path in ways} == ways
    entries = rules_for("gateway", imported.documents, 0).entries
    removed = {each.forward: each.request_headers.remove for each in entries}
    assert (removed["users"], removed["shop"]) == (("cookie", "set-cookie", "authorization"), ())
    assert rules_for("shop", imported.documents, 0).calls[0].attempt_timeout_s == 1.5
    assert "without a route" in imported.notes


@pytest.mark.parametrize("tool", [spring_cloud_gateway, zuul])
@pytest.mark.parametrize("text", ["", "server.port=1", "just words", "a: [", "a: &a [*a]"])
def test_a_file_without_routes_is_an_error(tool: Any, text: str) -> None:
    """It does not pass for an empty gateway."""
    with pytest.raises(InvalidArgumentError):
        Imported(text, tool=tool)
