"""The routes of one service for Envoy.

Of each kind of rule, the first that matches decides. A route stands for one rule of each kind, so
the routes are the product of these lists, in the order of a dictionary. Each list ends with a
default that always holds, so the first route that matches has the first match of every list.
Each route leads to one cluster, so that its statistics belong to one version.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, product
from typing import NamedTuple

from ssgovern.gateway.compiling.browsers import TrafficSlice, keeps_browsers, visitors_of
from ssgovern.gateway.compiling.clusters import MARKED_RESPONSE, Selector, ServiceClusters
from ssgovern.gateway.compiling.conditions import (
    ROUTES_MAX,
    Condition,
    PropertyTest,
    TooManyRoutesError,
    alternatives,
    answer_fields,
    condition_of,
    every,
    header_fits,
    header_matchers,
    header_option,
)
from ssgovern.gateway.compiling.facts import Facts
from ssgovern.gateway.compiling.model import Resource, digest, duration, extension
from ssgovern.sdk.calls.circuit_breakers import statuses_of
from ssgovern.sdk.calls.context import XID_HEADERS
from ssgovern.sdk.calls.plans import DEFAULT_CALL, DEFAULT_EJECTION
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import compile_patterns, split_negated

FAULT_FILTER = "envoy.filters.http.fault"
UNDECIDED = "ssg-undecided"
"""A cluster that never exists. A request that the script leaves on an entrance's route gets 503."""
MILLION = 1_000_000
_COMBINATIONS_MAX = 25 * ROUTES_MAX
"""Bounds the work on combinations of rules, most of which may contradict themselves."""
_TIMEOUT_MS_MAX = 999_999_999
_HOST_DRAWS = 64
"""Envoy draws the instance of a retry at random, and keeps the last draw even if it was tried."""
_EVENT_STREAM = header_fits("accept", ("~.*text/event-stream.*",))
GRPC_RETRIES = {
    "resource-exhausted": 429,
    "internal": 500,
    "unavailable": 503,
    "deadline-exceeded": 504,
}
"""The codes after which gRPC can retry, with the statuses by which rules name them."""


def in_turn[R: model.Rule](
    rules: Iterable[R], test: PropertyTest, default: R
) -> list[tuple[Condition, R]]:
    """Return the rules that can be the first match, with their conditions."""
    found: list[tuple[Condition, R]] = []
    for rule in (*rules, default):
        if (condition := condition_of(rule.match, test)) is not False:
            found.append((condition, rule))
        if condition is True:
            break
    return found


class Combination(NamedTuple):
    """The rules that decide a call, and the condition under which they match."""

    condition: Condition
    route: model.RouteRule
    call: model.CallRule
    breaker: model.BreakerRule


def combinations(rules: model.RuleSet, test: PropertyTest) -> Iterator[Combination]:
    """Yield the combinations of a route, a call and a breaker. Raises TooManyRoutesError."""
    routes = in_turn(rules.routes, test, model.RouteRule())
    calls = in_turn(rules.calls, test, DEFAULT_CALL)
    breakers = in_turn(rules.breakers, test, DEFAULT_EJECTION)
    if len(routes) * len(calls) * len(breakers) > _COMBINATIONS_MAX:
        raise TooManyRoutesError
    for (first, route), (second, call), (third, breaker) in product(routes, calls, breakers):
        if alternatives(condition := every(first, second, third)):
            yield Combination(condition, route, call, breaker)


class RouteList:
    """A growing list of routes. Its methods raise TooManyRoutesError."""

    def __init__(self, *, is_envoy: bool = True) -> None:
        self.routes: list[Resource] = []
        self._is_envoy = is_envoy

    def add(self, condition: Condition, fields: Resource, **match: object) -> None:
        """Add a route for each alternative of a condition."""
        for way in alternatives(condition, is_envoy=self._is_envoy):
            headers = header_matchers(way, is_envoy=self._is_envoy)
            path = {} if "path" in match else {"prefix": ""}
            self.routes.append({"match": {**path, **match, "headers": headers}, **fields})
        if len(self.routes) > ROUTES_MAX:
            raise TooManyRoutesError

    def add_entrances(
        self, entrances: Sequence[tuple[str, model.LaneEntrance]], facts: Facts
    ) -> None:
        """Add routes that name a lane. `facts.lua` then puts the request there, and routes anew."""
        for number, (lane, entrance) in enumerate(entrances):
            # Without a key, each entrance draws on its own.
            salt = lane if entrance.sticky else f"entrance {number}"
            condition = every(
                facts.test("lane", ("!*",)),
                facts.condition(entrance.match),
                facts.within(entrance.share, entrance.sticky, salt),
            )
            metadata = {"filter_metadata": {facts.filter_name: {"lane": lane}}}
            self.add(condition, {"route": {"cluster": UNDECIDED}, "metadata": metadata})
            facts.has_entrances = True


