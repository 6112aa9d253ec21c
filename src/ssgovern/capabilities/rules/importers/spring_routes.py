"""Reads one route of Spring Cloud Gateway: its predicates, filters and targets."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from http import HTTPStatus
from itertools import zip_longest
from typing import Any, NamedTuple
from urllib.parse import quote

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
    exactly,
    put_condition,
)
from ssgovern.capabilities.rules.importers.entries import (
    EntryWriter,
    ForeignRoute,
    server_at,
    service_named,
)
from ssgovern.capabilities.rules.importers.path_changes import PathChange, replacing
from ssgovern.capabilities.rules.importers.spring_patterns import host_patterns
from ssgovern.capabilities.rules.importers.spring_settings import listed

_PREDICATES = {
    **dict.fromkeys(("Path", "Host"), "patterns pattern"),
    **dict.fromkeys(("RemoteAddr", "XForwardedRemoteAddr"), "sources"),
    **dict.fromkeys(("After", "Before"), "datetime"),
    "Between": "datetime1 datetime2",
    "Method": "methods method",
    "Header": "header regexp",
    "Query": "param regexp",
    "Cookie": "name regexp",
    "Weight": "group weight",
}
_ARGUMENTS = {
    **_PREDICATES,
    **dict.fromkeys(("AddRequestHeader", "SetRequestHeader"), "name value"),
    **dict.fromkeys(("AddRequestParameter", "SetResponseHeader"), "name value"),
    **dict.fromkeys(("RemoveRequestHeader", "RemoveResponseHeader"), "name"),
    "AddResponseHeader": "name value override",
    "StripPrefix": "parts",
    "PrefixPath": "prefix",
    "SetPath": "template",
    "RewritePath": "regexp replacement",
    "RedirectTo": "status url includeRequestParams",
    "SetStatus": "status",
    "SetRequestHostHeader": "host",
    "RequestSize": "",
    "RewriteLocationResponseHeader": "stripVersion locationHeaderName hostValue protocols",
    "Retry": "retries statuses methods backoff",
}
"""The predicates and filters that are carried over, with their arguments in the short form."""
_HARMLESS = re.compile(
    "CircuitBreaker|Hystrix|FallbackHeaders|CacheRequestBody|LocalResponseCache|SaveSession"
    "|SecureHeaders|(Dedupe|Rewrite)ResponseHeader|RequestHeaderSize|AddRequestHeadersIfNotPresent"
)
"""Filters that are left out, and admit every client."""
_SERVICE_URI = re.compile(r"(?i)([\w+.-]+):(?:(?:ws|http)(s?):)?//([^/${}:]+)(:[0-9]+)?(/.*)?")


class RouteDefaults(NamedTuple):
    """The settings outside the routes that apply to each."""

    filters: list[Any]
    cors: dict[str, Plain]
    """Policies by their path patterns."""
    timeout_ms: float
    base: str
    """The path under which the whole gateway is served."""
    schemes: tuple[str, ...]
    """The schemes of a `uri` that names a service."""
    sends_prefix: bool
    """Whether services learn of a stripped prefix."""


class RouteReader:
    """Reads one route. What it cannot carry over goes into the route's faults and guards."""

    def __init__(self, name: str, writer: EntryWriter, defaults: RouteDefaults) -> None:
        self._writer, self._conversion, self._defaults = writer, writer.conversion, defaults
        self.route = ForeignRoute(name)
        self._limit: Plain = {}
        self._seen: list[str] = []
        """The names of the filters so far."""
        self._edits: list[tuple[str, str, str, str]] = []
        """Side, verb, header and value, in the order in which Spring applies them."""

    def read(self, fields: ForeignFields, targets: list[tuple[str, str]]) -> None:
        """Read a route with each `uri` and weight of its group, and write its entries."""
        route, metadata = self.route, fields.child("metadata")
        fields.ignore("uri")
        predicates = as_list(fields.take("predicates") or None)
        # Spring numbers the default filters and the route's own separately, then sorts them all.
        pairs = zip_longest(self._defaults.filters, as_list(fields.take("filters") or None))
        filters = [value for pair in pairs for value in pair if value is not None]
        for read, definitions in ((self._predicate, predicates), (self._filter, filters)):
            for definition in definitions:
                name = "a filter"
                try:
                    name, arguments = definition_of(definition)
                    if name in _ARGUMENTS and name != "RewritePath" and "${" in str(definition):
                        raise NotCarriedError("it has a placeholder that these files do not set")
                    if read(name, arguments) and (unread := list(arguments.unread())):
                        self._conversion.note(f"not carried over from {name}: {', '.join(unread)}")
                except NotCarriedError as error:
                    route.faults.append(f"{name}: {error}")
                    route.guards += [name] * ("Addr" in name or name == "a filter")
        if route.changes and not self._defaults.sends_prefix:
            self._edits.insert(0, ("request", "Remove", "x-forwarded-prefix", ""))
        for side, *edit in self._edits:
            _edit_header(route.fields.setdefault("headers", {}).setdefault(side, {}), *edit)
        self._place_under_base()
        self._read_metadata(metadata)
        self._forward(targets)
        self._writer.add(route)
        for service in route.targets if self._limit and not route.faults else ():
            self._conversion.add(service, "limit", {"name": route.name, **self._limit})

    def _place_under_base(self) -> None:
        if base := self._defaults.base:
            # Older versions need the base in each pattern, and newer ones add it.
            self._conversion.remark(f"paths that did not begin with the base path {base} now do")
            paths = (f"/{path.removeprefix('/')}" for path in self.route.paths or ["/**"])
            self.route.paths = [
                path if f"{path}/".startswith(f"{base}/") else base + path for path in paths
            ]

    def _read_metadata(self, metadata: ForeignFields) -> None:
        route, own = self.route, metadata.child("cors")
        if cors := cors_of(own, self._conversion) if own else self._global_cors():
            route.fields["cors"] = cors
        route.timeout_ms = self._defaults.timeout_ms
        # Metadata is a plain map: Spring ignores another spelling, and a value with a unit.
        if re.fullmatch("-?[0-9]{1,12}", str(metadata.raw.get("response-timeout"))):
            route.timeout_ms = max(0, metadata.number("response-timeout"))
        elif metadata.take("response-timeout"):
            self._conversion.note(
                "its own time-out is ignored, as in Spring, which reads only "
                "`response-timeout` with a number of milliseconds"
            )

    def _global_cors(self) -> Plain:
        paths = [f"{path}/" for path in self.route.paths or ["/**"]]
        for pattern, policy in self._defaults.cors.items():
            start = self._defaults.base + pattern.removesuffix("**")
            if pattern.endswith("/**") and all(path.startswith(start) for path in paths):
                return policy
            fixed = [re.split(r"[*?{]", path)[0] for path in (start, *paths)]
            if any(
                prefix.startswith(fixed[0]) or fixed[0].startswith(prefix) for prefix in fixed[1:]
            ):
                self._conversion.note(f"not carried over: CORS for {pattern}, a part of its paths")
        return {}

    def _forward(self, targets: list[tuple[str, str]]) -> None:
        route = self.route
        if "answer" in route.fields and (targets[0][0] != "no://op" or "redirect" in route.fields):
            if route.fields.pop("answer")["status"] >= 400:
                route.guards.append("SetStatus")
            else:
                self._conversion.note("not carried over: SetStatus")
        if route.fields.keys() & {"redirect", "answer"}:
            route.fields.pop("max-body", None)
            return
        try:
            weights = dict[str, int]()
            for uri, weight in targets:
                if not re.fullmatch("[0-9]{1,9}", weight):
                    raise NotCarriedError("Weight: its weight is no whole number")
                if int(weight):
                    target = self._target(uri)
                    weights[target] = weights.get(target, 0) + int(weight)
            if not weights:
                raise NotCarriedError("Weight: all weights of its group are 0")
        except NotCarriedError as error:
            route.faults.append(str(error))
            return
        has_urls = any(re.match("(?i)(http|ws)s?:", uri) for uri, _ in targets)
        needs_service = self._limit or route.retry or "PreserveHostHeader" in self._seen
        if targets[1:] and has_urls and needs_service:
            route.faults.append("Weight: URLs cannot share retries, a limit or the client's Host")
        sides = [{"to": target, "weight": weight} for target, weight in weights.items()]
        route.fields = {"forward": sides if sides[1:] else sides[0]["to"], **route.fields}

    def _target(self, uri: str) -> str:
        keeps_host = "PreserveHostHeader" in self._seen
        found = _SERVICE_URI.fullmatch(uri)
        if found and found[1].lower() in map(str.lower, self._defaults.schemes):
            if not keeps_host:
                self._conversion.remark("lb:// routes now send the client's Host, not an address")
            if found[1].lower() != "lb":
                self._conversion.remark(
                    f"{found[1]}:// now chooses instances by the service's rules"
                )
            if "ws" in uri.lower().split("//")[0].split(":")[1]:
                self._conversion.note("it now also forwards requests that are no WebSocket")
            if found[2]:
                self._conversion.note("only instances with the metadata secure=true get HTTPS")
            return service_named(found[3], self._conversion)
        if found and not re.fullmatch("(?i)(http|ws)s?|no|forward", found[1]):
            raise NotCarriedError(f"if {found[1]}:// names a service, pass --lb-scheme {found[1]}")
        has_rules = bool(self._limit or self.route.retry)
        return server_at(
            uri, self.route, self._conversion, keeps_host=keeps_host, has_rules=has_rules
        )

    def _predicate(self, name: str, arguments: ForeignFields) -> bool:
        """Read a predicate, and return whether its unread arguments deserve a note."""
        if name not in _PREDICATES:
            raise NotCarriedError("this predicate has no equivalent")
        keys = _PREDICATES[name].split()
        if name in ("Header", "Query", "Cookie"):
            expression = arguments.text("regexp")
            is_text = re.fullmatch(r"[\w-]+", expression)
            pattern = exactly(expression) if is_text else f"~{expression}" if expression else "*"
            place = {"Header": "headers", "Query": "query", "Cookie": "cookies"}[name]
            put_condition(self.route.match, (place, arguments.text(keys[0])), pattern)
            if expression:
                tested = "a header's values as one text" if name == "Header" else "only the first"
                self._conversion.remark(f"of several values, {name} now tests {tested}")
        elif name in ("After", "Before", "Between"):
            moments = [_moment(arguments.text(key)) for key in keys]
            if name != "Before" and moments[0] > datetime.now(UTC):
                raise NotCarriedError("an entry cannot begin later: import the route again then")
            if name != "After":
                until = self.route.fields.get("until", "9")
                self.route.fields["until"] = min(until, moments[-1].isoformat())
        elif name != "Weight":
            items = [value for key in keys for value in listed(arguments.take(key))]
            self._list_predicate(name, items, arguments)
        return name != "Weight"

    def _list_predicate(self, name: str, items: list[str], arguments: ForeignFields) -> None:
        route, note = self.route, self._conversion.note
        if name == "Path":
            flag = items.pop() if items and items[-1].lower() in ("true", "false") else "true"
            flag = arguments.text("matchOptionalTrailingSeparator", flag)
            route.fits_slash = arguments.text("matchTrailingSlash", flag).lower() == "true"
        if (
            not items
            or (name == "Path" and route.paths)
            or (name == "Host" and route.hosts.expressions)
        ):
            raise NotCarriedError("it is empty, or given twice")
        if name == "Path":
            for item in items:
                if item[0] != "/" or "//" in item:
                    note(f"{item} is read with single slashes, though Spring may never match it")
            route.paths = [re.sub("//+", "/", item) for item in items]
        elif name == "Host":
            route.hosts = host_patterns(items)
            self._conversion.remark("Host now ignores a request's port and letter case")
        elif name == "Method":
            put_condition(route.match, ("method",), [item.upper() for item in items])
            if not all(item.isupper() for item in items):
                note("its methods are read in capitals, though Spring may never match them")
        elif route.fields.setdefault("allow", items) != items:
            raise NotCarriedError("it is given twice")
        else:
            note(
                "other addresses get 403, and do not reach later routes; x-forwarded-for counts "
                "only with the gateway's --trusted-proxies"
            )

    def _filter(self, name: str, arguments: ForeignFields) -> bool:
        """Read a filter, and return whether its unread arguments deserve a note."""
        route, text, note = self.route, arguments.text, self._conversion.note
        is_repeated = name in self._seen
        self._seen.append(name)
        if name == "PrefixPath" and is_repeated:
            note("only its first PrefixPath acts, as in Spring")
            return False
        if name in ("StripPrefix", "PrefixPath", "SetPath", "RewritePath"):
            route.changes.append(_path_change(name, arguments))
        elif edit := re.fullmatch("(Add|Set|Remove)(Request|Response)(Host)?Header", name):
            header, value = ("host", text("host")) if edit[3] else (text("name"), text("value"))
            self._header_edit(edit[2].lower(), edit[1], header.lower(), value, arguments)
        elif name == "AddRequestParameter":
            route.query.append(f"{quote(text('name'))}={quote(text('value'), '{}%,/:')}")
            note(f"its parameter {text('name')} now replaces a request's own of that name")
        elif name == "RedirectTo":
            route.fields["redirect"] = {"to": text("url"), "status": _status(text("status"))}
            if not arguments.flag("includeRequestParams"):
                route.fields["redirect"]["keep-query"] = False
        elif name == "SetStatus":
            route.fields["answer"] = {"status": _status(text("status"))}
        elif name == "RequestSize":
            size = _size(text("maxSize", "5000000"))
            route.fields["max-body"] = min(size, route.fields.get("max-body", size))
            self._conversion.remark("RequestSize now also limits bodies without Content-Length")
        elif name == "RewriteLocationResponseHeader":
            route.rewrites_back = True
            arguments.ignore("stripVersion")
            note(
                f"{name} becomes 'rewrite-back', which also restores a stripped prefix, in "
                "Location and in cookies' paths, and removes no version"
            )
        elif name == "Retry":
            route.retry = _retry(arguments)
            if is_repeated:
                note("only its last Retry is carried over")
        elif name == "RequestRateLimiter" and arguments.has("redis-rate-limiter"):
            self._rate_limit(arguments)
        elif _HARMLESS.fullmatch(name):
            hint = ": write a `breaker` rule, and its time limit as a `call` rule"
            hint *= name in ("CircuitBreaker", "Hystrix")
            if any(
                re.match(rf"(.*'name': ')?{name}\b", str(default_filter))
                for default_filter in self._defaults.filters
            ):
                self._conversion.remark(f"default-filters: not carried over: {name}{hint}")
            else:
                note(f"not carried over: {name}{hint}")
            return False
        elif name != "PreserveHostHeader":
            route.guards.append(name)
            return False
        return True

    def _header_edit(
        self, side: str, verb: str, header: str, value: str, arguments: ForeignFields
    ) -> None:
        if re.search(r"\{[\w.]+\}", value):
            raise NotCarriedError("a header's value cannot have a variable")
        if not arguments.flag("override", default=True):
            self._conversion.note(f"not carried over: adding {header} only if it is missing")
        elif header == "host" and arguments.has("name"):
            self._conversion.note("it sets Host, which Spring may not do with this filter")
            self._edits.append((side, "Set", header, value))
        else:
            # A response passes the filters backwards.
            self._edits.insert(len(self._edits) * (side == "request"), (side, verb, header, value))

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


