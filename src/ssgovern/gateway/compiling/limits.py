"""Limits as filters of Envoy.

Each limit has a filter of its own, whose settings travel by ECDS, so that its counters survive
changes of routes and of other limits. A listener has a pool of such filters, disabled until a
virtual host enables them: changing the listener for each new limit would drain its connections.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from math import ceil
from typing import Literal, NamedTuple

from ssgovern.gateway.compiling.conditions import (
    Condition,
    every,
    header_of,
    header_option,
    opposite,
    predicate_of,
)
from ssgovern.gateway.compiling.facts import Facts
from ssgovern.gateway.compiling.model import (
    Resource,
    SharedLimit,
    digest,
    duration,
    extension,
)
from ssgovern.gateway.compiling.warnings import warning_filter
from ssgovern.gateway.xds.resources import ADS, AGENT_CLUSTER
from ssgovern.sdk.calls.warnings import lacking_key
from ssgovern.sdk.rules.enforcers.envoy import ENVOY_STATUSES
from ssgovern.sdk.rules.language.model import LimitRule, Rate, Rule
from ssgovern.sdk.rules.limits import LIMIT_KEYS_MAX

Stage = Literal["keyed", "plain", "shared"]
STAGES: tuple[Stage, ...] = ("keyed", "plain", "shared")
"""Envoy does not give back what a rejected call took from earlier limits. In this order, one
user's flood does not use up the limit of all users, and no flood reaches the agent.
"""
POOL_FILTERS_MIN = 8
AGENT_PATIENCE_S = 0.5
ARRIVING = "-arriving"
"""Ends the name of the statistics that count calls before a limit of concurrency."""

_LOCAL = "filters.http.local_ratelimit.v3.LocalRateLimit"
_SHARED = "filters.http.ratelimit.v3.RateLimit"
_CONCURRENCY = "filters.http.adaptive_concurrency.v3.AdaptiveConcurrency"
_MATCHED = "common.matching.v3.ExtensionWithMatcher"
_UNUSED = extension(_LOCAL, stat_prefix="unused")
_ENABLED = {"@type": "type.googleapis.com/envoy.config.route.v3.FilterConfig", "config": {}}
_ALWAYS = {"default_value": {"numerator": 100}}
_FILL_S_MIN = 0.05
_TOKENS_MAX = 2**32 - 1


class LimitFilter(NamedTuple):
    """One filter of a limit. A shared limit has two."""

    stage: Stage
    limit: str


class FilterPool:
    """Remembers which filter holds which limit."""

    def __init__(self) -> None:
        self._names: dict[Stage, list[str]] = {stage: [] for stage in STAGES}
        self._free: dict[Stage, deque[str]] = {stage: deque() for stage in STAGES}
        self._held: dict[object, dict[LimitFilter, str]] = {}
        self.settings: dict[str, Resource] = {}
        """The ECDS resource of each filter."""
        for stage in STAGES:
            self._grow(stage)

    def filters(self) -> list[Resource]:
        """Return the filters for a listener."""
        types = [extension(name)["@type"] for name in (_LOCAL, _SHARED, _CONCURRENCY, _MATCHED)]
        source = {"config_source": ADS, "type_urls": types}
        names = (name for stage in STAGES for name in self._names[stage])
        return [{"name": name, "disabled": True, "config_discovery": source} for name in names]

    def assign(self, owner: object, wanted: Mapping[LimitFilter, Resource]) -> Resource:
        """Replace an owner's limits. Return the `typed_per_filter_config` that enables them."""
        before = self._held.pop(owner, {})
        held = {
            limit_filter: before.pop(limit_filter, "") or self._take(limit_filter.stage)
            for limit_filter in wanted
        }
        for limit_filter, name in before.items():
            # Reuse it as late as possible: Envoy may still have routes that enable it.
            self._free[limit_filter.stage].append(name)
            self._set(name, _UNUSED)
        for limit_filter, name in held.items():
            self._set(name, wanted[limit_filter])
        if held:
            self._held[owner] = held
        return dict.fromkeys(held.values(), _ENABLED)

    def _take(self, stage: Stage) -> str:
        if not self._free[stage]:
            self._grow(stage)
        return self._free[stage].popleft()

    def _grow(self, stage: Stage) -> None:
        size = len(self._names[stage])
        for number in range(size, max(POOL_FILTERS_MIN, 2 * size)):
            name = f"ssg-limit-{stage}-{number}"
            self._names[stage].append(name)
            self._free[stage].append(name)
            self._set(name, _UNUSED)

    def _set(self, name: str, settings: Resource) -> None:
        self.settings[name] = {"name": name, "typed_config": settings}


def compile_limits(
    owner: str, rules: Sequence[LimitRule], facts: Facts, only_if: Condition = True
) -> tuple[dict[LimitFilter, Resource], tuple[SharedLimit, ...]]:
    """Return the filters of limits, and the limits for which they ask the agent.

    `owner` begins the names of their statistics, and must be unique.
    """
    filters, shared = {}, []
    for rule in rules:
        condition = every(facts.condition(rule.match), only_if)
        if condition is False:
            continue
        name = counted_as(owner, rule)
        for stage, settings in _filters(name, rule, facts):
            filters[LimitFilter(stage, name)] = only_for(condition, settings)
            if stage == "shared":
                shared.append(SharedLimit(name, rule))
        if rule.by and "ip" not in rule.by:
            is_keyless = every(*(opposite(facts.test(key, ("*",))) for key in rule.by))
            if not isinstance(is_keyless, bool):
                warning = warning_filter(lacking_key(rule))
                filters[LimitFilter("shared", f"{name}-keyless")] = only_for(
                    every(condition, is_keyless), warning
                )
        if rule.concurrency:
            filters |= _counter("keyed", name + ARRIVING, condition)
            filters |= _counter("shared", name, condition)
    return filters, tuple(shared)


