"""The time until many callers obey a published rule."""

import asyncio
import contextlib
import statistics
import time
from functools import partial

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.cpu import no_full_collections
from benchmarks.harness.fsync import percentile
from benchmarks.harness.report import Figure, Result
from benchmarks.registry.node_cases import node, until
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules.language.request import PlainRequest

_CLIENTS = 1_000
_SWITCH = "{kind: switch, service: orders, rules: [{name: closed, match: {caller: web}}]}"


async def _caller(stack: contextlib.AsyncExitStack, address: str) -> CallTarget:
    """Open one caller's session, and follow the service as a governed client does."""
    governor = Governor(await stack.enter_async_context(ssgovern.connect(address)))
    stack.callback(governor.close)
    governor.identify("web")
    return await governor.find("orders")


def _all_obey(waiting: list[CallTarget], is_on: bool) -> bool:
    """Make a call with each waiting caller in turn, and remove the callers that obey the switch."""
    while waiting:
        call = waiting[-1].begin(PlainRequest())
        call.end()
        if (call.refusal is not None) != is_on:
            return False
        waiting.pop()
    return True


async def followers(bench: Bench) -> list[Result]:
    """Measure from the start of `switch` until the last SDK client decides a call by it."""
    count = 100 if bench.quick else _CLIENTS
    is_on = False
    delays: list[float] = []
    spent_s: list[float] = []
    async with node(bench, []) as server, contextlib.AsyncExitStack() as stack:
        address = f"{server.address[0]}:{server.address[1]}"
        operator = await stack.enter_async_context(ssgovern.connect(address))
        await operator.register("orders", host="127.0.0.1", port=1)
        store = RuleStore(operator)
        await store.publish(check_text(_SWITCH))
        callers = [await _caller(stack, address) for _ in range(count)]
        stack.enter_context(no_full_collections())
        for _ in range(5 if bench.quick else 100):
            await asyncio.sleep(0.3)
            is_on, began = not is_on, time.perf_counter()
            cpu_s = time.process_time()
            await store.set_switch("orders", "closed", on=is_on)
            await until(partial(_all_obey, list(callers), is_on), None)
            delays.append(time.perf_counter() - began)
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
