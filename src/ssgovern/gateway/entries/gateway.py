"""Compiles a gateway's entries into its listeners, route table, filters and secrets. Pure.

Envoy routes a request twice. The first route is an entry's, which enables the filters that check
the request, and whose own action is a refusal. `entry.lua` then names the virtual host of the
entry's service, so the callee's rules see the request as the callee will.

Invariant: no route of a guarded entry leads to an instance. `direct.py` has those of open ones.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from typing import Any, NamedTuple

from ssgovern.capabilities.rules.checking.expressions import literal_start
from ssgovern.gateway.compiling.bounds import has_huge_expression
from ssgovern.gateway.compiling.browsers import BROWSER_HEADER
from ssgovern.gateway.compiling.compiler import TABLE
from ssgovern.gateway.compiling.conditions import (
    PATH_HEADER,
    header_option,
    route_matches,
)
from ssgovern.gateway.compiling.model import (
    DISABLED,
    ENABLED,
    CompiledGuard,
    CompiledService,
    Resource,
    digest,
    extension,
)
from ssgovern.gateway.entries import admission, direct, forwarding
from ssgovern.gateway.entries.credentials import Credentials
from ssgovern.gateway.entries.error_pages import REFUSAL_ROUTE
from ssgovern.gateway.entries.listeners import (
    HOST_HEADER,
    IGNORED_HEADER,
    TABLE_NAME,
    GatewayOptions,
    listeners_of,
)
from ssgovern.gateway.entries.route_index import IndexedRoute, routing_fields
from ssgovern.sdk.calls.records.counts import FAILURE_MARK_HEADER
from ssgovern.sdk.rules.language import entries as meaning
from ssgovern.sdk.rules.language.model import (
    ALWAYS,
    EntryRule,
    Match,
    Patterns,
    RuleSet,
    matches_of,
)

__all__ = ["GatewayOptions", "GatewayResources", "compile_gateway", "services_named"]

_CLOSED = "This entry is not available."
_AMBIGUOUS = "The path is ambiguous."


class GatewayResources(NamedTuple):
    """The resources of a gateway, without the clusters, endpoints and limits of its callees."""

    listeners: list[Resource]
    routes: list[Resource]
    extensions: list[Resource]
    secrets: list[Resource]
    problems: list[str]
    """Why entries answer 503, or are obeyed only in part."""


class _EntryRoutes(NamedTuple):
    routes: list[Resource]
    lookalikes: list[Resource]
    """Routes that keep other spellings of a barrier's paths from later entries."""
    paths: Patterns
    """The patterns from which all these routes are made."""


class _Way(NamedTuple):
    """A route for each of an entry's matches."""

    tests: list[Resource]
    """Of headers, beyond the match."""
    fields: Resource


def services_named(rules: RuleSet) -> set[str]:
    """Return the services that the entries forward to or ask."""
    asked = {entry.auth.ask.service for entry in rules.entries if entry.auth.ask}
    return asked | {
        rule.forward for entry in rules.entries for rule in entry.branches if rule.forward
    }


