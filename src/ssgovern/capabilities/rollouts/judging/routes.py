"""Compares the two versions route by route. It changes only the `Tally`.

A rare route has too few calls in one interval to compare them with each other. So each new call is
tested against the odds that the old version has shown on that route. These odds rise at once when
the old version gets worse, there or elsewhere, so an outage that hits both versions blames neither.

Invariant: a route enters the table only once the old version has answered it with something other
than 4xx. All other routes share the row `UNKNOWN_ROUTES`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import signals, warm_up
from ssgovern.capabilities.rollouts.judging.intervals import (
    SLOW_ON_ROUTE,
    SLOW_WHILE_COLD,
    Interval,
    IntervalContext,
    RouteCalls,
    Strike,
    slower_than,
    traded,
)
from ssgovern.capabilities.rollouts.judging.signals import Signal, SignalName
from ssgovern.capabilities.rollouts.judging.tally import (
    UNKNOWN_ROUTES,
    Calls,
    CallSum,
    RouteSum,
    Tally,
)

_TOLERATED = 2.0
"""A route tolerates this many times what the signal tolerates in the totals."""
_ODDS_MIN, _UNKNOWN_ODDS_MIN = 0.05, 0.001
"""Rarer bad outcomes on a route are left to the totals. The second is for `UNKNOWN_ROUTES`."""
_LATENCY_CALLS_MIN = 5
_LATENCIES_MAX = 24
"""A route stores only its longest durations apart, since only its p95 is needed."""
_SCORE_MAX = 1e9
"""Only the row of unknown routes gets this far without a strike. Its doubt must end too."""
_DOUBT_STEPS = 5
"""A doubtful route that gets no further call holds a step for this many times its `calls`."""


def add_history(tally: Tally, interval: Interval) -> None:
    """Add the old version's calls from before the rollout."""
    rows, _ = _add_rows(tally, interval)
    for key, calls in rows.items():
        _add_old(tally.routes[key], calls.old)


def add(tally: Tally, interval: Interval, given: IntervalContext) -> RouteCalls:
    """Add and score an interval. Return its calls to routes that the old version does not serve."""
    tally.routes_from_ms = tally.routes_from_ms or interval.start_ms
    rows, unknown = _add_rows(tally, interval)
    is_baseline = bool(tally.baseline_until_ms)
    slowness = SLOW_WHILE_COLD if given.is_cold(tally) else SLOW_ON_ROUTE
    limits_ms = {
        key: slowness.limit_ms(old)
        for key in rows
        if (old := tally.routes[key].old).timed >= _LATENCY_CALLS_MIN
    }
    outage = {} if is_baseline else _add_old_calls(tally, rows, limits_ms, _ratio(interval, given))
    # Without calls of the old version, an outage would look like a fault of the new one.
    is_compared = is_baseline or (interval.old.total and not tally.is_old_ejected)
    for key, calls in rows.items():
        if not (calls.new.total and is_compared):
            continue
        route, now = tally.routes[key], CallSum.of(calls.new)
        route.new.add(calls.new._replace(latencies={}))
        if key in limits_ms:
            slow = slower_than(SLOW_ON_ROUTE.limit_ms(route.old), now.latencies)
            warm_up.add(tally, key, now.timed, slow)
        if key in limits_ms and "slow" not in given.ignored:
            now.slow = slower_than(limits_ms[key], now.latencies)
            route.new.slow += now.slow
        for signal in signals.OUTCOMES:
            if signal.name not in given.ignored and (
                now.bad(signal.name) or signal.name in route.scores
            ):
                odds = _odds(signal, key, route, outage.get(signal.name, 0.0), given)
                _score(tally, route, signal, now, odds)
    return unknown


def weigh(tally: Tally, given: IntervalContext) -> Strike | None:
    """Lower the scores that a warm-up excuses; return a strike if another is high enough."""
    # Each route is one more chance of a false strike, so the score needed grows with their number.
    needed = signals.STRIKE * max(1, len(tally.routes) - 1)
    for key, signal, score in sorted(_scores(tally), key=lambda entry: -entry[2]):
        if score >= needed and signal == "slow" and warm_up.is_excused(tally, key, given):
            warm_up.note_excuse(tally, given)
            scores = tally.routes[key].scores
            scores[signal] = signals.kept_below(scores[signal], needed)
        elif score >= needed and (blamed := key or next(iter(missing(tally)), "")):
            return Strike(signal, blamed)
    return None


def to_blame(tally: Tally, signal: SignalName) -> str:
    """Return the route that has caused most of a strike in the totals, if there is one."""
    for key, its_signal, score in _scores(tally):
        is_most = 2 * tally.routes[key].new.bad(signal) > tally.new.bad(signal)
        if key and its_signal == signal and score >= signals.CALM and is_most:
            return key
    return ""


def in_doubt(tally: Tally, enough: int, but_for: Collection[SignalName] = ()) -> str:
    """Return a route whose few calls speak against the new version, and may soon decide."""
    for key, signal, score in _scores(tally):
        since = tally.warming_calls - tally.routes[key].risen_at
        if score >= signals.CALM and since < _DOUBT_STEPS * enough and signal not in but_for:
            unseen = (
                k for k, route in tally.routes.items() if route.due >= 1 and not route.new.calls
            )
            if blamed := key or next(unseen, ""):
                return blamed
    return ""


