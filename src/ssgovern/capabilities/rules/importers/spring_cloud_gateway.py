"""Converts the routes of Spring Cloud Gateway into entries, time-outs, retries and limits."""

from __future__ import annotations

import re
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
    exactly,
    put_condition,
    seconds,
)
from ssgovern.capabilities.rules.importers.entries import (
    EntryWriter,
    ForeignRoute,
    PathChange,
    send_own_host,
    service_at,
    service_named,
)
from ssgovern.capabilities.rules.importers.spring_settings import listed, settings_of, values_in
from ssgovern.capabilities.rules.language.entries import header_value_of

__all__ = ["carry_over", "values_in"]

_ARGUMENTS = {
    **dict.fromkeys(("Path", "Host"), "patterns pattern"),
    **dict.fromkeys(("RemoteAddr", "XForwardedRemoteAddr"), "sources"),
    **dict.fromkeys(("AddRequestHeader", "SetRequestHeader"), "name value"),
    **dict.fromkeys(("AddResponseHeader", "SetResponseHeader"), "name value"),
    **dict.fromkeys(("RemoveRequestHeader", "RemoveResponseHeader"), "name"),
    "Method": "methods method",
    "Header": "header regexp",
    "Query": "param regexp",
    "Cookie": "name regexp",
    "StripPrefix": "parts",
    "PrefixPath": "prefix",
    "SetPath": "template",
    "RewritePath": "regexp replacement",
    "RedirectTo": "status url includeRequestParams",
    "SetStatus": "status",
    "SetRequestHostHeader": "host",
    "PreserveHostHeader": "",
    "Retry": "retries statuses methods",
    "RequestRateLimiter": "",
}
"""The predicates and filters that are carried over, with their arguments in the short form."""
_HARMLESS = re.compile(
    "CircuitBreaker|Hystrix|FallbackHeaders|CacheRequestBody|LocalResponseCache|SaveSession"
    "|SecureHeaders|(Dedupe|Rewrite|RewriteLocation)ResponseHeader|Request(Header)?Size"
)
"""Filters that are left out, and admit every client."""
_SIMPLE_EXPRESSION = re.compile(r"([\w/^$()-]|\(\?P<\w+>|\\\.|/\?|\.[*+]?|\[\^/\][*+]){1,200}")


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the settings under `spring.cloud.gateway`, in any version's place."""
    tree, security = settings_of(values, conversion)
    writer = EntryWriter(conversion, security)
    for step in ("spring", "cloud", "gateway"):
        tree = ForeignFields(tree).take(step) or {}
    outer = ForeignFields(tree)
    inner = ForeignFields(outer.take("server") or None)
    places = [outer.take("mvc"), inner.take("webflux"), inner.take("webmvc")]
    merged = {n: each for n, each in tree.items() if n not in ("server", "mvc")}
    for place in places:
        for name, each in ForeignFields(place or None).raw.items():
            both = isinstance(each, list) and isinstance(merged.get(name), list)
            merged[name] = [*merged[name], *each] if both else each
    gateway = ForeignFields(merged)
    with conversion.converting("the settings", gateway):
        if gateway.child("discovery").child("locator").flag("enabled"):
            conversion.note("discovery.locator exposes every service: write an entry for each")
        gateway.ignore_all("discovery")
        policies = gateway.child("globalcors").named("corsConfigurations")
        cors = _cors(policies["/**"], conversion) if "/**" in policies else {}
        defaults = as_list(gateway.take("defaultFilters") or None)
        timeout = gateway.child("httpclient").text("responseTimeout")
        routes = [ForeignFields(each) for each in as_list(gateway.take("routes") or None)]
        readers = []
        for number, fields in sorted(enumerate(routes, 1), key=lambda e: e[1].number("order")):
            name = fields.text("id", str(number))
            with conversion.converting(f"route {name}", fields):
                if fields.flag("enabled", default=True):
                    (reader := _RouteReader(name, writer, cors, timeout)).read(fields, defaults)
                    readers.append(reader)
                else:
                    raise NotCarriedError("it is not enabled")
        _add_calls(readers, writer)
    writer.finish()