def compile_gateway(
    options: GatewayOptions,
    rules: RuleSet,
    callees: Mapping[str, CompiledService],
    credentials: Credentials,
    *,
    guard: CompiledGuard,
    filters: Sequence[Resource],
) -> GatewayResources:
    """Compile the gateway's own rules. `guard` and `filters` come from the `RuleCompiler`."""
    problems, compiled = [], {}
    for entry in rules.entries:
        compiled[id(entry)], problem = _compile_entry(entry, options, callees, credentials)
        problems += [f"{entry.id} answers 503: {problem}"] if problem else []
    hosts = sorted({meaning.ANY_HOST, *(host for rule in rules.entries for host in rule.hosts)})
    tried = {host: meaning.entries_at(host, rules.entries) for host in hosts}
    problems += dict.fromkeys(
        f"{entry.id} refuses odd paths: {rival} comes first, and may guard some of its paths"
        for entries in tried.values()
        for entry, rival in meaning.odd_path_entries(entries)
        if rival
    )
    # The script finds the client behind proxies, and the gateway's own limits read its results.
    if not (options.trusted_proxies or guard.table["typed_per_filter_config"]):
        _add_direct_routes(compiled, tried, callees)
    named = {forwarding.callee_of(rule) for entry in rules.entries for rule in entry.branches}
    forwarded = sorted(named & callees.keys())
    table = {
        **TABLE,
        **guard.table,
        "name": TABLE_NAME,
        "vhost_header": HOST_HEADER,
        "ignore_port_in_host_matching": True,
        "response_headers_to_add": [header_option("server", "envoy")],
        "response_headers_to_remove": [FAILURE_MARK_HEADER],
        "request_headers_to_remove": [
            *(HOST_HEADER, PATH_HEADER, IGNORED_HEADER, BROWSER_HEADER),
            *guard.table.get("request_headers_to_remove", ()),
        ],
        "virtual_hosts": [
            *(_host(host, entries, rules, compiled) for host, entries in tried.items()),
            *({**callees[name].host, "domains": [admission.domain_of(name)]} for name in forwarded),
        ],
    }
    settings = {
        admission.SCRIPT: admission.script_settings(rules.consumers),
        admission.TOKENS: admission.token_settings(rules.entries, credentials),
    }
    certificates = credentials.certificates if options.tls_port is not None else {}
    secrets = [
        {
            "name": name,
            "tls_certificate": {
                "certificate_chain": {
                    "inline_bytes": urlsafe_b64encode(certificate.chain).decode()
                },
                "private_key": {"inline_bytes": urlsafe_b64encode(certificate.key).decode()},
            },
        }
        for name, certificate in certificates.items()
    ]
    return GatewayResources(
        list(listeners_of(options, filters, certificates)),
        [table],
        [{"name": name, "typed_config": config} for name, config in settings.items()],
        secrets,
        problems,
    )


def _add_direct_routes(
    compiled: dict[int, _EntryRoutes],
    tried: Mapping[str, Sequence[EntryRule]],
    callees: Mapping[str, CompiledService],
) -> None:
    """Put routes without the script before those of the first entries that can have them."""
    entries = {id(rule): rule for entries in tried.values() for rule in entries}
    copies = Counter(id(rule) for entries in tried.values() for rule in entries)
    room = direct.ROUTES_MAX
    for key, entry in entries.items():
        own = [route for route in compiled[key].routes if "metadata" in route]
        if own and entry.forward:
            routes = list(direct.direct_routes(entry, own, callees[entry.forward]))
            if (room := room - len(routes) * copies[key]) < 0:
                return
            before = compiled[key].routes
            at = before.index(own[0])
            compiled[key] = compiled[key]._replace(routes=[*before[:at], *routes, *before[at:]])


def _host(
    host: str, entries: Sequence[EntryRule], rules: RuleSet, compiled: Mapping[int, _EntryRoutes]
) -> Resource:
    first: list[Resource] = []
    if host.startswith("*") and any(rule.hosts for rule in rules.entries):
        # Such a host fits no entry's name, but a server may read one of these names in it.
        plain = {"safe_regex": {"regex": meaning.PLAIN_HOST}}
        odd = {"name": ":authority", "string_match": plain, "invert_match": True}
        first.append(_refusal({"prefix": "", "headers": [odd]}, 400, "The host is ambiguous."))
    routes = [IndexedRoute(route) for route in (*first, *_ambiguous_routes(entries, compiled))]
    # Lookalikes wait for an entry with another guard, so that most requests meet none of them.
    waiting: list[IndexedRoute] = []
    before = None
    for entry in entries:
        if (guard := (meaning.guard_of(entry), entry.answer)) != before:
            routes += waiting
            waiting, before = [], guard
        own = compiled[id(entry)]
        routes += (IndexedRoute(route, own.paths) for route in own.routes)
        waiting += (
            IndexedRoute(lookalike, own.paths, is_lookalike=True) for lookalike in own.lookalikes
        )
    # The name is part of those of its routes' statistics, and no service's host has a dot.
    return {"name": f"entries.{digest(host)}", "domains": [host], **routing_fields(routes)}


def _ambiguous_routes(
    entries: Sequence[EntryRule], compiled: Mapping[int, _EntryRoutes]
) -> Iterator[Resource]:
    """Yield the routes that decide on all ambiguous paths, so that no other route meets one."""

    def path_fits(expression: str, *, is_inverted: bool = False) -> Resource:
        test = {"safe_regex": {"regex": expression}}
        return {"name": PATH_HEADER, "string_match": test, "invert_match": is_inverted}

    ambiguous = meaning.ambiguous_at(entries)
    for entry, rival in meaning.odd_path_entries(entries):
        tests = [path_fits(meaning.odd_paths_of(entry)), path_fits(ambiguous)]
        tests.append(path_fits(meaning.MISLEADING, is_inverted=True))
        for route in () if rival else compiled[id(entry)].routes:
            match = route["match"]
            yield route | {"match": match | {"headers": [*match["headers"], *tests]}}
    yield _refusal({"safe_regex": {"regex": ambiguous}}, 400, _AMBIGUOUS)


