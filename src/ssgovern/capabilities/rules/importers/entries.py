"""What the importers of gateways share: Spring's paths, and a route as entries.

Invariant: if a guard of a route is not carried over, its entries refuse every request.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from ssgovern.capabilities.rules.importers.conversion import Conversion, NotCarriedError, Plain
from ssgovern.capabilities.rules.language.entries import forwarded_path
from ssgovern.capabilities.rules.language.matching import WILDCARD, parse_address, spans_segments
from ssgovern.capabilities.rules.language.model import EntryRule
from ssgovern.capabilities.rules.language.parsing import parse_document
from ssgovern.capabilities.rules.language.values import RuleSyntaxError

EVERYBODY = ["0.0.0.0/0", "::/0"]
_TAIL = "TAIL0/TAIL1/TAIL2"
PathChange = Callable[[str, dict[str, str]], str]
"""Takes a path and the values of its variables, and returns the new path."""


@dataclass(slots=True)
class ForeignRoute:
    """A route of another gateway, as far as it has been understood."""

    name: str
    paths: list[str] = field(default_factory=list)
    """Spring's patterns."""
    hosts: list[str] = field(default_factory=list)
    match: Plain = field(default_factory=dict)
    changes: list[PathChange] = field(default_factory=list)
    fields: Plain = field(default_factory=dict)
    guards: list[str] = field(default_factory=list)
    """What may have kept requests out, and is not carried over."""
    faults: list[str] = field(default_factory=list)
    """Why the route cannot be carried over."""
    names: list[str] = field(default_factory=list)
    """The names of its entries, once they are written."""


class EntryWriter:
    """Adds routes to a conversion in the order in which the other gateway tries them."""

    def __init__(self, conversion: Conversion, security: str) -> None:
        self.conversion = conversion
        self.gateway = conversion.service or "gateway"
        self._security = security
        self._barriers: list[tuple[list[str], Plain]] = []
        self._copied: dict[tuple[str, ...], int] = {}
        """For each document's hosts, how many of the barriers it has been compared with."""

    def finish(self) -> None:
        """Add the notes that concern all routes."""
        if self._copied and self._security:
            self.conversion.remark(
                f"CLOSED: the settings under '{self._security}' suggest that the gateway checks a "
                "log-in in its code, so every entry denies all addresses. Replace each 'deny' by "
                "an 'auth', or remove it from what is public"
            )
        elif self._copied:
            self.conversion.remark(
                "filters in the gateway's code are not in its settings: if they check tokens, "
                "remove headers or change paths, add that to the entries before you apply them"
            )
        if len(self._copied) > 1:
            self.conversion.remark("entries that name a host are tried before the others")

    def add(self, route: ForeignRoute) -> None:
        """Write a route's entries. Raises NotCarriedError if leaving it out opens nothing."""
        is_closed = bool(route.guards or (self._security and "forward" in route.fields))
        is_barrier = is_closed or "allow" in route.fields or "answer" in route.fields
        entries = []
        try:
            entries = [] if route.faults else list(_entries(route))
            for each in entries:
                _parsed(each, route.hosts)
        except NotCarriedError as error:
            route.faults.append(str(error))
        if route.faults and not (route.guards or (is_barrier and not self._security)):
            raise NotCarriedError("; ".join(route.faults))
        if route.faults:
            entries = [_refusal(route)]
            self.conversion.note(f"CLOSED, and answers 503: {'; '.join(route.faults)}")
        if route.guards:
            self.conversion.note(
                f"CLOSED: {', '.join(route.guards)} may guard it, and is not carried over. Replace "
                "its 'deny' by an 'auth', or remove it"
            )
        for entry in entries:
            entry |= {"deny": EVERYBODY} if is_closed else {}
            self._write(route, entry, is_barrier=is_barrier)

    def _write(self, route: ForeignRoute, entry: Plain, *, is_barrier: bool) -> None:
        hosts = route.hosts
        key = tuple(sorted(hosts))
        seen = self._copied.setdefault(key, 0)
        head = {"part": f"hosts-{[*self._copied].index(key) + 1}", "hosts": [*key]} if key else {}
        # A document with hosts is tried first, so it must repeat the barriers that came before it.
        earlier = [
            e for h, e in self._barriers[seen:] if key and h != hosts and _may_meet(h, hosts)
        ]
        for each in (*earlier, entry):
            problem = self.conversion.add(self.gateway, "entry", each, head)
            if problem and "can never match" not in problem and (is_barrier or each is not entry):
                self._security = self._security or f"the route {each['name']}, which is left out"
        if not problem:
            document = self.conversion.documents[self.gateway, f"entry{head.get('part', '')}"]
            route.names.append(document["rules"][-1]["name"])
        self._barriers += [(hosts, entry)] * is_barrier
        self._copied[key] = len(self._barriers)


def _may_meet(some: list[str], others: list[str]) -> bool:
    ends = [(a.removeprefix("*"), b.removeprefix("*")) for a in some or "*" for b in others]
    return any(a.endswith(b) or b.endswith(a) for a, b in ends)


def _parsed(entry: Plain, hosts: list[str]) -> EntryRule:
    head = {"kind": "entry", "service": "gateway", **({"hosts": hosts} if hosts else {})}
    try:
        [rule] = parse_document({**head, "rules": [entry]}).rules
    except RuleSyntaxError as error:
        raise NotCarriedError(str(error).removeprefix("rules[1].")) from None
    assert isinstance(rule, EntryRule), "the document's kind is entry"
    return rule


