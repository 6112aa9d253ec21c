"""Compiles the rules and instances of one service at a time into what one proxy needs.

Pure. The cost depends on that service alone. The only state is which filter holds which limit.
Rules that the proxy's kind cannot obey are named by `reports.gaps_of`; what else is left out is
named in `CompiledService.faults`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar

from ssgovern.gateway.compiling.bounds import has_huge_expression, with_few_headers
from ssgovern.gateway.compiling.browsers import keeps_browsers
from ssgovern.gateway.compiling.clusters import (
    Selector,
    ServiceClusters,
    statistics_name,
)
from ssgovern.gateway.compiling.conditions import (
    ROUTES_MAX,
    TooManyRoutesError,
    header_option,
    opposite,
    some,
)
from ssgovern.gateway.compiling.facts import (
    CALLEE_FACTS,
    OWN_FACTS,
    Facts,
    facts_filter,
    known_to,
)
from ssgovern.gateway.compiling.limits import (
    FilterPool,
    compile_counters,
    compile_limits,
    counted_as,
)
from ssgovern.gateway.compiling.model import (
    CompiledGuard,
    CompiledService,
    ProxyIdentity,
    Resource,
    SharedLimit,
    extension,
)
from ssgovern.gateway.compiling.proxyless import fault_filter, grpc_listener, grpc_routes
from ssgovern.gateway.compiling.routes import EnvoyRoutes, RouteList, entrances_at
from ssgovern.model import Instance
from ssgovern.model.instance import for_http
from ssgovern.sdk.calls.context import CallerIdentity, write_labels
from ssgovern.sdk.calls.membership import MEMBER_HEADER, member_key
from ssgovern.sdk.calls.plans import labels_read_by_callee
from ssgovern.sdk.rules.enforcers.reports import gaps_of
from ssgovern.sdk.rules.language.model import Rule, RuleSet
from ssgovern.sdk.rules.limits import RULE_DOCUMENT_BYTES_MAX

__all__ = ["RETRIED_BODY_BYTES_MAX", "TABLE", "RuleCompiler", "grpc_listener"]

_R = TypeVar("_R", bound=Rule)

TABLE: Resource = {"max_direct_response_body_size_bytes": 4 * RULE_DOCUMENT_BYTES_MAX}
"""Fields that every route table with compiled hosts needs."""
RETRIED_BODY_BYTES_MAX = 16 << 20
"""Envoy keeps this much of a request's body, to send it again. A longer one gets no retry."""
_CLAIMS = "ssg-claims"
_SACRIFICES = {"breakers": "breaker", "calls": "call", "routes": "route", "switches": "switch"}
"""The kinds of rule that are left out, one after the other, while there are too many routes."""