def missing(tally: Tally) -> list[str]:
    """Return the routes on which the new version clearly has too few calls, the clearest first.

    A framework cannot name a route that it no longer has, so such calls are among the unknown.
    """
    clearly = math.sqrt(3 + math.log(len(tally.routes) or 1))
    lacking = {
        key: (route.due - route.new.calls) / math.sqrt(route.due)
        for key, route in tally.routes.items()
        if key and route.due
    }
    return sorted((key for key in lacking if lacking[key] >= clearly), key=lambda k: -lacking[k])


def _scores(tally: Tally) -> Iterator[tuple[str, SignalName, float]]:
    for key, route in tally.routes.items():
        for signal in signals.OUTCOMES if route.scores else ():
            if signal.name in route.scores:
                yield key, signal.name, signals.mean(route.scores[signal.name])


# --- counting ------------------------------------------------------------------------------


def _add_rows(tally: Tally, interval: Interval) -> tuple[dict[str, RouteCalls], RouteCalls]:
    """Add new routes to the table; return the calls of each row, and those of all other routes."""
    rows, new, old = dict[str, RouteCalls](), CallSum(), CallSum()
    if not interval.routes:
        return rows, RouteCalls("")
    tally.routes.setdefault(UNKNOWN_ROUTES, RouteSum(name=""))
    for key, calls in interval.routes.items():
        if key not in tally.routes and not calls.is_guessed:
            if calls.old.total == calls.old.count("4xx"):
                new.add(calls.new)
                old.add(calls.old)
            elif len(tally.routes) > limits.ROLLOUT_ROUTES_MAX:
                tally.has_more_routes = True
            else:
                tally.routes[key] = RouteSum(name=calls.name)
        if key in tally.routes:
            rows[key] = calls
    rows[UNKNOWN_ROUTES] = RouteCalls(
        "",
        Calls(max(interval.new.total, new.calls), signs={"4xx": new.bad("4xx")}),
        Calls(max(interval.old.total, old.calls), signs={"4xx": old.bad("4xx")}),
    )
    return rows, RouteCalls("", new.as_calls(), old.as_calls())


def _add_old(route: RouteSum, calls: Calls) -> None:
    route.old.add(calls)
    latencies = route.old.latencies
    while len(latencies) > _LATENCIES_MAX:
        shortest = latencies.pop(min(latencies))
        latencies[min(latencies)] += shortest


def _add_old_calls(
    tally: Tally, rows: Mapping[str, RouteCalls], limits_ms: Mapping[str, float], ratio: float
) -> dict[str, float]:
    """Add the old version's calls. Return, by signal, its share of bad calls beyond the usual."""
    beyond, total = {outcome_signal.name: 0.0 for outcome_signal in signals.OUTCOMES}, 0
    for key, calls in rows.items():
        if not calls.old.total:
            continue
        route, now = tally.routes[key], CallSum.of(calls.old)
        if key in limits_ms and (slow := slower_than(limits_ms[key], now.latencies)):
            now.slow, route.old.slow = slow, route.old.slow + slow
        _add_old(route, calls.old)
        for signal in beyond:
            bad = now.bad(signal)
            if key:
                beyond[signal] += bad - now.calls * route.old.bad(signal) / route.old.calls
            if bad or signal in route.lately:
                lately = round(max(bad / now.calls, route.lately.pop(signal, 0.0) / 2), 3)
                route.lately |= {signal: lately} if lately > 0.001 else {}
        if key:
            total += now.calls
            route.due = round(route.due + ratio * now.served, 3)
    return {signal: bad / (total or 1) for signal, bad in beyond.items()}


def _ratio(interval: Interval, given: IntervalContext) -> float:
    """Return how many calls the new version should have had for each call of the old one."""
    seen = interval.new.total / (interval.old.total or 1)
    return min(seen, given.share / (1 - given.share)) if given.share < 1 else seen


# --- judging -------------------------------------------------------------------------------


def _odds(
    signal: Signal, key: str, route: RouteSum, outage: float, given: IntervalContext
) -> float:
    """Return the tolerated odds that a new call to a route has a signal's outcome."""
    old = route.old
    usual = (old.bad(signal.name) + 0.5) / (old.calls + 1) + traded(signal, route.new, old)
    share = min(max(usual, route.lately.get(signal.name, 0.0), outage), 0.999)
    odds = _TOLERATED * signal.tolerated * share / (1 - share)
    if key != UNKNOWN_ROUTES:
        return max(odds, _ODDS_MIN)
    # A scanner asks a new instance as often as an old one, however small its share is.
    load = given.share / given.new_instances, (1 - given.share) / given.old_instances
    return max(odds, _UNKNOWN_ODDS_MIN) * (max(1.0, load[1] / load[0]) if load[0] else 1.0)


def _score(tally: Tally, route: RouteSum, signal: Signal, now: CallSum, odds: float) -> None:
    bad, calls = now.bad(signal.name), now.timed if signal.name == "slow" else now.calls
    evidence = signals.likelihoods(bad, max(0, calls - bad), odds)
    evidence = signal.capped(evidence, is_baseline=bool(tally.baseline_until_ms))
    scores = signals.scored(route.scores.pop(signal.name, signals.NO_EVIDENCE), evidence)
    if max(scores) > 1:
        route.scores[signal.name] = [round(min(score, _SCORE_MAX), 2) for score in scores]
    if max(evidence) > 1 and max(scores) < _SCORE_MAX:
        route.risen_at = tally.warming_calls
