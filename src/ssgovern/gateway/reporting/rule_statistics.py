"""Finds the calls that each rule has passed and refused in Envoy's statistics. Pure.

A limit of a rate has statistics of its own, and a switch has a filter that only counts. Envoy adds
up the refusals of all limits of concurrency. Each of them therefore has a counting filter before
and after it, and the sum is divided in proportion to the calls that did not get through.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from ssgovern.gateway.compiling.limits import ARRIVING
from ssgovern.gateway.reporting.call_counts import divided
from ssgovern.sdk.rules.language.model import LimitRule, Rule

Outcome = Literal["passed", "refused"]

_STATISTIC = re.compile(
    r"^(?:(?P<local>[^.\s]+)\.http_local_rate_limit|cluster\.\S+\.ratelimit\.(?P<shared>[^.\s]+)"
    r"|http\.\S+\.gradient_controller)\.(?P<name>\w+): (?P<total>\d+)$",
    re.MULTILINE,
)


class Decided(NamedTuple):
    """One outcome of one rule. `callee` is empty for the proxy's own service."""

    callee: str
    rule: str
    outcome: Outcome


class RuleStatistics:
    """Remembers one Envoy's running totals."""

    def __init__(self) -> None:
        self._totals: dict[str, int] = {}
        self._blocked = 0
        """The refusals for concurrency that no limit has been given yet."""

    def growth(self, text: str, rules: Mapping[str, tuple[str, Rule]]) -> Counter[Decided]:
        """Return the calls since the last text. `rules` is `RuleCompiler.counted`."""
        last, self._totals = self._totals, {}
        found, stopped = Counter[Decided](), Counter[Decided]()
        for match in _STATISTIC.finditer(text):
            key, total = match[0].rpartition(":")[0], int(match["total"])
            self._totals[key], before = total, last.get(key, 0)
            more = total - before if total >= before else total
            name = match["local"] or match["shared"] or ""
            if match["name"] == "rq_blocked":
                self._blocked += more
            if (known := rules.get(name.removesuffix(ARRIVING))) is None:
                continue
            callee, rule = known
            if not (isinstance(rule, LimitRule) and rule.concurrency):
                for outcome, sign in _meanings(
                    rule, match["name"], is_shared=bool(match["shared"])
                ):
                    found[Decided(callee, rule.id, outcome)] += sign * more
            elif match["name"] == "enabled":
                is_before = name.endswith(ARRIVING)
                stopped[Decided(callee, rule.id, "refused")] += more if is_before else -more
                found[Decided(callee, rule.id, "passed")] += 0 if is_before else more
        if +stopped:
            found.update(divided(self._blocked, +stopped))
            self._blocked = 0
        return +found


def _meanings(rule: Rule, name: str, *, is_shared: bool) -> Iterator[tuple[Outcome, int]]:
    """Yield what one count of a statistic adds to the outcomes of a switch or a limit of a rate."""
    if not isinstance(rule, LimitRule):
        if name == "enabled":
            yield "refused", 1
    elif name in ("enforced", "over_limit", "error"):
        yield "refused", 1
    elif name == "failure_mode_allowed":
        # The agent did not answer, which also counts as `error`, and the call went on.
        yield from (("passed", 1), ("refused", -1))
    elif name == "ok" and is_shared == rule.shared:
        # A shared limit has a local filter too, which only keeps floods from the agent.
        yield "passed", 1