def entrances_at(
    service: str, lanes: Iterable[model.LaneRule]
) -> list[tuple[str, model.LaneEntrance]]:
    """Return the entrances at a service, each with its lane's name."""
    return [
        (lane.name, entrance)
        for lane in lanes
        for entrance in lane.enter
        if compile_patterns(entrance.at)(service or None)
    ]


class EnvoyRoutes(RouteList):
    """The routes of one called service."""

    def __init__(self, facts: Facts, clusters: ServiceClusters) -> None:
        super().__init__()
        self._facts, self._clusters = facts, clusters

    def add_rules(self, rules: model.RuleSet) -> None:
        """Add the routes of switches, and then those of each lane and of calls in no lane."""
        facts = self._facts
        for switch in rules.switches:
            answer = answer_fields(switch.answer or model.CannedAnswer())
            self.add(facts.condition(switch.match), answer)
        found = list(combinations(rules, facts.test))
        for lane in (*self._clusters.lanes, ""):
            in_lane = facts.test("lane", (lane,)) if lane else True
            for combination in () if in_lane is False else found:
                condition = every(in_lane, combination.condition)
                if (fault := combination.route.fault) is not None:
                    is_hit = every(condition, facts.within(fault.share, "", "fault"))
                    delay = fault_settings(fault.delay_s)
                    if fault.answer is None:
                        self._add_sides(lane, combination._replace(condition=is_hit), delay)
                    else:
                        self.add(is_hit, delay | answer_fields(fault.answer))
                self._add_sides(lane, combination._replace(condition=condition), {})

    def _add_sides(self, lane: str, rules: Combination, more: Resource) -> None:
        route, clusters = rules.route, self._clusters
        sides = [split_side for split_side in route.split if split_side.weight]
        sides = sides or [model.SplitSide(to=route.to, weight=1)]
        sums = list(accumulate(split_side.weight for split_side in sides))
        has_cookie = keeps_browsers(route) and not lane
        kinds = zip(
            *(
                visitors_of(route, split_side) if has_cookie else [TrafficSlice()]
                for split_side in sides
            ),
            strict=True,
        )
        ways = (way for kind in kinds for way in zip(sides, sums, kind, strict=True))
        for side, reached, visitors in ways:
            condition, match = every(rules.condition, visitors.condition), {}
            share = reached / sums[-1] if visitors.is_drawn else 1.0
            if route.sticky:
                condition = every(condition, self._facts.within(share, route.sticky, ""))
            elif share < 1.0:
                # Envoy draws one number for each request, and all routes compare that one.
                match["runtime_fraction"] = {"default_value": fraction(share)}
            selector = Selector(lane, side.to, route.otherwise == "fail")
            cluster = clusters.name_of(selector, rules.call, rules.breaker)
            pattern = _pattern_of(route.match) or _pattern_of(rules.call.match)
            breaker = "" if rules.breaker is DEFAULT_EJECTION else rules.breaker.id
            prefix = f"{cluster}_{digest(pattern, *filter(None, [breaker]))}"
            series = clusters.series[cluster]._replace(route=pattern, breaker=breaker)
            clusters.series[prefix] = series
            action = {"cluster": cluster, **self._mirror(rules), **self._hash(rules.call)}
            fields = {"stat_prefix": prefix, **more, **visitors.fields, **_deadline(rules.call)}
            for applies, timing in _timings(rules.call):
                self.add(every(condition, applies), fields | {"route": action | timing}, **match)

    def _mirror(self, rules: Combination) -> Resource:
        if (mirror := rules.route.mirror) is None:
            return {}
        selector = Selector("", mirror.to, may_fail=True, crosses_lanes=True)
        # Envoy compares a split's number here too. Another denominator reads other digits of it.
        share = {"numerator": round(mirror.share * 10_000), "denominator": "TEN_THOUSAND"}
        policy = {
            "cluster": self._clusters.name_of(selector, rules.call, rules.breaker),
            "runtime_fraction": {"default_value": share},
            "disable_shadow_host_suffix_append": True,
            "request_headers_mutations": [
                {"append": header_option("ssg-mirror", "1")},
                # A copy that joined the transaction would be committed with it.
                *({"remove": header} for header in XID_HEADERS),
            ],
        }
        return {"request_mirror_policies": [policy]}

    def _hash(self, call: model.CallRule) -> Resource:
        if call.balance is None or not call.balance.key:
            return {}
        return {"hash_policy": [{"header": {"header_name": self._facts.hashed(call.balance.key)}}]}


