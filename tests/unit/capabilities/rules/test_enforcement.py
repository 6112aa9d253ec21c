"""The status of a rule, computed from evidence about a service's processes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence
from ssgovern.capabilities.rules.enforcement.status import RuleStatus, Shortfall
from ssgovern.capabilities.rules.enforcement.verdicts import process_statuses, sentinel_items
from ssgovern.capabilities.rules.enforcement.wording import CAUSES
from ssgovern.model import Instance
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.enforcers.reports import reported_by, reported_by_poller
from ssgovern.sdk.rules.enforcers.sdk import KNOWN_FEATURES
from ssgovern.sdk.rules.enforcers.starter import DUBBO_LANES
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.model import RuleSet

A, B = Instance("a", "10.0.0.1", 80), Instance("b", "10.0.0.2", 80)
SPRING = {"preserved.register.source": "SPRING_CLOUD"}
KINDS = ("lane", "switch", "route", "call")
UNTIMED = "no-timeouts:RestTemplate/RestClient"
PATH_LIMIT = "limit", "{match: {path: /orders}, rate: 2/s}"


def client(name: str, host: str = "10.0.0.1", **fields: Any) -> Subscriber:
    address = host if fields.get("port") else f"{host}:50000"
    return Subscriber(
        name + host, name, address, 1, True, None, fields.pop("behind_s", 0), **fields
    )


def sdk(name: str, host: str = "10.0.0.1", *stated: str, **fields: Any) -> Subscriber:
    return client(name, host, features=("is:sdk", *KNOWN_FEATURES), roles=stated, **fields)


def guard(host: str, port: int, name: str = "orders") -> Subscriber:
    return sdk(name, host, roles.serving_at("orders", "", port))


def reader(host: str = "10.0.0.1", **fields: Any) -> Subscriber:
    return client("orders (Nacos)", host, port="nacos", **fields)


def status(kind: str, rule: str, **fields: Any) -> RuleStatus:
    """Judge a rule of `orders`. `callers` follow its rules and its instances."""
    document = check_text(f"{{kind: {kind}, service: orders, rules: [{rule}]}}").document
    callers, readers = fields.pop("callers", []), fields.pop("readers", {})
    fields = {"instances": [A], "followers": callers, "subscribers": callers} | fields
    fields.setdefault("resources", {"orders": {"/orders": 0}})
    reports = {document.title: {follower.session_id: follower for follower in fields["followers"]}}
    evidence = ServiceEvidence(
        service="orders", rules=RuleSet.of([document], 0), reports=reports, **fields
    )
    wanted = sentinel_items(document.rules, evidence)
    evidence = replace(evidence, readers={name: readers.get(name, []) for name in wanted})
    return RuleStatus.of("r", process_statuses(document.rules[0], document, evidence))


def outcome(kind: str, rule: str, **fields: Any) -> str:
    found = status(kind, rule, **fields)
    return " ".join((found.status, *(shortfall.cause for shortfall in found.shortfalls)))


@pytest.mark.parametrize(
    ("followers", "expected"),
    [
        ([], "not-enforced unguarded-instance"),
        ([guard("10.0.0.1", 80), guard("10.0.0.2", 80)], "enforced"),
        ([guard("172.17.0.1", 80), guard("172.17.0.2", 80)], "enforced"),
        ([guard("10.0.0.1", 0), guard("10.0.0.2", 0)], "enforced"),
        (
            [guard("10.0.0.1", 80), guard("10.0.0.1", 80, "w2")],
            "partly-enforced unguarded-instance",
        ),
        ([guard("10.0.0.1", 0), guard("10.0.0.1", 0, "w2")], "partly-enforced unguarded-instance"),
        ([sdk("orders")], "unknown unstated"),
        (
            [client("web (proxy)", features=reported_by("sidecar"))],
            "not-enforced unguarded-instance",
        ),
    ],
)
def test_a_limit_needs_a_guard_in_each_instance(followers: list[Subscriber], expected: str) -> None:
    """Workers of one instance do not stand for another, and an older SDK proves nothing."""
    assert outcome("limit", "{rate: 5/s}", instances=[A, B], followers=followers) == expected


@pytest.mark.parametrize(
    ("callers", "expected"),
    [
        ("web", "enforced"),
        ("tenant-7", "unknown no-matching-caller"),
        ("10.9.9.9", "not-enforced caller-is-address"),
        ("['*', '!10.9.9.9']", "not-enforced caller-is-address"),
    ],
)
def test_a_rule_that_can_match_nobody_is_not_enforced(callers: str, expected: str) -> None:
    processes = {
        "followers": [guard("10.0.0.1", 80)],
        "subscribers": [sdk("web", "10.0.0.3", roles.calling_as("web"))],
    }
    assert outcome("limit", f"{{match: {{caller: {callers}}}, rate: 5/s}}", **processes) == expected


_TENANT = "{at: orders, match: {headers: {x-tenant: acme}}}"
_OUTBOUND = client(
    "orders (proxy)", features=reported_by("sidecar"), roles=(roles.calling_as("orders"),)
)


@pytest.mark.parametrize(
    ("entrance", "process", "expected"),
    [
        (_TENANT, None, "unguarded-entrance"),
        (_TENANT, _OUTBOUND, "unguarded-entrance"),
        (_TENANT, guard("10.0.0.1", 80), ""),
        (_TENANT, sdk("orders"), "unstated"),
        (_TENANT, client("s", features=reported_by_poller(KINDS, serves="orders")), ""),
        ("{at: orders, share: 5%, sticky: 'cookie:uid'}", _OUTBOUND, "unguarded-entrance"),
        ("{at: orders, share: 5%}", _OUTBOUND, "no-callers"),
        ("{at: orders, share: 5%}", None, "unknown-entrance"),
        (_TENANT.replace("orders", "web"), None, "no-callers"),
        (_TENANT.replace("orders", "'*'"), None, "no-callers"),
    ],
)
def test_an_entrance_needs_a_process_that_sees_the_request(
    entrance: str, process: Subscriber | None, expected: str
) -> None:
    """Regression: a lane was shown as enforced although no request could enter it."""
    lane = check_text(f"{{kind: lane, name: gray, enter: [{entrance}]}}").document
    followers = [process] if process else []
    evidence = ServiceEvidence(
        service="orders",
        rules=RuleSet.of([lane], 0),
        instances=[A],
        followers=followers,
        reports={lane.title: {follower.session_id: follower for follower in followers}},
    )
    found = RuleStatus.of("r", process_statuses(lane.rules[0], lane, evidence))
    assert " ".join(shortfall.cause for shortfall in found.shortfalls) == expected
    assert bool(found.enforcing) == (not expected)


_BOTH = (*reported_by("sidecar"), *reported_by("grpc"))


@pytest.mark.parametrize(
    ("at", "features", "expected"),
    [
        ("gateway", reported_by("grpc"), "unknown grpc-lane"),
        ("gateway", _BOTH, "unknown grpc-lane"),
        ("gateway", reported_by("sidecar"), "unknown proxy-lane"),
        ("gateway", reported_by("gateway"), "enforced"),
        ("web", reported_by("grpc"), "partly-enforced partly-supported"),
        ("'w*'", _BOTH, "partly-enforced partly-supported"),
        ("web", (*_BOTH, *reported_by("sidecar", serves="web")), "unknown grpc-lane"),
    ],
)
def test_a_proxied_caller_is_blamed_only_for_its_own_entrance_and_never_confirms_a_lane(
    at: str, features: tuple[str, ...], expected: str
) -> None:
    """Regression: the status blamed `enter`, which was the gateway's job, and hid a lost lane."""
    lane = check_text(f"{{kind: lane, name: gray, enter: [{{at: {at}}}]}}").document
    callers = [client("web (proxy)", features=features)]
    evidence = ServiceEvidence(
        service="orders",
        rules=RuleSet.of([lane], 0),
        instances=[A],
        followers=callers,
        subscribers=callers,
    )
    found = RuleStatus.of("r", process_statuses(lane.rules[0], lane, evidence))
    assert (
        " ".join((found.status, *(shortfall.cause for shortfall in found.shortfalls))) == expected
    )


