"""Finds the `strip` and `rewrite` fields that do what another gateway's filters do to a path.

The filters are run on examples of a route's paths, and what is found is tested on other examples.
A route needs several entries if its filters treat its paths in several ways.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from ssgovern.capabilities.rules.importers.conversion import NotCarriedError
from ssgovern.sdk.rules.language.entries import encoded, encoded_path, forwarded_path
from ssgovern.sdk.rules.language.matching import WILDCARD, template_expression
from ssgovern.sdk.rules.language.model import EntryRule, Match

_TAIL = "/".join(f"TAIL{number}" for number in range(8))
_OTHER_TAILS = ("7", "7/", "7/8", "7a/7b.c/7d-e/7/7/7/7/7/7/7")
_UNROLLED_MAX = 5
_SIMPLE_EXPRESSION = re.compile(r"([\w/^$()-]|\(\?P<\w+>|\\[./-]|/\?|\.[*+]?|\[\^/\][*+]){1,200}")


class PathChange(NamedTuple):
    """A filter that changes paths."""

    apply: Callable[[str, dict[str, str]], str]
    """Takes a path and the values of its variables, and returns the new path."""
    start: str = ""
    """If it changes only paths that contain some text: that text."""
    doubt: str = ""
    """Why `start` does not tell which paths it changes."""


class Rewriting(NamedTuple):
    """What an entry does to the paths of one template."""

    path: str
    strip: str = ""
    rewrite: str = ""

    def fits(self, path: str) -> bool:
        """Whether the template fits a percent-encoded path."""
        [template] = encoded(Match(path=(self.path,))).path
        return re.fullmatch(template_expression(template), path) is not None

    def forwarded(self, path: str) -> str:
        """Return the path that the service receives."""
        entry = EntryRule(match=Match(path=(self.path,)), strip=self.strip, rewrite=self.rewrite)
        return forwarded_path(entry, path)


def replacing(regexp: str, replacement: str) -> PathChange:
    """Return the change that Java's `replaceAll` makes."""
    expression = re.sub(r"\(\?<(?=\w)", "(?P<", regexp)
    template = re.sub(
        r"\$\\*\{(\w+)\}|\$([0-9])", lambda match: rf"\g<{match[1] or match[2]}>", replacement
    )
    if not _SIMPLE_EXPRESSION.fullmatch(expression) or len(re.findall("[*+]", expression)) > 4:
        raise NotCarriedError("entries rewrite by templates, and this expression is none")
    try:
        re.sub(expression, template, "")
    except (re.error, IndexError) as error:
        raise NotCarriedError(f"it is malformed: {error}") from None
    bare = re.sub(r"\(\?P<\w+>|[()\\]|^\^", "", expression)
    start = re.split(r"/\?|\.[*+]|\[|\$", bare)[0]
    rest = bare.removeprefix(start)
    is_told = start[:1] == "/" and not re.search(r"[\w-]|\[.*\$", rest)
    doubt = "" if is_told else f"RewritePath: {regexp} fits only some of the route's paths"
    return PathChange(lambda path, _: re.sub(expression, template, path), start, doubt)


