"""The time until many callers obey a published rule."""

import asyncio
import contextlib
import statistics
import time
from collections.abc import Callable

import ssgovern
from benchmarks.bench import OURS, Bench, Case
from benchmarks.cases import node, until
from benchmarks.fsync import percentile
from benchmarks.report import Figure, Result
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.language.matching import compile_match
from ssgovern.capabilities.rules.language.model import RuleSet
from ssgovern.capabilities.rules.language.request import PlainRequest
from ssgovern.capabilities.rules.sdk.following import RuleFeed
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.model import ServiceKey

_CLIENTS = 1_000
_SWITCH = "{kind: switch, service: orders, rules: [{name: closed, match: {caller: web}}]}"


async def _follow(
    stack: contextlib.AsyncExitStack, address: str, on_rules: Callable[[RuleSet], None]
) -> None:
    """Open one caller's session, and subscribe to the instances and the rules."""
    registry = await stack.enter_async_context(ssgovern.connect(address))
    await stack.enter_async_context(registry.subscribe("orders"))
    feed = RuleFeed(registry, ServiceKey("default", "default", "orders"), on_rules)
    stack.push_async_callback(feed.close)
    await feed.start(30.0)


async def followers(bench: Bench) -> list[Result]:
    """Measure from the start of `switch` until the last SDK client decides a call by it."""
    count = 100 if bench.quick else _CLIENTS
    request, is_on = PlainRequest(caller="web"), False
    obeyed: list[float] = []
    delays: list[float] = []
    spent_s: list[float] = []

    def on_rules(rules: RuleSet) -> None:
        if any(compile_match(each.match)(request) for each in rules.switches) == is_on:
            obeyed.append(time.perf_counter())

    async with node(bench, []) as server, contextlib.AsyncExitStack() as stack:
        address = f"{server.address[0]}:{server.address[1]}"
        store = RuleStore(await stack.enter_async_context(ssgovern.connect(address)))
        await store.publish(check_text(_SWITCH))
        for _ in range(count):
            await _follow(stack, address, on_rules)
        for _ in range(5 if bench.quick else 100):
            await asyncio.sleep(0.3)
            obeyed.clear()
            is_on, began = not is_on, time.perf_counter()
            cpu_s = time.process_time()
            await store.set_switch("orders", "closed", on=is_on)
            await until(lambda: len(obeyed) == count, None)
            delays.append(obeyed[-1] - began)
            spent_s.append(time.process_time() - cpu_s)
    delays.sort()
    p99 = percentile(delays, 0.99)
    return [
        Result(
            f"rules: a switch obeyed by {count:,} clients, the last one: p99",
            {OURS: Figure(p99, "s", delays[0], delays[-1])},
            wanted="≤ 1 s",
            met=p99 <= 1.0,
            notes=[
                f"{len(delays)} changes, p50 {statistics.median(delays) * 1e3:.0f} ms",
                "the clients share one process, which parses each version once",
                f"that process computes for {statistics.median(spent_s) * 1e3:.0f} ms per change",
            ],
        )
    ]


CASES: tuple[Case, ...] = (Case("rules-followers", followers),)
