"""Converts the settings of Spring Cloud Gateway into entries, time-outs, retries and limits."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    as_list,
)
from ssgovern.capabilities.rules.importers.entries import EntryWriter
from ssgovern.capabilities.rules.importers.spring_routes import (
    RouteDefaults,
    RouteReader,
    cors_of,
    definition_of,
)
from ssgovern.capabilities.rules.importers.spring_settings import (
    milliseconds,
    path_prefix,
    section,
    settings_of,
    values_in,
)

__all__ = ["carry_over", "values_in"]


def carry_over(
    values: list[Any],
    conversion: Conversion,
    schemes: Sequence[str] = (),
    *,
    is_public: bool = False,
) -> None:
    """Convert the settings under `spring.cloud.gateway`, in any version's place.

    `schemes` are the project's own schemes that name a service, as `lb` does.
    """
    tree, security = settings_of(values, conversion)
    writer = EntryWriter(conversion, security, is_public=is_public)
    own = section(tree, "spring.cloud.gateway")
    servlet = [section(own.raw, "mvc"), section(own.raw, "server.webmvc")]
    merged = {name: value for name, value in own.raw.items() if name not in ("server", "mvc")}
    for place in (*servlet, section(own.raw, "server.webflux")):
        merged = _merged(merged, place.raw)
    gateway = ForeignFields(merged)
    base = (
        section(tree, "server.servlet").text("contextPath")
        if any(servlet)
        else section(tree, "spring.webflux").text("basePath")
    )
    with conversion.converting("the settings", gateway):
        if gateway.child("discovery").child("locator").flag("enabled"):
            conversion.note(
                "discovery.locator exposes every service, ahead of the routes: write an entry for "
                'each, such as {match: {path: "/orders/*"}, forward: orders, strip: /orders}'
            )
        gateway.ignore_all("discovery")
        policies = gateway.child("globalcors").named("corsConfigurations")
        defaults = RouteDefaults(
            filters=as_list(gateway.take("defaultFilters") or None),
            cors={pattern: cors_of(fields, conversion) for pattern, fields in policies.items()},
            timeout_ms=_timeout_ms(gateway.child("httpclient"), conversion),
            base=path_prefix(base),
            schemes=("lb", *schemes),
            sends_prefix=gateway.child("xForwarded").flag("prefixEnabled", default=True),
        )
        routes = [ForeignFields(route) for route in as_list(gateway.take("routes") or None)]
        numbered = sorted(enumerate(routes, 1), key=lambda entry: entry[1].number("order"))
        _add_routes(
            [(fields.text("id", str(number)), fields) for number, fields in numbered],
            defaults,
            writer,
        )
        if conversion.documents:
            conversion.remark(
                "CORS: requests and preflights from an origin that is not allowed are no longer "
                "refused with 403, but browsers still withhold the response"
            )
    writer.finish()


def _merged(earlier: Any, later: Any) -> Any:
    if isinstance(earlier, dict) and isinstance(later, dict):
        return earlier | {name: _merged(earlier.get(name), value) for name, value in later.items()}
    return earlier + later if isinstance(earlier, list) and isinstance(later, list) else later


def _timeout_ms(client: ForeignFields, conversion: Conversion) -> float:
    try:
        return milliseconds(client.text("responseTimeout", "0"))
    except NotCarriedError as error:
        conversion.note(f"not carried over: httpclient.response-timeout: {error}")
        return 0


def _add_routes(
    routes: list[tuple[str, ForeignFields]], defaults: RouteDefaults, writer: EntryWriter
) -> None:
    conversion, groups = writer.conversion, dict[str, list[ForeignFields]]()
    for _, fields in routes:
        if fields.flag("enabled", default=True) and (label := _weight_of(fields)[0]):
            groups.setdefault(label, []).append(fields)
    for name, fields in routes:
        group = groups.get(_weight_of(fields)[0], [fields])
        is_alike = all(
            _apart_from_target(foreign) == _apart_from_target(fields) for foreign in group
        )
        if is_alike and fields in group[1:]:
            continue
        with conversion.converting(f"route {name}", fields):
            if not fields.flag("enabled", default=True):
                raise NotCarriedError("it is not enabled")
            reader = RouteReader(name, writer, defaults)
            if not is_alike:
                reader.route.faults.append(
                    "Weight: the routes of its group differ in more than their uri"
                )
            reader.read(
                fields, [(foreign.text("uri"), _weight_of(foreign)[1]) for foreign in group]
            )


def _weight_of(route: ForeignFields) -> tuple[str, str]:
    """Return the group of a route's `Weight` predicate and its weight, or no group."""
    for predicate in as_list(route.take("predicates") or None):
        with suppress(NotCarriedError):
            name, arguments = definition_of(predicate)
            if name == "Weight":
                is_nested = isinstance(arguments.take("weight"), dict)
                given = arguments.child("weight") if is_nested else arguments
                return given.text("group", "-"), given.text("weight")
    return "", "1"


def _apart_from_target(route: ForeignFields) -> tuple[object, ...]:
    predicates = as_list(route.take("predicates") or None)
    others = sorted(
        str(predicate)
        for predicate in predicates
        if not re.match(r"(.*'name': ')?Weight\b", str(predicate))
    )
    return others, route.take("filters") or None, route.take("metadata") or None