def fraction(share: float) -> Resource:
    """Return a share as Envoy's `FractionalPercent`."""
    return {"numerator": round(share * MILLION), "denominator": "MILLION"}


def fault_settings(delay_s: float, code: int = 0, share: float = 1.0) -> Resource:
    """Return the fields of a route that delays calls, or ends them with a gRPC code."""
    fault = extension("filters.http.fault.v3.HTTPFault")
    if delay_s:
        fault["delay"] = {"fixed_delay": duration(delay_s), "percentage": fraction(share)}
    if code:
        fault["abort"] = {"grpc_status": code, "percentage": fraction(share)}
    return {"typed_per_filter_config": {FAULT_FILTER: fault}} if delay_s or code else {}


def _pattern_of(match: model.Match) -> str:
    return ",".join(split_negated(match.rpc)[0] or split_negated(match.path)[0])


def _deadline(call: model.CallRule) -> Resource:
    limits = [timeout_s for timeout_s in (call.timeout_s, call.attempt_timeout_s) if timeout_s]
    if not limits:
        return {}
    left_ms = max(1, min(round(min(limits) * 1000), _TIMEOUT_MS_MAX))
    return {"request_headers_to_add": [header_option("ssg-timeout", str(left_ms))]}


def _timings(call: model.CallRule) -> Iterator[tuple[Condition, Resource]]:
    """Yield the time-outs and retries for each kind of request that needs its own."""
    policy = call.retry or model.RetryPolicy()
    attempt = (
        {"per_try_timeout": duration(call.attempt_timeout_s)} if call.attempt_timeout_s else {}
    )
    unsent = _retries(policy, is_repeatable=False)
    if call.timeout_s:
        # `timeout` runs until the end of the response. An attempt's time-out ends with its head.
        head = {"per_try_timeout": duration(min(call.timeout_s, call.attempt_timeout_s or 1e9))}
        yield _EVENT_STREAM, {"timeout": "0s", "retry_policy": unsent | head}
    timeout = duration(call.timeout_s) if call.timeout_s else "0s"
    repeated = _retries(policy, is_repeatable=True)
    if repeated != unsent and policy.methods:
        # The repeat of a call that has joined a transaction would add a second branch.
        without_xid = (header_fits(header, ("!*",)) for header in XID_HEADERS)
        is_repeatable = every(header_fits(":method", policy.methods), *without_xid)
        yield is_repeatable, {"timeout": timeout, "retry_policy": repeated | attempt}
    yield True, {"timeout": timeout, "retry_policy": unsent | attempt}


def _retries(policy: model.RetryPolicy, *, is_repeatable: bool) -> Resource:
    causes = {"connect": "connect-failure", "refused": "refused-stream,reset-before-request"}
    statuses: list[int] = []
    if is_repeatable and policy.budget:
        causes["reset"] = "reset"
        statuses = sorted(statuses_of(policy.on))
    on = [cause for name, cause in causes.items() if name in policy.on]
    on += [code for code, status in GRPC_RETRIES.items() if status in statuses]
    on += ["retriable-status-codes"] * bool(statuses)
    marks = [MARKED_RESPONSE] if is_repeatable and policy.budget and "marked" in policy.on else []
    on += ["retriable-headers"] * len(marks)
    if policy.attempts < 2 or not on:
        return {}
    elsewhere = extension("retry.host.previous_hosts.v3.PreviousHostsPredicate")
    return {
        "retry_on": ",".join(on),
        "retriable_status_codes": statuses,
        **({"retriable_headers": marks} if marks else {}),
        "retry_host_predicate": [{"name": "elsewhere", "typed_config": elsewhere}],
        "host_selection_retry_max_attempts": _HOST_DRAWS,
        **attempts_of(policy),
    }


def attempts_of(policy: model.RetryPolicy) -> Resource:
    """Return the number of retries and the pause between them."""
    pause = {"base_interval": duration(policy.backoff_s)}
    return {"num_retries": policy.attempts - 1, "retry_back_off": pause}
