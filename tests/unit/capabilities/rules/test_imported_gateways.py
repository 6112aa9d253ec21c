"""The routes of Spring Cloud Gateway and Zuul lead to the same places as entries."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.importers import spring_cloud_gateway, zuul
from ssgovern.capabilities.rules.importers.conversion import convert
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.reference import holds

ROUTES = "spring.cloud.gateway.routes:\n"
REST = "- {id: rest, uri: 'lb://web', predicates: ['Path=/**']}\n"


class Imported:
    def __init__(self, *texts: str, tool: Any = spring_cloud_gateway, **options: Any) -> None:
        files = {str(number): text for number, text in enumerate(texts)}
        options = {"is_public": True} | options
        found = convert(partial(tool.carry_over, **options), files, "", values_in=tool.values_in)
        self.notes = "\n".join(found.notes)
        pieces = split_documents(found.text) if found.rules else ()
        self.documents = [check_text(document_text).document for _, document_text in pieces]
        self.entries = rules_for("gateway", self.documents, 0).entries

    def way(self, path: str, host: str = "a.test", **more: Any) -> str:
        """Return `service/path`, a URL, or the gateway's own answer."""
        rules = rules_for("gateway", self.documents, 0)
        request = request_from(path=path, ip="192.0.2.1", **more)
        found = explain_entry(rules, "gateway", host, request)
        if found.explanation.result.startswith("the gateway forwards to "):
            return found.explanation.result.split()[4]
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
        ("/a,false", [], {"/a": "s/a", "/a/": "404"}),
        ("/a/*", ["StripPrefix=1"], {"/a/": "s/", "/a/x/": "s/x/", "/a/x/y": "404"}),
        ("/a*,/b/*.js", [], {"/a": "s/a", "/ab": "s/ab", "/b/.js": "s/b/.js", "/a/b": "404"}),
        ("/a/**", ["StripPrefix=3"], {"/a/b": "s/", "/a/b/c/": "s/", "/a/b/c/d/e": "s/d/e"}),
        ("/n/{id:[0-9]+}/**", ["StripPrefix=1"], {"/n/1/x": "s/1/x", "/n/x/x": "404"}),
        ("/a/{*rest}", ["SetPath=/b{rest}"], {"/a": "s/b", "/a/x/y": "s/b/x/y"}),
        ("/a/**", ["PrefixPath=/x", "PrefixPath=/y"], {"/a/1": "s/x/a/1"}),
        ("/订单/**", ["StripPrefix=1"], {"/%E8%AE%A2%E5%8D%95/1": "s/1"}),
        ("/r/**", ["RewritePath=/r/(?<s>.*), /${s}"], {"/r": "s/r", "/r/": "s/", "/r/a": "s/a"}),
        ("/r/**", ["RewritePath=/r/(.+), /z/$1"], {"/r/": "s/r/", "/r/a": "s/z/a"}),
        ("/r/**", ["RewritePath=/r/([^/]+)/(.*), /$2/$1"], {"/r/a": "s/r/a", "/r/a/b": "s/b/a"}),
        (
            "/r/**",
            ["RewritePath=/r/v3/docs, /docs"],
            {"/r/v3/docs": "s/docs", "/r/v3/docs.yaml": "s/docs.yaml", "/r/v3": "s/r/v3"},
        ),
        (
            "/r/**",
            ["StripPrefix=1", "RewritePath=^/old/(.*), /new/$1"],
            {"/r/old/1": "s/new/1", "/r/old": "s/old", "/r/x/old/1": "s/x/old/1"},
        ),
        ("/t/{x}", ["RewritePath=/t/old$, /new"], {"/t/old": "s/new", "/t/x": "s/t/x"}),
    ],
)
def test_paths_keep_their_meaning(pattern: str, filters: list[str], ways: dict[str, str]) -> None:
    """Properties and YAML give the same entries."""
    quoted = ", ".join(f"'{definition}'" for definition in filters)
    as_yaml = f"{ROUTES}- {{uri: 'lb://s', predicates: ['Path={pattern}'], filters: [{quoted}]}}"
    settings = ["uri=lb://s", f"predicates[0]=Path={pattern}"]
    settings += [f"filters[{n}]={text}".replace("\\", "\\\\") for n, text in enumerate(filters)]
    prefix = "spring.cloud.gateway.server.webflux.routes[0]."
    imported = Imported(as_yaml)
    assert {path: imported.way(path) for path in ways} == ways
    assert (
        Imported("\n".join(prefix + setting for setting in settings)).documents
        == imported.documents
    )


