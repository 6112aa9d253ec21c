"""An instance of the service `orders`, at which calls arrive at random.

As a program, it takes the nodes' addresses and its calls per second. It prints `ready`, waits for a
line of input, and then prints a line for each call.
"""

from __future__ import annotations

import asyncio
import logging
import random
import sys
import time
from collections.abc import Callable

import ssgovern
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.guard import Admission, ServiceGuard
from ssgovern.sdk.calls.limiters.waiting import wait
from ssgovern.sdk.rules.language.request import PlainRequest

ITEM = "@orders/ssg-rules.limit.yaml"
_TICK_S = 0.01


def document(fields: str) -> str:
    """Return the content of `ITEM` for a shared limit with these fields."""
    return f"kind: limit\nservice: orders\nrules:\n- {{shared: true, {fields}}}\n"


async def limited_guard(registry: ssgovern.Registry, rng: random.Random) -> ServiceGuard:
    """Return the guard of the service, once it has received its limit."""
    guard = Governor(registry).guard("orders")
    while not guard.limits:
        await asyncio.sleep(0.1 * rng.random())
    return guard


async def receive_calls(
    guard: ServiceGuard,
    rng: random.Random,
    calls_per_s: Callable[[], float],
    now: Callable[[], float],
    record: Callable[[float, float, bool], object],
) -> None:
    """Pass the arguments of `Trace.add` to `record` for each call, until cancelled."""

    async def decide(admission: Admission, arrived: float) -> None:
        await wait(admission)
        record(arrived, now(), admission.refusal is None)

    async with asyncio.TaskGroup() as tasks:
        last, gap = now(), rng.expovariate(1.0)
        while True:
            await asyncio.sleep(_TICK_S)
            gap -= calls_per_s() * ((at := now()) - last)
            last = at
            while gap < 0.0:
                gap += rng.expovariate(1.0)
                admission = guard.admit(PlainRequest(), {})
                if admission.ticket is None:
                    record(at, at, admission.refusal is None)
                else:
                    tasks.create_task(decide(admission, at))


async def _main(addresses: str, calls_per_s: float) -> None:
    logging.basicConfig(level="INFO", stream=sys.stdout, format="%(name)s %(message)s")
    async with ssgovern.connect(addresses, namespace="test") as registry:
        rng = random.Random()
        guard = await limited_guard(registry, rng)
        print("ready")
        await asyncio.to_thread(sys.stdin.readline)
        await receive_calls(
            guard, rng, lambda: calls_per_s, time.monotonic, lambda *call: print("call", *call)
        )


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True, write_through=False)
    asyncio.run(_main(sys.argv[1], float(sys.argv[2])))