def compile_counters(
    owner: str, switches: Sequence[Rule], facts: Facts
) -> dict[LimitFilter, Resource]:
    """Return filters that count the calls of each switch. The first switch that matches answers."""
    filters: dict[LimitFilter, Resource] = {}
    is_left: Condition = True
    for rule in switches:
        matches = facts.condition(rule.match)
        if (condition := every(is_left, matches)) is not False:
            filters |= _counter("shared", counted_as(owner, rule), condition)
        is_left = every(is_left, opposite(matches))
    return filters


def counted_as(owner: str, rule: Rule) -> str:
    """Return the name of a rule's statistics."""
    return f"{owner}_{digest(rule.id)}"


def _counter(stage: Stage, name: str, condition: Condition) -> dict[LimitFilter, Resource]:
    """Return a limit that is never enforced, for its count of calls."""
    bucket = {"max_tokens": 1, "fill_interval": "3600s"}
    settings = extension(_LOCAL, stat_prefix=name, token_bucket=bucket, filter_enabled=_ALWAYS)
    return {LimitFilter(stage, name): only_for(condition, settings)}


def _filters(name: str, rule: LimitRule, facts: Facts) -> Iterator[tuple[Stage, Resource]]:
    status = {"code": rule.answer.status if rule.answer.status in ENVOY_STATUSES else 429}
    if rule.concurrency:
        # Envoy's other limit on concurrency counts each cluster apart, and has no conditions.
        limit = {"max_concurrency_limit": rule.concurrency, "concurrency_update_interval": "3600s"}
        least = {"fixed_value": "1s", "min_concurrency": rule.concurrency}
        fixed = {"concurrency_limit_params": limit, "min_rtt_calc_params": least}
        yield (
            "plain",
            extension(
                _CONCURRENCY,
                gradient_controller_config=fixed,
                concurrency_limit_exceeded_status=status,
            ),
        )
        return

    calls, per_s = rule.rate or Rate(0, 1.0)
    times = ceil(_FILL_S_MIN / per_s)
    bucket = {
        "max_tokens": min(calls and (rule.burst or calls), _TOKENS_MAX),
        "tokens_per_fill": min(max(1, calls * times), _TOKENS_MAX),
        "fill_interval": duration(per_s * times),
    }
    answer = {
        "response_headers_to_add": _answer_headers(rule, facts),
        "rate_limited_as_resource_exhausted": status["code"] == 429,
    }
    local = extension(
        _LOCAL,
        stat_prefix=name,
        status=status,
        token_bucket=bucket,
        filter_enabled=_ALWAYS,
        filter_enforced=_ALWAYS,
        **answer,
    )
    if rule.by and calls:
        # Requests without the header share the filter's own bucket.
        header = header_of(rule.by[0]) if len(rule.by) == 1 else ""
        local |= {
            "rate_limits": _counted_by(header or facts.counter(rule.by)),
            "descriptors": [{"entries": [{"key": "key"}], "token_bucket": bucket}],
            "max_dynamic_descriptors": LIMIT_KEYS_MAX,
            "always_consume_default_token_bucket": False,
        }
    yield "keyed" if rule.by or not calls else "plain", local
    if rule.shared and calls:
        agent = {"grpc_service": {"envoy_grpc": {"cluster_name": AGENT_CLUSTER}}}
        yield (
            "shared",
            extension(
                _SHARED,
                domain=name,
                stat_prefix=name,
                rate_limits=_counted_by(facts.counter(rule.by) if rule.by else ""),
                rate_limit_service=agent | {"transport_api_version": "V3"},
                timeout=duration(AGENT_PATIENCE_S),
                failure_mode_deny=rule.alone == "closed",
                status_on_error=status,
                rate_limited_status=status,
                disable_x_envoy_ratelimited_header=True,
                **answer,
            ),
        )


def _counted_by(header: str) -> list[Resource]:
    if not header:
        return [{"actions": [{"generic_key": {"descriptor_value": ","}}]}]
    return [{"actions": [{"request_headers": {"header_name": header, "descriptor_key": "key"}}]}]


def _answer_headers(rule: LimitRule, facts: Facts) -> list[Resource]:
    answer = rule.answer
    headers = dict(answer.headers)
    if rule.rate and rule.rate.calls:
        headers.setdefault("retry-after", str(ceil(rule.rate.per_s / rule.rate.calls)))
    if answer.body or headers.keys() - {"retry-after"} or answer.status not in ENVOY_STATUSES:
        # The script also sets the headers: Envoy takes only ten here, and sets its own type.
        return [header_option("ssg-answer", facts.answer(answer.status, headers, answer.body))]
    return [header_option(*entry) for entry in headers.items()]


def only_for(condition: Condition, settings: Resource) -> Resource:
    """Return the settings of a filter that requests skip unless they meet a condition."""
    if condition is True:
        return settings
    skip = {
        "name": "skip",
        "typed_config": extension("filters.common.matcher.action.v3.SkipFilter"),
    }
    others = {"predicate": predicate_of(opposite(condition)), "on_match": {"action": skip}}
    return extension(
        _MATCHED,
        xds_matcher={"matcher_list": {"matchers": [others]}},
        extension_config={"name": "limit", "typed_config": settings},
    )
