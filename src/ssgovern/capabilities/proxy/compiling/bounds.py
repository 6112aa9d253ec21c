"""Finds what exceeds Envoy's own limits. Pure.

All services share one route table, which Envoy rejects whole for one such route.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache

from ssgovern.capabilities.proxy.compiling.model import Resource
from ssgovern.capabilities.rules.language.model import CannedAnswer, RuleSet

HEADERS_MAX = 1_000
"""Envoy also limits each to 16 KiB, which no text of a rule can reach."""
_PROGRAM_MAX = 50_000
"""Half of what the bootstrap allows, because `_program_size` only estimates."""
_TOKEN = re.compile(
    r"(?s)(\((?:\?[^:)]*:)?)|\{(?:\d*,)?(\d+),?\}|(\[\^?\]?(?:\\.|[^\]\\])*\])|\\x..|\\.|."
)
_MEMBER = re.compile(r"(?s)(?:\\x..|\\.|.)(?:-(?:\\x..|\\.|[^\]]))?")
"""A character or a range in a class; either is one instruction."""


def with_few_headers(rules: RuleSet) -> tuple[RuleSet, list[str]]:
    """Return the rules without the answers' headers that Envoy refuses, and why they are gone."""
    faults: list[str] = []

    def few(answer: CannedAnswer | None, rule: str) -> CannedAnswer | None:
        if answer is None or len(answer.headers) <= HEADERS_MAX:
            return answer
        faults.append(f"a proxy sends only {HEADERS_MAX} of the headers of {rule}: use fewer")
        return replace(answer, headers=answer.headers[:HEADERS_MAX])

    switches = tuple(replace(e, answer=few(e.answer, e.id)) for e in rules.switches)
    routes = tuple(
        replace(e, fault=replace(e.fault, answer=few(e.fault.answer, e.id))) if e.fault else e
        for e in rules.routes
    )
    return replace(rules, switches=switches, routes=routes), faults


def has_huge_expression(routes: Iterable[Resource]) -> bool:
    """Whether RE2 might refuse a regular expression of these routes for its size."""
    tests = (test.get("string_match", {}) for each in routes for test in each["match"]["headers"])
    found = (each["safe_regex"]["regex"] for each in tests if "safe_regex" in each)
    return any(_program_size(each) > _PROGRAM_MAX for each in found)


@lru_cache(maxsize=1024)
def _program_size(expression: str) -> int:
    """Estimate the number of RE2's instructions, which has counted repetitions written out."""
    sizes, last = [0], 0
    for token in _TOKEN.finditer(expression):
        if token[1]:
            sizes.append(0)
        elif token[2]:
            more = (last + 1) * int(token[2])
            sizes[-1], last = sizes[-1] + more - last, more
        else:
            if token[0] == ")" and len(sizes) > 1:
                last = sizes.pop()
            elif token[3]:
                last = len(_MEMBER.findall(token[3])) - 2
            else:
                last = 5 if token[0].lower() in (r"\w", r"\s") else 1
            sizes[-1] += last
    return sum(sizes)
