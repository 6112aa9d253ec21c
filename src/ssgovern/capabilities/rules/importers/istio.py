"""Converts Istio's VirtualServices and DestinationRules for calls inside the mesh.

A host such as `reviews.prod.svc.cluster.local` becomes the service `reviews`.
"""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    any_of,
    as_list,
    exactly,
    percent,
    seconds,
    starting_with,
)

_BALANCING = {
    "ROUND_ROBIN": "round-robin",
    "RANDOM": "weighted-random",
    "LEAST_REQUEST": "least-loaded",
    "LEAST_CONN": "least-loaded",
}
_GATEWAY_ERRORS = ["502", "503", "504"]
_RETRY_ON = {
    "connect-failure": ["connect"],
    "refused-stream": ["refused"],
    "reset": ["reset", "timeout"],
    "gateway-error": [*_GATEWAY_ERRORS, "timeout"],
    "5xx": ["5xx", "connect", "refused", "reset", "timeout"],
    "unavailable": ["503"],
    "retriable-4xx": ["409"],
    "retriable-status-codes": [],
}
_UNITS_S = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_PART = r"([0-9]{1,9}(?:\.[0-9]{1,9})?)(ms|h|m|s)"


class _Destination(NamedTuple):
    """A service's subsets and policy, from its DestinationRules."""

    subsets: dict[str, Plain]
    policy: Plain
    """The fields that every call rule of the service gets."""


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the resources of all files."""
    resources = [
        each
        for value in values
        for each in as_list(value.get("items", value) if isinstance(value, dict) else value)
        if isinstance(each, dict) and "istio.io/" in str(each.get("apiVersion"))
    ]
    destinations: dict[str, _Destination] = {}
    for resource in sorted(resources, key=lambda each: each.get("kind") != "DestinationRule"):
        whole = ForeignFields(resource)
        kind, spec = whole.text("kind"), whole.child("spec")
        origin = f"{kind} {whole.child('metadata').text('name')}"
        with conversion.converting(origin, spec):
            spec.ignore("exportTo")
            if kind == "DestinationRule":
                _destination_rule(spec, destinations, conversion)
            elif kind == "VirtualService":
                _virtual_service(origin, spec, destinations, conversion)
            else:
                raise NotCarriedError("only VirtualService and DestinationRule are converted")
    for service, (_, policy) in destinations.items():
        rules = conversion.documents.get((service, "call"), {}).get("rules", [])
        if policy and all("match" in each for each in rules):
            with conversion.converting(f"DestinationRule {service}"):
                conversion.add(service, "call", policy)


def _service(host: str) -> str:
    labels = host.split(".")
    # Accept only `NAME` and `NAME.NAMESPACE.svc...`. Istio takes any other name with a dot
    # literally, so `example.com` does not mean the service `example`.
    if "*" in host or not host or (len(labels) > 1 and labels[2:3] != ["svc"]):
        raise NotCarriedError(f"the host {host} is no service of the cluster")
    return labels[0]


def _duration(fields: ForeignFields, name: str) -> str:
    """Convert a duration such as `1m30s`. The result is empty if it is absent or zero."""
    text = fields.text(name)
    if not re.fullmatch(f"({_PART})*", text):
        raise NotCarriedError(f"{name} is no duration")
    total_s = sum(float(count) * _UNITS_S[unit] for count, unit in re.findall(_PART, text))
    return seconds(total_s) if total_s else ""


def _labels(fields: ForeignFields, name: str) -> Plain:
    labels = ForeignFields(fields.take(name), name).raw
    return {key: exactly(ForeignFields({"label": v}).text("label")) for key, v in labels.items()}


def _given(**fields: Any) -> Plain:
    return {name.replace("_", "-"): each for name, each in fields.items() if each}


# --- DestinationRule -----------------------------------------------------------------------


def _destination_rule(
    spec: ForeignFields, destinations: dict[str, _Destination], conversion: Conversion
) -> None:
    service = _service(spec.text("host"))
    subsets, policy = destinations.setdefault(service, _Destination({}, {}))
    subsets.update(
        {each.text("name"): _labels(each, "labels") for each in spec.children("subsets")}
    )
    traffic = spec.child("trafficPolicy")
    pool = traffic.child("connectionPool")
    http = pool.child("http")
    most = int(pool.child("tcp").number("maxConnections"))
    connections = _given(max=most, idle=_duration(http, "idleTimeout"))
    policy.update(_given(balance=_balance(traffic.child("loadBalancer")), connections=connections))
    if requests := int(http.number("http2MaxRequests")):
        conversion.add(service, "limit", {"at": "caller", "concurrency": requests})
    if outliers := traffic.child("outlierDetection"):
        _outliers(outliers, service, conversion)


def _balance(fields: ForeignFields) -> Plain:
    simple, hashed = fields.text("simple", "LEAST_REQUEST"), fields.child("consistentHash")
    keys = {
        "header:": hashed.text("httpHeaderName"),
        "cookie:": hashed.child("httpCookie").text("name"),
        "query:": hashed.text("httpQueryParameterName"),
        "": "ip" if hashed.flag("useSourceIp") else "",
    }
    key = next((source + name for source, name in keys.items() if name), "")
    by = "hash" if key else _BALANCING.get(simple, simple)
    warmup = _duration(fields, "warmupDurationSecs") or _duration(
        fields.child("warmup"), "duration"
    )
    return _given(by=by, key=key, warmup=warmup) if fields else {}


def _outliers(fields: ForeignFields, service: str, conversion: Conversion) -> None:
    # `interval` does not matter: Envoy ejects an instance as soon as its consecutive errors reach
    # the threshold.
    fields.ignore("interval")
    gateway = fields.number("consecutiveGatewayErrors") or fields.number("consecutiveErrors")
    any_5xx = fields.number("consecutive5xxErrors", 0 if gateway else 5)
    if not (gateway or any_5xx):
        return
    if gateway and any_5xx:
        conversion.note("not carried over: consecutiveGatewayErrors beside consecutive5xxErrors")
    rule = {
        "level": "instance",
        "failure": {} if any_5xx else {"status": _GATEWAY_ERRORS},
        "open-when": {"in-a-row": int(any_5xx or gateway)},
        "open-for": _duration(fields, "baseEjectionTime") or "30s",
        "never-more-than": percent(fields.number("maxEjectionPercent", 10)),
    }
    conversion.add(service, "breaker", rule)


# --- VirtualService ------------------------------------------------------------------------


def _virtual_service(
    origin: str, spec: ForeignFields, destinations: dict[str, _Destination], conversion: Conversion
) -> None:
    gateways = as_list(spec.take("gateways")) or ["mesh"]
    if "mesh" not in gateways:
        raise NotCarriedError("it is for a gateway, not for calls between services")
    routes = as_list(spec.take("http"))
    # Find the routes that set a time-out or retries. Each becomes a call rule. The routes before
    # them need call rules too: otherwise their requests could match the rule that was made for a
    # later route.
    tuned = [n for n, r in enumerate(routes) if ForeignFields(r).has("timeout", "retries")]
    services: dict[str, None] = {}
    for host in as_list(spec.take("hosts")):
        with conversion.converting(origin):
            services[_service(str(host))] = None
    for service in services:
        destination = destinations.get(service, _Destination({}, {}))
        for index, route in enumerate(routes):
            fields = ForeignFields(route)
            with conversion.converting(f"{origin}, http[{index}]", fields):
                every = fields.children("match")
                if not (kept := [each for each in every if _is_for_mesh(each)]) and every:
                    raise NotCarriedError("it is for a gateway, not for calls between services")
                matches = [_match(each) for each in kept]
                head = {"name": fields.text("name"), "match": any_of(matches)}
                try:
                    target = _target(fields, service, destination, conversion)
                    conversion.add(service, "route", head | target)
                except NotCarriedError as error:
                    # Leave out the destination, but go on to convert the route's time-out and
                    # retries. For example, the canary tool Flagger writes routes that lead to other
                    # services, and the retries of those routes must be kept.
                    conversion.note(f"left out its route: {error}")
                    fields.ignore_all("route", "redirect", "delegate")
                call = _call(fields, conversion)
                if tuned and index <= tuned[-1]:
                    conversion.add(service, "call", head | call | destination.policy)


def _is_for_mesh(match: ForeignFields) -> bool:
    is_for_mesh = "mesh" in (as_list(match.take("gateways")) or ["mesh"])
    if not is_for_mesh:
        match.ignore_all()
    return is_for_mesh


def _pattern(fields: ForeignFields) -> str:
    if fields.has("exact"):
        return exactly(fields.text("exact"))
    if fields.has("regex"):
        return f"~{fields.text('regex')}"
    return starting_with(fields.text("prefix"))


def _match(fields: ForeignFields) -> Plain:
    fields.ignore("name statPrefix")

    def named(name: str) -> Plain:
        return {key: _pattern(each) for key, each in fields.named(name).items()}

    uri, method = fields.child("uri"), fields.child("method")
    without = [{"headers": {key: each}} for key, each in named("withoutHeaders").items()]
    match = _given(
        method=method and _pattern(method),
        path=uri and _pattern(uri),
        headers=named("headers"),
        query=named("queryParams"),
        caller_labels=_labels(fields, "sourceLabels"),
    )
    if unread := list(fields.unread()):
        raise NotCarriedError(f"{', '.join(unread)} has no counterpart")
    return match | ({"not": any_of(without)} if without else {})


def _target(
    fields: ForeignFields, service: str, destination: _Destination, conversion: Conversion
) -> Plain:
    def labels_of(target: ForeignFields) -> Plain:
        target.ignore("port")
        if _service(target.text("host")) != service:
            raise NotCarriedError(f"it sends calls to another service, {target.text('host')}")
        subset = target.text("subset")
        if subset and subset not in destination.subsets:
            conversion.note(f"no DestinationRule defines {subset}: assumed version={subset}")
        return destination.subsets.get(subset, {"version": exactly(subset)}) if subset else {}

    if fields.has("redirect", "delegate"):
        raise NotCarriedError("it redirects or delegates")
    if direct := fields.child("directResponse"):
        answer = _given(
            status=int(direct.number("status")), body=direct.child("body").text("string")
        )
        return {"fault": {"answer": answer}}
    split = [
        {"to": labels_of(each.child("destination")), "weight": int(each.number("weight"))}
        for each in fields.children("route")
    ]
    target: Plain = {"to": split[0]["to"]} if len(split) == 1 else {"split": split}
    if any(each["to"] for each in split):
        target["otherwise"] = "fail"
    if mirror := fields.child("mirror"):
        share = fields.child("mirrorPercentage").number(
            "value", fields.number("mirrorPercent", 100)
        )
        if _service(mirror.text("host")) == service:
            target["mirror"] = {"to": labels_of(mirror), "share": percent(share)}
        else:
            conversion.note("not carried over: the mirror to another service")
    return target | {"fault": _fault(fields.child("fault"), conversion)}


def _fault(fields: ForeignFields, conversion: Conversion) -> Plain:
    def share_of(part: ForeignFields) -> str:
        return percent(part.child("percentage").number("value", part.number("percent")))

    delay, abort = fields.child("delay"), fields.child("abort")
    fault = {"share": share_of(delay), "delay": _duration(delay, "fixedDelay")} if delay else {}
    if not abort.has("httpStatus"):
        return fault
    if fault and fault["share"] != share_of(abort):
        conversion.note("not carried over: the delay, whose share differs from the abort's")
        fault = {}
    return fault | {"share": share_of(abort), "answer": {"status": int(abort.number("httpStatus"))}}


def _call(fields: ForeignFields, conversion: Conversion) -> Plain:
    retries = fields.child("retries")
    causes: list[str] = []
    for cause in filter(None, map(str.strip, retries.text("retryOn").split(","))):
        if not (cause.isdigit() or cause in _RETRY_ON):
            conversion.note(f"not carried over: retryOn {cause}")
        causes += [cause] if cause.isdigit() else _RETRY_ON.get(cause, [])
    # Istio's `attempts` counts only the retries, while ours includes the first attempt.
    attempts = int(retries.number("attempts")) + 1
    if attempts > 1:
        conversion.note("only idempotent methods are retried: see retry.methods")
    return _given(
        timeout=_duration(fields, "timeout"),
        attempt_timeout=_duration(retries, "perTryTimeout"),
        retry=retries and _given(attempts=attempts, on=list(dict.fromkeys(causes))),
    )