def _compile_entry(
    entry: EntryRule,
    options: GatewayOptions,
    callees: Mapping[str, CompiledService],
    credentials: Credentials,
) -> tuple[_EntryRoutes, str]:
    """Return an entry's routes, and why they answer 503, if they do."""
    problem, match = entry.fault, entry.match
    try:
        matches, similar = _matches_of(entry, match)
    except ValueError as error:
        problem = f"{error}, and so do all later entries for the requests that it may match"
        matches, similar = _matches_of(entry, match := _testable_part(entry))
    lookalikes = [_refusal(route_match, 400, _AMBIGUOUS) for route_match in similar]
    if not problem:
        try:
            settings = admission.filter_settings(entry, credentials)
            ways, problem = _ways(entry, options, callees, credentials)
        except admission.ClosedEntryError as error:
            problem = str(error)
        else:
            routes = list(_routes(entry, matches, options, settings, ways))
            return _EntryRoutes(routes, lookalikes, match.path), problem
    closed = [_refusal(route_match, 503, _CLOSED) for route_match in matches]
    return _EntryRoutes(closed, lookalikes, match.path), problem


def _matches_of(entry: EntryRule, match: Match) -> tuple[list[Resource], list[Resource]]:
    """Return the route matches of an entry, and those of its lookalikes. Raises ValueError."""
    if not meaning.is_barrier(entry):
        return _matches(match), []
    similar = _matches(match, is_loose=True)
    if any(route_match.query for route_match in matches_of(entry)):
        # Envoy finds a parameter by its name as sent, and a server reads `%76` as `v`.
        odd = (":path", (rf"~[^?]*\?(.*&)?[^=&]*{meaning.NEEDLESS_ESCAPE}.*",))
        paths = replace(meaning.only_paths(match), headers=(odd,))
        similar = [*similar, *_matches(paths, is_loose=True)]
    return _matches(match), similar


def _testable_part(entry: EntryRule) -> Match:
    """Return the entry's match without the conditions that Envoy cannot test."""
    own, paths = entry.match, meaning.only_paths(entry.match)
    starts = tuple(
        f"~(?i:{re.escape(literal_start(pattern[1:])[0])}).*" if pattern[:1] == "~" else pattern
        for pattern in own.path
        if pattern[:1] != "!"
    )
    kept = ALWAYS
    # Of two values for one field, the second is narrower.
    fields: tuple[dict[str, Any], ...] = (
        *({"path": starts}, {"path": own.path}, {"rpc": own.rpc}, {"method": own.method}),
        *({"any": paths.any}, {"any": own.any}, {"not_": paths.not_}, {"not_": own.not_}),
        *({name: getattr(own, name)} for name in ("headers", "query", "cookies")),
    )
    for field in fields:
        with suppress(ValueError):
            _matches_of(entry, narrower := replace(kept, **field))
            kept = narrower
    return kept


