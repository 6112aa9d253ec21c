"""What the importers of gateways share: a route as entries, with its time-outs and retries.

Invariants: unless a route is known to have no guard, its entries refuse every request; entries are
tried in the order of their routes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    NotCarriedError,
    Plain,
    seconds,
)
from ssgovern.capabilities.rules.importers.path_changes import PathChange, Rewriter, Rewriting
from ssgovern.capabilities.rules.importers.spring_patterns import HostPatterns, path_pattern
from ssgovern.sdk.rules.language.entries import COOKIES_LEAVE, header_value_of, withheld_credentials
from ssgovern.sdk.rules.language.matching import parse_address
from ssgovern.sdk.rules.language.model import EntryRule, swapped_prefixes
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.values import RuleSyntaxError

EVERYBODY = ["0.0.0.0/0", "::/0"]
_UNSTATED = "unstated"
_EVERY_HOST = HostPatterns([], [], is_exact=True)


@dataclass(slots=True)
class ForeignRoute:
    """A route of another gateway, as far as it has been understood."""

    name: str
    paths: list[str] = field(default_factory=list)
    """Spring's patterns."""
    fits_slash: bool = True
    """Whether `/a` also fits `/a/`."""
    hosts: HostPatterns = _EVERY_HOST
    match: Plain = field(default_factory=dict)
    changes: list[PathChange] = field(default_factory=list)
    query: list[str] = field(default_factory=list)
    """The parameters that it adds, as `name=value`."""
    rewrites_back: bool = False
    fields: Plain = field(default_factory=dict)
    timeout_ms: float = 0
    """For each attempt, until the head of the response."""
    retry: Plain = field(default_factory=dict)
    guards: list[str] = field(default_factory=list)
    """What may have kept requests out, and is not carried over."""
    faults: list[str] = field(default_factory=list)
    """Why the route cannot be carried over."""

    @property
    def targets(self) -> list[str]:
        """The services and URLs that it forwards to."""
        forward = self.fields.get("forward", [])
        return [forward] if isinstance(forward, str) else [side["to"] for side in forward]


