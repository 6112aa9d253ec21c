"""Turns a rule's `match` into tests of headers, in the two forms that Envoy reads.

A route holds a list of tests that must all pass, so `any` and `not` are multiplied out into
alternatives. A filter's matcher takes the tree as it is.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Literal, NamedTuple

from ssgovern.gateway.compiling.model import Resource
from ssgovern.model.hosts import network_in
from ssgovern.sdk.rules.language import matching, raw_values
from ssgovern.sdk.rules.language.model import CannedAnswer, Match, Patterns
from ssgovern.sdk.rules.language.re2 import ROUTES_MAX as ROUTES_MAX
from ssgovern.sdk.rules.language.re2 import numbers, over_bytes

PATH_HEADER = "ssg-path"
"""The header in which `route_matches` expects the path without its query."""


class TooManyRoutesError(ValueError):
    """Conditions multiply out to more than `ROUTES_MAX` routes."""


class HeaderTest(NamedTuple):
    """A test that a request fails if it lacks the header."""

    header: str
    how: Literal["exact", "prefix", "suffix", "safe_regex", "present", "below"]
    value: str = ""
    fits_empty: bool = True
    """False if it is known that an empty value fails the test."""


@dataclass(frozen=True, slots=True)
class Every:
    """Holds if all its parts hold."""

    parts: tuple[Condition, ...]


@dataclass(frozen=True, slots=True)
class Negation:
    """Holds if its part does not."""

    part: Condition


type Condition = bool | HeaderTest | Every | Negation
Alternative = dict[HeaderTest, bool]
"""Tests, each with the result that it must have."""
PropertyTest = Callable[[str, Patterns], Condition]
"""Tests one property of a request: a `Key`, `method`, `rpc`, `label:NAME` or `network`."""


def every(*parts: Condition) -> Condition:
    """Return the condition that all parts hold."""
    left = tuple(part for part in parts if part is not True)
    if any(condition is False for condition in left):
        return False
    return Every(left) if len(left) > 1 else left[0] if left else True


def opposite(part: Condition) -> Condition:
    """Return the condition that a part does not hold."""
    if isinstance(part, bool):
        return not part
    return part.part if isinstance(part, Negation) else Negation(part)


def some(*parts: Condition) -> Condition:
    """Return the condition that at least one part holds."""
    return opposite(every(*map(opposite, parts)))


def condition_of(match: Match, test: PropertyTest) -> Condition:
    """Return the condition of a match."""
    wanted = [(key, getattr(match, key)) for key in ("caller", "method", "path", "rpc", "lane")]
    wanted.append(("network", tuple(map(_network_pattern, match.ip))))
    named = match.caller_labels, match.headers, match.query, match.cookies
    for source, labels in zip(("label", "header", "query", "cookie"), named, strict=True):
        wanted += [(f"{source}:{name}", patterns) for name, patterns in labels]
    return every(
        *(test(key, patterns) for key, patterns in wanted if patterns),
        not match.any or some(*(condition_of(alternative, test) for alternative in match.any)),
        match.not_ is None or opposite(condition_of(match.not_, test)),
    )


def _network_pattern(text: str) -> str:
    """Return a pattern for the property `network`, which is an address's version and its bits."""
    network = network_in(text, strict=False)
    bits = f"{int(network.network_address):0{network.max_prefixlen}b}"
    return f"{network.version}{bits[: network.prefixlen]}*"


def header_of(key: str) -> str:
    """Return the header that holds a property as it was sent, or "" if there is none."""
    source, _, name = key.partition(":")
    plain = {"method": ":method", "header:host": ":authority"}
    return plain.get(key, name if source == "header" else "")


# --- patterns ------------------------------------------------------------------------------


def header_fits(header: str, patterns: Patterns, *, is_path: bool = False) -> Condition:
    """Return the condition that a header fits patterns."""
    return _fits(patterns, partial(_one_of, header, is_path=is_path))


def _fits(patterns: Patterns, one_of: Callable[[list[str]], Condition]) -> Condition:
    wanted, unwanted = matching.split_negated(patterns)
    return every(not wanted or one_of(wanted), not unwanted or opposite(one_of(unwanted)))


