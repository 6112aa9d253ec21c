"""Compiles rules into *plans*, the form that is read for each call.

In a plan, conditions have become predicates, defaults are filled in, and refusals are already
built.

Pure. Plans are built when rules change. The counters that they use (limiters, breakers) belong to
the target or guard, and outlive the plans.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import accumulate
from math import inf
from typing import NamedTuple

from ssgovern.sdk.calls.circuit_breakers import statuses_of
from ssgovern.sdk.calls.limiters.keys import missing_keys
from ssgovern.sdk.calls.limiters.limiting import Bulkhead, Limiter, RateLimiter
from ssgovern.sdk.calls.outside import NO_RETRY
from ssgovern.sdk.calls.refusal import CallRefusal, refusal_by
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import (
    Predicate,
    ValueTest,
    compile_key,
    compile_labels,
    compile_match,
    compile_patterns,
    sticky_point,
)
from ssgovern.sdk.rules.language.request import RequestFacts

DEFAULT_CALL = model.CallRule(document="default", name="call")
DEFAULT_OUTSIDE_CALL = model.CallRule(document="default", name="call", retry=NO_RETRY)
DEFAULT_EJECTION = model.BreakerRule(
    document="default", name="ejection", open_when=model.OpenWhen(ratio=0.5, in_a_row=5)
)
"""The default breaker, for calls that match no breaker rule of level `instance`."""

SharedLimiters = Callable[[model.LimitRule], Limiter]
KeyReader = Callable[[RequestFacts], str | None]


def _point(
    sticky: KeyReader | None, facts: RequestFacts, salt: str, random: Callable[[], float]
) -> float:
    value = None if sticky is None else sticky(facts)
    return sticky_point(value, salt) if value else random()


# --- lanes ---------------------------------------------------------------------------------


class EntrancePlan(NamedTuple):
    """One condition under which a request enters a lane."""

    lane: str
    at: ValueTest
    matches: Predicate
    share: float
    sticky: KeyReader | None


def plan_entrances(lanes: Sequence[model.LaneRule]) -> tuple[EntrancePlan, ...]:
    """Compile the entrances of all lanes, in order."""
    return tuple(
        EntrancePlan(
            lane.name,
            compile_patterns(entrance.at),
            compile_match(entrance.match),
            entrance.share,
            compile_key(entrance.sticky) if entrance.sticky else None,
        )
        for lane in lanes
        for entrance in lane.enter
    )


def lane_entered(
    entrances: Sequence[EntrancePlan],
    service: str,
    facts: RequestFacts,
    random: Callable[[], float] | None,
) -> str:
    """Return the lane into which a request is put when it arrives at a service, or "" for none.

    An entrance is a condition for entering a lane, and may take only a random fraction of the
    requests. Pass None as `random` if that random choice was already made for this request. Such
    entrances are then skipped.
    """
    for lane, at, matches, share, sticky in entrances:
        if not (at(service or None) and matches(facts)):
            continue
        if share >= 1.0 or (random is not None and _point(sticky, facts, lane, random) < share):
            return lane
    return ""


# --- routes and calls ----------------------------------------------------------------------


class Destination:
    """A set of instances, selected by their labels, to which a route sends some or all calls."""

    __slots__ = ("accepts", "crosses_lanes", "labels", "refusal")

    def __init__(
        self,
        labels: model.Labels,
        refusal: CallRefusal | None = None,
        *,
        crosses_lanes: bool = False,
    ) -> None:
        self.labels = labels
        self.accepts = compile_labels(labels)
        self.crosses_lanes = crosses_lanes
        """Whether an instance may be chosen whatever lane it is in.

        This is true for the destination of mirrored calls, whose instances often have their own
        lane.
        """
        self.refusal = refusal
        """How a call is refused if none of these instances is available.

        If None, the call falls back to the other instances instead.
        """


ANYWHERE = Destination(())


class RoutePlan:
    """One route."""

    __slots__ = (
        "_sides",
        "_sticky",
        "_sums",
        "fault_refusal",
        "matches",
        "mirror",
        "only",
        "rule",
    )

    def __init__(self, service: str, rule: model.RouteRule) -> None:
        self.rule = rule
        self.matches = compile_match(rule.match)
        refusal = refusal_by("route", service, rule, None) if rule.otherwise == "fail" else None
        self.only = None if rule.split else Destination(rule.to, refusal)
        self._sides = [Destination(portion.to, refusal) for portion in rule.split]
        self._sums = list(accumulate(portion.weight for portion in rule.split))
        self._sticky = compile_key(rule.sticky) if rule.sticky else None
        # Refuse a mirrored call if its destination has no instance. Without a `CallRefusal`, it
        # would fall back to the instances that serve the real calls.
        self.mirror = (
            Destination(rule.mirror.to, CallRefusal("route", service), crosses_lanes=True)
            if rule.mirror
            else None
        )
        answer = rule.fault.answer if rule.fault else None
        self.fault_refusal = refusal_by("fault", service, rule, answer) if answer else None

    def side(self, facts: RequestFacts, random: Callable[[], float]) -> Destination:
        """Choose a side of the split."""
        point = random() if self._sticky is None else _point(self._sticky, facts, "", random)
        return self._sides[bisect_right(self._sums, point * self._sums[-1])]


class CallPlan:
    """The time-outs, retries and balancing of one rule, with the defaults filled in."""

    __slots__ = (
        "attempt_timeout_s",
        "balance",
        "connections",
        "matches",
        "retry",
        "retry_statuses",
        "rule",
        "timeout_s",
    )

    def __init__(self, rule: model.CallRule) -> None:
        self.rule = rule
        self.matches = compile_match(rule.match)
        self.timeout_s = rule.timeout_s or inf
        self.attempt_timeout_s = rule.attempt_timeout_s or inf
        self.retry = rule.retry or model.RetryPolicy()
        self.retry_statuses = statuses_of(self.retry.on)
        self.balance = rule.balance or model.BalancePolicy()
        self.connections = rule.connections or model.ConnectionPolicy()


def plan_switch(service: str, rule: model.SwitchRule) -> tuple[Predicate, CallRefusal]:
    """Compile a switch."""
    answer = rule.answer or (None if rule.fallback else model.CannedAnswer())
    return compile_match(rule.match), refusal_by("switch", service, rule, answer, rule.fallback)


# --- limits --------------------------------------------------------------------------------


class LimitPlan:
    """One limit, with its counters."""

    __slots__ = (
        "bulkhead",
        "counted_as",
        "has_warned",
        "key_of",
        "limiter",
        "logged_s",
        "matches",
        "missing_keys",
        "refusal",
        "rejected",
        "rule",
    )

    def __init__(self, limiter: Limiter) -> None:
        self.limiter = limiter
        self.bulkhead = limiter if isinstance(limiter, Bulkhead) else None
        self.rejected = 0
        self.has_warned = False
        self.logged_s = -inf

    def configure(self, service: str, rule: model.LimitRule) -> None:
        """Adopt a version of the rule."""
        self.rule = rule
        self.matches = fits = compile_match(rule.match)
        names = model.key_names([rule])
        self.missing_keys = partial(missing_keys, names, "" if rule.at == "callee" else service)
        if names:
            # With one counter for everybody, a misspelt key would stop the whole service.
            self.matches = lambda facts: not self.missing_keys() and fits(facts)
        self.key_of = _key_reader(rule.by) if rule.by else None
        self.refusal = refusal_by("limit", service, rule, rule.answer)
        self.counted_as = service, rule.id, rule.at != "callee"


def plan_limits(
    service: str,
    rules: Sequence[model.LimitRule],
    before: Sequence[LimitPlan],
    runtime: GovernorRuntime,
    shared: SharedLimiters,
) -> tuple[LimitPlan, ...]:
    """Compile limits in the order in which they apply: concurrency, adaptive, rate.

    A limit that is also in `before` keeps its counters.
    """
    kept = {_counter_identity(plan.rule): plan for plan in before}
    plans = []
    for rule in sorted(
        rules, key=lambda limit_rule: (limit_rule.rate is not None, limit_rule.adaptive is not None)
    ):
        plan = kept.pop(_counter_identity(rule), None)
        if plan is not None:
            plan.limiter.configure(rule)
        elif rule.rate is None:
            plan = LimitPlan(Bulkhead(rule, runtime.loop_lag_s))
        else:
            plan = LimitPlan(shared(rule) if rule.shared else RateLimiter(rule))
        plan.configure(service, rule)
        plans.append(plan)
    for plan in kept.values():
        plan.limiter.close()
    return tuple(plans)


def _counter_identity(rule: model.LimitRule) -> tuple[object, ...]:
    return rule.id, rule.rate is None, rule.by, rule.shared


def _key_reader(keys: Sequence[model.Key]) -> Callable[[RequestFacts], str]:
    """Return a function that computes which counter of a limit a request is counted in.

    All requests that lack the value to count by share one counter, so that a caller cannot evade
    the limit by omitting a header.
    """
    first, *others = map(compile_key, keys)

    def read(facts: RequestFacts) -> str:
        key = first(facts) or ""
        for other in others:
            key = f"{key}\0{other(facts) or ''}"
        return counter_of(key)

    return read


def counter_of(key: str) -> str:
    """Return the counter for the values that a limit counts by, joined by NUL characters."""
    if len(key) > limits.LIMIT_KEY_CHARS_MAX:
        return blake2b(key.encode(errors="replace"), digest_size=16).hexdigest()
    return key


def labels_read_by_callee(rules: Sequence[model.LimitRule]) -> tuple[str, ...]:
    """Return the names of the caller's labels that the callee's limits match on.

    A caller sends only these labels with its calls.
    """

    def names(match: model.Match) -> Iterator[str]:
        yield from (name for name, _ in match.caller_labels)
        for inner in (*match.any, *filter(None, [match.not_])):
            yield from names(inner)

    return tuple(sorted({n for rule in rules if rule.at == "callee" for n in names(rule.match)}))
