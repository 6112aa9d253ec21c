"""The meaning of entries: their order for a host, their paths, and the spellings that they refuse.

Pure. The gateway's compiler, `explain` and the warnings share it. Paths are percent-encoded here,
as the gateway sees them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import quote, unquote, unquote_plus

from ssgovern.sdk.rules.language.matching import (
    WILDCARD,
    is_template,
    parse_address,
    spans_segments,
    split_negated,
)
from ssgovern.sdk.rules.language.model import (
    Authentication,
    EntryRule,
    Match,
    Patterns,
    captured_path,
    path_prefixes,
)

ANY_HOST = "*"
_SEPARATORS = "%2[fF]|%5[cC]"
_NEVER_MEANT = r"%(0[0-9a-dA-D]|2[eE])"
MISLEADING = rf".*(%5[cC]|{_NEVER_MEANT}|(/|%2[fF])\.\.?($|[/;%])).*"
"""Paths that `odd-paths` does not admit, since a server may read them as leading upwards."""
_VARYING = re.compile("(%[0-9][a-fA-F]|%[a-fA-F][0-9a-fA-F])")
_ESCAPE = "\\"
_IN_EXPRESSION = re.compile(r"((?:%[0-9a-fA-F]{2})+|\\\+)|\\.|\[\^?\]?(?:\\.|[^\]\\])*\]")
"""Its group is encoded text in a regular expression. It also fits what only looks like that."""
_NEVER_ENCODED = "!$%&'()*+,/:;=@[]"
NEEDLESS_ESCAPE = "%(2[dDeE]|3[0-9]|[46][1-9a-fA-F]|[57][0-9aA]|5[fF]|7[eE])"
PLAIN_HOST = r"([\w-]+(\.[\w-]+)*|\[[0-9a-fA-F:.]+\])(:[0-9]+)?"
FORGEABLE = (
    r"(ssg|x[-_]envoy)[-_].*|service[-_]lane|forwarded|x[-_](real[-_]ip|(original|rewrite)[-_]url)"
    r"|x[-_]forwarded[-_](host|port|prefix|uri|method|ssl|scheme)|x(_forwarded.|-forwarded_).*"
    r"|tx[-_]xid"
)
"""The headers that the gateway removes from a request before all else."""

Guard = tuple[Authentication, tuple[str, ...], tuple[str, ...], str]
OPEN: Guard = Authentication(), (), (), ""
COOKIES_LEAVE = "cookies-leave"
"""In an entry's `note`, lets credentials pass. A gateway closes an entry with a field that it does
not know, so a field could not be set before the gateway's upgrade."""
_CREDENTIALS = ("header:cookie", "header:authorization", "header:x-api-key")
_INSIDE = (".local", ".localhost", ".internal", ".svc", ".lan", ".consul")


def header_value_of(entry_id: str) -> str:
    """Return an entry's id as its service receives it in `ssg-entry`."""
    return quote(entry_id, "#")


def guard_of(entry: EntryRule) -> Guard:
    """Return all that keeps requests out of an entry, or `OPEN`."""
    return entry.auth, entry.allow, entry.deny, entry.fault


def is_barrier(entry: EntryRule) -> bool:
    """Whether an entry refuses some requests or all, which later entries must then not receive."""
    return guard_of(entry) != OPEN or (entry.answer is not None and entry.answer.status >= 400)


def withheld_credentials(branch: EntryRule) -> list[str]:
    """Return the places, such as `header:cookie`, that an entry keeps from its public host."""
    if branch.address is None or COOKIES_LEAVE in branch.note:
        return []
    host = branch.address.host
    address = parse_address(host)
    if not (address.is_global if address else "." in host and not host.endswith(_INSIDE)):
        return []
    tokens = branch.auth.jwt.places if branch.auth.jwt else ()
    return [
        *dict.fromkeys(
            (*_CREDENTIALS, *(token for token in tokens if not token.startswith("cookie:")))
        )
    ]


def ambiguous_at(entries: Iterable[EntryRule]) -> str:
    """Return the expression of the paths that only `odd-paths` admits to a host's entries.

    Servers read these in different ways: Tomcat takes `/admin;x/a` for `/admin/a`.
    """
    is_guarded = any(map(is_barrier, entries))
    return f".*({_SEPARATORS}{f'|;|{_NEVER_MEANT}' * is_guarded}).*"


