"""Converts the routes of Spring Cloud Netflix Zuul into entries and time-outs."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
)
from ssgovern.capabilities.rules.importers.entries import (
    EntryWriter,
    ForeignRoute,
    server_at,
    service_named,
)
from ssgovern.capabilities.rules.importers.path_changes import PathChange
from ssgovern.capabilities.rules.importers.spring_settings import (
    listed,
    path_prefix,
    section,
    settings_of,
    values_in,
)

__all__ = ["carry_over", "values_in"]

_SENSITIVE = ["Cookie", "Set-Cookie", "Authorization"]


def carry_over(values: list[Any], conversion: Conversion, *, is_public: bool = False) -> None:
    """Convert the settings under `zuul`."""
    tree, security = settings_of(values, conversion)
    if not (zuul := section(tree, "zuul")):
        return
    writer = EntryWriter(conversion, security, is_public=is_public)
    with conversion.converting("the settings", zuul):
        context = section(tree, "server").text("contextPath")
        context = path_prefix(section(tree, "server.servlet").text("contextPath", context))
        prefix = path_prefix(zuul.text("prefix"))
        for pattern in listed(zuul.take("ignoredPatterns")):
            with conversion.converting(f"the ignored pattern {pattern}"):
                # Versions of Zuul differ in whether the pattern includes the prefix.
                is_whole = pattern.startswith((f"{prefix}/", "/**"))
                paths = [pattern] if is_whole else [pattern, f"{prefix}/{pattern.lstrip('/')}"]
                paths = [context + route_path for route_path in paths]
                writer.add(ForeignRoute("ignored", paths, fields={"answer": {"status": 404}}))
        if listed(zuul.take("ignoredServices")) != ["*"]:
            conversion.note("Zuul also exposes services without a route: write an entry for each")
        for path, (name, fields) in _by_path(section(zuul.raw, "routes").raw, conversion).items():
            with conversion.converting(f"route {name}", fields):
                # Ant's matcher overlooks a final slash only after a `**`.
                route = ForeignRoute(name, [context + prefix + path], fits_slash="/**/" in path)
                base = _forward(route, fields, zuul, tree, conversion)
                _hide_headers(route, fields, zuul)
                _strip(route, path, fields, zuul, base, conversion)
                writer.add(route)
        zuul.ignore("routes")
        if conversion.documents:
            conversion.remark(
                f"unlike Zuul, the gateway has no {context}/zuul for uploads, passes a query on as "
                "it is, and does not turn a failed call into a 500"
            )
    writer.finish()


def _by_path(routes: Plain, conversion: Conversion) -> dict[str, tuple[str, ForeignFields]]:
    """Return the routes as Zuul tries them: the last of each path, and that for every path last."""
    found: dict[str, tuple[str, ForeignFields]] = {}
    for name, route in routes.items():
        with conversion.converting(f"route {name}"):
            fields = ForeignFields(route if isinstance(route, dict) else {"path": route})
            fields.ignore("id customSensitiveHeaders")
            path = "/" + fields.text("path", f"/{name}/**").removeprefix("/")
            if path in found:
                conversion.note(f"replaces the route {found[path][0]} of the same path, as in Zuul")
            found[path] = name, fields
    return dict(sorted(found.items(), key=lambda entry: entry[0] == "/**"))


def _forward(
    route: ForeignRoute,
    fields: ForeignFields,
    zuul: ForeignFields,
    tree: Plain,
    conversion: Conversion,
) -> str:
    """Set a route's target and time-out, and return the path of its URL."""
    url, service = fields.text("url"), fields.text("serviceId", route.name)
    keeps_host, base = zuul.flag("addHostHeader"), ""
    if ":" in url:
        target = server_at(url, route, conversion, keeps_host=keeps_host, has_rules=False)
        route.timeout_ms = section(zuul.raw, "host").number("socketTimeoutMillis")
        zuul.child("host").ignore("socketTimeoutMillis")
        base = urlsplit(url).path.removesuffix("/")
    else:
        if "${" in (service := url or service):
            raise NotCarriedError("its service has a placeholder that these files do not set")
        target = service_named(service, conversion)
        route.timeout_ms = _timeout_ms(service, tree, conversion)
        if not keeps_host:
            conversion.remark("routes to services now send the client's Host, not an address")
        if route.timeout_ms > 0:
            conversion.remark("a service's time-out now ends with the head of its response")
    if route.timeout_ms <= 0:
        route.timeout_ms = 0
        conversion.remark("Zuul's default time-outs (1 s, or 10 s for a URL) are not carried over")
    route.fields = {"forward": target, **route.fields}
    return base