@pytest.mark.parametrize(
    ("route", "named"),
    [
        ("predicates: [Path=/a/**], filters: [CheckLogin]", "CLOSED: CheckLogin"),
        ("predicates: [Path=/a/**], filters: [{name: TokenRelay}]", "CLOSED: TokenRelay"),
        ("predicates: [Path=/a/**], filters: [SetStatus=401]", "CLOSED: SetStatus"),
        ("predicates: [Path=/a/**, After=soon], filters: [CheckLogin]", "answers 503: After"),
        ("predicates: [Path=/a/**, Host=a.*], filters: [CheckLogin]", "CLOSED"),
        ("predicates: ['Path=${base}/**'], filters: [CheckLogin]", "placeholder"),
        ("predicates: [Path=/a/**], filters: ['RewritePath=/a/(.*)/v1,/$1', Jwt]", "RewritePath"),
        ("predicates: [Path=/a/**, RemoteAddr=10.0.0.0/8]", "other addresses get 403"),
        ("predicates: [Path=/a/**, 'RemoteAddr=${office}']", "answers 503"),
    ],
)
def test_a_guard_that_is_not_carried_over_closes_its_route(route: str, named: str) -> None:
    """Its requests reach neither its service nor a later route, even one with a host."""
    later = "- {id: host, uri: 'lb://web', predicates: [Host=a.test]}\n"
    imported = Imported(f"{ROUTES}- {{id: a, uri: 'lb://s', {route}}}\n{later}{REST}")
    assert named in imported.notes
    assert {imported.way("/a/1", host) for host in ("a.test", "a.other")} <= {"403", "503"}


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
  - {id: half, uri: 'lb://s', predicates: [ReadBody=x]}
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
    assert (
        imported.way("/a", "x.b.test", **sent)
        == imported.way("/a?v", **sent)
        == "http://web:8080/a"
    )
    [entry] = [rule for rule in rules_for("gateway", imported.documents, 0).entries if rule.hosts]
    assert (entry.request_headers.add, entry.cors.credentials) == ((("x-from", "edge"),), True)
    callee = rules_for("s", imported.documents, 0)
    [call], [limit] = callee.calls, callee.limits
    assert (call.match.caller, call.attempt_timeout_s, call.retry.attempts) == (("gateway",), 5, 3)
    assert (limit.at, limit.by, limit.rate, limit.shared) == ("gateway", ("ip",), (10, 1), True)
    for word in (
        "discovery.locator",
        "httpclient.pool",
        "ReadBody",
        "backoff",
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
        assert [
            call.attempt_timeout_s for call in calls.calls if holds(call.match, seen)
        ] == wanted, path


def test_a_time_out_is_not_doubled_by_a_retry() -> None:
    """A route without `Retry` repeats only a request that no instance has received."""
    imported = Imported(f"""{ROUTES}
- {{uri: "lb://s", predicates: [Path=/a], metadata: {{response-timeout: 3s}}}}
- {{uri: "lb://t", predicates: [Path=/b], filters: ["Retry=2,NOT_FOUND,PUT,10ms,50ms,2,false"]}}
- {{uri: "https://u.test/ignored", predicates: [Path=/c]}}
spring.cloud.gateway.httpclient.response-timeout: PT1M30S""")
    [plain], [retried] = (rules_for(service, imported.documents, 0).calls for service in "st")
    assert (plain.attempt_timeout_s, {*plain.retry.on}) == (90, {"connect", "refused"})
    assert (retried.attempt_timeout_s, retried.retry.attempts) == (90, 3)
    assert (imported.way("/c"), imported.entries[2].timeout_s) == ("https://u.test/c", 90)
    assert "its own time-out is ignored" in imported.notes


def test_the_server_of_a_url_gets_its_own_name() -> None:
    """A URL becomes a service only for retries, or to keep the client's `Host`."""
    spring = Imported(f"""{ROUTES}
- {{id: a, uri: "http://files:81", predicates: [Path=/a], filters: [Retry=1]}}
- {{id: b, uri: "http://files:81", predicates: [Path=/b], filters: [PreserveHostHeader]}}
- {{id: c, uri: "ws://files", predicates: [Path=/c], filters: [SetRequestHostHeader=c.test]}}
- {{id: d, uri: "lb://ORDER-SERVICE:8080"}}""")
    text = "zuul.routes.a.url=http://files:81\n"
    plain, kept = (
        Imported(text + setting, tool=zuul) for setting in ("", "zuul.add-host-header=true")
    )
    assert [
        (entry.target, dict(entry.request_headers.set).get("host"))
        for entry in (*spring.entries, *plain.entries, *kept.entries)
    ] == [
        ("files", "files:81"),
        ("files", None),
        ("http://files", "c.test"),
        ("order-service", None),
        ("http://files:81", None),
        ("files", None),
    ]


def test_a_scheme_of_ones_own_needs_the_option() -> None:
    """The note names the option."""
    text = ROUTES + "- {uri: 'grayLb://s'}"
    assert "--lb-scheme grayLb" in Imported(text).notes
    assert Imported(text, schemes=["graylb"]).way("/a") == "s/a"


def test_filters_act_in_springs_order() -> None:
    """Default filters alternate with a route's own, and a response passes them backwards."""
    imported = Imported("""
spring.cloud.gateway:
  default-filters: ["SetResponseHeader=X-R,first", PrefixPath=/v1]
  routes:
  - uri: lb://s
    predicates: [Path=/a/**]
    filters: [StripPrefix=1, "SetResponseHeader=X-R,second", "AddRequestHeader=X-A,a,b"]
""")
    entry = imported.entries[-1]
    assert (imported.way("/a/x"), entry.response_headers.set) == ("s/v1/x", (("x-r", "first"),))
    assert (entry.request_headers.add, "'b'" in imported.notes) == ((("x-a", "a"),), True)


def test_routes_with_hosts_keep_their_order() -> None:
    """`*` stands for one label, and `**` for any number."""
    routes = ["Host=a.test", "Path=/first", "Host=*.b.test", "Host=**.b.test", "Host=api.**"]
    lines = (f"- {{uri: 'lb://s{n}', predicates: ['{route}']}}\n" for n, route in enumerate(routes))
    imported = Imported(ROUTES + "".join(lines))
    hosts = {"a.test": "s0", "x.b.test": "s2", "x.y.b.test": "s3", "b.test": "s3", "api.c": "s4"}
    assert {host: imported.way("/", host).rstrip("/") for host in hosts} == hosts
    assert [imported.way("/first", host) for host in ("a.test", "x.b.test")] == [
        "s0/first",
        "s1/first",
    ]


def test_a_group_of_weights_becomes_one_entry() -> None:
    """Routes that differ in more than their target cannot share it."""
    text = f"""{ROUTES}
- {{uri: "lb://a", predicates: [Path=/a, "Weight=g, 8"]}}
- {{uri: "lb://b", predicates: [{{name: Weight, args: {{group: g, weight: 2}}}}, Path=/a]}}
- {{uri: "lb://c", predicates: [Path=/a, "Weight=g, 0"]}}
"""
    [entry] = Imported(text).entries
    assert [(side.forward, side.weight) for side in entry.sides] == [("a", 8), ("b", 2)]
    mixed = Imported(text + "- {uri: 'lb://d', predicates: [Path=/d, 'Weight=g, 1']}")
    assert (mixed.entries, "differ in more than" in mixed.notes) == ((), True)


def test_sizes_times_parameters_and_locations() -> None:
    """Only `RewriteLocationResponseHeader` makes an entry rewrite responses."""
    imported = Imported(f"""{ROUTES}
- uri: lb://a
  predicates: [Path=/a/**, "Between=1484959367789, 2099-01-01T08:00:00+08:00[Asia/Shanghai]"]
  filters: [StripPrefix=1, RewriteLocationResponseHeader,
    {{name: RequestSize, args: {{maxSize: 2KB}}}}]
- {{uri: "lb://b", predicates: ["Path=/b/{{id}},false"], filters: ["AddRequestParameter=n,{{id}}"]}}
- {{uri: "lb://c", predicates: ["After=2099-01-01T00:00:00Z"]}}
""")
    first, second = imported.entries
    assert (first.body_bytes_max, first.until_s, first.rewrites_back) == (2048, 4070908800, True)
    assert (second.rewrite_query, second.rewrites_back) == ("n={id}", False)
    assert "cannot begin later" in imported.notes


def test_settings_outside_the_routes_count() -> None:
    """They fill placeholders, choose profiles, and move every path."""
    imported = Imported("""
app: {name: mine}
spring.profiles.active: ${PROFILE:prod}
spring.webflux.base-path: /gw/
spring.cloud.gateway.globalcors.cors-configurations: {"[/a/**]": {allowed-origins: "*"}}
---
spring.config.activate.on-profile: prod
app.prefix: /a
spring.cloud.gateway.routes:
- {uri: "lb://${app.name:other}", predicates: ["Path=${app.prefix}/**"]}
- {uri: "lb://s", predicates: [Path=/b], filters: ["SetRequestHeader=X-Key,${api-key}"]}
- {uri: "lb://web"}
""")
    ways = {"/gw/a/1": "mine/gw/a/1", "/gw/c": "web/gw/c", "/a/1": "404"}
    assert {path: imported.way(path) for path in ways} == ways
    assert [bool(entry.cors) for entry in imported.entries] == [True, False]
    assert "SetRequestHeader: it has a placeholder" in imported.notes


def test_zuul_has_its_context_path_and_the_shortest_time_out() -> None:
    """Of two routes for one path, the later counts. Cookies that pass keep their paths."""
    imported = Imported(
        """
server.servlet.context-path: /gw
ribbon: {ReadTimeout: 3000, MaxAutoRetries: 2}
hystrix.command.b.execution.isolation.thread.timeoutInMilliseconds: 800
zuul:
  host.socket-timeout-millis: 7000
  routes:
    lost: /a/**
    a: /a/**
    b: {path: /b/**, sensitiveHeaders: }
    c: {path: /c, url: "http://c.test"}
    d: /item*/**
""",
        tool=zuul,
    )
    ways = {"/gw/a/1": "a/1", "/gw/c": "http://c.test/c", "/gw/c/": "404", "/a/1": "404"}
    assert {path: imported.way(path) for path in ways} == ways
    calls = [rules_for(service, imported.documents, 0).calls[0] for service in "ab"]
    assert [call.attempt_timeout_s for call in calls] == [3, 0.8]
    assert [(entry.rewrites_back, entry.timeout_s or 0) for entry in imported.entries] == [
        (True, 0),
        (False, 0),
        (True, 7),
    ]
    assert ("MaxAutoRetries" in imported.notes, "route d: left out" in imported.notes) == (
        True,
        True,
    )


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
        "/api/old/1": "http://localhost:9000/base/1",
        "/api/else": "web/else",
        "/api/people/admin/1": "404",
        "/api/admin": "404",
        "/people/1": "404",
    }
    assert {path: imported.way(path) for path in ways} == ways
    entries = rules_for("gateway", imported.documents, 0).entries
    removed = {entry.forward: entry.request_headers.remove for entry in entries}
    assert (removed["users"], removed["shop"]) == (("cookie", "set-cookie", "authorization"), ())
    assert rules_for("shop", imported.documents, 0).calls[0].attempt_timeout_s == 1.5
    assert "without a route" in imported.notes


@pytest.mark.parametrize("tool", [spring_cloud_gateway, zuul])
@pytest.mark.parametrize("text", ["", "server.port=1", "just words", "a: [", "a: &a [*a]"])
def test_a_file_without_routes_is_an_error(tool: Any, text: str) -> None:
    """It does not pass for an empty gateway."""
    with pytest.raises(InvalidArgumentError):
        Imported(text, tool=tool)


@pytest.mark.parametrize(
    ("tool", "settings"),
    [
        (
            spring_cloud_gateway,
            "spring.cloud.gateway.routes: [{id: a, uri: 'lb://a', predicates: [Path=/a/**]}]",
        ),
        (zuul, "zuul.routes.a: /a/**"),
    ],
)
def test_routes_are_closed_until_the_user_rules_out_a_login_filter(tool, settings) -> None:
    """A gateway that checks logins only in its Java code must not become public."""
    closed = Imported(settings, tool=tool, is_public=False)
    assert "403" in closed.way("/a/b")
    assert "--no-login-filter" in closed.notes
    assert Imported(settings, tool=tool, is_public=True).way("/a/b").startswith("a/")
