"""Rejects new entries that Envoy would not obey as they are written. Pure.

The grammar accepts them, so that those which are stored keep their meaning.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from math import prod
from urllib.parse import quote, unquote

from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language import raw_values, re2
from ssgovern.sdk.rules.language.entries import FORGEABLE, in_any_spelling
from ssgovern.sdk.rules.language.matching import WILDCARD
from ssgovern.sdk.rules.language.model import EntryRule, Match, Patterns, matches_of
from ssgovern.sdk.rules.language.values import RuleSyntaxError

_VARIABLE = re.compile(r"\$([0-9]|\{|(request_)?uri\b)")
_NGINX_VARIABLE = re.compile(
    r"\$(remote_addr|host|scheme|request_(id|uri)|proxy_add_x_forwarded_for|http_\w+)\b"
)
_PROGRAM_MAX = re2.PROGRAM_MAX * 4 // 5
"""Leaves room for what the gateway puts around an expression."""


def check_entry(entry: EntryRule) -> None:
    """Raise RuleSyntaxError, with the path of the field in the entry's document."""
    at = ("rules", entry.position - 1)
    templates = {"rewrite": entry.rewrite + entry.rewrite_query}
    templates |= {"redirect": entry.redirect.to + entry.redirect.query} if entry.redirect else {}
    for field, template in templates.items():
        if found := _VARIABLE.search(template):
            raise RuleSyntaxError(
                f"{found[0]} would be sent as it stands: repeat a wildcard of 'match.path', such "
                "as * or {id}, or write %24 for a dollar sign",
                *at,
                field,
            )
    if found_fault := next(_idle_fields(entry), None):
        raise RuleSyntaxError(found_fault[1], *at, found_fault[0])
    try:
        for match in matches_of(entry):
            _check_headers(match)
            _check_spelling(match)
            if any(
                re2.program_size(expression) > _PROGRAM_MAX for expression in _expressions(match)
            ):
                raise ValueError("its patterns are too large for Envoy: use fewer or shorter ones")
        if _most_routes(in_any_spelling(entry.match))[0] > re2.ROUTES_MAX:
            raise ValueError(f"it may need more than {re2.ROUTES_MAX} of Envoy's routes: divide it")
    except ValueError as error:
        raise RuleSyntaxError(str(error), *at, "match") from None


def _idle_fields(entry: EntryRule) -> Iterator[tuple[str, str]]:
    """Yield the fields that would not do what their author means, each with the reason."""
    asked, answered = entry.request_headers, entry.response_headers
    for _, value in (*asked.set, *asked.add, *answered.set, *answered.add):
        if found := _NGINX_VARIABLE.search(value):
            why = f"{found[0]} would be sent as it stands: headers have no variables"
            hint = ". The client's address is in X-Forwarded-For, and with --x-real-ip in X-Real-IP"
            yield "headers", why + hint * (found[1] == "remote_addr")
    for rule in entry.branches:
        if re.fullmatch(r"(localhost|[0-9.]+):[0-9]+", rule.forward):
            yield "forward", f"{rule.forward} is no service: write http://{rule.forward}"
        if rule.forward.lower().startswith("unix:") or re.fullmatch(r"/.*\.sock", rule.forward):
            hint = "bind the server to a TCP port, and write a URL such as http://127.0.0.1:8000"
            yield "forward", f"the gateway cannot forward to a Unix socket: {hint}"
    wanted = [pattern for pattern in entry.match.path if pattern[:1] != "!"]
    if (
        entry.strip
        and wanted
        and not any(_may_be_under(pattern, entry.strip) for pattern in wanted)
    ):
        yield "strip", InputProblem.UNFIT_PREFIX(f"{entry.strip}/")


def _may_be_under(pattern: str, prefix: str) -> bool:
    start, *rest = map(unquote, WILDCARD.split(pattern))
    folder = f"{unquote(prefix)}/"
    is_open = bool(rest) and folder.startswith(start)
    return pattern[:1] == "~" or is_open or f"{start}/".startswith(folder)


def _regexes(patterns: Patterns) -> list[str]:
    return [
        pattern.removeprefix("!")[1:]
        for pattern in patterns
        if pattern.removeprefix("!")[:1] == "~"
    ]


def _check_headers(match: Match) -> None:
    for name, _ in match.headers:
        if name != "x-forwarded-host" and re.fullmatch(f"{FORGEABLE}|x-request-id", name):
            raise ValueError(
                f"the gateway discards a client's {name} before it chooses an entry: test "
                "another header, or limit addresses with 'allow'"
            )


def _check_spelling(match: Match) -> None:
    for expression in _regexes(match.path):
        if found := re.search(r"[^\x00-\x7f]+", expression):
            raise ValueError(
                "a regular expression sees the path percent-encoded: write "
                f"(?i:{quote(found[0][:20])}) for {found[0][:20]}"
            )
    for expression in (regex for _, patterns in match.query for regex in _regexes(patterns)):
        if {r"\b", r"\B"} & {*re.findall(r"(?s)\\.", expression)}:
            raise ValueError(r"Envoy cannot find \b in an encoded query: write (^|\W) or (\W|$)")


def _expressions(match: Match) -> Iterator[str]:
    """Yield expressions that are about as large as those which Envoy gets."""
    spelled = in_any_spelling(Match(path=match.path, query=match.query))
    for patterns in (
        spelled.path,
        match.rpc,
        match.method,
        *(header_patterns for _, header_patterns in match.headers),
    ):
        texts = [re.escape(pattern) for pattern in patterns if not _regexes((pattern,))]
        yield "|".join([*texts, *map(re2.over_bytes, _regexes(patterns))])
    yield from (raw_values.query_value(patterns).lenient for _, patterns in spelled.query)
    for name, patterns in match.cookies:
        yield raw_values.first_cookie(name, raw_values.cookie_value(patterns))


def _most_routes(match: Match) -> tuple[int, int]:
    """Return upper bounds on the routes for the requests that fit a match, and for the others."""
    tested = (match.path, match.method, match.rpc, *(patterns for _, patterns in match.headers))
    parts = [
        (3 if any(p[:1] == "!" for p in patterns) else 1, 4) for patterns in tested if patterns
    ]
    parts += [(2 * len(raw_values.query_names(name)), 1) for name, _ in match.query]
    parts += [(3, 1)] * len(match.cookies)
    if alternatives := [_most_routes(alternative) for alternative in match.any]:
        parts.append(
            (
                sum(condition for condition, _ in alternatives),
                prod(described for _, described in alternatives),
            )
        )
    if match.not_ is not None:
        parts.append(_most_routes(match.not_)[::-1])
    return prod(first_part for first_part, _ in parts), sum(second_part for _, second_part in parts)
