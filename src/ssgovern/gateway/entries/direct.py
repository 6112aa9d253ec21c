"""Routes that lead an open entry's requests to its service without the script. Pure.

They exist only where routes can do all that the script would, and where no rule of the service
could tell. Invariant: a service receives the same request either way, and the entry's own routes
follow these, for the requests that they leave out.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import fields

from ssgovern.gateway.compiling.conditions import PATH_HEADER, header_option
from ssgovern.gateway.compiling.model import DISABLED, CompiledService, Resource, digest
from ssgovern.gateway.entries.admission import SCRIPT
from ssgovern.sdk.calls.context import XID_HEADERS
from ssgovern.sdk.rules.language import entries as meaning
from ssgovern.sdk.rules.language.model import EntryRule

ROUTES_MAX = 128
"""In one table. Envoy reads the whole table after each change, so more would delay every rule."""
_PLAIN_FIELDS = {
    *("name", "note", "on", "until_s", "order", "match", "document", "position", "hosts"),
    *("forward", "strip", "response_headers", "cors", "compress", "sticky"),
}
"""An entry that sets any other field takes the script."""
_UNCHANGED_HEADERS = {":method", "accept", *XID_HEADERS}
_ROUTE_FIELDS = {"match", "route", "stat_prefix", "request_headers_to_add"}
_ACTION_FIELDS = {"cluster", "timeout", "retry_policy"}
_NO_BAGGAGE = {"name": "baggage", "present_match": False}
"""Only the script can remove forged members from that header."""
_NOT_MAPPED = {
    "name": "x-forwarded-for",
    "string_match": {"prefix": "::ffff:"},
    "invert_match": True,
}
"""Only the script can give such a client its IPv4 address."""
_ORIGINAL_PATH = {"header": {"key": "x-envoy-original-path", "value": f"%REQ({PATH_HEADER})%"}}


def direct_routes(
    entry: EntryRule, scripted: Sequence[Resource], callee: CompiledService
) -> Iterator[Resource]:
    """Yield the routes that can go before an entry's routes to the script."""
    host = callee.host
    if not _is_plain(entry) or host["typed_per_filter_config"]:
        return
    if not all(map(_is_blind_to_script, host["routes"])):
        return
    added = [header_option("ssg-entry", meaning.header_value_of(entry.id))]
    if entry.strip:
        added += [header_option("x-forwarded-prefix", entry.strip), _ORIGINAL_PATH]
    for own in scripted:
        match, stripped = own["match"], {}
        if entry.strip:
            start = match.get("prefix") or match.get("path", "")
            if not start.startswith(f"{entry.strip}/"):
                continue
            stripped["prefix_rewrite"] = start.removeprefix(entry.strip)
        for route in host["routes"]:
            tests = [*match["headers"], *route["match"]["headers"], _NO_BAGGAGE, _NOT_MAPPED]
            yield {
                "name": entry.id,
                "match": match | {"headers": tests},
                "route": route["route"] | stripped,
                # One group of statistics stands for the service's route and the entry's cluster.
                "stat_prefix": f"{route['stat_prefix']}.vcluster.{digest(entry.id)}",
                "typed_per_filter_config": own["typed_per_filter_config"] | {SCRIPT: DISABLED},
                "request_body_buffer_limit": host["request_body_buffer_limit"],
                "request_headers_to_add": [
                    *added,
                    *route.get("request_headers_to_add", ()),
                    *host["request_headers_to_add"],
                ],
            }


def _is_plain(entry: EntryRule) -> bool:
    others = (field for field in fields(entry) if field.name not in _PLAIN_FIELDS)
    return all(getattr(entry, field.name) == field.default for field in others)


def _is_blind_to_script(route: Resource) -> bool:
    """Whether a service's route only forwards, and reads nothing that the script changes."""
    return (
        route.keys() <= _ROUTE_FIELDS
        and route["route"].keys() <= _ACTION_FIELDS
        and route["match"] | {"headers": []} == {"prefix": "", "headers": []}
        and all(header["name"] in _UNCHANGED_HEADERS for header in route["match"]["headers"])
    )