class EntryWriter:
    """Adds routes to a conversion in the order in which the other gateway tries them."""

    def __init__(self, conversion: Conversion, security: str, *, is_public: bool) -> None:
        """`security` names the settings that hint at a login. `is_public` is the user's word."""
        self.conversion = conversion
        self.gateway = conversion.service or "gateway"
        self._security = security or ("" if is_public else _UNSTATED)
        self._earlier: list[tuple[list[str], list[str]]] = []
        """The hosts of each route so far, and those of its document."""
        self._parts: dict[tuple[str, ...], str] = {}
        self._calls: dict[str, list[tuple[Plain, str]]] = {}
        """For each service, the call rule and the name of each entry that leads to it."""

    def finish(self) -> None:
        """Write the time-outs and retries, and the notes that concern all routes."""
        for service, entries in self._calls.items():
            self._write_calls(service, entries)
        if not self._earlier:
            return
        remark = self.conversion.remark
        if self._security == _UNSTATED:
            remark(
                "CLOSED: a filter in the gateway's code may check logins, which its settings do "
                "not show, so every entry denies all addresses. Replace each 'deny' by an 'auth'. "
                "If no filter checks logins, import again with --no-login-filter"
            )
        elif self._security:
            remark(
                f"CLOSED: the settings under '{self._security}' suggest that the gateway checks a "
                "log-in in its code, so every entry denies all addresses. Replace each 'deny' by "
                "an 'auth', or remove it from what is public"
            )
        else:
            remark(
                "filters in the gateway's code are not in its settings: if they "
                "remove headers or change paths, add that to the entries before you apply them"
            )
        remark(
            "odd paths differ: '//' and '..' are resolved before matching, ';a=b' and needless "
            "escapes are not, and %2F gets 400 unless the entry has 'odd-paths'"
        )
        remark(
            "unless a `call` rule says otherwise, a request other than POST or PATCH is sent once "
            "more after a reset, a 502 or a 503"
        )

    def _write_calls(self, service: str, entries: list[tuple[Plain, str]]) -> None:
        calls = [call for call, _ in entries]
        for at, call in enumerate(calls):
            if call and call not in calls[:at]:
                match: Plain = {"caller": self.gateway}
                if calls.count(call) < len(calls):
                    names = (f"*#{header_value_of(name)}" for own, name in entries if own == call)
                    match["headers"] = {"ssg-entry": list(dict.fromkeys(names))}
                self.conversion.add(service, "call", {"match": match, **call})

    def add(self, route: ForeignRoute) -> None:
        """Write a route's entries. Raises NotCarriedError if leaving it out opens nothing."""
        is_closed = bool(route.guards or (self._security and "forward" in route.fields))
        is_barrier = is_closed or "allow" in route.fields or "answer" in route.fields
        hosts = self._document_hosts(route)
        if route.hosts.expressions and not (hosts and route.hosts.is_exact):
            headers = route.match.setdefault("headers", {})
            route.faults += ["it has two conditions on the host"] * ("host" in headers)
            headers["host"] = route.hosts.expressions
        if route.timeout_ms and any("://" in target for target in route.targets):
            route.fields["timeout"] = seconds(route.timeout_ms / 1000)
            self.conversion.note("the time-out of its URL now runs until the end of the response")
        entries = []
        try:
            entries = [] if route.faults else list(_entries(route, self.conversion))
            for converted in entries:
                rule = _parsed(converted, hosts)
                if route.rewrites_back and "forward" in converted and swapped_prefixes(rule):
                    converted["rewrite-back"] = True
                for branch in filter(withheld_credentials, rule.branches):
                    self.conversion.note(
                        f"{branch.target} no longer receives your users' cookies and credentials:"
                        f" if it needs them, write {COOKIES_LEAVE} in the entry's `note`"
                    )
        except NotCarriedError as error:
            route.faults.append(str(error))
        if route.faults and not (route.guards or (is_barrier and not self._security)):
            raise NotCarriedError("; ".join(route.faults))
        if route.faults:
            entry, hosts = _refusal(route, hosts)
            entries = [entry]
            self.conversion.note(f"CLOSED, and answers 503: {'; '.join(route.faults)}")
        if route.guards:
            self.conversion.note(
                f"CLOSED: {', '.join(route.guards)} may guard it, and is not carried over. Replace "
                "its 'deny' by an 'auth', or remove it"
            )
        self._earlier.append(([] if route.faults and not hosts else route.hosts.hosts, hosts))
        for entry in entries:
            entry |= {"deny": EVERYBODY} if is_closed else {}
            self._write(route, entry, hosts, is_barrier=is_barrier)

    def _document_hosts(self, route: ForeignRoute) -> list[str]:
        """A document with hosts is tried first, so a route may join one only if it passes none."""
        own = route.hosts.hosts
        passes = any(placed != own and _may_meet(hosts, own) for hosts, placed in self._earlier)
        return [] if passes else own

    def _write(
        self, route: ForeignRoute, entry: Plain, hosts: list[str], *, is_barrier: bool
    ) -> None:
        part = self._parts.setdefault(tuple(hosts), f"hosts-{len(self._parts) + 1}" * bool(hosts))
        head = {"part": part, "hosts": hosts} if hosts else {}
        if problem := self.conversion.add(self.gateway, "entry", entry, head):
            if is_barrier and "can never match" not in problem:
                self._security = self._security or f"the route {route.name}, which is left out"
            return
        name = self.conversion.documents[self.gateway, f"entry{part}"]["rules"][-1]["name"]
        for target in route.targets if "forward" in entry else ():
            if "://" not in target:
                self._calls.setdefault(target, []).append((_call_of(route), name))


def _call_of(route: ForeignRoute) -> Plain:
    if not route.timeout_ms:
        return {"retry": route.retry} if route.retry else {}
    # By default an attempt that times out is repeated, which would double the time-out.
    retry = route.retry or {"on": ["connect", "refused"]}
    return {"attempt-timeout": seconds(route.timeout_ms / 1000), "retry": retry}


def _may_meet(some: list[str], others: list[str]) -> bool:
    def covers(pattern: str, host: str) -> bool:
        return pattern == host or (pattern[0] == "*" and host.endswith(pattern[1:]))

    return any(covers(a, b) or covers(b, a) for a in some or "*" for b in others)


def _parsed(entry: Plain, hosts: list[str]) -> EntryRule:
    head = {"kind": "entry", "service": "gateway", **({"hosts": hosts} if hosts else {})}
    try:
        [rule] = parse_document({**head, "rules": [entry]}).rules
    except RuleSyntaxError as error:
        raise NotCarriedError(str(error).removeprefix("rules[1].")) from None
    assert isinstance(rule, EntryRule), "the document's kind is entry"
    return rule


def _paths_of(route: ForeignRoute) -> list[str]:
    patterns = (path_pattern(path, fits_slash=route.fits_slash) for path in route.paths)
    return list(dict.fromkeys(path for pattern in patterns for path in pattern.paths))


def _refusal(route: ForeignRoute, hosts: list[str]) -> tuple[Plain, list[str]]:
    """Return an entry that refuses at least the requests of a route, and its document's hosts."""
    refusal: Plain = {"name": route.name, "answer": {"status": 503}}
    try:
        match: Plain = {"path": paths} if (paths := _paths_of(route)) else {}
        if route.hosts.expressions and not hosts:
            match["headers"] = {"host": route.hosts.expressions}
        _parsed(entry := refusal | {"match": match}, hosts)
    except NotCarriedError:
        return refusal, []
    return entry, hosts


