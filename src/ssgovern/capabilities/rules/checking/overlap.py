"""Finds rules that can never decide a request. Pure.

When in doubt, a rule is accepted. `covers` and `is_impossible` return True only if they are
certain, so a rule that could match a request is never rejected.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from ipaddress import ip_network

from ssgovern.sdk.rules.language.items import ROLLOUT_ORDER
from ssgovern.sdk.rules.language.matching import (
    RANGE,
    WILDCARD,
    compile_patterns,
    is_literal,
    is_template,
    spans_segments,
    split_negated,
    template_expression,
)
from ssgovern.sdk.rules.language.model import (
    BreakerRule,
    CallRule,
    EntryRule,
    Match,
    Patterns,
    RouteRule,
    Rule,
    RuleDocument,
    in_order,
)

KEEPING_OUT = "not rolled back"
"""The rule that outlasts a rollout. A team's rule may hide it: the instances stay disabled."""
_PATH = ("path", "")
_SOME_SEGMENT, _ANY_TEXT = "\ufffe", "\uffff"
"""Unicode's non-characters, which stand in for the wildcards of a path."""


def hidden_rules(documents: Iterable[RuleDocument]) -> Iterator[tuple[Rule, Rule]]:
    """Find the rules that never apply, because an earlier rule matches all of their requests.

    Each result is a pair of the hidden rule and the earlier rule.

    The documents must be for the same service. An earlier rule does not count if it is off or has
    an end time. Switches are not checked, because turning one on in an emergency must never be
    refused.
    """
    earlier: dict[tuple[type, str, tuple[str, ...]], list[tuple[str, Rule]]] = {}
    for rule in in_order(documents):
        # The team's route must stay publishable while a rollout has taken over from it.
        if rule.document.endswith(".route.rollout") and rule.order < ROLLOUT_ORDER:
            continue
        if rule.on and isinstance(rule, RouteRule | CallRule | BreakerRule | EntryRule):
            level = rule.level if isinstance(rule, BreakerRule) else ""
            hosts = rule.hosts if isinstance(rule, EntryRule) else ()
            rivals = earlier.setdefault((type(rule), level, hosts), [])
            # A gateway may have thousands of entries, nearly all of whose paths begin differently.
            stem = _stem(rule.match)
            near = (rival for its, rival in rivals if stem.startswith(its) or its.startswith(stem))
            before = next((other for other in near if covers(other.match, rule.match)), None)
            if before is not None:
                yield rule, before
            elif rule.until_s is None:
                rivals.append((stem, rule))


def _stem(match: Match) -> str:
    """Return a text with which every path that fits the match begins."""
    if match.any or not match.path or any(pattern[:1] != "/" for pattern in match.path):
        return ""
    starts = [re.split(r"[*{]", pattern, maxsplit=1)[0] for pattern in match.path]
    return common_start(starts)


def common_start(texts: Collection[str]) -> str:
    """Return the longest text with which all these begin. It may end inside a path's segment."""
    first, last = min(texts, default=""), max(texts, default="")
    pairs = enumerate(zip(first, last, strict=False))
    return first[: next((at for at, (segment, other) in pairs if segment != other), len(first))]


def covers(wide: Match, narrow: Match) -> bool:
    """Whether every request that fits `narrow` certainly fits `wide`."""
    # Cache the results: with nested `any`, the same pair of matches could otherwise be compared
    # exponentially often.
    decided: dict[tuple[int, int], bool] = {}

    def covers_once(outer: Match, inner: Match) -> bool:
        pair = id(outer), id(inner)
        if pair not in decided:
            decided[pair] = _covers(outer, inner, covers_once)
        return decided[pair]

    return covers_once(wide, narrow)


def _covers(wide: Match, narrow: Match, nested: Callable[[Match, Match], bool]) -> bool:
    if wide == narrow or (narrow.any and all(nested(wide, match) for match in narrow.any)):
        return True
    known = _conditions(narrow)
    return (
        all(
            _includes(patterns, known.get(n, ()), n == _PATH)
            for n, patterns in _conditions(wide).items()
        )
        and (not wide.ip or _contains(wide.ip, narrow.ip))
        and (not wide.any or wide.any == narrow.any or any(nested(w, narrow) for w in wide.any))
        and (wide.not_ is None or (narrow.not_ is not None and nested(narrow.not_, wide.not_)))
    )


def is_impossible(match: Match) -> bool:
    """Return True only if it is certain that no request fits the match."""
    return (
        any(
            _excludes_itself(patterns, name == _PATH)
            for name, patterns in _conditions(match).items()
        )
        or (bool(match.any) and all(map(is_impossible, match.any)))
        or (match.not_ is not None and covers(match.not_, match))
    )


def _conditions(match: Match) -> dict[tuple[str, str], Patterns]:
    found = {
        (field, name): patterns
        for field in ("headers", "query", "cookies", "keys", "caller_labels")
        for name, patterns in getattr(match, field)
    }
    for field in ("caller", "method", "path", "rpc", "lane"):
        if patterns := getattr(match, field):
            found[field, ""] = patterns
    return found


def _includes(wide: Patterns, narrow: Patterns, is_path: bool) -> bool:
    wide_wanted, wide_unwanted = split_negated(wide)
    wanted, unwanted = split_negated(narrow)
    if wanted and all(map(is_literal, wanted)) and not (is_path and any(map(is_template, wanted))):
        fitting = filter(compile_patterns(narrow, is_path=is_path), wanted)
        return all(map(compile_patterns(wide, is_path=is_path), fitting))
    return _all_within(wide_unwanted, unwanted, is_path) and (
        not wide_wanted or (bool(wanted) and _all_within(wanted, wide_wanted, is_path))
    )


def _excludes_itself(patterns: Patterns, is_path: bool) -> bool:
    wanted, unwanted = split_negated(patterns)
    return bool(wanted) and _all_within(wanted, unwanted, is_path)


def _all_within(inner: list[str], outer: list[str], is_path: bool) -> bool:
    is_within = _is_path_within if is_path else _is_within
    return all(any(is_within(network, other) for other in outer) for network in inner)


def _is_path_within(inner: str, outer: str) -> bool:
    if not (is_template(inner) or is_template(outer)):
        return _is_within(inner, outer)
    if "~" in (inner[:1], outer[:1]) or {_SOME_SEGMENT, _ANY_TEXT} & {*outer}:
        return False
    # Only a wildcard of `outer` that is at least as wide can match the stand-in of a wildcard.
    sample = WILDCARD.sub(lambda w: _ANY_TEXT if spans_segments(w[0]) else _SOME_SEGMENT, inner)
    return re.fullmatch(template_expression(outer, f"[^/{_ANY_TEXT}]+"), sample) is not None


def _is_within(inner: str, outer: str) -> bool:
    if outer in ("*", inner):
        return True
    if is_literal(inner):
        return compile_patterns((outer,))(inner)
    if "~" in (inner[:1], outer[:1]):
        return False
    if (small := RANGE.fullmatch(inner)) and (large := RANGE.fullmatch(outer)):
        return int(large[1]) <= int(small[1]) and int(small[2]) <= int(large[2])
    return (inner[-1:] == outer[-1:] == "*" and inner.startswith(outer[:-1])) or (
        inner[:1] == outer[:1] == "*" and inner.endswith(outer[1:])
    )


def _contains(wide: tuple[str, ...], narrow: tuple[str, ...]) -> bool:
    outer = list(map(ip_network, wide))
    return bool(narrow) and all(
        any(inner[0] in network and inner[-1] in network for network in outer)
        for inner in map(ip_network, narrow)
    )