def test_a_grpc_caller_never_confirms_a_rule_that_matches_a_lane() -> None:
    """Such a rule depends on the same header as the lane itself."""
    callers = [client("web (proxy)", features=reported_by("grpc"))]
    rule = "{match: {not: {lane: gray}}, to: {version: v1}}"
    assert outcome("route", rule, callers=callers) == "unknown grpc-lane"
    assert outcome("route", "{to: {version: v1}}", callers=callers) == "enforced"


def test_a_limit_for_a_name_that_another_group_lacks_is_not_idle() -> None:
    """Regression: a Sentinel gateway's limit in the application's group did nothing, in silence."""
    rule = "{rate: 2/s, at: caller}"
    assert status("limit", rule, instances=[]).is_idle
    assert status("limit", rule, group="shop").is_idle
    elsewhere = status("limit", rule, instances=[], group="shop")
    assert not elsewhere.is_idle
    assert "publish it in the group `default`" in str(elsewhere.shortfalls[0])


@pytest.mark.parametrize(
    ("rule", "release"),
    [
        ("{to: {version: v1}}", ""),
        ("{match: {headers: {x-user: qa}}, to: {version: v2}}", "3.2"),
        ("{split: [{to: {version: v1}, weight: 9}, {to: {version: v2}, weight: 1}]}", "3.3"),
    ],
)
def test_a_rule_for_dubbo_on_the_nacos_port_names_its_release(rule: str, release: str) -> None:
    """Regression: these consumers do not register, so nothing warned that old ones ignore it."""
    provider = replace(A, metadata={"dubbo.endpoints": "[]", "application.version": "v1"})
    consumer = client("web", port="nacos")
    [found] = status("route", rule, instances=[provider], subscribers=[consumer]).shortfalls
    assert (found.cause, found.detail) == ("dubbo-release" if release else "dubbo", release)