def _timeout_ms(service: str, tree: Plain, conversion: Conversion) -> float:
    """Return the shorter of the time-outs that Ribbon and Hystrix have for a service."""
    ribbons = [section(tree, f"{service}.ribbon"), section(tree, "ribbon")]
    read_ms = next(filter(None, [fields.number("ReadTimeout") for fields in ribbons]), 0)
    for fields in ribbons:
        if unread := list(fields.unread()):
            conversion.remark(f"not carried over: {', '.join(unread)}")
    commands = [f"hystrix.command.{command}.execution" for command in (service, "default")]
    switches = (section(tree, f"{command}.timeout").text("enabled") for command in commands)
    limits = (
        section(tree, f"{command}.isolation.thread").number("timeoutInMilliseconds")
        for command in commands
    )
    is_off = next(filter(None, switches), "").lower() == "false"
    command_ms = 0 if is_off else next(filter(None, limits), 0)
    conversion.remark("Hystrix's circuit breakers are not carried over: write `breaker` rules")
    if command_ms and not read_ms:
        conversion.note("it has Hystrix's time-out, though Ribbon's default of 1 s may be shorter")
    return min(filter(None, (read_ms, command_ms)), default=0)


def _hide_headers(route: ForeignRoute, fields: ForeignFields, zuul: ForeignFields) -> None:
    source = next((foreign for foreign in (fields, zuul) if foreign.has("sensitiveHeaders")), None)
    hidden = listed(source.take("sensitiveHeaders")) if source else _SENSITIVE
    if hidden := [header.lower() for header in (*hidden, *listed(zuul.take("ignoredHeaders")))]:
        for side in ("request", "response"):
            route.fields.setdefault("headers", {}).setdefault(side, {})["remove"] = hidden


def _strip(
    route: ForeignRoute,
    path: str,
    fields: ForeignFields,
    zuul: ForeignFields,
    base: str,
    conversion: Conversion,
) -> None:
    # Zuul removes what the pattern has before its first `*`, less one character.
    own = path[: max(0, path.find("*") - 1)] if fields.flag("stripPrefix", default=True) else ""
    if own and (path[len(own)] != "/" or {*own} & {*"{?"}):
        raise NotCarriedError(f"Zuul strips {own} from its paths, which is no whole, fixed segment")
    outer = route.paths[0].removesuffix(path)
    kept = "" if zuul.flag("stripPrefix", default=True) else path_prefix(zuul.text("prefix"))
    if not (own or base or kept != outer):
        return
    if own and kept:
        conversion.note(
            f"it removes {own} after {kept}, not where that text first stands, and sends no "
            "x-forwarded-prefix"
        )
    skipped = (outer + own).count("/") + 1
    route.changes = [PathChange(lambda p, _: "/".join([base + kept, *p.split("/")[skipped:]]))]
    # With cookies, `rewrite-back` would confine a session that several services share to one.
    hidden = route.fields.get("headers", {}).get("response", {}).get("remove", ())
    route.rewrites_back = "set-cookie" in hidden
    if route.rewrites_back:
        conversion.remark(
            "'rewrite-back' restores a stripped prefix in Location, as Zuul's "
            "LocationRewriteFilter does: remove it where a service redirects to another's path"
        )