def _refusal(route: ForeignRoute) -> Plain:
    """Return an entry that refuses at least the requests of a route."""
    refusal: Plain = {"name": route.name, "answer": {"status": 503}}
    try:
        paths = [each for pattern in route.paths for each in _patterns(pattern)]
        _parsed(entry := refusal | {"match": {"path": paths} if paths else {}}, route.hosts)
    except NotCarriedError:
        route.hosts = []
        return refusal
    return entry


def _entries(route: ForeignRoute) -> Iterator[Plain]:
    def entry(paths: list[str], **more: str) -> Plain:
        match = ({"path": paths if paths[1:] else paths[0]} if paths else {}) | route.match
        return {"name": route.name, "match": match, **route.fields, **more}

    if not (route.changes and "forward" in route.fields):
        yield entry([each for pattern in route.paths for each in _patterns(pattern)])
        return
    for pattern in route.paths or ["/**"]:
        patterns = _patterns(pattern)
        if patterns[0].startswith("~"):
            raise NotCarriedError(f"a path such as {pattern} cannot be rewritten")
        written = [_template(each, route.changes) for each in patterns]
        strip = patterns[-1].removesuffix(written[-1])
        if strip != patterns[-1] and not WILDCARD.search(strip):
            found = [entry(patterns, **({"strip": strip} if strip else {}))]
        else:
            found = [entry([p], rewrite=w) for p, w in zip(patterns, written, strict=True)]
        for each in found:
            _verify(_parsed(each, []), route.changes)
        yield from found


def _patterns(pattern: str) -> list[str]:
    """Translate a pattern of Spring. There, `/a/**` also fits `/a`, and `/a` fits `/a/`."""
    if "${" in pattern:
        raise NotCarriedError(f"{pattern} has a placeholder")
    pattern = "/" + re.sub(r"/\{\*\w+\}$", "/**", pattern).removeprefix("/")
    base, numbers = pattern.removesuffix("/**"), iter(range(1, len(pattern) + 1))
    if not re.search(r"\*\*|\?|\{[^}]*[^\w}]|[*}][^/]*[*{]", base):
        base = re.sub(r"\*", lambda _: f"{{part{next(numbers)}}}", base)
        if pattern.endswith("/**"):
            return [base, f"{base}/*"] if base else ["/*"]
        return [base] if base.endswith("/") else [base, f"{base}/"]
    forms = {"/**": "(/.*)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
    pieces = re.split(r"(/\*\*(?=/|$)|\*\*|\*|\?|\{(?:[^{}]|\{[^{}]*\})*\})", pattern)
    expression = "".join(
        forms.get(each, f"({each[1:-1].partition(':')[2] or '[^/]+'})")
        if at % 2
        else re.escape(each)
        for at, each in enumerate(pieces)
    )
    return [f"~{expression}" + "/?" * (not pattern.endswith(("/", "**")))]


def _changed(pattern: str, changes: list[PathChange], tail: str, part: str) -> tuple[str, str]:
    """Return an example of a pattern, and what the changes make of it."""
    values = {e[1:-1]: f"{part}{n}Z" for n, e in enumerate(WILDCARD.findall(pattern)) if e != "*"}
    path = result = WILDCARD.sub(lambda e: values.get(e[0][1:-1], tail), pattern)
    for change in changes:
        result = change(result, values)
    return path, re.sub("//+", "/", f"/{result}")


def _template(pattern: str, changes: list[PathChange]) -> str:
    """Find the rewrite that does to a pattern what the changes do to an example of it."""
    result, wildcards = _changed(pattern, changes, _TAIL, "PART")[1], WILDCARD.findall(pattern)
    result = re.sub("PART([0-9]+)Z", lambda e: wildcards[int(e[1])], result.replace(_TAIL, "*"))
    if "TAIL" in result:
        raise NotCarriedError(f"it rewrites only a part of what {pattern} matches")
    return result


def _verify(entry: EntryRule, changes: list[PathChange]) -> None:
    for pattern in entry.match.path:
        has_tail = any(map(spans_segments, WILDCARD.findall(pattern)))
        for tail in ("a", "1/b.c/d-e/f/g") if has_tail else ("",):
            path, wanted = _changed(pattern, changes, tail, "7")
            if forwarded_path(entry, path) != wanted:
                raise NotCarriedError(f"its rewriting of {pattern} has no equivalent")


def send_own_host(route: ForeignRoute, url: str) -> None:
    """Give a URL's server its own name as `Host`, unless the route sets another."""
    edits = route.fields.setdefault("headers", {}).setdefault("request", {})
    host = urlsplit(url).netloc.rpartition("@")[2].removesuffix(":80")
    edits.setdefault("set", {}).setdefault("host", host)


def service_named(name: str, conversion: Conversion) -> str:
    """Return the service for a name that is looked up in a registry."""
    if name.isupper():
        conversion.note(f"forwards to {name.lower()}, which is how the Eureka port lists {name}")
    return name.lower() if name.isupper() else name


def service_at(url: str, name: str, conversion: Conversion) -> str:
    """Return the service that stands for a URL, and say how to register it."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port or 80
    except ValueError:
        raise NotCarriedError("its URL is malformed, or has a placeholder") from None
    if parts.scheme not in ("http", "ws") or not re.fullmatch(r"[\w.:-]+", host):
        scheme = parts.scheme or "this kind of"
        raise NotCarriedError(
            f"the gateway reaches registered services by plain HTTP, no {scheme} URL"
        )
    service = name if host == "localhost" or parse_address(host) else host
    conversion.note(f"forwards to the service {service}: register {host}:{port} under that name")
    return service