class RuleCompiler:
    """The compiler of one proxy."""

    def __init__(self, proxy: ProxyIdentity) -> None:
        self.proxy = proxy
        self.cluster_id = b""
        """The source of members' keys. After it changes, everything must be compiled again."""
        self._pool = FilterPool()
        self.counted: dict[str, tuple[str, Rule]] = {}
        """The called service and the rule behind each name of statistics; "" is the own service.

        Like Envoy's statistics, these stay after a rule is gone, so its last calls are reported.
        """

    def http_filters(self) -> list[Resource]:
        """Return the filters that a listener needs after authentication and before its router."""
        scripts = facts_filter(OWN_FACTS), facts_filter(CALLEE_FACTS)
        claims = [facts_filter(_CLAIMS, "claims.lua")] if self.proxy.has_inbound else []
        return [*claims, *scripts, *self._pool.filters(), fault_filter()]

    def extensions(self) -> dict[str, Resource]:
        """Return the ECDS resources of those filters, by name."""
        return dict(self._pool.settings)

    def service(self, name: str, rules: RuleSet, instances: Sequence[Instance]) -> CompiledService:
        """Compile a called service. Instances whose host is no IP address are skipped."""
        rules = replace(
            rules,
            switches=self._obeyed(rules.switches),
            routes=self._obeyed(rules.routes),
            calls=self._obeyed(rules.calls),
            breakers=self._obeyed(rules.breakers),
        )
        faults: Sequence[str] = ()
        if self.proxy.kind != "grpc":
            instances = for_http(instances)
            rules, faults = with_few_headers(rules)
        compiled = self._fitted(name, rules, instances)
        return replace(compiled, faults=(*faults, *compiled.faults))

    def _fitted(self, name: str, rules: RuleSet, instances: Sequence[Instance]) -> CompiledService:
        left_out: list[str] = []
        if any(map(keeps_browsers, rules.routes)):
            if self.proxy.kind == "gateway":
                # The cookie multiplies the routes, and must not displace a rule.
                with suppress(TooManyRoutesError):
                    return self._compile(name, rules, instances, left_out)
            rules = replace(rules, routes=tuple(replace(route, note="") for route in rules.routes))
        for field, kind in (*_SACRIFICES.items(), ("lanes", "lane")):
            try:
                return self._compile(name, rules, instances, left_out)
            except TooManyRoutesError:
                left_out += [kind] * bool(getattr(rules, field))
                rules = replace(rules, **{field: ()})  # type: ignore[arg-type]
        baseline = [instance for instance in instances if not instance.metadata.get("lane")]
        return self._compile(name, rules, baseline, left_out or ["lane"])

    def forget(self, name: str) -> None:
        """Free the filters of a service that is no longer called."""
        self._pool.assign(name, {})

    def guard(self, rules: RuleSet) -> CompiledGuard:
        """Compile the rules of the proxy's own service, for the requests that it receives."""
        facts, routes, faults = Facts(OWN_FACTS, {}), RouteList(), []
        # The gateway draws lanes with each called service's routes.
        if self.proxy.kind == "sidecar":
            try:
                routes.add_entrances(entrances_at(self.proxy.service, rules.lanes), facts)
            except TooManyRoutesError:
                routes.routes.clear()
                faults.append(_too_many(self.proxy.service, ["lane"]))
        own = self._obeyed(limit for limit in rules.limits if limit.at == "callee")
        filters, shared = compile_limits("@own", own, facts)
        self.counted |= {counted_as("@own", rule): ("", rule) for rule in own}
        settings = self._pool.assign(None, filters) | facts.settings()
        if self.proxy.has_inbound and self.proxy.is_edge is not False:
            key = member_key(self.cluster_id, self.proxy.service)
            context = {"key": key, "is_edge": bool(self.proxy.is_edge)}
            settings[_CLAIMS] = extension("filters.http.lua.v3.LuaPerRoute", filter_context=context)
        table = {
            "typed_per_filter_config": settings,
            "request_headers_to_remove": facts.headers(),
        }
        return CompiledGuard(
            table=table, routes=tuple(routes.routes), shared=shared, faults=tuple(faults)
        )

    def _obeyed(self, rules: Iterable[_R]) -> tuple[_R, ...]:
        kind = self.proxy.kind
        return tuple(r for r in rules if not any(gap.skips_rule for gap in gaps_of(r, kind)))

    def _compile(
        self, name: str, rules: RuleSet, instances: Sequence[Instance], left_out: list[str]
    ) -> CompiledService:
        clusters = ServiceClusters(self.proxy, name, rules.lanes, instances)
        shared: tuple[SharedLimit, ...] = ()
        if self.proxy.kind == "grpc":
            host: Resource = {"routes": grpc_routes(self.proxy, rules, clusters)}
        else:
            host, shared = self._envoy_host(name, rules, clusters)
        # Read first, because the routes may lead no call to the baseline.
        stand_ins = tuple(sorted(clusters.stand_ins))
        baseline = clusters.name_of(Selector())
        return CompiledService(
            host={"name": statistics_name(name), **host},
            clusters=clusters.clusters,
            endpoints=clusters.endpoints,
            baseline=baseline,
            series=clusters.series,
            shared=shared,
            faults=(_too_many(name, left_out),) if left_out else (),
            stand_ins=stand_ins,
            is_wsgi=any(instance.metadata.get("wsgi") == "true" for instance in instances),
        )

    def _envoy_host(
        self, name: str, rules: RuleSet, clusters: ServiceClusters
    ) -> tuple[Resource, tuple[SharedLimit, ...]]:
        proxy, known = self.proxy, known_to(self.proxy)
        entrances = entrances_at(proxy.service, rules.lanes)
        if proxy.kind == "sidecar" and proxy.has_inbound:
            # As in the SDK, a share is drawn once: when the request arrives.
            entrances = [(lane, entrance) for lane, entrance in entrances if entrance.share >= 1.0]
        if proxy.kind == "gateway" and not entrances:
            known["lane"] = None
        facts = Facts(CALLEE_FACTS, known)
        routes = EnvoyRoutes(facts, clusters)
        routes.add_entrances(entrances, facts)
        routes.add_rules(rules)
        if has_huge_expression(routes.routes):
            raise TooManyRoutesError

        sides = ("caller", "gateway") if proxy.kind == "gateway" else ("caller",)
        limits = self._obeyed(limit for limit in rules.limits if limit.at in sides)
        is_switched = some(*(facts.condition(switch.match) for switch in rules.switches))
        filters, shared = compile_limits(
            statistics_name(name), limits, facts, opposite(is_switched)
        )
        filters |= compile_counters(statistics_name(name), rules.switches, facts)
        for rule in (*limits, *rules.switches):
            self.counted[counted_as(statistics_name(name), rule)] = name, rule
        claims = {
            "ssg-caller": CallerIdentity(proxy.service).header[1],
            "ssg-labels": write_labels(proxy.labels, labels_read_by_callee(rules.limits)),
            MEMBER_HEADER: member_key(self.cluster_id, name),
        }
        host = {
            "routes": routes.routes,
            "request_body_buffer_limit": RETRIED_BODY_BYTES_MAX,
            "typed_per_filter_config": self._pool.assign(name, filters) | facts.settings(),
            "request_headers_to_add": [
                header_option(*entry) for entry in claims.items() if entry[1]
            ],
            "request_headers_to_remove": [*facts.headers(), *claims],
        }
        return host, shared


def _too_many(service: str, kinds: list[str]) -> str:
    return (
        f"the rules of {service} need more than {ROUTES_MAX} routes in a proxy, so its "
        f"{' and '.join(kinds)} rules are ignored there: use fewer rules, or fewer `any` and `not`."
        " One huge regular expression has the same effect"
    )
