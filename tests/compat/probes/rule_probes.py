"""One probe for each field of a traffic rule. `test_rules_by_enforcer.py` runs them.

A probe has a rule, a change of its field, and a check with real calls. The field's effect is seen
if the check holds for the changed rule and not for the unchanged one. `NAME` is the service.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

from probes.probed_services import MARKED, RESET, Trial

Check = Callable[[Trial], Awaitable[object]]


class Probe(NamedTuple):
    kind: str
    rule: str
    change: str
    check: Check
    earlier: str = ""
    """Another rule, which stands before this one."""


def no(check: Check) -> Check:
    async def opposite(trial: Trial) -> bool:
        return not await check(trial)

    return opposite


def scripted(check: Check, *cycle: int | tuple[int, float]) -> Check:
    """Let each instance repeat these statuses, or statuses and delays."""
    steps = [step if isinstance(step, tuple) else (step, 0) for step in cycle]

    async def run(trial: Trial) -> object:
        trial.script = lambda _instance, count: steps[count % len(steps)]
        return await check(trial)

    return run


def in_lane(check: Check) -> Check:
    async def run(trial: Trial) -> object:
        trial.lane = trial.service
        return await check(trial)

    return run


def gives(wanted: int | str, seconds: int = 1) -> Check:
    async def check(trial: Trial) -> bool:
        replies = await trial.steadily(seconds)
        return any(wanted in (reply.status, reply.text.strip('"')) for reply in replies)

    return check


def attempts(count: int) -> Check:
    async def check(trial: Trial) -> bool:
        await trial.call()
        return len(trial.arrivals) == count

    return check


async def passes(trial: Trial) -> bool:
    return 200 in await trial.at_once(3)


async def refuses_some(trial: Trial) -> bool:
    return {*await trial.at_once(8, 0.5)} != {200}


async def goes_to_b(trial: Trial) -> bool:
    return (await trial.in_turn(50)).count("b") >= 45


async def stays(trial: Trial) -> bool:
    return {*await trial.in_turn(25)} in ({"a"}, {"b"})


async def alternates(trial: Trial) -> bool:
    return all(answer != other for answer, other in itertools.pairwise(await trial.in_turn(25)))


async def is_copied(trial: Trial) -> bool:
    await trial.steadily(1)
    return len(trial.arrivals) > 30


async def is_delayed(trial: Trial) -> bool:
    began_s = time.monotonic()
    return await passes(trial) and trial.arrivals[0].time_s - began_s > 2.9


async def backs_off(trial: Trial) -> bool:
    await trial.at_once(4)
    return trial.arrivals[-1].time_s - trial.arrivals[0].time_s > 1


async def spills(trial: Trial) -> bool:
    await trial.at_once(12, 1)
    return any(arrival.instance == "b" for arrival in trial.arrivals)


async def warms_up(trial: Trial) -> bool:
    await asyncio.sleep(31)
    await trial.add_instance("c")
    while "c" not in await trial.in_turn(5):
        await asyncio.sleep(0.05)
    return (await trial.in_turn(120)).count("c") < 22


async def has_few_running(trial: Trial) -> bool:
    await trial.at_once(8, 0.5)
    return trial.peak <= 3


async def keeps_connections(trial: Trial) -> bool:
    await trial.in_turn(15)
    known = set(trial.peers)
    await asyncio.sleep(3)
    await trial.call()
    return trial.arrivals[-1].peer in known


async def adapts(trial: Trial) -> bool:
    for _ in range(60):
        await trial.at_once(8, 0.1)
    return await has_few_running(trial)


async def adapts_to_lag(trial: Trial) -> bool:
    adapting = asyncio.create_task(adapts(trial))
    while not adapting.done():
        time.sleep(0.02)
        await asyncio.sleep(0.01)
    return adapting.result()


async def shares(trial: Trial) -> bool:
    for _ in range(60):
        # The call counts although a port of Dubbo never answers it.
        with suppress(TimeoutError):
            await asyncio.wait_for(trial.call_elsewhere(), 0.1)
        await asyncio.sleep(0.05)
    return any(reply.status != 200 for reply in await trial.steadily(1))


async def is_refused(trial: Trial) -> bool:
    replies = await trial.steadily(8)
    return len({arrival.call for arrival in trial.arrivals}) < len(replies)


async def pauses(trial: Trial) -> float:
    return await trial.longest_pause(11)


async def pauses_briefly(trial: Trial) -> bool:
    trial.script = lambda instance, _count: (500 if instance == "a" else 200, 0)
    # `b` may wait through several pauses of a whole service, if each trial call goes to `a`.
    return 0 < await trial.longest_pause(24, "a") < 4.5


async def is_asked(trial: Trial) -> bool:
    await trial.steadily(6)
    return sum(not arrival.call for arrival in trial.arrivals) > 3


async def has_trial_calls(trial: Trial) -> bool:
    await trial.at_once(12)
    await asyncio.sleep(3)
    return 1 < (await trial.at_once(8, 1)).count(200) < 8


def match(fitting: str, other: str, check: Check = passes) -> Probe:
    return Probe("switch", f"{_SWITCH}, match: {{{fitting}}}", f"match: {{{other}}}", check)


def flaky(check: Check, fault: int | tuple[int, float] = 500) -> Check:
    """Fail a third of the calls, which is too few for the ejection that needs no rule."""
    return scripted(check, fault, 200, 200)


def breaker(rule: str, change: str, check: Check) -> Probe:
    return Probe("breaker", f"{_BREAKER}}}\n---\n{{{rule}", change, check)


_SWITCH = "name: closed, 'on': true"
_SPLIT = "split: [{to: {version: a}, weight: 1}, {to: {version: b}, weight: %d}]"
_MIRROR = "mirror: {to: {version: b}}"
_RETRY = "retry: {methods: [GET, POST]}"
_HASH = "balance: {by: hash, key: 'header:x-%s'}"
_RANDOM = "balance: {by: weighted-random}"
_ADAPTIVE = "at: caller, adaptive: {median: %s, least: 1, most: 8}"
_BREAKER = "open-when: {ratio: 15%, of-at-least: 5, within: 1s}, open-for: 2s, longest: 2s"
_LANE = "members: {version: b, of: NAME}"
_ENTER = "enter: {at: web, match: {headers: {x-trial: NAME}}}"
_SLOW = (200, 4.0)

PROBES = {
    "on": Probe("switch", _SWITCH, "'on': false", passes),
    "until": Probe("switch", _SWITCH, "until: '2020-01-01'", passes),
    "order": Probe(
        "route",
        "match: {caller: web}, to: {version: b}",
        "order: -1",
        goes_to_b,
        "match: {headers: {x-user: ann}}, to: {version: a}",
    ),
    "match.caller": match("caller: web", "caller: other"),
    "match.caller-labels": match("caller-labels: {zone: near}", "caller-labels: {zone: far}"),
    "match.method": match("method: [GET, POST]", "method: DELETE"),
    "match.path": match("path: /p.S/Get", "path: /p.S/Put"),
    "match.rpc": match("rpc: [p.S/Get, p.NAME/Get]", "rpc: [p.S/Put, p.NAME/Put]"),
    "match.headers": match("headers: {x-user: ann}", "headers: {x-user: bob}"),
    "match.query": match("query: {q: a}", "query: {q: b}"),
    "match.cookies": match("cookies: {c: a}", "cookies: {c: b}"),
    "match.keys": Probe(
        "limit", "at: caller, rate: 1/s, match: {keys: {a: b}}", "match: {keys: {a: c}}", passes
    ),
    "match.ip": match("ip: 127.0.0.0/8", "ip: 10.0.0.0/8"),
    "match.lane": match("lane: NAME", "lane: other", in_lane(passes)),
    "match.any": match("any: [{caller: app}, {caller: web}]", "any: [{caller: app}]"),
    "match.not": match("not: {caller: app}", "not: {caller: web}"),
    "route.to": Probe("route", "", "to: {version: b}", goes_to_b),
    "route.split": Probe("route", _SPLIT % 1, _SPLIT % 999, goes_to_b),
    "route.sticky": Probe("route", _SPLIT % 1, "sticky: 'header:x-user'", stays),
    "route.otherwise": Probe("route", "to: {version: z}", "otherwise: fail", no(passes)),
    "route.mirror.to": Probe("route", "", _MIRROR, is_copied),
    "route.mirror.share": Probe("route", _MIRROR, "mirror: {share: 1%}", no(is_copied)),
    "route.fault.share": Probe("route", "fault: {answer: {}}", "fault: {share: 1%}", passes),
    "route.fault.delay": Probe("route", "", "fault: {delay: 3s}", is_delayed),
    "route.fault.answer": Probe("route", "", "fault: {answer: {status: 403}}", gives(403)),
    "call.timeout": Probe(
        "call", "retry: {attempts: 1}", "timeout: 1s", scripted(no(passes), _SLOW)
    ),
    "call.attempt-timeout": Probe("call", "", "attempt-timeout: 1s", scripted(no(passes), _SLOW)),
    "call.retry.on": Probe("call", _RETRY, "retry: {'on': 500}", scripted(attempts(2), 500)),
    "call.retry.attempts": Probe(
        "call", _RETRY, "retry: {attempts: 3}", scripted(attempts(3), 503)
    ),
    "call.retry.budget": Probe("call", _RETRY, "retry: {budget: 0%}", scripted(attempts(1), 503)),
    "call.retry.methods": Probe(
        "call", _RETRY, "retry: {methods: PUT}", scripted(attempts(1), 503)
    ),
    "call.retry.backoff": Probe("call", _RETRY, "retry: {backoff: 8s}", scripted(backs_off, 503)),
    "call.balance.by": Probe("call", "", _HASH % "user", stays),
    "call.balance.key": Probe("call", _HASH % "call", _HASH % "user", stays),
    "call.balance.near": Probe("call", _RANDOM, "balance: {near: none}", gives("b", 2)),
    "call.balance.spill-at": Probe("call", _RANDOM, "balance: {spill-at: 1%}", spills),
    "call.balance.warmup": Probe("call", _RANDOM, "balance: {warmup: 30s}", warms_up),
    "call.connections.max": Probe("call", "", "connections: {max: 1}", has_few_running),
    "call.connections.idle": Probe("call", "", "connections: {idle: 1m}", keeps_connections),
    "limit.at": Probe("limit", "at: gateway, rate: 1/s", "at: caller", refuses_some),
    "limit.by": Probe("limit", "at: caller, rate: 1/s", "by: 'header:x-call'", no(refuses_some)),
    "limit.rate": Probe("limit", "at: caller, rate: 99/s", "rate: 2/s", refuses_some),
    "limit.burst": Probe("limit", "at: caller, rate: 12/s", "burst: 1", refuses_some),
    "limit.concurrency": Probe(
        "limit", "at: caller, concurrency: 99", "concurrency: 1", refuses_some
    ),
    "limit.wait": Probe("limit", "at: caller, rate: 4/s, burst: 1", "wait: 9s", no(refuses_some)),
    "limit.adaptive.median": Probe("limit", _ADAPTIVE % "9s", _ADAPTIVE % "1ms", adapts),
    "limit.adaptive.loop-lag": Probe(
        "limit", _ADAPTIVE % "9s", "adaptive: {loop-lag: 1ms}", adapts_to_lag
    ),
    "limit.adaptive.least": Probe("limit", _ADAPTIVE % "1ms", "adaptive: {least: 6}", no(adapts)),
    "limit.adaptive.most": Probe("limit", _ADAPTIVE % "9s", "adaptive: {most: 2}", adapts),
    "limit.shared": Probe("limit", "at: caller, rate: 40/d", "shared: true", shares),
    "limit.alone": Probe(
        "limit", "at: caller, rate: 999/s, shared: true, alone: open", "alone: closed", is_refused
    ),
    "limit.answer": Probe(
        "limit", "at: caller, concurrency: 0", "answer: {status: 403}", gives(403)
    ),
    "breaker.level": breaker("level: instance", "level: service", flaky(is_refused)),
    "breaker.failure.status": breaker("", "failure: {status: 403}", flaky(pauses, 403)),
    "breaker.failure.errors": breaker("", "failure: {errors: connect}", flaky(no(pauses), RESET)),
    "breaker.failure.slower-than": breaker(
        "failure: {status: [], errors: []}",
        "failure: {slower-than: 100ms}",
        flaky(pauses, (200, 0.15)),
    ),
    "breaker.failure.marked": breaker("", "failure: {marked: true}", flaky(pauses, MARKED)),
    "breaker.open-when.ratio": breaker("", "open-when: {ratio: 90%}", flaky(no(pauses))),
    "breaker.open-when.of-at-least": breaker(
        "", "open-when: {of-at-least: 999}", flaky(no(pauses))
    ),
    "breaker.open-when.within": breaker(
        "open-when: {of-at-least: 25, within: 500ms}", "open-when: {within: 4s}", flaky(pauses)
    ),
    "breaker.open-when.in-a-row": breaker(
        "open-when: {ratio: 99%}",
        "open-when: {in-a-row: 2}",
        scripted(pauses, 500, 500, *[200] * 5),
    ),
    "breaker.open-for": breaker("", "open-for: 30s, longest: 30s", no(pauses_briefly)),
    "breaker.longest": breaker("longest: 1m", "longest: 2s", pauses_briefly),
    "breaker.probe.calls": breaker(
        "level: service", "probe: {calls: 4}", scripted(has_trial_calls, 500)
    ),
    "breaker.probe.http": breaker(
        "probe: {every: 200ms}", "probe: {http: /NAME}", scripted(is_asked, 500)
    ),
    "breaker.probe.every": breaker(
        "probe: {http: /NAME, every: 1h}", "probe: {every: 200ms}", scripted(is_asked, 500)
    ),
    "breaker.never-more-than": breaker("", "never-more-than: 0%", flaky(no(pauses))),
    "breaker.fallback": breaker("level: service", "fallback: probed", flaky(gives("fallback", 3))),
    "breaker.answer": breaker("level: service", "answer: {status: 403}", flaky(gives(403, 3))),
    "switch.fallback": Probe("switch", _SWITCH, "fallback: probed", gives("fallback")),
    "switch.answer": Probe("switch", _SWITCH, "answer: {status: 403}", gives(403)),
    "lane.members": Probe("lane", "", _LANE, in_lane(goes_to_b)),
    "lane.otherwise": Probe("lane", "", "otherwise: fail", in_lane(no(passes))),
    "lane.enter.at": Probe("lane", f"{_LANE}, {_ENTER}", "enter: {at: other}", no(goes_to_b)),
    "lane.enter.match": Probe(
        "lane", f"{_LANE}, {_ENTER}", "enter: {match: {method: PUT}}", no(goes_to_b)
    ),
    "lane.enter.share": Probe("lane", f"{_LANE}, {_ENTER}", "enter: {share: 9%}", no(goes_to_b)),
    "lane.enter.sticky": Probe(
        "lane", f"{_LANE}, {_ENTER[:-1]}, share: 50%}}", "enter: {sticky: 'header:x-user'}", stays
    ),
}
WITHOUT_EFFECT = ("name", "note", "switch.auto")
"""No call shows these. A collector sets `on` in place of `auto`."""

NEEDS = {
    ("gRPC", "call.retry"): "match: {rpc: p.S/Get}",
    ("Sentinel", "breaker"): "level: service",
    ("Dubbo", "call.balance.by"): "balance: {near: none}",
}
"""What a rule needs to meet an enforcer's conditions."""
VARIANTS = {
    ("gRPC", "lane.enter.at"): Probe(
        "lane", f"{_LANE}, {_ENTER.replace('web', 'other')}", "enter: {at: web}", goes_to_b
    ),
    ("Starter", "limit.at"): Probe("limit", "at: callee, rate: 1/s", "at: gateway", refuses_some),
    ("Sentinel", "breaker.longest"): breaker("longest: 1m", "longest: 2s", flaky(pauses)),
    ("Dubbo", "call.balance.by"): Probe("call", _RANDOM, "balance: {by: round-robin}", alternates),
    ("Dubbo", "call.retry.attempts"): Probe(
        "call", "attempt-timeout: 1s", "retry: {attempts: 1}", scripted(attempts(1), _SLOW)
    ),
}
"""Probes for an enforcer that obeys only some values of a field."""
OUT_OF_REACH = {
    "SDK": "match.rpc match.ip match.keys",
    "Envoy": "match.rpc match.ip",
    "gRPC": "match.query match.ip call.retry.methods",
    "Starter": "match.rpc match.ip match.keys",
    "Sentinel": "order match.method match.path match.rpc match.headers match.query match.cookies"
    " match.keys breaker.failure.status breaker.failure.errors",
    "Dubbo": "call.balance.near",
}
"""Listed fields whose conditions these callers cannot meet, as with `ip` in an outgoing call."""