def _entries(route: ForeignRoute, conversion: Conversion) -> Iterator[Plain]:
    def entry(paths: list[str], expression: str = "", **more: str) -> Plain:
        match: Plain = {"path": paths if paths[1:] else paths[0]} if paths else {}
        match |= {"any": [{"path": expression}]} if expression else {}
        changes = {name: value for name, value in more.items() if value}
        return {"name": route.name, "match": match | route.match, **route.fields, **changes}

    if not ((route.changes or route.query) and "forward" in route.fields):
        yield entry(_paths_of(route))
        return
    for path in route.paths or ["/**"]:
        pattern, found = path_pattern(path, fits_slash=route.fits_slash), []
        for template in pattern.templates:
            rewriter = Rewriter(template, route.changes, pattern.rest)
            found += (own := rewriter.rewritings())
            if rewriter.misses_repeats(own):
                conversion.remark(
                    "RewritePath now acts only where its text is first expected: not further down "
                    "in a path, nor on a part of a variable"
                )
        if route.query:
            query = "&".join(route.query)
            found = [
                Rewriting(
                    old.path, rewrite=f"{old.rewrite or old.path[len(old.strip) :] or '/'}?{query}"
                )
                for old in found
            ]
        for paths, last in _grouped(found):
            new = last.rewrite.partition("?")[0]
            if new not in ("", "/", last.path) and last.path.rstrip("/").endswith(new.rstrip("/")):
                conversion.note("the service no longer receives x-forwarded-prefix")
            yield entry(paths, pattern.expression, strip=last.strip, rewrite=last.rewrite)


def _grouped(rewritings: list[Rewriting]) -> list[tuple[list[str], Rewriting]]:
    """Join the rewritings that one entry can do. `/a` fits no other template, so it may move."""
    groups: list[tuple[list[str], Rewriting]] = []
    for rewriting in reversed(rewritings):
        for at, (paths, kept) in enumerate(groups):
            is_root = rewriting.rewrite == "/" and rewriting.path.removesuffix("/") == unquote(
                kept.strip
            )
            is_same = not rewriting.rewrite and rewriting.strip == kept.strip
            may_move = at == 0 or f"{rewriting.path}/*" == kept.path
            if may_move and not kept.rewrite and (is_same or (is_root and kept.strip)):
                paths.insert(0, rewriting.path)
                break
        else:
            groups.insert(0, ([rewriting.path], rewriting))
    return groups


def service_named(name: str, conversion: Conversion) -> str:
    """Return the service for a name that is looked up in a registry."""
    if name.isupper():
        conversion.note(f"forwards to {name.lower()}, which is how the Eureka port lists {name}")
    return name.lower() if name.isupper() else name


def server_at(
    url: str, route: ForeignRoute, conversion: Conversion, *, keeps_host: bool, has_rules: bool
) -> str:
    """Return the `forward` for the server of a URL, without the URL's path.

    Only a registered service can have retries and limits, or receive the client's `Host`. For a
    route with these, return a service, and say how to register it.
    """
    try:
        parts = urlsplit(url)
        is_secure = parts.scheme in ("https", "wss")
        host, port = parts.hostname or "", parts.port or (443 if is_secure else 80)
    except ValueError:
        raise NotCarriedError("its URL is malformed, or has a placeholder") from None
    if parts.scheme not in ("http", "ws", "https", "wss"):
        raise NotCarriedError("its target is neither a service nor an HTTP server")
    if not re.fullmatch(r"[\w.:-]+", host):
        raise NotCarriedError("its URL is malformed, or has a placeholder")
    authority = parts.netloc.rpartition("@")[2].removesuffix(":443" if is_secure else ":80")
    if parts.scheme.startswith("ws"):
        conversion.note("it now also forwards requests that are no WebSocket")
    if not (keeps_host or has_rules):
        conversion.remark("publishing an entry that forwards to a URL needs an admin's right")
        return f"{'https' if is_secure else 'http'}://{authority}"
    service = route.name if host == "localhost" or parse_address(host) else host
    conversion.note(
        f"forwards to the service {service}: register {host}:{port} under that name"
        + ", with the metadata secure=true" * is_secure
    )
    if not keeps_host:
        edits = route.fields.setdefault("headers", {}).setdefault("request", {})
        if edits.setdefault("set", {}).setdefault("host", authority) != authority:
            conversion.note(f"its server receives the Host {edits['set']['host']}")
    return service
