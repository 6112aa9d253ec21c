"""The routes of one service for a gRPC library that reads xDS itself.

gRPC runs no script, and a route tests only one path. So calls are divided by the methods and lanes
that the rules name, and within each part these properties are constants.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from ssgovern.gateway.compiling import routes
from ssgovern.gateway.compiling.clusters import Selector, ServiceClusters
from ssgovern.gateway.compiling.conditions import Condition, HeaderTest, every
from ssgovern.gateway.compiling.facts import Facts, known_to
from ssgovern.gateway.compiling.model import ProxyIdentity, Resource, duration, extension
from ssgovern.gateway.xds.resources import ADS
from ssgovern.sdk.calls.circuit_breakers import statuses_of
from ssgovern.sdk.rules.language import model

_CODES = {400: 3, 401: 16, 403: 7, 404: 5, 409: 10, 429: 8, 499: 1, 500: 13, 501: 12, 504: 4}
"""The gRPC code of a status, as in the SDK's `code_of`."""
_UNKNOWN, _UNAVAILABLE = 2, 14


def grpc_listener(name: str) -> Resource:
    """Return the listener for `xds:///NAME`. Its route table has the same name."""
    router = {"name": "router", "typed_config": extension("filters.http.router.v3.Router")}
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        rds={"route_config_name": name, "config_source": ADS},
        http_filters=[fault_filter(), router],
    )
    return {"name": name, "api_listener": {"api_listener": manager}}


def fault_filter() -> Resource:
    """Return the filter that injects the faults of routes."""
    settings = extension("filters.http.fault.v3.HTTPFault")
    return {"name": routes.FAULT_FILTER, "typed_config": settings}


def grpc_routes(
    proxy: ProxyIdentity, rules: model.RuleSet, clusters: ServiceClusters
) -> list[Resource]:
    """Return the routes. Raises TooManyRoutesError."""
    deciding = (*rules.switches, *rules.routes, *rules.calls, *rules.breakers)
    matches = [match for rule in deciding for match in model.matches_of(rule)]
    named = {pattern.removeprefix("!") for match in matches for pattern in match.lane}
    found = routes.RouteList(is_envoy=False)
    for path, where in _paths(matches):
        for lane in (*sorted({*clusters.lanes, *named}), ""):
            known = {"path": path, "rpc": path[1:], "lane": lane or None}
            test = Facts("", known_to(proxy) | known | {"method": "POST", "query": None}).test
            in_lane = _in_lane(lane)
            for condition, switch in routes.in_turn(rules.switches, test, model.SwitchRule()):
                if switch.on:
                    refusal = routes.fault_settings(0.0, _code_of(switch.answer))
                    refusal["route"] = {"cluster": clusters.name_of(Selector())}
                    found.add(every(in_lane, condition), refusal, **where)
            for combination in routes.combinations(rules, test):
                fields = _fields(lane if lane in clusters.lanes else "", combination, clusters)
                found.add(every(in_lane, combination.condition), fields, **where)
    return found.routes


def _paths(matches: list[model.Match]) -> Iterator[tuple[str, Resource]]:
    """Yield groups of paths that no rule tells apart: one of the paths, and a route's match."""
    named = {pattern.removeprefix("!") for match in matches for pattern in match.path}
    named |= {f"/{pattern.removeprefix('!')}" for match in matches for pattern in match.rpc}
    # gRPC drops a route that no method can match, and so a later route would get its calls.
    for path in sorted(pattern for pattern in named if re.fullmatch(r"/[^/]+/[^/]*[^/*]", pattern)):
        yield path, {"path": path}
    prefixes = {
        pattern[:-1] for pattern in named if re.fullmatch(r"/[^/]*(/[^/]*)?\*", pattern)
    } | {"/"}
    for prefix in sorted(prefixes, reverse=True):
        yield f"{prefix}\0", {"prefix": prefix}


def _in_lane(lane: str) -> Condition:
    member = rf"(.*,)?\s*ssg\.lane\s*=\s*{re.escape(lane)}\s*([,;].*)?"
    return HeaderTest("baggage", "safe_regex", member) if lane else True


def _code_of(answer: model.CannedAnswer | None) -> int:
    # The code OK would let the call pass.
    if answer is None or answer.status < 300 or answer.status in (502, 503):
        return _UNAVAILABLE
    return _CODES.get(answer.status, _UNKNOWN)


def _fields(lane: str, rules: routes.Combination, clusters: ServiceClusters) -> Resource:
    _, route, call, breaker = rules
    weights: dict[str, int] = {}
    for side in route.split or (model.SplitSide(to=route.to, weight=1),):
        if side.weight:
            name = clusters.name_of(
                Selector(lane, side.to, route.otherwise == "fail"), call, breaker
            )
            weights[name] = weights.get(name, 0) + side.weight
    sides = [{"name": name, "weight": weight} for name, weight in weights.items()]
    action: Resource = {"weighted_clusters": {"clusters": sides}}
    if call.timeout_s:
        action["max_stream_duration"] = {"max_stream_duration": duration(call.timeout_s)}
    if call.balance is not None and call.balance.key.startswith("header:"):
        action["hash_policy"] = [{"header": {"header_name": call.balance.key.partition(":")[2]}}]
    # Only the rule's author knows that a method may be repeated.
    if call.retry is not None and call.retry.attempts > 1 and call.retry.budget and call.match.rpc:
        statuses = statuses_of(call.retry.on)
        if on := [code for code, status in routes.GRPC_RETRIES.items() if status in statuses]:
            action["retry_policy"] = {"retry_on": ",".join(on), **routes.attempts_of(call.retry)}
    fields: Resource = {"route": action}
    if (fault := route.fault) is not None:
        code = _code_of(fault.answer) if fault.answer else 0
        fields |= routes.fault_settings(fault.delay_s, code, fault.share)
    return fields