def _add_calls(readers: list[_RouteReader], writer: EntryWriter) -> None:
    """Write the time-outs and retries, each only for the entries of the routes that had it."""
    by_service: dict[str, list[_RouteReader]] = {}
    for reader in readers:
        if "forward" in reader.route.fields and reader.route.names and not reader.route.faults:
            by_service.setdefault(reader.route.fields["forward"], []).append(reader)
    for service, own in by_service.items():
        for at, call in enumerate(calls := [each.call for each in own]):
            if not call or call in calls[:at]:
                continue
            match: Plain = {"caller": writer.gateway}
            if calls.count(call) < len(calls):
                names = (name for each in own if each.call == call for name in each.route.names)
                match["headers"] = {"ssg-entry": [f"*#{header_value_of(e)}" for e in names]}
            writer.conversion.add(service, "call", {"match": match, **call})


class _RouteReader:
    """Reads one route. What it cannot carry over goes into the route's faults and guards."""

    def __init__(self, name: str, writer: EntryWriter, cors: Plain, timeout: str) -> None:
        self._writer, self._conversion = writer, writer.conversion
        self.route = ForeignRoute(name, fields={"cors": cors} if cors else {})
        self._timeout = timeout
        self.call: Plain = {}
        self._limit: Plain = {}
        self._keeps_host = False

    def read(self, fields: ForeignFields, defaults: list[Any]) -> None:
        route, metadata = self.route, fields.child("metadata")
        if cors := metadata.child("cors"):
            route.fields |= {"cors": found} if (found := _cors(cors, self._conversion)) else {}
        for key, given in (("predicates", []), ("filters", defaults)):
            for definition in (*given, *as_list(fields.take(key) or None)):
                name = "a filter"
                try:
                    name, arguments = _definition(definition)
                    if key == "predicates":
                        self._predicate(name, arguments)
                    else:
                        self._filter(name, arguments)
                except NotCarriedError as error:
                    route.faults.append(f"{name}: {error}")
                    route.guards += [name] * ("Addr" in name or name == "a filter")
        uri = fields.text("uri")
        if "answer" in route.fields and (uri != "no://op" or "redirect" in route.fields):
            if route.fields.pop("answer")["status"] >= 400:
                route.guards.append("SetStatus")
            else:
                self._conversion.note("not carried over: SetStatus")
        if not route.fields.keys() & {"redirect", "answer"}:
            try:
                route.fields = {"forward": self._service(uri), **route.fields}
            except NotCarriedError as error:
                route.faults.append(str(error))
        self._writer.add(route)
        timeout = metadata.text("responseTimeout", self._timeout)
        if "forward" in route.fields and not route.faults:
            self._add_rules(route.fields["forward"], timeout)

    def _service(self, uri: str) -> str:
        if found := re.fullmatch(r"(?i)lb:(?:ws:|http:)?//([^/${}:]+)(/.*)?", uri):
            if not self._keeps_host:
                self._conversion.remark("lb:// routes now send the client's Host, not an address")
            return service_named(found[1], self._conversion)
        service = service_at(uri, self.route.name, self._conversion)
        if not self._keeps_host:
            send_own_host(self.route, uri)
        return service

    def _add_rules(self, service: str, timeout: str) -> None:
        if timeout and not timeout.startswith("-"):
            spelled = timeout.lower().removeprefix("pt")
            self.call["attempt-timeout"] = (
                seconds(int(spelled) / 1000) if spelled.isdecimal() else spelled
            )
        if self._limit:
            self._conversion.add(service, "limit", {"name": self.route.name, **self._limit})

    def _predicate(self, name: str, arguments: ForeignFields) -> None:
        route = self.route
        if not re.fullmatch("Path|Host|Method|Header|Query|Cookie|(XForwarded)?RemoteAddr", name):
            hint = ": write a `split` in the service's route" if name == "Weight" else ""
            raise NotCarriedError(f"this predicate has no equivalent{hint}")
        first, *rest = _ARGUMENTS[name].split()
        if name in ("Header", "Query", "Cookie"):
            expression = arguments.text(rest[0])
            is_text = re.fullmatch(r"[\w-]+", expression)
            pattern = exactly(expression) if is_text else f"~{expression}" if expression else "*"
            place = {"Header": "headers", "Query": "query", "Cookie": "cookies"}[name]
            put_condition(route.match, (place, arguments.text(first)), pattern)
            return
        items = [each for key in (first, *rest) for each in listed(arguments.take(key))]
        if not items or (name == "Path" and route.paths) or (name == "Host" and route.hosts):
            raise NotCarriedError("it is empty, or given twice")
        if name == "Path":
            route.paths = [each for each in items if each not in ("true", "false")]
        elif name == "Host":
            route.hosts = [re.sub(r"^(\*\*?|\{\w+\})\.", "*.", e).partition(":")[0] for e in items]
        elif name == "Method":
            put_condition(route.match, ("method",), items)
        elif route.fields.setdefault("allow", items) != items:
            raise NotCarriedError("it is given twice")
        else:
            self._conversion.note("other addresses get 403, and do not reach later routes")

    def _filter(self, name: str, arguments: ForeignFields) -> None:
        route, text = self.route, arguments.text
        if name in ("StripPrefix", "PrefixPath", "SetPath", "RewritePath"):
            route.changes.append(_path_change(name, arguments))
        elif edit := re.fullmatch("(Add|Set|Remove)(Request|Response)(Host)?Header", name):
            header, value = ("host", text("host")) if edit[3] else (text("name"), text("value"))
            if re.search(r"\{[\w.]+\}", value):
                raise NotCarriedError("a header's value cannot have a variable")
            edits = route.fields.setdefault("headers", {}).setdefault(edit[2].lower(), {})
            _edit_header(edits, edit[1], header.lower(), value)
        elif name == "RedirectTo":
            route.fields["redirect"] = {"to": text("url"), "status": _status(text("status"))}
            if not arguments.flag("includeRequestParams"):
                route.fields["redirect"]["keep-query"] = False
        elif name == "SetStatus":
            route.fields["answer"] = {"status": _status(text("status"))}
        elif name == "Retry":
            self.call["retry"] = _retry(arguments)
        elif name == "RequestRateLimiter" and arguments.has("redis-rate-limiter"):
            self._rate_limit(arguments)
        elif _HARMLESS.fullmatch(name):
            hint = ": write a `breaker` rule" if name in ("CircuitBreaker", "Hystrix") else ""
            self._conversion.note(f"not carried over: {name}{hint}")
            return
        elif name == "PreserveHostHeader":
            self._keeps_host = True
        else:
            route.guards.append(name)
            return
        if unread := list(arguments.unread()):
            self._conversion.note(f"not carried over from {name}: {', '.join(unread)}")

    def _rate_limit(self, arguments: ForeignFields) -> None:
        bucket, resolver = arguments.child("redis-rate-limiter"), arguments.text("key-resolver")
        cost, rate = max(1, int(bucket.number("requestedTokens", 1))), bucket.quota("replenishRate")
        self._limit = {
            "at": "gateway",
            "by": "ip" if re.search("(?i)@ip|addr|remote", resolver) else "header:ssg-consumer",
            "rate": f"{rate:.0f}/{cost if cost > 1 else ''}s",
            "burst": max(1, int(bucket.number("burstCapacity", rate)) // cost),
            "shared": True,
        }
        self._conversion.note(
            f"its limit covers all entries of the service, and counts by {self._limit['by']}: "
            "compare that with the code of its key resolver"
        )


def _definition(definition: object) -> tuple[str, ForeignFields]:
    """Read a predicate or a filter, in the form `Name=a,b` or with `name` and `args`."""
    if isinstance(definition, dict):
        fields = ForeignFields(definition)
        name, given = fields.text("name"), ForeignFields(fields.take("args") or None).raw
        unnamed = [str(each) for key, each in given.items() if key.startswith("_genkey_")]
        given = {key: each for key, each in given.items() if not key.startswith("_genkey_")}
    else:
        name, _, rest = (each.strip() for each in str(definition).partition("="))
        given, unnamed = {}, listed(rest)
    keys = _ARGUMENTS.get(name, "").split()
    if keys and keys[0] in ("patterns", "sources", "methods"):
        return name, ForeignFields({keys[0]: unnamed} | given)
    if keys and len(unnamed) > len(keys):
        unnamed[len(keys) - 1 :] = [",".join(unnamed[len(keys) - 1 :])]
    return name or "a filter without a name", ForeignFields(
        dict(zip(keys, unnamed, strict=False)) | given
    )


def _edit_header(edits: Plain, verb: str, header: str, value: str) -> None:
    """Join a filter to the earlier ones. An entry removes, then sets, then adds."""
    if verb == "Add":
        added = edits.setdefault("add", {})
        added[header] = f"{added[header]}, {value}" if header in added else value
        return
    for earlier in ("set", "add"):
        edits.get(earlier, {}).pop(header, None)
    if verb == "Remove":
        edits.setdefault("remove", []).append(header)
    else:
        edits.setdefault("set", {})[header] = value


def _path_change(name: str, arguments: ForeignFields) -> PathChange:
    if name == "StripPrefix":
        parts = int(arguments.number("parts", 1))
        return lambda path, _: "/" + "/".join(path.split("/")[parts + 1 :])
    if name in ("PrefixPath", "SetPath"):
        text = arguments.text("prefix" if name == "PrefixPath" else "template")
        return lambda path, values: (
            re.sub(r"\{(\w+)\}", lambda e: values.get(e[1], e[0]), text)
            + path * (name != "SetPath")
        )
    expression = re.sub(r"\(\?<(?=\w)", "(?P<", arguments.text("regexp"))
    replacement = re.sub(
        r"\$\\*\{(\w+)\}|\$([0-9])", lambda e: rf"\g<{e[1] or e[2]}>", arguments.text("replacement")
    )

    def rewrite(path: str, _values: dict[str, str]) -> str:
        with suppress(re.error, IndexError):
            # An expression that skips the example may fit some other requests of the route.
            if "TAIL" not in path or re.search(expression, path):
                return re.sub(expression, replacement, path)
        raise NotCarriedError(f"RewritePath: {expression} does not fit all of the route's paths")

    if not _SIMPLE_EXPRESSION.fullmatch(expression) or len(re.findall("[*+]", expression)) > 4:
        raise NotCarriedError("entries rewrite by templates, and this expression is none")
    return rewrite


def _status(text: str) -> int:
    try:
        return int(text) if text.isdecimal() else HTTPStatus[text.upper()].value
    except KeyError:
        raise NotCarriedError(f"{text:.40} is no status") from None


def _retry(arguments: ForeignFields) -> Plain:
    statuses = [str(_status(each)) for each in listed(arguments.take("statuses"))]
    series = listed(arguments.take("series")) if arguments.has("series") else ["SERVER_ERROR"]
    classes = {"SERVER_ERROR": "5xx", "CLIENT_ERROR": "4xx"}
    statuses += [classes[each.upper()] for each in series if each.upper() in classes]
    return {
        "attempts": int(arguments.number("retries", 3)) + 1,
        "on": ["connect", "refused", "reset", "timeout", *statuses],
        "methods": listed(arguments.take("methods")) or ["GET"],
    }


def _cors(fields: ForeignFields, conversion: Conversion) -> Plain:
    origins = listed(fields.take("allowedOrigins")) + listed(fields.take("allowedOriginPatterns"))
    policy: Plain = {
        "origins": [each.removesuffix("/") for each in origins],
        "methods": listed(fields.take("allowedMethods")) or ["GET", "HEAD"],
        "headers": listed(fields.take("allowedHeaders")),
        "expose": listed(fields.take("exposedHeaders")),
        "credentials": fields.flag("allowCredentials"),
        "max-age": f"{age:.0f}s" if (age := fields.number("maxAge")) else "",
    }
    if policy["credentials"] and "*" in origins:
        conversion.note("CORS allows cookies only for origins that are listed: list them")
        policy["credentials"] = False
    return {name: each for name, each in policy.items() if each} if origins else {}