class Rewriter:
    """Turns the changes of one template of a route into rewritings."""

    def __init__(self, template: str, changes: list[PathChange], rest: str) -> None:
        self._template, self._changes, self._rest = template, changes, rest
        self._expression = "".join(
            ("(.*)" if part == "*" else "([^/]+)") if at % 2 else re.escape(encoded_path(part))
            for at, part in enumerate(WILDCARD.split(template))
        )

    def rewritings(self) -> list[Rewriting]:
        """Return them in the order in which to try them. Raises NotCarriedError."""
        narrow = sorted(dict.fromkeys(self._narrowed()), key=len, reverse=True)
        found = self._covering(self._template)
        for template in reversed(narrow):
            own = self._covering(template)
            found = [*(rewrite for rewrite in own if not self.agree(found, rewrite.path)), *found]
        return found

    def agree(self, rewritings: list[Rewriting], template: str) -> bool:
        """Whether the rewritings do what the changes do, for examples of a template."""
        return all(
            next(rewriting for rewriting in rewritings if rewriting.fits(path)).forwarded(path)
            == self._changed(path)[0]
            for path in {_example(template, tail, "7") for tail in _OTHER_TAILS}
        )

    def misses_repeats(self, rewritings: list[Rewriting]) -> bool:
        """Whether a change also acts further down in a path or in a longer segment."""
        stem, starts = (
            _example(self._template, "7", "7"),
            (change.start for change in self._changes),
        )
        probes = [stem + start.rstrip("/") + end for start in starts if start for end in ("", "/7")]
        probes += [_example(rewriting.path, "7", "7") + "7" for rewriting in rewritings]
        fitting = filter(Rewriting(self._template).fits, probes)
        return not all(self.agree(rewritings, path) for path in fitting)

    def _changed(self, path: str) -> tuple[str, list[bool]]:
        """Return what the changes make of a path, and which of them acted."""
        found = re.fullmatch(self._expression, path)
        names = (wildcard.strip("{}") for wildcard in WILDCARD.findall(self._template))
        values = dict(zip(names, found.groups() if found else (), strict=False))
        values[self._rest] = f"/{values['*']}" if "*" in values else ""
        acted = []
        for change in self._changes:
            before, path = path, change.apply(path, values)
            acted.append(path != before)
        return re.sub("//+", "/", f"/{path}"), acted

    def _narrowed(self) -> Iterator[str]:
        """Yield a template for each change that acts only on some of the paths."""
        if not WILDCARD.search(self._template):
            return
        acted = self._changed(_example(self._template, _TAIL, "PART"))[1]
        for at, change in enumerate(self._changes):
            if acted[at] or not (change.start or change.doubt):
                continue
            if change.doubt:
                raise NotCarriedError(change.doubt)
            overlays = sorted(_overlays(self._template, change.start), key=len)
            fitting = [
                overlay
                for overlay in overlays
                if self._changed(_example(overlay, _TAIL, "PART"))[1][at]
            ]
            if fitting:
                # `/docs*` covers `/docs`, so the open form of the shortest overlay is enough.
                stem = fitting[0].rstrip("/*")
                yield next(
                    (pattern for pattern in fitting if pattern in (f"{stem}*", f"{stem}/*")),
                    fitting[0],
                )

    def _covering(self, template: str, depth: int = 0) -> list[Rewriting]:
        """Return rewritings for all paths of a template."""
        bare = template.removesuffix("*")
        with suppress(NotCarriedError):
            found = [self._rewriting(template)]
            return found if self.agree(found, bare) else [self._rewriting(bare), *found]
        if not template.endswith("/*") or depth == _UNROLLED_MAX:
            raise NotCarriedError(f"its rewriting of {self._template} has no equivalent")
        # The changes act on the first segments of the tail, so these need wildcards of their own.
        longer = f"{bare}{{step{depth + 1}}}"
        deeper = self._covering(f"{longer}/*", depth + 1)
        return [self._rewriting(bare), self._rewriting(longer), *deeper]

    def _rewriting(self, template: str) -> Rewriting:
        path, wildcards = _example(template, _TAIL, "PART"), WILDCARD.findall(template)
        result = self._changed(path)[0]
        strip = path.removesuffix(result)
        if result == path or (strip != path and not re.search("PART|TAIL", strip)):
            found = Rewriting(template, strip="" if result == path else strip)
        else:
            result = re.sub("PART([0-9]+)Z", lambda match: wildcards[int(match[1])], result)
            found = Rewriting(template, rewrite=result.replace(_TAIL, "*"))
        if "TAIL" in found.rewrite or not self.agree([found], template):
            raise NotCarriedError(f"its rewriting of {self._template} has no equivalent")
        return found


def _example(template: str, tail: str, part: str) -> str:
    pieces = enumerate(WILDCARD.split(template))
    return "".join(
        (tail if piece == "*" else f"{part}{at // 2}Z") if at % 2 else encoded_path(piece)
        for at, piece in pieces
    )


def _overlays(template: str, text: str) -> Iterator[str]:
    """Yield the narrower templates in which `text` or its end stands at some segment.

    Earlier changes may have added segments in front of it, or removed some.
    """
    own, wanted = template.split("/")[1:], text.split("/")[1:]
    has_tail = own[-1] == "*"
    fixed = own[:-1] if has_tail else own
    for skipped in range(len(wanted)):
        for offset in range(len(fixed) + 1):
            part = wanted[skipped:]
            pairs = zip(fixed[offset:], part, strict=False)
            if not all(mine == theirs or (theirs and mine[:1] == "{") for mine, theirs in pairs):
                continue
            path = "/" + "/".join([*fixed[:offset], *part, *fixed[offset + len(part) :]])
            if offset + len(part) <= len(fixed):
                yield path + "/*" * has_tail
            elif has_tail:
                yield from (path, f"{path}*", f"{path.removesuffix('/')}/*")
