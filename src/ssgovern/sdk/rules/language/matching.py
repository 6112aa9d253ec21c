"""Compiles conditions into predicates that are cheap enough for every call.

`reference.py` states the same meaning plainly, and a property test compares the two.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial
from hashlib import blake2b
from ipaddress import IPv4Address, IPv6Address, ip_address
from operator import attrgetter, is_not, methodcaller

from ssgovern.model.hosts import folded, network_in
from ssgovern.model.instance import Instance
from ssgovern.sdk.rules.language.model import Key, Labels, Match, Patterns, SplitSide
from ssgovern.sdk.rules.language.request import RequestFacts

Predicate = Callable[[RequestFacts], bool]
ValueTest = Callable[[str | None], bool]

RANGE = re.compile(r"([0-9]{1,18})\.\.([0-9]{1,18})")
RANGE_DIGITS_MAX = 18
REGEX_INPUT_CHARS_MAX = 1024
"""A value longer than this never matches a regular expression. That bounds the matching time."""
WILDCARD = re.compile(r"(\{\w+(?::path)?\}|\*)")
"""The parts of a path pattern that stand for other text: `{name}`, `{name:path}` and `*`."""


def always(_: object) -> bool:
    """Return True. This is the predicate of an empty match.

    Code may test for `predicate is always` to avoid calling it.
    """
    return True


def compile_match(match: Match) -> Predicate:
    """Return a predicate that is true for the requests that fit a match."""
    tests: list[Predicate] = [
        _attribute_test(name, patterns)
        for name in ("method", "caller", "lane", "rpc", "path")
        if (patterns := getattr(match, name))
    ]
    tests += [_header_test(name, compile_patterns(wanted)) for name, wanted in match.headers]
    for lookup, labels in (("query", match.query), ("cookie", match.cookies)):
        tests += [
            _on(methodcaller(lookup, name), compile_patterns(wanted)) for name, wanted in labels
        ]
    if match.caller_labels:
        tests.append(_on(attrgetter("caller_labels"), compile_labels(match.caller_labels)))
    if match.keys:
        tests.append(_on(attrgetter("keys"), compile_labels(match.keys)))
    if match.ip:
        tests.append(_ip_test(match.ip))
    if match.any:
        tests.append(_any_of([compile_match(alternative) for alternative in match.any]))
    if match.not_ is not None:
        negated = compile_match(match.not_)
        tests.append(lambda request: not negated(request))
    return _all_of(tests)


def compile_matched_pattern(match: Match) -> Callable[[RequestFacts], str | None]:
    """Return a function that names the `rpc` or `path` pattern by which a request fits a match.

    Pass it only requests that fit. It returns the first pattern that the request fits, as it was
    written, and looks into `any` last. Negated patterns and `not` name nothing, so it may return
    None.
    """
    own = [
        (_attribute_test(name, (pattern,)), pattern)
        for name in ("rpc", "path")
        for pattern in split_negated(getattr(match, name))[0]
    ]
    nested = [
        (compile_match(alternative), compile_matched_pattern(alternative))
        for alternative in match.any
    ]

    def matched(request: RequestFacts) -> str | None:
        for fits, pattern in own:
            if fits(request):
                return pattern
        for fits, inner in nested:
            if fits(request) and (found := inner(request)):
                return found
        return None

    return matched


def compile_patterns(patterns: Patterns, *, is_path: bool = False) -> ValueTest:
    """Return a function that tests one value against the patterns.

    Pass None to that function if the request has no such value. Only patterns of paths can be
    templates: elsewhere, braces are plain text.
    """
    wanted, unwanted = split_negated(patterns)
    tests = [_one_of(wanted, is_path)] if wanted else []
    if unwanted:
        excluded = _one_of(unwanted, is_path)
        tests.append(lambda value: not excluded(value))
    return _all_of(tests)


def compile_labels(labels: Labels) -> Callable[[Mapping[str, str]], bool]:
    """Return a function that says whether an instance's labels (see `labels_of`) match."""
    return _all_of(
        [_on(methodcaller("get", n), compile_patterns(patterns)) for n, patterns in labels]
    )


def labels_of(instance: Instance) -> dict[str, str]:
    """Return an instance's metadata, with `version`, `zone` and `host` if it has them."""
    own = {"version": instance.version, "zone": instance.zone}
    return {"host": instance.host, **instance.metadata, **{k: v for k, v in own.items() if v}}


def compile_key(key: Key) -> Callable[[RequestFacts], str | None]:
    """Return a function that reads the request attribute named by `key`, such as a header.

    The function returns None or "" if the request lacks that attribute.
    """
    if key == "ip":
        return lambda request: _folded(ip) if ":" in (ip := request.ip) else ip
    source, _, name = key.partition(":")
    if source == "key":
        return lambda request: request.keys.get(name)
    return methodcaller(source, name) if name else attrgetter(source)


_folded = lru_cache(maxsize=1024)(folded)


def sticky_point(value: str, salt: str = "") -> float:
    """Map the value of a sticky key to a point in [0, 1) that is the same in every process.

    Splits use no salt. So if two services each send the last 10 % of their split to a canary, the
    same users reach both canaries. Each lane uses its name as the salt, so that different lanes
    select their users independently.
    """
    digest = blake2b(f"{salt}\0{value}".encode(errors="replace"), digest_size=4).digest()
    return int.from_bytes(digest) / 2**32