def test_a_caller_does_not_enforce_the_limit_of_a_service_with_instances() -> None:
    """It does for an outside host, which has none. Without any process, nothing is at fault."""
    web = [sdk("web", "10.0.0.1", roles.calling_as("web"))]
    assert outcome("limit", "{rate: 5/s}", callers=web) == "not-enforced unguarded-instance"
    assert outcome("limit", "{rate: 5/s, at: caller}", callers=web) == "enforced"
    assert outcome("limit", "{rate: 5/s}", callers=web, instances=[]) == "enforced"
    assert outcome("limit", "{rate: 5/s, at: gateway}", callers=web) == "unknown no-gateway"
    idle = status("limit", "{rate: 5/s}", instances=[])
    assert (idle.status, idle.is_idle, idle.is_faulty) == ("unknown", True, False)


@pytest.mark.parametrize(
    ("rule", "stated", "expected"),
    [
        ("{timeout: 1s}", [], "not-enforced unsupported"),
        ("{timeout: 1s}", ["off:a.b"], "not-enforced setting-off"),
        (
            "{timeout: 1s, balance: {by: weighted-random}}",
            ["off:a.b"],
            "partly-enforced setting-off-in-part",
        ),
        ("{timeout: 1s, retry: {}}", ["timeouts", "retries"], "enforced"),
        ("{timeout: 1s, retry: {}}", ["timeouts"], "partly-enforced partly-supported"),
        ("{timeout: 1s}", ["timeouts", "no-timeouts:Rest"], "partly-enforced partly-supported"),
        ("{timeout: 1s}", ["timeouts", UNTIMED], "partly-enforced request-factory"),
        (
            "{timeout: 1s}",
            ["timeouts", "no-timeouts:OkRequestFactory"],
            "partly-enforced request-factory",
        ),
        (
            "{retry: {}, balance: {by: round-robin}}",
            ["retries", UNTIMED],
            "partly-enforced partly-supported",
        ),
    ],
)
def test_a_starter_enforces_what_it_states(rule: str, stated: list[str], expected: str) -> None:
    """An older starter states nothing, and obeys no time-out."""
    starter = client("web (Spring, 1@h)", features=reported_by_poller([*KINDS, *stated]))
    assert outcome("call", rule, callers=[starter]) == expected


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"version": 2}, "enforced"),
        ({"version": 1}, "unknown behind"),
        ({"rejection": "skipped orders.switch#s: odd"}, "not-enforced rejected"),
        ({"rejection": "skipped another"}, "unknown document-rejected"),
        ({"version": 2, "warning": "lacks the fallback f (has g)"}, "partly-enforced no-fallback"),
    ],
)
def test_a_process_must_confirm_the_version(fields: dict[str, Any], expected: str) -> None:
    """Support for a rule is no evidence that the process has it."""
    given = {"callers": [sdk("web", **fields)], "versions": {"orders.switch": 2}}
    assert outcome("switch", "{name: s, on: true, fallback: f}", **given) == expected