def odd_path_entries(entries: Sequence[EntryRule]) -> Iterator[tuple[EntryRule, str]]:
    """Yield a host's entries with `odd-paths`, each with the id of an entry that cancels it, or "".

    Every reading of an admitted path begins with the entry's prefix, so it fits that entry. Only an
    earlier entry can therefore guard it otherwise.
    """
    for at, entry in enumerate(entries):
        if entry.odd_paths:
            prefixes = [prefix.casefold() for prefix in path_prefixes(entry.match)]
            rivals = (
                rule.id
                for rule in entries[:at]
                if is_barrier(rule)
                and (guard_of(rule), rule.answer) != (guard_of(entry), entry.answer)
                and any(_may_begin_with(rule.match, prefix) for prefix in prefixes)
            )
            yield entry, next(rivals, "")


def _may_begin_with(match: Match, prefix: str) -> bool:
    for pattern in split_negated(match.path)[0] or ["*"]:
        start = unquote(WILDCARD.split(pattern)[0]).casefold() if pattern[0] == "/" else ""
        if start.startswith(prefix) or prefix.startswith(start):
            return True
    return False


def odd_paths_of(entry: EntryRule) -> str:
    """Return the expression of the paths that begin with one of an entry's prefixes."""
    starts = (_expression_of([encoded_path(prefix)]) for prefix in path_prefixes(entry.match))
    return f"({'|'.join(starts)}).*"


def entries_at(host: str, entries: Iterable[EntryRule]) -> list[EntryRule]:
    """Return the entries that are tried for a host or a pattern of hosts, in order.

    Entries that name the host come first, then those with ever wider wildcards, and last those
    without hosts.
    """
    ranked = [(-rank, entry) for entry in entries if (rank := closeness(host, entry))]
    return [entry for _, entry in sorted(ranked, key=lambda entry: entry[0])]


def closeness(host: str, entry: EntryRule) -> int:
    """Return 0 if an entry is not tried for a host; else, the higher, the earlier it is tried."""
    fitting = (
        other
        for other in entry.hosts or (ANY_HOST,)
        if other == host or (other[0] == "*" and host.endswith(other[1:]))
    )
    return max((len(pattern) + (pattern[0] != "*") for pattern in fitting), default=0)


def encoded_path(text: str) -> str:
    """Encode what Envoy encodes before it matches a path, such as a space or `|`."""
    return quote(text, _NEVER_ENCODED)


def encoded(match: Match) -> Match:
    """Return a match whose paths are spelled as clients send them."""

    def spelled(pattern: str) -> str:
        pieces = enumerate(WILDCARD.split(pattern))
        return "".join(piece if at % 2 else encoded_path(piece) for at, piece in pieces)

    paths = (p if p.lstrip("!")[:1] == "~" else spelled(p) for p in match.path)
    return replace(
        match,
        path=tuple(paths),
        any=tuple(map(encoded, match.any)),
        not_=match.not_ and encoded(match.not_),
    )


def in_any_spelling(match: Match) -> Match:
    """Return a match that fits a path's escapes in either case: curl writes `%e8` for `%E8`.

    Its query may be written as clients send it, too.
    """
    return replace(
        match,
        path=tuple(map(_in_any_spelling, encoded(Match(path=match.path)).path)),
        query=tuple((_decoded(name), _or_decoded(patterns)) for name, patterns in match.query),
        any=tuple(map(in_any_spelling, match.any)),
        not_=match.not_ and in_any_spelling(match.not_),
    )


def _decoded(text: str) -> str:
    try:
        return unquote_plus(text, errors="strict")
    except UnicodeDecodeError:
        return text


def _or_decoded(patterns: Patterns) -> Patterns:
    """Return the patterns of a query's value, and the meanings of those that look encoded."""

    def decoded(pattern: str) -> str:
        if pattern[:1] == "~":
            return _IN_EXPRESSION.sub(
                lambda match: (
                    f"(?:{re.escape(_decoded(match[0].lstrip(_ESCAPE)))})" if match[1] else match[0]
                ),
                pattern,
            )
        if pattern[:1] == "!" or _decoded(pattern) == pattern:
            return pattern
        if pattern.endswith("*"):
            return f"~(?s){re.escape(_decoded(pattern[:-1]))}.*"
        return f"~(?s){'.*' * (pattern[0] == '*')}{re.escape(_decoded(pattern.removeprefix('*')))}"

    return tuple(dict.fromkeys((*patterns, *map(decoded, patterns))))


