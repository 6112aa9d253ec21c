"""The shop's scenes of traffic rules: a canary, a breaker, a limit and a switch.

Each measures the shop from outside, publishes a rule with the printed command, and measures again.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import click

from ssgovern.cli.demo.shoppers import FAILED, LIMITED, Visit, outcomes, users
from ssgovern.cli.demo.stage import PLACE, Stage, verified
from ssgovern.cli.demo.steps import START_TIMEOUT_S, print_result

SWITCH = ("switch", "recommendations", "rush-hour")
_PAID, _DEFERRED = "paid", "to be paid later"
_RATE_PER_S, _BURST = 5, 10
"""These values must match `shop_services/rules/limit.yaml`."""
_RECOMMENDED = "Recommended for you"
_POLL_S = 0.1


async def traffic_rules(stage: Stage) -> None:
    """Play the four scenes."""
    await _canary(stage)
    await _breaker(stage)
    await _limit(stage)
    await _switch(stage)


def outage_url(stage: Stage) -> str:
    """Return the address at which PUT begins an outage of the bank, and DELETE ends it."""
    return f"{stage.urls['payments']}/outage"


async def _canary(stage: Stage) -> None:
    async def on_v2() -> int:
        visits = await stage.shoppers.crowd("GET", "/products", users(200), "version", at_once=4)
        return outcomes(visits)["v2"]

    stage.scene(
        "A canary: send only 10% of the users to the new version of catalog",
        "Two versions of catalog are running. Without a rule, they share the calls equally.",
    )
    _measured("Without a rule", f"{await on_v2()} of 200 users get v2.")
    await stage.apply("canary.yaml")
    count = await on_v2()
    _verified(
        f"{count} of 200 users get v2.",
        holds=10 <= count <= 30,
    )
    _link_rules(stage, "catalog", "route")


async def _breaker(stage: Stage) -> None:
    async def order(count: int) -> Counter[str]:
        return outcomes(
            await stage.shoppers.crowd("POST", "/checkout/1", users(count), "state", at_once=1)
        )

    stage.scene(
        "A circuit breaker: keep accepting orders while the bank is down",
        "The bank that payments uses goes down. After five failures in a row, the breaker opens:"
        " the service orders stops calling payments, and marks each order to be paid later.",
    )
    async with _outage(stage):
        _measured("Without a rule", f"{(await order(40))[FAILED]} of 40 orders fail.")
        await stage.apply("breaker.yaml")
        seen = await order(40)
        _verified(
            f"{seen[FAILED]} of 40 orders fail. The breaker opens, and {seen[_DEFERRED]} orders"
            " are accepted to be paid later.",
            holds=seen[_DEFERRED] > 0,
        )
    began_s = time.monotonic()
    while not (await order(1))[_PAID]:
        if time.monotonic() - began_s > START_TIMEOUT_S:
            raise click.ClickException("the bank is back, but the breaker stays open")
        await asyncio.sleep(_POLL_S)
    seconds = time.monotonic() - began_s
    _measured("The bank is back", f"after {seconds:.1f} s, orders are being paid again.")
    _link_rules(stage, "payments", "breaker")


@asynccontextmanager
async def _outage(stage: Stage) -> AsyncIterator[None]:
    (await stage.shoppers.http.put(outage_url(stage))).raise_for_status()
    yield
    (await stage.shoppers.http.delete(outage_url(stage))).raise_for_status()


async def _limit(stage: Stage) -> None:
    async def served(names: Sequence[str]) -> tuple[int, float]:
        began_s = time.monotonic()
        seen = outcomes(await stage.shoppers.crowd("GET", "/products", names, at_once=4))
        return len(names) - seen[LIMITED] - seen[FAILED], time.monotonic() - began_s

    stage.scene(
        "A rate limit: slow down a bot, but not the other users",
        "A bot requests the prices as fast as it can. The rule limits each user separately.",
    )
    count, seconds = await served(["bot"] * 100)
    _measured("Without a rule", f"{count} of its 100 requests are served in {seconds:.1f} s.")
    await stage.apply("limit.yaml")
    count, seconds = await served(["bot"] * 100)
    others, _ = await served(users(20))
    _verified(
        f"{count} of its 100 requests are served in {seconds:.1f} s; the rest get status 429."
        f" Of 20 other users, {others} are served.",
        holds=_BURST <= count <= _BURST + _RATE_PER_S * seconds + 1 and others == 20,
    )
    _link_rules(stage, "web", "limit")


async def _switch(stage: Stage) -> None:
    async def rush() -> tuple[list[Visit], str]:
        visits = await stage.shoppers.crowd("GET", "/", users(30), at_once=30)
        times_s = [visit.seconds for visit in visits]
        return visits, (
            f"a page takes {statistics.median(times_s):.2f} s (median),"
            f" and the slowest {max(times_s):.2f} s"
        )

    stage.scene(
        "A switch: turn off a slow feature during a rush",
        "30 users arrive at once, and their pages wait for recommendations. While the switch is"
        " on, web uses a prepared response and does not call that service.",
    )
    _measured("Without a rule", f"{(await rush())[1]}.")
    await stage.apply("switch.yaml")
    await stage.type(*SWITCH, "on", "--wait")
    visits, times = await rush()
    _verified(
        f"{times}, without recommendations.",
        holds=not any(v.outcome == FAILED or _RECOMMENDED in v.outcome for v in visits),
    )
    print_result("The rush is over, so the switch is turned off again:")
    await stage.type(*SWITCH, "off", "--wait")
    _link_rules(stage, "recommendations", "switch")


def _link_rules(stage: Stage, service: str, kind: str) -> None:
    stage.link(f"/rules/{PLACE}/{service}?kind={kind}")


def _measured(label: str, text: str) -> None:
    print_result(f"{label}: {text}")


def _verified(text: str, *, holds: bool) -> None:
    verified("With the rule", text, holds=holds)