@pytest.mark.parametrize(
    ("readers", "expected"),
    [
        ([], "not-enforced no-data-source"),
        ([reader(), reader("127.0.0.1")], "enforced"),
        ([reader(), reader("10.0.0.2", rejection="refused")], "partly-enforced reader-refused"),
        ([reader(), reader()], "partly-enforced no-data-source"),
        ([reader(version=3), reader("10.0.0.2", version=3)], "not-enforced item-replaced"),
        ([reader(), reader("10.0.0.2", behind_s=1)], "unknown behind"),
        (None, "unknown not-checked"),
    ],
)
def test_each_java_instance_needs_a_data_source(
    readers: list[Subscriber] | None, expected: str
) -> None:
    """A reader counts only if it has the present content of the computed item."""
    instances = [replace(instance, metadata=SPRING) for instance in (A, B)]
    given = {"readers": {"orders-flow-rules": readers}, "versions": {"orders.limit": 1}}
    assert outcome(*PATH_LIMIT, instances=instances, **given) == expected


@pytest.mark.parametrize(
    ("limit", "readers", "expected"),
    [
        (PATH_LIMIT[1], [reader()], "enforced"),
        (PATH_LIMIT[1], [reader(rejection="refused")], "not-enforced reader-refused"),
        ("{rate: 5/s}", [reader()], "not-enforced no-data-source"),
        (PATH_LIMIT[1], [], "unknown no-instances"),
        (PATH_LIMIT[1], None, "unknown no-instances"),
    ],
)
def test_an_unregistered_application_is_judged_by_its_data_sources(
    limit: str, readers: list[Subscriber] | None, expected: str
) -> None:
    """Regression: a limit that Sentinel enforced had the status "no instances"."""
    given = {"readers": {"orders-flow-rules": readers}, "instances": []}
    assert outcome("limit", limit, **given) == expected


def test_sentinel_is_never_green_for_what_the_code_must_guard() -> None:
    """A data source for another type of rule, or a rule that it cannot express, is named."""
    own = {"readers": {"orders-flow-rules": [reader()]}}
    assert outcome(*PATH_LIMIT, **own) == "enforced"
    assert "orders-system-rules" in str(status("limit", "{rate: 5/s}", **own).shortfalls[0])
    assert outcome("limit", "{rate: 5/min}", **own) == "not-enforced not-for-sentinel"
    web = {"subscribers": [client("web (Nacos)", port="nacos")], "ports": ["nacos"]}
    switch = "switch", "{name: s, on: true}"
    assert outcome(*switch, **web) == "not-enforced no-data-source"
    readers = {"web-flow-rules": [reader()]}
    assert outcome(*switch, **web, readers=readers) == "unknown sentinel-resource"
    assert outcome("route", "{to: {version: v1}}", **web) == "not-enforced ungoverned-caller"