def _in_any_spelling(pattern: str) -> str:
    body = pattern.removeprefix("!")
    pieces = (WILDCARD if is_template(body) else re.compile(r"(\*)")).split(body)
    if body[:1] == "~" or not any(map(_VARYING.search, pieces[::2])):
        return pattern
    return f"{pattern.removesuffix(body)}~{_expression_of(pieces, '(?:{})')}"


def _expression_of(pieces: Sequence[str], group: str = "({})") -> str:
    """Return the expression of text and wildcards in turn, with a `group` for each wildcard."""

    def spelled(text: str) -> str:
        return f"(?i:{text})" if _VARYING.fullmatch(text) else re.escape(text)

    return "".join(
        group.format(".*" if spans_segments(piece) else "[^/]+")
        if index % 2
        else "".join(map(spelled, _VARYING.split(piece)))
        for index, piece in enumerate(pieces)
    )


def only_paths(match: Match) -> Match:
    """Return a match that fits every request for a path that may fit `match`."""
    excluded = match.not_ if match.not_ and match.not_ == only_paths(match.not_) else None
    alternatives = tuple(map(only_paths, match.any))
    return Match(path=match.path, rpc=match.rpc, any=alternatives, not_=excluded)


def captures_of(entry: EntryRule) -> list[str]:
    """Return the path that a rewrite reads, as text and wildcards in turn."""
    return WILDCARD.split(captured_path(encoded(entry.match)))


def filled(template: str, source: list[str], path: str) -> str | None:
    """Put the parts of a path that fit the wildcards of `source` into a template.

    Return None if the path does not fit.
    """
    if not WILDCARD.search(template):
        return template
    if (found := re.fullmatch(_expression_of(source), path)) is None:
        return None
    values = dict(zip(source[1::2], found.groups(), strict=True))
    return re.sub("(?<!:)//+", "/", WILDCARD.sub(lambda match: values.get(match[0], ""), template))


def filled_query(template: str, entry: EntryRule, path: str) -> str:
    """Return the query of a rewrite or a redirect for a path that fits the entry."""
    source = captures_of(entry)
    found = re.fullmatch(_expression_of(source), path)
    values = dict(zip(source[1::2], found.groups(), strict=True)) if found else {}
    # A part of the path must not become a parameter of its own.
    return WILDCARD.sub(lambda match: quote(values.get(match[0], ""), "%/"), template)


def forwarded_path(entry: EntryRule, path: str) -> str:
    """Return the path that the service receives for a request that fits the entry."""
    return (entry.address.base if entry.address else "") + _changed_path(entry, path)


def _changed_path(entry: EntryRule, path: str) -> str:
    if entry.rewrite:
        return filled(entry.rewrite, captures_of(entry), path) or path
    if entry.strip and re.match(f"{_expression_of([entry.strip])}(/|$)", path):
        return path[len(entry.strip) :] or "/"
    return path


def lookalikes(match: Match) -> Match:
    """Return a match that also fits the spellings that a server may take for the same path.

    These have another letter case, needless percent-encoding, or slashes or spaces at the end.
    Servers also handle HEAD as GET.
    """
    paths = tuple(
        pattern if pattern[:1] == "!" else f"~(?i:{_loosely(pattern)})(?:/|%20)*"
        for pattern in match.path
    )
    methods = (*match.method, *["HEAD"] * ("GET" in match.method))
    # gRPC's servers do not look at the content type as closely as `rpc` does.
    if match.rpc and not paths and all(pattern[:1] not in "!~" for pattern in match.rpc):
        return lookalikes(
            replace(match, rpc=(), path=tuple(f"/{pattern}" for pattern in match.rpc))
        )
    return replace(match, path=paths, method=methods, any=tuple(map(lookalikes, match.any)))


def _loosely(pattern: str) -> str:
    if pattern[:1] == "~":
        return re.sub(r"^\(\?[a-z]+\)|(?<!\\)\$$", "", pattern[1:])
    pieces = (WILDCARD if is_template(pattern) else re.compile(r"(\*)")).split(pattern.rstrip("/"))
    return "".join(
        (".*" if spans_segments(piece) else "[^/]+")
        if index % 2
        else re.sub(r"[^\w/%-]", lambda c: f"(?:{re.escape(c[0])}|%{ord(c[0]):02x})", piece)
        for index, piece in enumerate(pieces)
    )
