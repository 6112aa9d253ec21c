"""Lists the rules that Sentinel and Dubbo do not receive, with the reasons."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from ssgovern.capabilities.rules.java import dubbo, sentinel
from ssgovern.capabilities.rules.language.model import (
    EVERY_SERVICE,
    Rule,
    RuleDocument,
    RuleSet,
)


class LeftOut(NamedTuple):
    """A rule that a library cannot express."""

    rule: Rule
    library: str
    reason: str

    def __str__(self) -> str:
        return f"{self.rule.id} is not shown to {self.library}: {self.reason}"


def left_out(documents: Iterable[RuleDocument], now_s: float) -> list[LeftOut]:
    """Return the rules that cannot be translated for Sentinel or Dubbo, in document order.

    Limits, breakers and switches are checked for Sentinel. Lanes, switches, routes and calls are
    checked for Dubbo. A rule that is off is checked on its own, as if it were on.
    """
    listed = list(documents)
    found: dict[tuple[str, int, str], LeftOut] = {}
    for rules in _rule_sets(listed, now_s):
        for library, obstacles in (("Sentinel", sentinel.obstacles), ("Dubbo", dubbo.obstacles)):
            for rule, reason in obstacles(rules):
                found.setdefault(
                    (rule.document, rule.position, library), LeftOut(rule, library, reason)
                )
    return [found[place] for place in sorted(found)]


def _rule_sets(documents: list[RuleDocument], now_s: float) -> Iterator[RuleSet]:
    for service in sorted({each.service for each in documents}):
        applying = [each for each in documents if each.service in (service, EVERY_SERVICE)]
        yield RuleSet.of(applying, now_s)
    for document in documents:
        for rule in document.rules:
            if not rule.on:
                yield RuleSet.of([replace(document, rules=(replace(rule, on=True),))], now_s)
