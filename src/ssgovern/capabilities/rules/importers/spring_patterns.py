"""Translates Spring's patterns of paths and hosts into those of entries."""

from __future__ import annotations

import re
from itertools import count
from typing import NamedTuple

from ssgovern.capabilities.rules.importers.conversion import NotCarriedError
from ssgovern.sdk.rules.language.entries import encoded_path

_VARIABLE = r"\{(?:[^{}]|\{[^{}]*\})*\}"
_PIECES = re.compile(rf"(/\*\*(?=/|$)|\*\*|\*|\?|{_VARIABLE})")
_SEGMENT = re.compile(rf"/((?:{_VARIABLE}|[^/])*)")
_FORMS = {"/**": "(/.*)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}


class PathPattern(NamedTuple):
    """One of Spring's patterns."""

    templates: list[str]
    """Together they fit the same paths, or more if there is an `expression`."""
    expression: str
    """`~regex`, if templates cannot say which paths fit."""
    rest: str
    """The name in a final `{*name}`."""

    @property
    def paths(self) -> list[str]:
        """The value for `match.path`."""
        return [self.expression] if self.expression else self.templates


def path_pattern(pattern: str, *, fits_slash: bool) -> PathPattern:
    """Translate a pattern. `/a/**` also fits `/a`, and with `fits_slash`, `/a` fits `/a/`."""
    if "${" in pattern:
        raise NotCarriedError(f"{pattern} has a placeholder")
    rest = re.search(r"/\{\*(\w+)\}$", pattern)
    pattern = "/" + (f"{pattern[: rest.start()]}/**" if rest else pattern).removeprefix("/")
    fits_slash = fits_slash and not pattern.endswith(("/", "**"))
    segments, numbers = _SEGMENT.findall(pattern), count(1)
    base, is_exact = "", True
    for at, segment in enumerate(segments, 1):
        if "**" in segment:
            templates = [base, f"{base}/*"] if base else ["/*"]
            is_exact = is_exact and segment == "**" and at == len(segments)
            break
        is_plain = bool(re.fullmatch(r"[^*?{}]*(\{\w+\}[^*?{}]*)?", segment))
        is_exact = is_exact and (is_plain or segment == "*")
        named = re.fullmatch(rf"(?={_VARIABLE}$)\{{(\w+):.*", segment)
        base += (
            f"/{segment}" if is_plain else f"/{{{named[1] if named else f'part{next(numbers)}'}}}"
        )
    else:
        templates = [base, *[f"{base}/"] * fits_slash]
        # Only at the end may a `*` stand for an empty segment.
        templates += [base[: base.rindex("/") + 1]] * (segments[-1] == "*")
    expression = "" if is_exact else f"~{_expression_of(pattern)}{'/?' * fits_slash}"
    return PathPattern(templates, expression, rest[1] if rest else "")


def _expression_of(pattern: str) -> str:
    return "".join(
        _FORMS.get(part, f"({part[1:-1].partition(':')[2] or '[^/]+'})")
        if at % 2
        else re.escape(encoded_path(part))
        for at, part in enumerate(_PIECES.split(pattern))
    )


class HostPatterns(NamedTuple):
    """The patterns of a `Host` predicate, without their ports."""

    hosts: list[str]
    """A document's `hosts` that cover them; empty if only every host does."""
    expressions: list[str]
    """For the header `host`."""
    is_exact: bool
    """Whether `hosts` covers no other host."""


def host_patterns(patterns: list[str]) -> HostPatterns:
    """Translate patterns in which `*` stands for one label, and `**` for any number, or none."""
    names = [re.sub(r":([0-9]+|\*|\{\w+\})$", "", pattern).lower() for pattern in patterns]
    found = [re.fullmatch(r"(?:(\*\*?|\{\w+\})\.)?([a-z0-9_.-]+)", name) for name in names]
    hosts: list[str] = []
    for match in filter(None, found) if all(found) else ():
        hosts += [match[2]] * (match[1] in (None, "**")) + [f"*.{match[2]}"] * bool(match[1])
    is_exact = all(match and match[1] in (None, "**") for match in found)
    return HostPatterns(sorted({*hosts}), [_host_expression(name) for name in names], is_exact)


def _host_expression(name: str) -> str:
    forms = {"**.": r"(.+\.)?", ".**": r"(\.[^:]+)?", "**": "[^:]*", "*": "[^.:]*", "?": "[^.:]"}
    pieces = re.split(rf"(\*\*\.|\.\*\*$|\*\*|\*|\?|{_VARIABLE})", name)
    expression = "".join(
        forms.get(piece, f"({piece[1:-1].partition(':')[2] or '[^.:]+'})")
        if at % 2
        else re.escape(piece)
        for at, piece in enumerate(pieces)
    )
    return f"~(?i){expression}(:[0-9]+)?"
