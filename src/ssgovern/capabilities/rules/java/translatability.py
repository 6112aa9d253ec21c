"""Checks shared by the translations to Sentinel and Dubbo: can a library express a rule?"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import fields
from typing import NamedTuple

from ssgovern.sdk.rules.language.matching import (
    compile_patterns,
    is_literal,
)
from ssgovern.sdk.rules.language.model import Labels, Match, Patterns, Rule


class InexpressibleError(Exception):
    """A library cannot express a rule. The message gives the reason and an alternative."""


class Expression[R: Rule, T](NamedTuple):
    """A rule with its translation, or with the reason why there is none."""

    rule: R
    translation: T | None
    obstacle: str = ""


def require(condition: object, obstacle: str) -> None:
    """Raise InexpressibleError unless the condition holds."""
    if not condition:
        raise InexpressibleError(obstacle)


def express[R: Rule, T](rule: R, translate: Callable[[R], T]) -> Expression[R, T]:
    """Translate a rule that does not depend on other rules."""
    try:
        return Expression(rule, translate(rule))
    except InexpressibleError as error:
        return Expression(rule, None, str(error))


def express_in_order[R: Rule, T](
    rules: Iterable[R],
    translate: Callable[[R], T],
    conflict: Callable[[Expression[R, T], R, T], str],
) -> Iterator[Expression[R, T]]:
    """Translate an ordered list of rules in which the first match wins.

    We apply only the first matching rule, but the libraries apply every rule that matches. So
    `conflict` is called for each earlier rule that may match the same call. It returns "" if both
    rules can be applied together, or else the reason for leaving the later rule out.
    """
    earlier: list[Expression[R, T]] = []
    for rule in rules:
        found = express(rule, translate)
        if found.translation is not None:
            for expression in earlier:
                if may_overlap(expression.rule.match, rule.match) and (
                    reason := conflict(expression, rule, found.translation)
                ):
                    obstacle = f"it would also apply to calls of {expression.rule.id}, {reason}"
                    found = Expression(rule, None, obstacle)
                    break
        earlier.append(found)
        yield found


def conditions_of(match: Match) -> list[str]:
    """Return the fields that a match uses, as documents spell them."""
    used = (field.name for field in fields(match) if getattr(match, field.name))
    return [name.strip("_").replace("_", "-") for name in used]


def require_only(match: Match, *allowed: str) -> None:
    """Raise InexpressibleError if a match uses any field that is not in `allowed`."""
    for name in conditions_of(match):
        require(name in allowed, f"it cannot match by '{name}' here, only by {', '.join(allowed)}")


def depends_only_on_caller(match: Match) -> bool:
    """Whether a match depends only on the name of the calling service."""
    inner = (*match.any, *([] if match.not_ is None else [match.not_]))
    own = {*conditions_of(match)} <= {"caller", "any", "not"}
    return own and all(map(depends_only_on_caller, inner))


def may_overlap(one: Match, other: Match) -> bool:
    """Whether some request might fit both matches.

    False means that no request can. True only means that an overlap could not be ruled out.
    """
    return not (
        _exclude(one.caller, other.caller)
        or _exclude(one.rpc, other.rpc)
        or are_disjoint(one.headers, other.headers)
        or are_disjoint(one.caller_labels, other.caller_labels)
    )


def are_disjoint(one: Labels, other: Labels) -> bool:
    """Whether it is certain that no set of labels fits both selectors."""
    others = dict(other)
    return any(_exclude(patterns, others.get(name, ())) for name, patterns in one)


def _exclude(one: Patterns, other: Patterns) -> bool:
    return any(
        listed and all(map(is_literal, listed)) and not any(map(compile_patterns(tested), listed))
        for listed, tested in ((one, other), (other, one))
    )


def milliseconds(seconds: float) -> int:
    """Convert seconds to milliseconds, which Sentinel and Dubbo both read as a Java `int`."""
    require(seconds * 1000 < 2**31, "it allows at most 24 days")
    return max(1, round(seconds * 1000)) if seconds else 0