def _one_of(header: str, patterns: list[str], is_path: bool) -> HeaderTest:
    if "*" in patterns:
        return HeaderTest(header, "present")
    forms = [_form(pattern, is_path) for pattern in patterns]
    fits_empty = matching.compile_patterns(tuple(patterns), is_path=is_path)("")
    if len(forms) == 1:
        return HeaderTest(header, *forms[0], fits_empty)
    spelled = {"exact": "{}", "prefix": "{}(?s:.*)", "suffix": "(?s:.*){}"}
    choices = [spelled[how].format(re.escape(v)) if how in spelled else v for how, v in forms]
    return HeaderTest(
        header, "safe_regex", "|".join(f"(?:{choice})" for choice in choices), fits_empty
    )


def _form(
    pattern: str, is_path: bool
) -> tuple[Literal["exact", "prefix", "suffix", "safe_regex"], str]:
    if pattern.startswith("~"):
        return "safe_regex", over_bytes(pattern[1:]) or "(?:)"
    if is_path and matching.is_template(pattern):
        return "safe_regex", matching.template_expression(pattern)
    if bounds := matching.RANGE.fullmatch(pattern):
        # Envoy's own ranges accept a sign, and cannot be one of several patterns.
        return "safe_regex", numbers(int(bounds[1]), int(bounds[2]))
    if pattern.endswith("*"):
        return "prefix", pattern[:-1]
    return ("suffix", pattern[1:]) if pattern.startswith("*") else ("exact", pattern)


def _string_match(test: HeaderTest) -> Resource:
    if test.how == "present":
        return {"safe_regex": {"regex": "(?s).*"}}
    return {test.how: {"regex": test.value} if test.how == "safe_regex" else test.value}


# --- routes --------------------------------------------------------------------------------


def alternatives(
    condition: Condition, wanted: bool = True, *, is_envoy: bool = True
) -> list[Alternative]:
    """Return the ways in which a condition has the wanted result. Raises TooManyRoutesError."""
    match condition:
        case bool():
            return [{}] if condition == wanted else []
        case Negation(part):
            return alternatives(part, not wanted, is_envoy=is_envoy)
        case HeaderTest(header, how, _, fits_empty):
            if wanted or how == "present" or (is_envoy and not fits_empty):
                return [{condition: wanted}]
            # An inverted test fails for a missing header too.
            return [{HeaderTest(header, "present"): False}, {condition: False}]
        case Every(parts):
            found: list[Alternative] = [{}] if wanted else []
            for part in parts:
                ways = alternatives(part, wanted, is_envoy=is_envoy)
                found = _bounded(_combined(found, ways) if wanted else [*found, *ways])
            return found


def _combined(left: list[Alternative], right: list[Alternative]) -> Iterator[Alternative]:
    for conjunction in left:
        for other in right:
            both = conjunction | other
            exact = [test.header for test, passes in both.items() if passes and test.how == "exact"]
            if both == other | conjunction and len(exact) == len(set(exact)):
                yield both


def _bounded(ways: Iterable[Alternative]) -> list[Alternative]:
    found = []
    for way in ways:
        found.append(way)
        if len(found) > ROUTES_MAX:
            raise TooManyRoutesError(f"its conditions need more than {ROUTES_MAX} routes")
    return found


def header_matchers(way: Alternative, *, is_envoy: bool = True) -> list[Resource]:
    """Return the `headers` of a route's match."""
    matchers = []
    for test, passes in way.items():
        matcher: Resource = {"name": test.header}
        if test.how == "present":
            matcher["present_match"] = passes
        elif test.how == "below":
            matcher["range_match"] = {"start": 0, "end": test.value}
        else:
            matcher["string_match"] = _string_match(test)
        if not passes and test.how != "present":
            matcher["invert_match"] = True
            if is_envoy and not test.fits_empty:
                matcher["treat_missing_header_as_empty"] = True
        matchers.append(matcher)
    return matchers


def route_matches(match: Match) -> list[Resource]:
    """Return the route matches of a gateway's entry, which is chosen before any script has run.

    Raises ValueError for what a route cannot test by itself.
    """
    matches = []
    for way in alternatives(condition_of(match, _entry_test)):
        query = [test for test in way if test.header.startswith("query:")]
        if not all(map(way.pop, query)):
            raise ValueError("an entry cannot exclude a value of a query parameter")
        parameters = [
            {"name": test.header.partition(":")[2], "string_match": _string_match(test)}
            for test in query
        ]
        matches.append(
            {"prefix": "", "headers": header_matchers(way), "query_parameters": parameters}
        )
    return matches


