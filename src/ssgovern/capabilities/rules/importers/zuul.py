"""Converts the routes of Spring Cloud Netflix Zuul into entries."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

from ssgovern.capabilities.rules.importers.conversion import Conversion, ForeignFields, seconds
from ssgovern.capabilities.rules.importers.entries import (
    EntryWriter,
    ForeignRoute,
    send_own_host,
    service_at,
    service_named,
)
from ssgovern.capabilities.rules.importers.spring_settings import listed, settings_of, values_in

__all__ = ["carry_over", "values_in"]

_SENSITIVE = ["Cookie", "Set-Cookie", "Authorization"]


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the settings under `zuul`."""
    tree, security = settings_of(values, conversion)
    settings = ForeignFields(tree)
    if not (zuul := ForeignFields(settings.take("zuul") or None, "zuul.")):
        return
    writer = EntryWriter(conversion, security)
    with conversion.converting("the settings", zuul):
        prefix = f"/{zuul.text('prefix').strip('/')}".removesuffix("/")
        for pattern in listed(zuul.take("ignoredPatterns")):
            with conversion.converting(f"the ignored pattern {pattern}"):
                # Versions of Zuul differ in whether the pattern includes the prefix.
                is_whole = pattern.startswith((f"{prefix}/", "/**"))
                paths = [pattern] if is_whole else [pattern, f"{prefix}/{pattern.lstrip('/')}"]
                writer.add(ForeignRoute("ignored", paths, fields={"answer": {"status": 404}}))
        if listed(zuul.take("ignoredServices")) != ["*"]:
            conversion.note("Zuul also exposes services without a route: write an entry for each")
        routes = ForeignFields(zuul.take("routes") or None, "zuul.routes.").raw
        services: dict[str, None] = {}
        # Zuul tries the route for every path last.
        for name, each in sorted(routes.items(), key=lambda e: _fields(e[1]).get("path") == "/**"):
            fields = ForeignFields(_fields(each))
            with conversion.converting(f"route {name}", fields):
                route = _route(name, fields, zuul, prefix, conversion)
                writer.add(route)
                services[route.fields["forward"]] = None
        for service in services:
            own = settings.take(service) or settings.take(service.upper())
            places = (ForeignFields(own or None), settings)
            ribbons = [ForeignFields(each.take("ribbon") or None) for each in places]
            found = [each.number("ReadTimeout") for each in ribbons]
            if unread := [name for each in ribbons for name in each.unread()]:
                conversion.note(f"not carried over from {service}'s ribbon: {', '.join(unread)}")
            if timeout_ms := next(filter(None, found), 0):
                conversion.note(
                    "ribbon.ReadTimeout now limits a whole attempt; Hystrix is left out"
                )
                rule = {"attempt-timeout": seconds(timeout_ms / 1000)}
                conversion.add(service, "call", {"match": {"caller": writer.gateway}, **rule})
    writer.finish()


def _fields(route: object) -> dict[str, Any]:
    return route if isinstance(route, dict) else {"path": route}


def _route(
    name: str, fields: ForeignFields, zuul: ForeignFields, prefix: str, conversion: Conversion
) -> ForeignRoute:
    fields.ignore("id customSensitiveHeaders")
    path = "/" + fields.text("path", f"/{name}/**").removeprefix("/")
    url, service = fields.text("url"), fields.text("serviceId", name)
    service = (
        service_at(url, name, conversion)
        if ":" in url
        else service_named(url or service, conversion)
    )
    own = path[: max(0, path.find("*") - 1)] if fields.flag("stripPrefix", default=True) else ""
    kept = "" if zuul.flag("stripPrefix", default=True) else prefix
    base = urlsplit(url).path.removesuffix("/") if ":" in url else ""
    route = ForeignRoute(name, [prefix + path], fields={"forward": service})
    if own or base or kept != prefix:
        # Zuul removes as much as the pattern has before its first `*`.
        skipped = (prefix + own).count("/") + 1
        route.changes = [lambda p, _: "/".join([base + kept, *p.split("/")[skipped:]])]
    source = next((each for each in (fields, zuul) if each.has("sensitiveHeaders")), None)
    hidden = listed(source.take("sensitiveHeaders")) if source else _SENSITIVE
    if hidden := [each.lower() for each in (*hidden, *listed(zuul.take("ignoredHeaders")))]:
        route.fields["headers"] = {"request": {"remove": hidden}, "response": {"remove": hidden}}
    if not zuul.flag("addHostHeader") and ":" in url:
        send_own_host(route, url)
    return route
