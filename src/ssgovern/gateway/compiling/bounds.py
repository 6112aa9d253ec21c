"""Finds what exceeds Envoy's own limits. Pure.

All services share one route table, which Envoy rejects whole for one such route.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ssgovern.gateway.compiling.model import Resource
from ssgovern.sdk.rules.language.model import CannedAnswer, RuleSet
from ssgovern.sdk.rules.language.re2 import PROGRAM_MAX, program_size

HEADERS_MAX = 1_000
"""Envoy also limits each to 16 KiB, which no text of a rule can reach."""


def with_few_headers(rules: RuleSet) -> tuple[RuleSet, list[str]]:
    """Return the rules without the answers' headers that Envoy refuses, and why they are gone."""
    faults: list[str] = []

    def few(answer: CannedAnswer | None, rule: str) -> CannedAnswer | None:
        if answer is None or len(answer.headers) <= HEADERS_MAX:
            return answer
        faults.append(f"a proxy sends only {HEADERS_MAX} of the headers of {rule}: use fewer")
        return replace(answer, headers=answer.headers[:HEADERS_MAX])

    switches = tuple(
        replace(switch, answer=few(switch.answer, switch.id)) for switch in rules.switches
    )
    routes = tuple(
        replace(route, fault=replace(route.fault, answer=few(route.fault.answer, route.id)))
        if route.fault
        else route
        for route in rules.routes
    )
    return replace(rules, switches=switches, routes=routes), faults


def has_huge_expression(routes: Iterable[Resource]) -> bool:
    """Whether RE2 might refuse a regular expression of these routes for its size."""
    matches = (route["match"] for route in routes)
    listed = (
        test
        for match in matches
        for test in (*match["headers"], *match.get("query_parameters", ()))
    )
    tests = (matcher.get("string_match", {}) for matcher in listed)
    found = (test["safe_regex"]["regex"] for test in tests if "safe_regex" in test)
    return any(program_size(regex) > PROGRAM_MAX for regex in found)
