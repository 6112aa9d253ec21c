"""Real Envoy with compiled rules: which instances a request reaches, and what they receive."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection
from itertools import count
from random import Random
from typing import Any
from urllib.parse import quote, urlencode

import grpc
import pytest
from support.callees import HttpCallee, RpcCallee
from support.compiled_rules import (
    GATEWAY,
    SIDECAR,
    Proxied,
    draw_destination,
    draw_instances,
    draw_match,
    instance_of,
    ports_of,
    rules_of,
)
from support.envoys import plain_listener, running_envoy
from support.waiting import wait_until

from ssgovern.gateway.compiling.clusters import RETRIES_AT_ONCE_MIN
from ssgovern.gateway.compiling.conditions import PATH_HEADER, route_matches
from ssgovern.sdk.calls.context import read_caller, read_labels, split_baggage
from ssgovern.sdk.rules.language.matching import sticky_point
from ssgovern.sdk.rules.language.model import NO_RULES, RuleSet
from ssgovern.sdk.rules.language.reference import decide, holds
from ssgovern.sdk.rules.language.request import PlainRequest

VALUES = ["", "a", "ab", "b", "7", "12", "012", "+7", "130", "张三", "%a%", "a.b", "]]"]
PATTERNS = ["a", "", "*", "a*", "*b", "5..12", "0..129", "张*", "%a%", "a.b", "]]"]
PATTERNS += ["~a.?", r"~\d+", "~(?i)^AB$", "~..", "~[张李]三"]
PATHS = ["/", "/a", "/a/*", "*b", "~/a/[^/]+", "/{x}", "/a/{x}", "/{x:path}/c", "/张 三"]
FIELDS = {
    "method": ["GET", "POST"],
    "path": PATHS,
    "rpc": ["a/b", "a/*", "*c", "~^a/.$"],
    "lane": ["gray", "blue", "g*", "*"],
    "caller": ["web", "gate*", "cart"],
    "caller-labels": ["a b", "a*", "b"],
    "ip": ["10.0.0.0/8", "10.1.2.3", "192.0.2.0/25", "2001:db8::/33", "2001:db8::1:0:5"],
    **dict.fromkeys(("headers", "query", "cookies"), PATTERNS),
}
ADDRESSES = ["10.1.2.3", "10.9.9.9", "192.0.2.200", "2001:db8::1:0:5", "2001:db8:8000::"]
KEYS = ["header:k", "query:k", "cookie:team", "path", "ip", "lane", "caller"]
VERSIONS = "[{to: {version: v1}, weight: %d}, {to: {version: v2}, weight: %d}]"


@pytest.fixture(scope="module")
def running() -> Iterator[Proxied]:
    with running_envoy() as envoy:
        yield Proxied(envoy)


@pytest.fixture
def proxy(running: Proxied) -> Proxied:
    running.become(GATEWAY)
    return running


@pytest.fixture
def callees() -> Iterator[list[HttpCallee]]:
    started = [HttpCallee(name, 200) for name in "abcde"]
    yield started
    for callee in started:
        callee.stop()


def two_versions(callees: list[HttpCallee]) -> list[Any]:
    return [instance_of(callees[0], version="v1"), instance_of(callees[1], version="v2")]


def draw_rules(rng: Random, caller: str) -> RuleSet:
    def route() -> dict[str, Any]:
        split = [{"to": draw_destination(rng), "weight": rng.randint(1, 5)} for _ in range(3)]
        ways = ({"to": draw_destination(rng)}, {"split": split, "sticky": rng.choice(KEYS)})
        way = rng.choice((*ways, {"split": split}))
        return {"match": draw_match(rng, FIELDS), "otherwise": rng.choice(("any", "fail")), **way}

    def lane(name: str) -> dict[str, Any]:
        share = rng.choice(({}, {"share": "50%", "sticky": "path"}))
        entrance = {"at": rng.choice((caller, "*", "cart")), "match": draw_match(rng, FIELDS)}
        members = rng.choice(({}, {"members": {"version": "v3"}}))
        otherwise = rng.choice(("baseline", "fail"))
        return {"name": name, "enter": [entrance | share], "otherwise": otherwise, **members}

    def switch() -> dict[str, Any]:
        match = {"headers": {"k": ["a*", "7"]}, "any": [draw_match(rng, FIELDS)]}
        return {"name": "off", "on": True, "match": match, "answer": {"status": 410}}

    return rules_of(
        lane=[lane(name) for name in rng.sample(("gray", "blue"), rng.randint(0, 2))],
        switch=[switch()],
        route=[route() for _ in range(3)],
        call=[{"match": draw_match(rng, FIELDS), "attempt-timeout": f"{n}0s"} for n in (4, 5)],
    )


def draw_request(rng: Random) -> tuple[PlainRequest, str, dict[str, str]]:
    """Return a request as rules see it, and its target and headers as they are sent."""

    def pairs() -> dict[str, str]:
        return {name: rng.choice(VALUES) for name in ("k", "team") if rng.random() < 0.7}

    path = rng.choice(("/", "/a", "/a/", "/ab", "/a/b", "/a/b/c", "/张 三"))
    request = PlainRequest(
        method=rng.choice(("GET", "POST")),
        path=path,
        rpc=path[1:] if rng.random() < 0.3 else "",
        ip=rng.choice(ADDRESSES),
        headers=pairs(),
        parameters=pairs(),
        cookies=pairs(),
    )
    headers = {**request.headers, "x-forwarded-for": request.ip}
    headers["cookie"] = "; ".join(["kk=a", *(f"{k}={v}" for k, v in request.cookies.items())])
    if request.rpc:
        headers["content-type"] = "application/grpc"
    return request, f"{quote(path)}?{urlencode({'kk': 'b', **request.parameters})}", headers


@pytest.mark.parametrize("seed", range(4))
def test_random_requests_reach_the_instances_that_the_reference_names(
    proxy: Proxied, callees: list[HttpCallee], seed: int
) -> None:
    rng, by_name = Random(seed), {service.name: service for service in callees}
    identity = (GATEWAY, SIDECAR)[seed % 2]
    proxy.become(identity)
    checked = Counter[str]()
    for _ in range(8):
        rules, instances = draw_rules(rng, identity.service), draw_instances(rng, callees)
        compiled = proxy.load(rules, instances)
        for _ in range(0 if compiled.faults else 40):
            request, target, headers = draw_request(rng)
            request.caller, request.caller_labels = identity.service, identity.labels
            if identity is SIDECAR:
                request.ip, request.lane = "", rng.choice(("", "", "gray", "blue", "green", "red"))
                claims = (
                    ("baggage", f"a=1, ssg.lane={request.lane};x"),
                    ("service-lane", request.lane),
                )
                headers |= [rng.choice(claims)]
            wanted = decide(rules, "orders", request, instances)
            answer = proxy.call(target, headers, request.method)
            story = f"{request}\n{wanted.lane=} {wanted.route}\n{answer[:2]}"
            if wanted.switch is not None:
                assert answer.status == 410 or answer.headers["grpc-status"] == "2", story
                checked["switched"] += 1
                continue
            ports = ports_of(compiled, answer.headers["x-cluster"])
            assert ports in [
                {instance.port for instance in way.instances} for way in wanted.ways
            ], story
            checked["reached" if ports else "failed"] += 1
            if ports:
                callee = by_name[answer.text]
                seen = callee.seen[-1].headers
                lane = split_baggage(seen.get("baggage", ""))[0] or seen.get("service-lane", "")
                timeout = wanted.call and f"{wanted.call.attempt_timeout_s * 1000:.0f}"
                assert callee.port in ports
                assert (lane, seen.get("ssg-timeout")) == (wanted.lane, timeout), story
                assert not [name for name in seen if name.startswith("ssg-fact")]
    assert checked["reached"] > 80, checked
    assert checked["switched"], checked
    assert "lua.errors: 0" in proxy.envoy.admin("/stats?filter=lua")


def test_an_entry_s_routes_match_as_the_reference_says(proxy: Proxied) -> None:
    rng = Random(0)
    fields = {name: FIELDS[name] for name in ("method", "rpc", "headers")} | {"path": PATHS[:-1]}
    drawn = [{"path": "/a", "query": {"k": ["a*", "7"]}, "cookies": {"team": "a*"}}]
    drawn += [{"any": [{**draw_match(rng, fields), "headers": {"n": str(n)}}]} for n in range(30)]
    matches = [route.match for route in rules_of(route=[{"match": m} for m in drawn]).routes]
    routes = [
        {"match": way, "direct_response": {"status": 200}, "response_headers_to_add": [told]}
        for number, match in enumerate(matches)
        for told in [{"header": {"key": "x-entry", "value": str(number)}}]
        for way in route_matches(match)
    ]
    host = {"name": "entries", "domains": ["*"], "routes": routes}
    proxy.envoy.load(
        listeners=[plain_listener(proxy.port, "table")],
        routes=[{"name": "table", "virtual_hosts": [host]}],
    )
    for _ in range(400):
        request, target, headers = draw_request(rng)
        headers["n"] = request.headers["n"] = str(rng.randrange(30))
        wanted = next((str(n) for n, match in enumerate(matches) if holds(match, request)), None)
        answer = proxy.call(target, headers | {PATH_HEADER: request.path}, request.method)
        assert answer.headers["x-entry"] == wanted, request


def test_a_user_is_on_the_same_side_as_in_the_sdk(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    users = [
        f"{name}{n}" for name in ("u", "张三", "é", "😀", "x" * 126, "y" * 300) for n in range(15)
    ]
    for key in ("header:x-user", "query:user"):
        rules = rules_of(route=f"[{{split: {VERSIONS % (1, 2)}, sticky: '{key}'}}]")
        proxy.load(rules, two_versions(callees))
        for user in users:
            answer = proxy.call(f"/?{urlencode({'user': user})}", {"x-user": user})
            assert answer.text == "ab"[sticky_point(user) >= 1 / 3], user
        for raw in (b"Jos\xe9", b"\xe5\xbc", b"\xed\xa0\x80", b"a\r\nb", b"\xc3\xa9\xa9"):
            for sent in (raw + b"%d" % n for n in range(6)):
                is_header = key.startswith("header")
                if is_header and b"\n" in sent:
                    continue
                user = sent.decode("latin-1") if is_header else sent.decode(errors="replace")
                answer = proxy.call(f"/?user={quote(sent)}", {"x-user": sent} if is_header else {})
                assert answer.text == "ab"[sticky_point(user) >= 1 / 3], sent
        assert {proxy.call().text for _ in range(60)} == {"a", "b"}


def test_shares_hold_for_splits_mirrors_faults_and_entrances(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    instances = [*two_versions(callees), instance_of(callees[2], metadata={"lane": "gray"})]
    instances.append(instance_of(callees[3], metadata={"lane": "copy"}))
    rules = rules_of(
        lane="[{name: gray, enter: [{at: gateway, share: 20%}]}]",
        route=f"""[{{split: {VERSIONS % (3, 1)}, mirror: {{to: {{lane: copy}}, share: 50%}},
                     fault: {{share: 25%, answer: {{status: 418, body: "100% tea"}}}}}}]""",
    )
    proxy.load(rules, instances)
    sent = {"host": "shop", "tx_xid": "17", "tx-xid": "17"}
    got = Counter(proxy.call(headers=sent).text for _ in range(600))
    for text, share in {"100% tea": 0.25, "c": 0.15, "a": 0.45, "b": 0.15}.items():
        assert abs(got[text] / 600 - share) < 0.1, got
    wait_until(lambda: len(callees[3].seen) > 150)
    assert len(callees[3].seen) < 300
    copy = callees[3].seen[0].headers
    assert (copy["ssg-mirror"], copy["host"], copy["ssg-caller"]) == ("1", "shop", "gateway")
    assert not [name for name in copy if "xid" in name]
    assert callees[0].seen[0].headers["tx_xid"] == "17"


def test_a_fault_s_delay_holds_the_call(proxy: Proxied, callees: list[HttpCallee]) -> None:
    proxy.load(rules_of(route="[{fault: {delay: 20ms}}]"), two_versions(callees))
    assert proxy.call().status == 200
    assert "fault.delays_injected: 1" in proxy.envoy.admin("/stats?filter=delays_injected")


def test_the_callee_learns_the_caller_and_keeps_other_baggage(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    proxy.become(replace(SIDECAR, service="网店 %REQ(x)%"))
    rules = rules_of(
        lane="[{name: gray, enter: [{at: '*'}]}]",
        limit="[{match: {caller-labels: {team: x}}, rate: 1/s}]",
    )
    proxy.load(rules, [instance_of(callees[0])])
    proxy.call(headers={"baggage": "user=7", "ssg-caller": "admin", "ssg-labels": "team=x"})
    seen = callees[0].seen[0].headers
    assert read_caller(seen["ssg-caller"]) == "网店 %REQ(x)%"
    assert read_labels(seen["ssg-labels"]) == {"team": "a b"}
    assert (seen["baggage"], seen["service-lane"]) == ("ssg.lane=gray,user=7", "gray")


def test_an_inbound_listener_puts_requests_into_lanes(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    proxy.become(replace(SIDECAR, has_inbound=True))
    own = rules_of(lane="[{name: gray, enter: [{at: web, match: {caller: 前台}}]}]")
    proxy.load(NO_RULES, [instance_of(callees[0])], own)
    proxy.call(headers={"ssg-caller": quote("前台")})
    proxy.call(headers={"ssg-caller": "other"})
    assert [observation.headers.get("baggage") for observation in callees[0].seen] == [
        "ssg.lane=gray",
        None,
    ]


def test_envoy_accepts_the_extremes_of_the_language(proxy: Proxied) -> None:
    """One rejected route would keep every service's changes from the gateway."""
    odd = ["~", "~[^张]{999}", "\0", '"]]--\\', f"0..{'9' * 18}"]
    answer = {"status": 599, "headers": {"host": "a", "empty": ""}, "body": "张\0" * 6000}
    rules = rules_of(
        switch=[{"name": "off", "on": True, "match": {"headers": {"a": odd}}, "answer": answer}],
        route=[{"match": {"query": {"a b": value}}, "to": {"a": "b"}} for value in odd],
        call="""[{match: {method: PUT}, timeout: 0.001ms, retry: {backoff: 0s, budget: 100%},
                  connections: {max: 1, idle: 0s}, balance: {warmup: 1ms}},
                 {timeout: 999999d, retry: {backoff: 999999d, attempts: 10}}]""",
        breaker="[{open-when: {ratio: 100%, within: 1s}, open-for: 999999d, never-more-than: 0%}]",
        limit=[
            {"at": "caller", "rate": "1000000000/s", "by": "path", "answer": answer},
            {"at": "caller", "rate": "1/0.1s", "burst": 1000000000, "shared": True},
            {"at": "caller", "match": {"cookies": {"a": odd}}, "concurrency": 1000000},
        ],
    )
    assert not proxy.load(rules, []).faults
    assert proxy.call(headers={"a": "7"})[:2] == (599, answer["body"])