def test_callers_that_cannot_be_listed_or_named_are_never_green() -> None:
    """Eureka's clients may call the service, and a nameless caller matches no `caller`."""
    web = [sdk("web (Python)", "10.0.0.1", roles.calling_as(""))]
    assert outcome("call", "{timeout: 1s}", callers=web, ports=["eureka"]) == "unknown other-port"
    named = "{match: {caller: web}, timeout: 1s}"
    assert outcome("call", named, callers=web) == "not-enforced anonymous-caller"
    assert outcome("call", named.replace("web", "cart"), callers=web) == "unknown no-callers"


@pytest.mark.parametrize("cause", CAUSES)
def test_each_cause_has_both_languages(cause: str) -> None:
    """Both give a reason, and a remedy if either does."""
    english, chinese = (Shortfall(cause, (), "X").said(language) for language in ("en", "zh"))
    assert [*map(bool, english)] == [*map(bool, chinese)]
    assert ("X" in "".join(english).split()) <= ("X" in "".join(chinese))


def test_a_path_that_sentinel_has_never_counted_is_unknown() -> None:
    """Regression: a limit on a mistyped path was shown as enforced."""
    own = {"readers": {"orders-flow-rules": [reader()], "orders-system-rules": [reader()]}}
    assert outcome("limit", "{match: {path: /order}, rate: 2/s}", **own) == "unknown sentinel-path"
    assert outcome("limit", "{rate: 2/s}", resources={}, **own) == "enforced"


_SPLIT = "{split: [{to: {version: v1}, weight: 9}, {to: {version: v2}, weight: 1}]}"


@pytest.mark.parametrize(
    ("versions", "route", "breaker", "lacking"),
    [
        ("v1 v2 v2", _SPLIT, "{}", "version=v1"),
        ("v1 v2 v2", _SPLIT, "{never-more-than: 100%}", "version=v1"),
        ("v1 v1 v2 v2", _SPLIT, "{}", ""),
        ("v1 v1 v2 v2", _SPLIT, "{never-more-than: 30%}", "version=v1, version=v2"),
        ("v1 v2", "", "{}", ""),
        ("v1 v2", _SPLIT, "{never-more-than: 0%}", ""),
        ("v1", "", "{}", "orders"),
    ],
)
def test_a_proxy_needs_enough_instances_in_each_destination_to_eject_one(
    versions: str, route: str, breaker: str, lacking: str
) -> None:
    """Regression: a breaker was shown as enforced while Envoy called a version's only instance."""
    instances = [Instance(str(n), "10.0.0.1", n, version=v) for n, v in enumerate(versions.split())]
    routes = check_text(f"{{kind: route, service: orders, rules: [{route}]}}").document
    callers = [client("edge", features=reported_by("gateway")), sdk("web")]
    given = {"instances": instances, "callers": callers, "in_force": RuleSet.of([routes], 0)}
    found = status("breaker", breaker, **given)
    expected = Shortfall("too-few-instances", ("edge at 10.0.0.1:50000",), lacking)
    assert found.shortfalls == (expected,) * bool(lacking)
    assert len(found.enforcing) == 2 - bool(lacking)


LEVEL = "com.shop.Stock:level(int)"
OF_SENTINEL = {
    "instances": [replace(A, metadata=SPRING)],
    "readers": {"orders-flow-rules": [reader()]},
}


@pytest.mark.parametrize(
    ("more", "refused", "expected"),
    [
        ("", 0, "enforced"),
        (", caller: web", 0, "unknown sentinel-resource"),
        (", caller: web", 3, "enforced"),
    ],
)
def test_a_limit_is_enforced_once_sentinel_counts_its_resource(
    more: str, refused: int, expected: str
) -> None:
    """Regression: a Dubbo limit that refused calls stayed unknown, like a dead one."""
    rule = f"{{name: '{LEVEL}', match: {{rpc: com.shop.Stock/level{more}}}, rate: 2/s}}"
    counted = {"orders": {LEVEL: refused}}
    assert outcome("limit", rule, resources=counted, **OF_SENTINEL) == expected
    elsewhere = {"web": {LEVEL: refused}}
    assert outcome("limit", rule, resources=elsewhere, **OF_SENTINEL) == "unknown sentinel-resource"