def _ways(
    entry: EntryRule,
    options: GatewayOptions,
    callees: Mapping[str, CompiledService],
    credentials: Credentials,
) -> tuple[list[_Way], str]:
    """Return the ways of an entry's requests, and why a side answers 503, if one does."""

    def settings_of(branch: EntryRule) -> tuple[Resource, Resource]:
        is_behind = bool(options.trusted_proxies)
        doubts = not (options.is_outermost or options.proxy_protocol)
        told = admission.script_metadata(
            branch, callees, is_behind_proxies=is_behind, doubts_client=doubts
        )
        settings = admission.filter_settings(branch, credentials)
        if callee := forwarding.callee_of(branch):
            # Envoy decides by a request's first route which filters it passes.
            settings |= callees[callee].host.get("typed_per_filter_config", {})
            if callees[callee].is_wsgi:
                holding = admission.HOLD, admission.LENGTH, admission.PAUSE
                settings |= dict.fromkeys(holding, ENABLED)
        return told, settings

    if not entry.sides:
        told, settings = settings_of(entry)
        metadata = {"filter_metadata": {admission.SCRIPT: told}}
        fields = {"route": forwarding.NOWHERE, "typed_per_filter_config": settings}
        return [_Way([], fields | {"metadata": metadata})], ""
    ways, drawn, problem = [], [], ""
    for side, branch in zip(entry.sides, entry.branches, strict=True):
        if not side.weight:
            continue
        try:
            told, settings = settings_of(branch)
        except admission.ClosedEntryError as error:
            problem = f"{error} (only for the share of {branch.target})"
            drawn.append((side.weight, {admission.SCRIPT: DISABLED}))
            continue
        context = extension("filters.http.lua.v3.LuaPerRoute", filter_context=told)
        settings |= {admission.SCRIPT: context}
        if entry.sticky:
            fields = {"route": forwarding.NOWHERE, "typed_per_filter_config": settings}
            ways.append(_Way([forwarding.has_drawn(entry, branch)], fields))
            noting = forwarding.noting_side(entry, branch)
            settings = settings | admission.filter_settings(noting, credentials)
        drawn.append((side.weight, settings))
    return [*ways, _Way([], {"route": forwarding.drawing(drawn)})], problem


def _routes(
    entry: EntryRule,
    matches: list[Resource],
    options: GatewayOptions,
    settings: Resource,
    ways: Sequence[_Way],
) -> Iterator[Resource]:
    if entry.cors and (entry.match.method or entry.match.headers or entry.match.cookies):
        # A preflight has neither the method nor the headers of the request that it announces.
        announced = ("access-control-request-method", entry.match.method or ("*",))
        preflight = Match(method=("OPTIONS",), path=entry.match.path, headers=(announced,))
        for route_match in _matches(preflight):
            only_cors = {admission.CORS: settings[admission.CORS]}
            yield {
                "match": route_match,
                "route": forwarding.NOWHERE,
                "typed_per_filter_config": only_cors,
            }
    held = {"request_body_buffer_limit": entry.body_bytes_max} if entry.body_bytes_max else {}
    for route_match in matches:
        if entry.https_only:
            yield from _to_https(route_match, options.tls_port)
        for tests, fields in ways:
            match = route_match | {"headers": [*route_match["headers"], *tests]}
            yield {"match": match, "name": entry.id, **fields, **held}


def _to_https(match: Resource, tls_port: int | None) -> Iterator[Resource]:
    plain = {"name": "x-forwarded-proto", "string_match": {"exact": "https"}, "invert_match": True}
    with_port = {"name": ":authority", "string_match": {"safe_regex": {"regex": ".*:[0-9]+"}}}
    # A client that names no port comes through port 80, and expects 443.
    for tests, port in (([plain, with_port], tls_port or 443), ([plain], 0)):
        yield {
            "match": match | {"headers": [*match["headers"], *tests]},
            "redirect": {
                "https_redirect": True,
                "port_redirect": port,
                "response_code": "PERMANENT_REDIRECT",
            },
            "typed_per_filter_config": {admission.SCRIPT: DISABLED},
        }


def _refusal(match: Resource, status: int, text: str) -> Resource:
    return {
        "name": REFUSAL_ROUTE,
        "match": match,
        "direct_response": {"status": status, "body": {"inline_string": f"{text}\n"}},
        "typed_per_filter_config": {admission.SCRIPT: DISABLED},
    }


@lru_cache(maxsize=1 << 14)
def _matches(match: Match, *, is_loose: bool = False) -> list[Resource]:
    """Return the route matches, which must not be changed; with `is_loose`, of lookalikes too."""
    match = meaning.lookalikes(meaning.encoded(match)) if is_loose else match
    found = route_matches(meaning.in_any_spelling(match))
    if has_huge_expression({"match": route_match} for route_match in found):
        raise ValueError("its patterns are too large for Envoy")
    # Envoy tests the path itself faster than a header.
    for route_match in found:
        for test in route_match["headers"]:
            [(how, value)] = test.get("string_match", {"": ""}).items()
            is_plain = test["name"] == PATH_HEADER and not test.get("invert_match")
            if is_plain and how in ("exact", "prefix"):
                route_match["headers"].remove(test)
                del route_match["prefix"]
                route_match["path" if how == "exact" else "prefix"] = value
                break
    return found