def definition_of(definition: object) -> tuple[str, ForeignFields]:
    """Read a predicate or a filter, in the form `Name=a,b` or with `name` and `args`."""
    if isinstance(definition, dict):
        fields = ForeignFields(definition)
        name, given = fields.text("name"), ForeignFields(fields.take("args") or None).raw
        unnamed = [str(value) for key, value in given.items() if key.startswith("_genkey_")]
        given = {key: value for key, value in given.items() if not key.startswith("_genkey_")}
    else:
        name, _, rest = (part.strip() for part in str(definition).partition("="))
        given, unnamed = {}, listed(rest)
    keys = _ARGUMENTS.get(name, "").split()
    if keys and keys[0] in ("patterns", "sources", "methods"):
        return name, ForeignFields({keys[0]: unnamed} | given)
    if name == "Header" and re.search(r"\{[0-9]+$", "".join(unnamed[1:2])):
        unnamed[1:] = [",".join(unnamed[1:])]
    # Spring splits the short form at every comma, and ignores what it has no argument for.
    extra = {
        f"'{value}' (which Spring ignores too)": value
        for value in unnamed[len(keys) :]
        if name != "Retry"
    }
    return name or "a filter without a name", ForeignFields(
        dict(zip(keys, unnamed, strict=False)) | given | extra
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
    if name == "RewritePath":
        return replacing(arguments.text("regexp"), arguments.text("replacement"))
    if name == "StripPrefix":
        parts = int(arguments.number("parts", 1))
        return PathChange(lambda path, _: "/" + "/".join(path.split("/")[parts + 1 :]))
    text = quote(
        arguments.text("prefix" if name == "PrefixPath" else "template"), "/{}%:@!$&'()+,="
    )
    return PathChange(
        lambda path, values: (
            re.sub(r"\{(\w+)\}", lambda match: values.get(match[1], match[0]), text)
            + path * (name != "SetPath")
        )
    )


def _moment(text: str) -> datetime:
    try:
        if text.isdecimal():
            return datetime.fromtimestamp(int(text) / 1000, UTC)
        if (moment := datetime.fromisoformat(text.partition("[")[0])).tzinfo:
            return moment.astimezone(UTC)
    except ValueError, OverflowError, OSError:
        pass
    raise NotCarriedError(f"{text:.40} is no time with an offset")


def _size(text: str) -> int:
    if not (found := re.fullmatch(r"([0-9]{1,15}) ?(?:([KMGT]?)B)?", text.upper())):
        raise NotCarriedError(f"{text:.40} is no size")
    return int(found[1]) << 10 * " KMGT".index(found[2] or " ")


def _status(text: str) -> int:
    try:
        return int(text) if text.isdecimal() else HTTPStatus[text.upper()].value
    except KeyError:
        raise NotCarriedError(f"{text:.40} is no status") from None


def _retry(arguments: ForeignFields) -> Plain:
    statuses = [str(_status(status)) for status in listed(arguments.take("statuses"))]
    series = listed(arguments.take("series")) if arguments.has("series") else ["SERVER_ERROR"]
    classes = {"SERVER_ERROR": "5xx", "CLIENT_ERROR": "4xx"}
    statuses += [
        classes[series_name.upper()] for series_name in series if series_name.upper() in classes
    ]
    return {
        "attempts": int(arguments.number("retries", 3)) + 1,
        "on": ["connect", "refused", "reset", "timeout", *statuses],
        "methods": listed(arguments.take("methods")) or ["GET"],
    }


def cors_of(fields: ForeignFields, conversion: Conversion) -> Plain:
    """Return the `cors` of an entry, which is empty if no origin is allowed."""
    origins = listed(fields.take("allowedOrigins")) + listed(fields.take("allowedOriginPatterns"))
    policy: Plain = {
        "origins": [origin.removesuffix("/") for origin in origins],
        "methods": listed(fields.take("allowedMethods")) or ["GET", "HEAD"],
        "headers": listed(fields.take("allowedHeaders")),
        "expose": listed(fields.take("exposedHeaders")),
        "credentials": fields.flag("allowCredentials"),
        "max-age": f"{age:.0f}s" if (age := fields.number("maxAge")) else "",
    }
    if policy["credentials"] and "*" in origins:
        conversion.note("CORS allows cookies only for origins that are listed: list them")
        policy["credentials"] = False
    return {name: value for name, value in policy.items() if value} if origins else {}