@pytest.mark.parametrize(
    ("match", "nearest"), [("rpc: com.shop.Stock/level", LEVEL), ("path: /order", "/orders")]
)
def test_a_limit_that_matches_nothing_is_told_the_reported_names(match: str, nearest: str) -> None:
    """The most similar name comes first, and Sentinel's sums are no resources."""
    counted = {"orders": dict.fromkeys(("__total_inbound_traffic__", "/orders", LEVEL), 0)}
    found = status("limit", f"{{match: {{{match}}}, rate: 2/s}}", resources=counted, **OF_SENTINEL)
    [shortfall] = found.shortfalls
    assert f"Sentinel has reported calls to {nearest}, " in str(shortfall)
    assert "inbound" not in str(shortfall)


@pytest.mark.parametrize(
    ("starter", "stated", "cause"),
    [
        ("web", [DUBBO_LANES], "dubbo-release"),
        ("web", [], "dubbo-tag"),
        ("other", [DUBBO_LANES], "dubbo-tag"),
    ],
)
def test_a_lane_says_where_it_ends_at_dubbo(starter: str, stated: list[str], cause: str) -> None:
    """Regression: the status only advised to check Dubbo's version."""
    lane = check_text("{kind: lane, name: gray, enter: [{at: web}]}").document
    follower = client(starter, features=reported_by_poller(stated))
    evidence = ServiceEvidence(
        service="orders",
        rules=RuleSet.of([lane], 0),
        instances=[replace(A, metadata={"dubbo.endpoints": "[]"})],
        subscribers=[client("web (Nacos)", port="nacos")],
        reports={lane.title: {follower.session_id: follower}},
    )
    assert [process.cause for process in process_statuses(lane.rules[0], lane, evidence)] == [cause]


_FULL = (*KINDS, "timeouts", "retries", "full", "serves-http")
_BREAKER = "breaker", "{level: service, longest: 5s}"
_OF_DUBBO = replace(B, metadata={"dubbo.endpoints": "[]"})


def starter(name: str, *stated: str) -> Subscriber:
    return client(f"{name} (Spring)", features=reported_by_poller(stated, serves=name))


@pytest.mark.parametrize(
    ("rule", "stated", "expected"),
    [
        (_BREAKER, _FULL, "enforced"),
        (_BREAKER, KINDS, "not-enforced basic-mode"),
        (("breaker", "{failure: {marked: true}}"), (*_FULL, "marked"), "enforced"),
        (("breaker", "{failure: {marked: true}}"), _FULL, "partly-enforced blind-to-marks"),
        (("breaker", "{failure: {marked: false}}"), _FULL, "enforced"),
        (("call", "{retry: {on: [marked]}}"), _FULL, "partly-enforced blind-to-marks"),
        (("call", "{balance: {warmup: 1m}}"), _FULL, "enforced"),
        (("route", "{fault: {delay: 1s}}"), KINDS, "not-enforced basic-mode"),
        (("route", "{mirror: {to: {version: b}}}"), _FULL, "not-enforced unsupported"),
        (
            _BREAKER,
            (*_FULL, "beside:LoadBalancerClient:orders"),
            "partly-enforced unguarded-client",
        ),
        (_BREAKER, (*_FULL, "beside:LoadBalancerClient:*"), "partly-enforced unguarded-client"),
        (_BREAKER, (*_FULL, "beside:LoadBalancerClient:other"), "enforced"),
        (("route", "{to: {version: b}}"), (*_FULL, "beside:LoadBalancerClient:*"), "enforced"),
        (
            ("breaker", "{fallback: f}"),
            (*_FULL, "no-fallback:f"),
            "partly-enforced no-fallback-bean",
        ),
        (("limit", "{at: gateway, rate: 1/s}"), _FULL, "unknown no-gateway"),
        (("limit", "{at: gateway, rate: 1/s}"), (*_FULL, "spring-gateway"), "enforced"),
    ],
)
def test_a_starter_enforces_a_rule_only_with_all_its_clients(
    rule: tuple[str, str], stated: tuple[str, ...], expected: str
) -> None:
    """The status names the setting or the client that is in the way."""
    assert outcome(*rule, callers=[starter("web", *stated)]) == expected