def _entry_test(key: str, patterns: Patterns) -> Condition:
    source, _, name = key.partition(":")
    if key == "rpc":
        return _fits(patterns, _rpc_in)
    if source == "cookie":
        return _fits(patterns, partial(cookie_in, name))
    if source == "query":
        return _fits(patterns, partial(_parameter_in, name))
    if key == "path":
        return header_fits(PATH_HEADER, patterns, is_path=True)
    if not header_of(key):
        raise ValueError("an entry cannot match a caller, a lane or an address")
    return header_fits(header_of(key), patterns)


def _rpc_in(patterns: list[str]) -> Condition:
    test = _one_of(PATH_HEADER, patterns, is_path=False)
    if test.how == "safe_regex":
        # A leading anchor could not hold after the slash.
        inner = re.sub(r"(^|[(:|)])(\^|\\A)", r"\1", test.value)
        test = test._replace(value=f"/(?:{inner})")
    elif test.how in ("exact", "prefix"):
        test = test._replace(value=f"/{test.value}")
    return every(HeaderTest("content-type", "prefix", "application/grpc", fits_empty=False), test)


def _parameter_in(name: str, patterns: list[str]) -> Condition:
    def fits(expression: str) -> Condition:
        names = raw_values.query_names(name)
        return some(
            *(HeaderTest(f"query:{spelling}", "safe_regex", expression) for spelling in names)
        )

    strict, lenient = raw_values.query_value(tuple(patterns))
    whole = HeaderTest(":path", "safe_regex", raw_values.WELL_FORMED_QUERY, fits_empty=False)
    return some(fits(strict), lenient != strict and every(opposite(whole), fits(lenient)))


def cookie_in(name: str, patterns: list[str]) -> Condition:
    """Return the condition that a cookie fits one of the patterns, without the script."""

    def fits(expression: str) -> Condition:
        header = raw_values.first_cookie(name, expression)
        return HeaderTest("cookie", "safe_regex", header, fits_empty=False)

    value = raw_values.cookie_value(tuple(patterns))
    if not any(pattern.startswith("~") for pattern in patterns):
        return fits(f'"?(?:{value})"?')
    # The quotes are no part of the value, so `.+` must not fit `""`.
    return some(fits(f'"(?:{value})"'), every(fits(value), opposite(fits('"[^;]*"'))))


def header_option(name: str, value: str) -> Resource:
    """Return the setting that gives a header this very text. Envoy would expand `%NAME%`."""
    return {
        "header": {"key": name, "value": value.replace("%", "%%")},
        "append_action": "OVERWRITE_IF_EXISTS_OR_ADD",
        "keep_empty_value": True,
    }


def answer_fields(answer: CannedAnswer) -> Resource:
    """Return the fields of a route that gives an answer by itself."""
    body = {"body": {"inline_string": answer.body.decode()}} if answer.body else {}
    return {
        "direct_response": {"status": answer.status, **body},
        # Envoy would reject the whole table for `host`, which means nothing in a response.
        "response_headers_to_add": [
            header_option(*header) for header in answer.headers if header[0] != "host"
        ],
    }


# --- filters -------------------------------------------------------------------------------


def predicate_of(condition: Condition) -> Resource:
    """Return a condition in the form of a filter's matcher."""
    match condition:
        case Negation(part):
            return {"not_matcher": predicate_of(part)}
        case Every(parts):
            return {"and_matcher": {"predicate": [predicate_of(operand) for operand in parts]}}
        case HeaderTest():
            value = _string_match(condition)
            if "safe_regex" in value:
                value["safe_regex"]["google_re2"] = {}
            header = {
                "@type": "type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput",
                "header_name": condition.header,
            }
            source = {"name": "header", "typed_config": header}
            return {"single_predicate": {"input": source, "value_match": value}}
        case bool():
            raise AssertionError("`every` and `opposite` leave no constant inside a condition")
