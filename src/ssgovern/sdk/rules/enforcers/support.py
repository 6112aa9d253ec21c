"""The form in which an enforcer lists what it obeys. Pure.

Invariant: a field that an enforcer does not list is reported as not enforced. The probes in
`tests/compat/probes/rule_probes.py` prove the lists with real calls.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.language.fields import TRAFFIC_KINDS, kind_of, used_fields
from ssgovern.sdk.rules.language.model import Rule


class Gap(NamedTuple):
    """The condition on a listed field, or the name and the effect of one that is not listed."""

    name: str
    """A stable code."""
    fields: str
    """Their paths, or the beginnings of their paths, separated by spaces."""
    instead: str = ""
    """What the enforcer does instead. Empty if it skips the whole rule."""
    when: Callable[[Any], object] | None = None
    """For listed fields, whether a rule fails the condition."""

    @property
    def skips_rule(self) -> bool:
        """Whether the enforcer behaves as if the rule were off."""
        return not self.instead

    @property
    def effect(self) -> str:
        """What happens, in words."""
        return self.instead or "the rule is skipped"

    def covers(self, path: str) -> bool:
        """Whether this is about a field."""
        return any(f"{path}.".startswith(f"{part}.") for part in self.fields.split())

    def __str__(self) -> str:
        return f"{self.name} ({self.effect})"


class Enforcer(NamedTuple):
    """A kind of program that applies traffic rules."""

    title: str
    obeys: Mapping[str, str]
    """For the beginning of a path, the fields below it that are obeyed, separated by spaces."""
    gaps: tuple[Gap, ...] = ()
    conditions: Mapping[str, Text] = {}
    """For the manual's table, the condition on a listed field."""

    def lists(self, path: str) -> bool:
        """Whether the enforcer obeys a field, at least under a condition."""
        parent, _, name = path.rpartition(".")
        return name in self.obeys.get(parent, "").split()

    def gaps_in(self, rule: Rule) -> list[Gap]:
        """Return what the enforcer cannot obey in a rule."""
        if (kind := kind_of(rule)) not in TRAFFIC_KINDS:
            return []
        if kind not in self.obeys:
            return [next((gap for gap in self.gaps if gap.fields == kind), Gap(kind, kind))]
        unlisted = [path for path in used_fields(rule) if not self.lists(path)]
        if "lane.enter.match" in unlisted:
            unlisted = [path for path in unlisted if not path.startswith("match.")]

        def applies(gap: Gap) -> object:
            kinds = {part.partition(".")[0] for part in gap.fields.split()}
            if gap.when is None:
                return any(map(gap.covers, unlisted))
            return kinds & {kind, "match"} and gap.when(rule)

        gaps = [*filter(applies, self.gaps)]
        for path in unlisted:
            if not any(gap.when is None and gap.covers(path) for gap in gaps):
                # Without one of its conditions, a rule would match more than its author meant.
                instead = "" if path.startswith("match.") else "it is ignored"
                gaps.append(Gap(path.removeprefix(f"{kind}."), path, instead))
        return gaps