@pytest.mark.parametrize(
    ("failure", "stated", "marks", "expected"),
    [
        ("{}", ("marked-2",), {"marked"}, "enforced"),
        ("{}", ("marked-2",), {"marked", "old-marks"}, "partly-enforced ignores-marks"),
        ("{}", (), {"marked"}, "partly-enforced ignores-marks"),
        ("{}", (), set(), "enforced"),
        ("{marked: true}", (), {"marked", "old-marks"}, "enforced"),
        ("{marked: false}", (), {"marked", "old-marks"}, "enforced"),
    ],
)
def test_a_breaker_that_misses_marked_failures_is_partly_enforced(
    failure: str, stated: tuple[str, ...], marks: set[str], expected: str
) -> None:
    """It misses them if the service or the caller is of the last release."""
    given = {"callers": [starter("web", *_FULL, "marked", *stated)], "marks": frozenset(marks)}
    assert outcome("breaker", f"{{failure: {failure}}}", **given) == expected


def test_a_guarded_method_applies_the_limits_of_its_name() -> None:
    """Its limit needs no `at: caller`, and Dubbo in the same application changes nothing."""
    limit, web = ("limit", "{concurrency: 2}"), starter("web", *_FULL, "blocks", DUBBO_LANES)
    for rule in (limit, ("breaker", "{level: instance}"), ("switch", "{name: s, on: true}")):
        assert outcome(*rule, instances=[], callers=[web]) == "enforced"
    assert outcome(*limit, instances=[], callers=[starter("web", *_FULL)]) != "enforced"
    assert outcome(*limit, callers=[web]) != "enforced"


def test_sentinel_does_not_stand_for_a_second_client() -> None:
    """Regression: a gateway's breaker was enforced, although its WebClient passed it."""
    given = {"readers": {"web-degrade-rules": [reader()]}, "resources": {"web": {"orders": 0}}}
    assert outcome(*_BREAKER, callers=[starter("web", *KINDS)], **given) == "enforced"
    both = starter("web", *KINDS, "beside:Gateway+WebClient:orders")
    assert outcome(*_BREAKER, callers=[both], **given) == "partly-enforced sentinel-clients"


def test_each_instance_needs_the_current_starter_or_sentinel() -> None:
    """An upgraded instance stands for no other, and a gRPC limit stays with Sentinel."""
    new, old = starter("orders", *_FULL, "serves:10.0.0.1:80"), starter("orders", *KINDS)
    assert outcome(*PATH_LIMIT, followers=[new]) == "enforced"
    mixed = {"instances": [A, B], "followers": [new, replace(old, session_id="old")]}
    assert outcome(*PATH_LIMIT, **mixed) == "partly-enforced basic-mode"
    readers = {"orders-flow-rules": [reader(), reader("10.0.0.2")]}
    assert outcome(*PATH_LIMIT, readers=readers, **mixed) == "enforced"
    of_grpc = "limit", "{match: {rpc: p.S/Get}, rate: 2/s}"
    assert outcome(*of_grpc, followers=[new]) == "not-enforced no-data-source"


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("{level: service}", "enforced"),
        ("{level: instance}", "not-enforced dubbo-instances"),
        ("{level: method, answer: {}}", "partly-enforced dubbo-answer"),
    ],
)
def test_a_starter_stands_for_its_own_dubbo_consumer(rule: str, expected: str) -> None:
    """A second consumer of the application has no starter, and is judged by itself."""
    web, consumer = starter("web", *_FULL, DUBBO_LANES), client("web (Nacos)", port="nacos")
    given = {"instances": [_OF_DUBBO], "followers": [web]}
    assert outcome("breaker", rule, subscribers=[web, consumer], **given) == expected
    other = client("web (Nacos)", "10.0.0.9", port="nacos")
    assert status("breaker", rule, subscribers=[web, consumer, other], **given).status != "enforced"