def portion_at(split: Sequence[SplitSide], point: float) -> int:
    """Return the index of the portion that a point in [0, 1) falls into."""
    left = point * sum(portion.weight for portion in split)
    for index, portion in enumerate(split):
        left -= portion.weight
        if left < 0:
            return index
    raise AssertionError("a split has a positive weight, and the point is below 1")


def split_negated(patterns: Patterns) -> tuple[list[str], list[str]]:
    """Return the plain patterns, and the negated ones without their `!`."""
    wanted = [pattern for pattern in patterns if pattern[:1] != "!"]
    return wanted, [pattern[1:] for pattern in patterns if pattern[:1] == "!"]


def is_literal(pattern: str) -> bool:
    """Whether a pattern is plain text, without negation, regular expression, wildcard or range."""
    return not (pattern[:1] in ("!", "~", "*") or pattern[-1:] == "*" or RANGE.fullmatch(pattern))


def is_template(path: str) -> bool:
    """Whether a pattern of paths has a `{name}` or a `{name:path}`."""
    return path.removeprefix("!")[:1] != "~" and any(
        wildcard != "*" for wildcard in WILDCARD.findall(path)
    )


def spans_segments(wildcard: str) -> bool:
    """Whether a wildcard stands for any text, rather than for some text within one segment."""
    return wildcard.endswith(("*", ":path}"))


def template_expression(template: str, segment: str = "[^/]+") -> str:
    """Return the regular expression of a path pattern that is neither negated nor one already."""
    return "(?s)" + "".join(
        (".*" if spans_segments(part) else segment) if index % 2 else re.escape(part)
        for index, part in enumerate(WILDCARD.split(template))
    )


def _one_of(patterns: Sequence[str], is_path: bool) -> ValueTest:
    literals, prefixes, suffixes = set[str | None](), list[str](), list[str]()
    tests: list[ValueTest] = []
    for pattern in patterns:
        if pattern[:1] == "~":
            tests.append(_regex_test(pattern[1:]))
        elif is_path and is_template(pattern):
            tests.append(_template_test(pattern))
        elif bounds := RANGE.fullmatch(pattern):
            tests.append(_range_test(int(bounds[1]), int(bounds[2])))
        elif pattern[-1:] == "*":
            prefixes.append(pattern[:-1])
        elif pattern[:1] == "*":
            suffixes.append(pattern[1:])
        else:
            literals.add(pattern)
    starts, ends = tuple(prefixes), tuple(suffixes)
    if ends:
        tests.insert(0, lambda value: value is not None and value.endswith(ends))
    if "" in starts:
        tests.insert(0, partial(is_not, None))
    elif starts:
        tests.insert(0, lambda value: value is not None and value.startswith(starts))
    if literals:
        tests.insert(0, frozenset(literals).__contains__)
    return _any_of(tests)


def _regex_test(expression: str) -> ValueTest:
    # In RE2, \d, \w and \s are ASCII.
    fits = re.compile(expression, re.ASCII).fullmatch
    return lambda value: (
        value is not None and len(value) <= REGEX_INPUT_CHARS_MAX and fits(value) is not None
    )


def _template_test(template: str) -> ValueTest:
    # No limit on the path's length: the grammar allows only templates that match in linear time.
    fits = re.compile(template_expression(template)).fullmatch
    return lambda value: value is not None and fits(value) is not None


def _range_test(low: int, high: int) -> ValueTest:
    return lambda value: (
        value is not None
        and len(value) <= RANGE_DIGITS_MAX
        and value.isascii()
        and value.isdigit()
        and low <= int(value) <= high
    )


def _attribute_test(name: str, patterns: Patterns) -> Predicate:
    read, test = attrgetter(name), compile_patterns(patterns, is_path=name == "path")
    return lambda request: test(read(request) or None)


def _header_test(name: str, test: ValueTest) -> Predicate:
    return lambda request: test(request.header(name))


def _ip_test(networks: Sequence[str]) -> Predicate:
    parsed = [network_in(network, strict=False) for network in networks]

    @lru_cache(maxsize=1024)
    def inside(text: str) -> bool:
        address = parse_address(text)
        return address is not None and any(address in network for network in parsed)

    return lambda request: inside(request.ip)


def parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse a caller's IP address, or return None if it is invalid.

    Dual-stack servers report IPv4 callers as `::ffff:a.b.c.d`, so that form is converted to IPv4.
    """
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _on[T, V](read: Callable[[T], V], test: Callable[[V], bool]) -> Callable[[T], bool]:
    return lambda subject: test(read(subject))


# `_all_of` and `_any_of` nest closures in pairs, which is faster per call than `all` or `any` over
# a generator.


def _all_of[T](tests: Sequence[Callable[[T], bool]]) -> Callable[[T], bool]:
    if len(tests) <= 1:
        return tests[0] if tests else always
    left, right = _all_of(tests[: len(tests) // 2]), _all_of(tests[len(tests) // 2 :])
    return lambda subject: left(subject) and right(subject)


def _any_of[T](tests: Sequence[Callable[[T], bool]]) -> Callable[[T], bool]:
    if len(tests) == 1:
        return tests[0]
    left, right = _any_of(tests[: len(tests) // 2]), _any_of(tests[len(tests) // 2 :])
    return lambda subject: left(subject) or right(subject)