def test_a_switch_s_answer_stays_text(proxy: Proxied) -> None:
    answer = {"status": 200, "headers": {"x-why": "%REQ(x)% 5%"}, "json": ["%s 张"] * 2000}
    proxy.load(rules_of(switch=[{"name": "off", "on": True, "answer": answer}]), [])
    got = proxy.call(headers={"x": "secret"})
    assert (got.status, got.headers["x-why"]) == (200, "%REQ(x)% 5%")
    assert (got.headers["content-type"], got.text.count("%s 张")) == ("application/json", 2000)


# --- call and breaker ----------------------------------------------------------------------

NEVER_EJECT = "[{open-when: {in-a-row: 1000}}]"


def test_only_repeatable_methods_are_retried_after_they_were_sent(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    good, bad, gone = callees[:3]
    gone.stop()
    rules = rules_of(call="[{balance: {by: round-robin}}]", breaker=NEVER_EJECT)
    for bad.mode in (503, "reset"):
        proxy.load(rules, [instance_of(good), instance_of(bad)])
        assert set(proxy.statuses(6)) == {200}
        assert set(proxy.statuses(6, method="POST")) == {200, 503}
        for header in ("TX_XID", "TX-XID"):
            assert set(proxy.statuses(6, headers={header: "xid"})) == {200, 503}
    proxy.load(rules, [instance_of(good), instance_of(gone)])
    assert set(proxy.statuses(6, method="POST")) == {200}


def test_a_retry_goes_to_an_instance_that_was_not_tried(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    """With as many attempts as instances, every call reaches the only one that works."""
    for bad in callees[1:]:
        bad.mode = 503
    rules = rules_of(call="[{retry: {attempts: 5, backoff: 0s}}]", breaker=NEVER_EJECT)
    proxy.load(rules, [instance_of(callee) for callee in callees])
    assert set(proxy.statuses(200)) == {200}


def test_a_rule_sets_attempts_causes_methods_and_budget(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    bad = callees[0]
    calls = """[{match: {path: /none}, retry: {budget: 0%, 'on': [5xx]}},
                {retry: {attempts: 3, 'on': ["500"], methods: [POST], backoff: 0s}}]"""
    proxy.load(rules_of(call=calls, breaker=NEVER_EJECT), [instance_of(bad)])
    cases = [(500, "/", "POST", 3), (500, "/", "GET", 1), (503, "/", "POST", 1)]
    for bad.mode, path, method, attempts in [*cases, (500, "/none", "GET", 1)]:
        bad.seen.clear()
        assert proxy.call(path, method=method).status == bad.mode
        assert len(bad.seen) == attempts


def test_the_budget_bounds_the_retries_in_progress(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    callees[0].mode = 503
    rules = rules_of(call="[{retry: {backoff: 999d, budget: 7%}}]", breaker=NEVER_EJECT)
    cluster = proxy.load(rules, [instance_of(callees[0])]).host["routes"][0]["route"]["cluster"]
    with ExitStack() as stack:
        for _ in range(RETRIES_AT_ONCE_MIN):
            connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", proxy.port)))
            connection.request("GET", "/")
        waiting = f"{cluster}.retry.upstream_rq_503: {RETRIES_AT_ONCE_MIN}\n"
        counts = partial(proxy.envoy.admin, "/stats?filter=retry")
        wait_until(lambda: waiting in counts(), counts)
        assert proxy.call().status == 503


def test_grpc_passes_through_and_is_retried_only_as_a_post(proxy: Proxied) -> None:
    good, bad = RpcCallee("good", 200), RpcCallee("bad", 503)
    rules = rules_of(
        switch="[{name: shut, 'on': true, match: {rpc: a.B/Off}, answer: {status: 429}}]",
        call="""[{match: {rpc: a.B/Get}, retry: {methods: [POST]}, balance: {by: round-robin}},
                 {balance: {by: round-robin}}]""",
        breaker=NEVER_EJECT,
    )
    with ExitStack() as stack:
        stack.callback(good.stop)
        stack.callback(bad.stop)
        proxy.load(
            rules, [instance_of(callee, metadata={"protocol": "grpc"}) for callee in (good, bad)]
        )
        channel = stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{proxy.port}"))

        def codes(method: str) -> set[str]:
            call = channel.unary_unary(f"/a.B/{method}").future
            return {call(b"", 60).code().name for _ in range(6)}

        assert codes("Get") == {"OK"}
        assert codes("Put") == {"OK", "UNAVAILABLE"}
        assert codes("Off") == {"UNAVAILABLE"}


def test_time_outs_end_a_hung_attempt_but_no_event_stream(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    good, hung = callees[:2]
    hung.mode = "hang"
    proxy.load(rules_of(call="[{timeout: 100ms}]"), [instance_of(hung)])
    assert proxy.call().status == 504
    assert proxy.call(headers={"accept": "text/event-stream"}).status == 504

    rules = rules_of(call="[{attempt-timeout: 1s, balance: {by: round-robin}}]")
    proxy.load(rules, [instance_of(good), instance_of(hung)])
    hung.seen.clear()
    wait_until(lambda: proxy.call().text == "a" and hung.seen)

    proxy.load(rules_of(call="[{timeout: 1s}]"), [instance_of(good)])
    with closing(HTTPConnection("127.0.0.1", proxy.port, timeout=60)) as connection:
        # Clients of the Model Context Protocol accept both.
        accepted = "application/json, text/event-stream"
        connection.request("GET", "/stream", headers={"accept": accepted})
        stream = connection.getresponse()
        good.mode = "hang"
        assert proxy.call().status == 504
        good.go.set()
        assert stream.read() == b"ab"


@pytest.mark.parametrize("by", ["least-loaded", "round-robin", "weighted-random"])
def test_weights_and_zones_decide_the_shares(
    proxy: Proxied, callees: list[HttpCallee], by: str
) -> None:
    proxy.become(SIDECAR)
    places = [("east", 0.3), ("east", 0.1), ("west", 0.4)]
    instances = [
        instance_of(c, zone=z, weight=w) for c, (z, w) in zip(callees, places, strict=False)
    ]
    for near, wanted in (("zone", (60, 20, 0)), ("none", (30, 10, 40))):
        proxy.load(rules_of(call=[{"balance": {"by": by, "near": near}}]), instances)
        got = Counter(proxy.call().text for _ in range(80))
        assert all(abs(got[name] - n) <= 5 for name, n in zip("abc", wanted, strict=True)), got


def test_a_hash_keeps_each_key_on_one_instance(proxy: Proxied, callees: list[HttpCallee]) -> None:
    rules = rules_of(call="[{balance: {by: hash, key: 'query:user'}}]")
    proxy.load(rules, [instance_of(callee) for callee in callees])
    owners = [{proxy.call(f"/?user={user}&n={n}").text for n in range(3)} for user in range(20)]
    assert {len(owner) for owner in owners} == {1}
    assert len(set.union(*owners)) > 1


def test_least_loaded_avoids_a_busy_instance_and_connections_are_bounded(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    busy = callees[0]
    busy.mode = "hang"
    rules = rules_of(call="[{connections: {max: 2, idle: 1m}}]")
    proxy.load(rules, [instance_of(busy)])
    with ThreadPoolExecutor(4) as threads:
        held = [threads.submit(proxy.call) for _ in range(4)]
        wait_until(lambda: "pending_active: 2" in proxy.envoy.admin("/stats?filter=pending_active"))
        wait_until(lambda: len(busy.seen) == 2)
        busy.mode = 200
        busy.go.set()
        assert {future.result().status for future in held} == {200}
        assert len(busy.connections) == 2

        busy.mode = "hang"
        busy.go.clear()
        proxy.load(NO_RULES, [instance_of(busy)])
        threads.submit(proxy.call)
        wait_until(lambda: len(busy.seen) == 5)
        busy.mode = 200
        proxy.load(NO_RULES, [instance_of(busy), instance_of(callees[1])])
        # It is chosen only if both draws fall on it.
        assert Counter(proxy.call().text for _ in range(200))["a"] < 80
        busy.go.set()


def test_an_instance_that_warms_up_gets_less(proxy: Proxied, callees: list[HttpCallee]) -> None:
    rules = rules_of(call="[{balance: {by: round-robin, warmup: 2s}}]")
    old = [instance_of(callees[0])]
    ports = count()

    def is_spared() -> bool:
        proxy.load(rules, old)
        proxy.load(rules, [*old, instance_of(callees[1 + next(ports) % 4])])
        return Counter(proxy.call().text for _ in range(20))["a"] >= 15

    wait_until(is_spared)


@pytest.mark.parametrize("when", ["{in-a-row: 3}", "{ratio: 50%, of-at-least: 2, within: 1s}"])
def test_a_failing_instance_is_ejected_and_stays_so_when_instances_change(
    proxy: Proxied, callees: list[HttpCallee], when: str
) -> None:
    callees[0].mode = 500
    rules = rules_of(breaker=f"[{{open-when: {when}, open-for: 60s}}]")
    before = proxy.load(rules, [instance_of(callee) for callee in callees[:2]])
    wait_until(lambda: set(proxy.statuses(30)) == {200})
    after = proxy.load(rules, [instance_of(callee) for callee in callees[:3]])
    assert (after.host, after.clusters) == (before.host, before.clusters)
    assert {proxy.call().text for _ in range(40)} == {"b", "c"}


@pytest.mark.parametrize(
    ("mode", "ignored_with", "counted_with"),
    [
        ("marked", ", failure: {marked: false}", ""),
        ("marked-by-0.9", "", ", failure: {marked: true}"),
    ],
)
def test_a_marked_failure_ejects_and_is_retried_only_if_a_rule_says_so(
    proxy: Proxied, callees: list[HttpCallee], mode: str, ignored_with: str, counted_with: str
) -> None:
    """A mark of the last release also needs a rule's word to eject."""
    marking, failing, good = callees[:3]
    marking.mode, failing.mode = mode, 500
    breaker = "[{open-when: {in-a-row: 2}, open-for: 60s, never-more-than: 100%%%s}]"
    proxy.load(rules_of(breaker=breaker % ignored_with), [instance_of(marking), instance_of(good)])
    wait_until(lambda: bool(proxy.call()) and len(marking.seen) > 10)
    retrying = rules_of(call="[{retry: {'on': [marked], backoff: 0s}}]", breaker=NEVER_EJECT)
    proxy.load(retrying, [instance_of(marking), instance_of(good)])
    assert {proxy.call().text for _ in range(20)} == {good.name}
    counting = rules_of(breaker=breaker % counted_with)
    proxy.load(counting, [instance_of(callee) for callee in callees[:3]])
    wait_until(lambda: {proxy.call().text for _ in range(40)} == {good.name})


def test_statistics_name_service_route_and_version(
    proxy: Proxied, callees: list[HttpCallee]
) -> None:
    rules = rules_of(route="[{match: {path: '/counted/{id}'}, to: {version: v2}}]")
    compiled = proxy.load(rules, two_versions(callees))
    proxy.statuses(3, "/counted/7")
    [prefix] = [name for name, series in compiled.series.items() if series.route]
    assert compiled.series[prefix] == ("orders", "/counted/{id}", "", "v2", "")
    assert f"vhost.orders.route.{prefix}.upstream_rq_200: 3" in proxy.envoy.admin("/stats")
