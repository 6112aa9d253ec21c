"""Writes tests/vectors/calls.json: what the SDK's core decides, for other languages to repeat.

A scene is a service as `pollServices` sends it, and a caller. Each of its cases has the request
that the caller serves (or null), the call that it makes, the time, and the value of every random
number. It expects the lane, and either a refusal or the instances, the chosen one and the headers.

A scene of `retries` has calls that follow each other, so they share a retry budget. Each attempt
has the outcome that it meets, and expects an instance, headers, and the pause before the next one.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from random import Random
from typing import Any

from ssgovern.capabilities.polling.services.rendering import service_body
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.model import Instance, Status
from ssgovern.sdk.calls.context import CARRIED, CURRENT, NO_CONTEXT, CallerIdentity
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.hooks.facts import LazyFacts
from ssgovern.sdk.rules.language.matching import sticky_point
from ssgovern.sdk.rules.language.model import RuleSet
from support.call_cores import WALL_S, Ruled, text_of

_LATER_S = WALL_S + 10 * 86_400
_UNTIL = "until: 2027-01-20"
_OWN_HEADERS = ("baggage", "service-lane", "ssg-caller", "ssg-labels")
_ATTEMPT_HEADERS = ("ssg-caller", "ssg-timeout", "ssg-attempt")
_USERS = ["qa-1", "42", "7", "007", "张三", "é😀", "ann@x.cn", "ANN", "", "u" * 200, "1" * 19]
_PATHS = ["/", "/orders/17", "/orders/new", "/orders/17/", "/files/a/b.txt", "/files", "/订单/1"]
_QUERIES = ["", "u=42", "a=1&u=qa-2&u=3", "u=%E5%BC%A0%E4%B8%89", "u=a+b", "u", "u=%zz%ff", "x=42"]
_COOKIES = ["uid=42", 'a=b; uid="qa-9"', "uid=", "other=1", " uid = 7 ;uid=8"]
_ADDRESSES = ["10.1.2.3", "11.0.0.1", "::ffff:10.0.0.9", "fd00::1", "fe00::1", "", "example"]
_CARRIED = [
    *[{}] * 6,
    {"baggage": "ssg.lane=gray"},
    {"baggage": "k=v , ssg.lane = blue;p=1,z=1", "ssg-caller": "app"},
    {"baggage": "ssg.lane=no lane,k=v"},
    {"baggage": "k=é,ssg.lane=gray"},
    {"baggage": "k=v", "service-lane": "group/gray"},
    {"service-lane": "unknown"},
    {"ssg-caller": "%E5%BA%97", "ssg-labels": "team=a%20b"},
]

_MATCHES = [
    "{headers: {x-user: ['qa-*', '42']}}",
    "{headers: {x-user: ['*.cn', '1..10', 张三]}}",
    "{headers: {x-user: '*'}, method: [POST, put]}",
    "{headers: {x-user: ['!qa-*', '!42']}}",
    r"{headers: {x-user: ['~(?i)a(?P<the_rest>n+)', '~\d{3}', '~..']}}",
    r"{headers: {x-user: ['~\w+@\w+\.cn', '~u+', '~x{a}']}}",
    "{path: ['/orders/{id}', '!/orders/new']}",
    "{path: ['/files/{name:path}', '/订单/*']}",
    "{path: '*.txt'}",
    "{query: {u: ['42', 'qa-*', 张三, 'a b']}}",
    "{query: {u: '*'}, not: {query: {u: '42'}}}",
    "{cookies: {uid: ['42', 'qa-*', '7']}}",
    "{caller: [web, 店], caller-labels: {team: 'a b'}, method: GET}",
    "{any: [{caller: app}, {caller-labels: {version: '!w1'}}, {path: /}]}",
    "{rpc: 'shop.Stock/*'}",
]
_TO = ["{version: v1}", "{version: v2}", "{version: v9}", "{zone: east, tier: '!gold'}"]
_TO += ["{host: '10.0.0.*', version: '~v[23]'}"]
_KEYS = ["header:x-user", "query:u", "cookie:uid", "path", "caller", "lane"]
_POLICIES = [
    "",
    "{timeout: 800ms}",
    "{timeout: 800ms, attempt-timeout: 300ms, retry: {attempts: 3}}",
    "{attempt-timeout: 200ms, retry: {attempts: 4, budget: 100%, backoff: 10ms}}",
    "{timeout: 3s, retry: {on: ['429', 5xx], methods: [GET, POST], attempts: 3, budget: 50%}}",
    "{retry: {on: [connect, refused, '429'], attempts: 3, budget: 100%}}",
    "{attempt-timeout: 1s, retry: {budget: 0%}}",
    "{match: {method: GET}, retry: {attempts: 1}}, {attempt-timeout: 100ms}",
    "{attempt-timeout: 200ms, retry: {attempts: 3}, balance: {by: hash, key: path}}",
]
_OUTCOMES = [200, 200, 200, 404, 429, 500, 502, 503, "connect", "refused", "reset", "timeout"]


class SameNumber(Random):
    value = 0.0

    def random(self) -> float:
        return self.value


class VectorRequest(LazyFacts):
    def __init__(self, fields: dict[str, Any]) -> None:
        self.method, self.path, self.ip = fields["method"], fields["path"], fields.get("ip", "")
        self._fields = fields

    def header(self, name: str, /) -> str | None:
        return self._fields["headers"].get(name)

    def query_string(self) -> str:
        return self._fields["query"]


def _request(rng: Random, *, is_served: bool) -> dict[str, Any]:
    headers = {"x-user": rng.choice(_USERS)} if rng.random() < 0.8 else {}
    if rng.random() < 0.6:
        headers["cookie"] = rng.choice(_COOKIES)
    request = {
        "method": rng.choice(["GET", "GET", "POST", "PUT"]),
        "path": rng.choice(_PATHS),
        "query": rng.choice(_QUERIES),
        "headers": headers,
    }
    if is_served:
        headers |= rng.choice(_CARRIED)
        request["ip"] = rng.choice(_ADDRESSES)
    elif rng.random() < 0.2:
        headers["baggage"] = "k=own,ssg.lane=other,n=1"
    return request


def _instances(rng: Random, count: int) -> list[Instance]:
    return [
        Instance(
            f"i{number}",
            f"10.0.{number % 2}.{number}",
            80,
            weight=rng.choice([100.0, 100.0, 50.0, 300.0] * 3 + [0.0]),
            status=Status.DOWN if rng.random() < 0.05 else Status.UP,
            healthy=rng.random() < 0.8,
            enabled=rng.random() < 0.95,
            zone=rng.choice(["east", "east", "west", ""]),
            version=rng.choice(["v1", "v1", "v2", "v2", "v3"]),
            metadata=rng.choice([{}, {}, {}, {"lane": "gray"}, {"tier": "gold"}]),
        )
        for number in range(count)
    ]


def _documents(rng: Random, match: str) -> Iterator[str]:
    """Yield documents of every kind, in which `match` decides the first route."""

    def maybe(text: str) -> str:
        return f", {text}" if rng.random() < 0.35 else ""

    split = ", ".join(f"{{to: {to}, weight: {rng.randint(1, 9)}}}" for to in rng.sample(_TO, 3))
    routes = [
        f"{{match: {match}, to: {rng.choice(_TO)}{maybe('otherwise: fail')}{maybe(_UNTIL)}}}",
        "{name: of lane, match: {lane: [blue, '!gray']}, to: {version: v2}}",
        f"{{split: [{split}], sticky: '{rng.choice(_KEYS)}'{maybe('otherwise: fail')}}}",
    ]
    yield text_of("route", ", ".join(routes))
    entrances = [
        f"{{at: [web, gateway], match: {match}, share: 50%, sticky: '{rng.choice(_KEYS)}'}}",
        "{at: other}",
        f"{{at: 'w*', match: {rng.choice(_MATCHES)}{maybe('share: 20%')}}}",
    ]
    if rng.random() < 0.7:
        rest = maybe("otherwise: fail") + maybe(_UNTIL)
        yield text_of("lane", f"name: gray, enter: [{', '.join(entrances)}]{rest}")
    if rng.random() < 0.5:
        entrance = "{at: web, match: {ip: [10.0.0.0/9, 'fd00::/8']}}"
        yield text_of("lane", f"name: blue, members: {{tier: gold}}, enter: [{entrance}]")
    if rng.random() < 0.4:
        answer = maybe("answer: {status: 200, json: [好]}") + maybe(_UNTIL)
        yield text_of("switch", f"{{name: s, on: true, match: {rng.choice(_MATCHES)}{answer}}}")
    if rng.random() < 0.6:
        balance = f"{{by: hash, key: '{rng.choice(_KEYS[:4])}'{maybe('near: none')}}}"
        timed = "timeout: 2s, attempt-timeout: 800ms, retry: {attempts: 3}"
        rules = f"{{match: {{method: GET}}, balance: {balance}}}"
        rules += f", {{balance: {{near: none}}, {timed}}}"
        yield text_of("call", rules)
    if rng.random() < 0.2:
        yield text_of("limit", "{match: {caller-labels: {team: x, absent: y}}, rate: 5/s}")


def _expected(core: Ruled, case: dict[str, Any]) -> dict[str, Any]:
    core.runtime.rng.value = case["random"]
    context = NO_CONTEXT
    if (served := case["served"]) is not None:
        carried = {name: value for name, value in served["headers"].items() if name in CARRIED}
        context = core.guard.admit(VectorRequest(served), carried).context
    token = CURRENT.set(context)
    facts = VectorRequest(case["call"])
    call = core.target.begin(facts)
    CURRENT.reset(token)
    if (refusal := call.refusal) is not None:
        call.end()
        status = refusal.answer and refusal.answer.status
        return {"lane": facts.lane, "refusal": refusal.kind, "rule": refusal.rule, "status": status}
    headers = {name: value for name, value in call.headers() if name in _OWN_HEADERS}
    call.answered(200)
    call.end()
    pool = core.target.select(facts, call._destination, call._plan, call._ejection, 0.0).pool
    eligible = set()
    for step in range(200):
        core.runtime.rng.value = step / 200
        eligible.add(pool.pick(facts).id)
    chosen = call.upstream.id
    return {"lane": facts.lane, "instances": sorted(eligible), "chosen": chosen, "headers": headers}


def _scene(seed: int) -> dict[str, Any]:
    rng = Random(seed)
    texts = [*_documents(rng, _MATCHES[seed % len(_MATCHES)])]
    documents = [check_text(text).document for text in texts]
    instances = _instances(rng, rng.choice([12, 12, 8, 3]) if seed != 29 else 0)
    labels = {"version": "w1", "team": "a b"} | ({"zone": "east"} if seed % 3 else {})
    core = Ruled(())
    core.runtime.rng, core.runtime.zone = SameNumber(), labels.get("zone", "")
    core.runtime.identity = CallerIdentity("web", labels)
    core.guard = ServiceGuard(core.runtime.identity, core.runtime)
    core.list(instances)
    cases = []
    for number in range(24):
        now_s = _LATER_S if number % 6 == 5 else WALL_S
        core.target.set_rules(rules := RuleSet.of(documents, now_s))
        core.guard.set_rules(RuleSet(lanes=rules.lanes))
        case = {
            "served": _request(rng, is_served=True) if rng.random() < 0.6 else None,
            "call": _request(rng, is_served=False),
            "now_ms": int(now_s * 1000),
            "random": rng.randrange(1000) / 1000,
        }
        cases.append(case | {"expected": _expected(core, case)})
    service = service_body("orders", RuleSet.of(documents, WALL_S), instances)
    return {"caller": "web", "labels": labels, "service": service.model_dump(), "cases": cases}


def _attempts(core: Ruled, case: dict[str, Any], rng: Random) -> Iterator[dict[str, Any]]:
    core.runtime.rng.value = case["random"]
    served = case["served"]
    token = CURRENT.set(core.guard.admit(VectorRequest(served), served["headers"]).context)
    call = core.target.begin(VectorRequest(case["call"]), replayable=case["has_body"])
    CURRENT.reset(token)
    while call.refusal is None:
        # With a body that cannot be sent again, a hook decides whether it is still unread.
        outcome = rng.choice(
            [candidate for candidate in _OUTCOMES if case["has_body"] or candidate != "connect"]
        )
        asked = rng.choice([None, "0.5", "2", "9", "soon"]) if outcome in (429, 503) else None
        headers = {name: value for name, value in call.headers() if name in _ATTEMPT_HEADERS}
        took_s = (call.timeout_s or 0.25) if outcome == "timeout" else 1 / 64
        attempt = {"chosen": call.upstream.id, "headers": headers, "outcome": outcome}
        core.now_s += took_s
        pause_s = (
            call.answered(outcome, asked) if isinstance(outcome, int) else call.failed(outcome)
        )
        pause_ms = None if pause_s is None else round(pause_s * 1000)
        yield attempt | {"retry_after": asked, "took_s": took_s, "pause_ms": pause_ms}
        if pause_ms is None:
            break
        core.now_s += pause_ms / 1000
        call.retry()
    call.end()


def _retry_scene(seed: int) -> dict[str, Any]:
    rng = Random(seed)
    policy = _POLICIES[seed % len(_POLICIES)]
    texts = [text_of("call", policy)] if policy else []
    if seed % 4 == 3:
        texts += [
            text_of("route", f"{{to: {{version: v2}}{', otherwise: fail' * (seed % 8 == 7)}}}")
        ]
    rules = RuleSet.of([check_text(text).document for text in texts], WALL_S)
    instances = [
        Instance(f"i{number}", "10.0.0.1", 80 + number, version="v1" if number else "v2")
        for number in range(rng.choice([1, 2, 4]))
    ]
    core = Ruled(instances)
    core.runtime.rng = SameNumber()
    core.guard = ServiceGuard(core.runtime.identity, core.runtime)
    core.target.set_rules(rules)
    cases = []
    for _ in range(12):
        request = {"method": "GET", "path": "/", "query": "", "headers": {}}
        case = {
            "served": request | {"headers": {"ssg-attempt": "2"} if rng.random() < 0.15 else {}},
            "call": request | {"method": rng.choice(["GET", "GET", "PUT", "POST"])},
            "has_body": rng.random() < 0.85,
            "random": rng.randrange(1000) / 1000,
        }
        cases.append(case | {"attempts": [*_attempts(core, case, rng)]})
    service = service_body("orders", rules, instances)
    return {"caller": "web", "service": service.model_dump(), "cases": cases}


def vectors() -> dict[str, Any]:
    """Return the file's content."""
    values = [*_USERS, *("x" * size for size in (126, 127, 128, 255, 256))]
    points = [[salt, value, sticky_point(value, salt)] for salt in ("", "gray") for value in values]
    return {
        "sticky_points": points,
        "scenes": [_scene(seed) for seed in range(30)],
        "retries": [_retry_scene(seed) for seed in range(4 * len(_POLICIES))],
    }


def text_of_vectors() -> str:
    """Return the file's text, with a line for each case, so that a change can be reviewed."""
    text = json.dumps(vectors(), ensure_ascii=False, separators=(",", ":"))
    for start in ('{"caller":"web"', '{"served":'):
        text = text.replace(start, f"\n{start}")
    return f"{text}\n"
