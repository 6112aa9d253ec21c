"""The sliders with which the console changes the weights of a split. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.capabilities.rules.checking.yaml_edits import flow
from ssgovern.capabilities.rules.console.fields import STICKY
from ssgovern.capabilities.rules.console.forms import Plain, as_list, filled, one_or_list
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.matching import is_literal
from ssgovern.sdk.rules.language.model import ALWAYS, Labels, RouteRule, Rule

VERSIONS_MAX = 12
"""The canary form shows a slider for each running version, up to this many versions."""


class CanarySide(NamedTuple):
    """One slider of a canary."""

    input: str
    """The name of the slider's form field.

    It is `weight.INDEX` for a destination that the split already has, and `version.NAME` for a
    version that the split does not include yet.
    """
    label: str
    weight: int
    instances: int | None
    """The number of available instances; None if the slider does not stand for a version."""


def is_canary(rule: Rule) -> bool:
    """Whether the console shows a rule as a canary, with sliders.

    That is so if the rule splits calls by weight, or if it sends all calls to one version and could
    therefore be turned into a split.
    """
    if not isinstance(rule, RouteRule):
        return False
    return bool(rule.split) or (rule.match == ALWAYS and bool(version_of(rule.to)))


def sides_of(rule: RouteRule | None, running: Mapping[str, int]) -> list[CanarySide]:
    """Return the sliders of the canary form, one for each destination or running version.

    `running` counts the available instances of each version. If there is no rule yet, each
    version's weight is its share of those instances. The weights add up to 100 or more.
    """
    portions = (
        [] if rule is None else [(side.to, side.weight) for side in rule.split] or [(rule.to, 1)]
    )
    named = [version_of(to) for to, _ in portions]
    sides = [
        CanarySide(
            f"weight.{index}",
            version or flow({name: one_or_list(list(patterns)) for name, patterns in to}),
            weight,
            running.get(version, 0) if version else None,
        )
        for index, ((to, weight), version) in enumerate(zip(portions, named, strict=True))
    ]
    if all(named):
        sides += [
            CanarySide(f"version.{version}", version, 0 if rule else count, count)
            for version, count in sorted(running.items())[:VERSIONS_MAX]
            if version and is_literal(version) and version not in named
        ]
    total = sum(side.weight for side in sides)
    if not total or (rule is not None and total >= 100):
        return sides
    weights = [side.weight * 100 // total for side in sides]
    weights[weights.index(max(weights))] += 100 - sum(weights)
    return [side._replace(weight=weight) for side, weight in zip(sides, weights, strict=True)]


def with_weights(rule: Plain, texts: Mapping[str, str]) -> Plain:
    """Return a copy of a route rule whose split has the weights that the form's sliders give.

    New destinations are added at the end of the split. In a sticky split, which keeps each user at
    one destination, few users then have to move to a different one.
    """
    split = as_list(rule.get("split", [{"to": rule["to"]}] if "to" in rule else []))
    split = [{**part, "weight": _weight(texts, f"weight.{i}")} for i, part in enumerate(split)]
    for name in texts:
        if name.startswith("version.") and (weight := _weight(texts, name)):
            split.append({"to": {"version": name.removeprefix("version.")}, "weight": weight})
    kept = {name: value for name, value in rule.items() if name != "to"} or {"name": "canary"}
    return filled((STICKY,), {**kept, "split": split}, texts)


def _weight(texts: Mapping[str, str], name: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", texts.get(name, "")):
        raise InvalidArgumentError(f"{name:.80} is not a whole number", field="weight")
    return int(texts[name])


def version_of(to: Labels) -> str:
    """Return the version if the labels select only by version; otherwise ""."""
    match to:
        case [("version", [version])] if is_literal(version):
            return version
    return ""
