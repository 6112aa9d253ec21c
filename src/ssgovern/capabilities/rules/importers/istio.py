"""Converts Istio's VirtualServices and DestinationRules for calls inside the mesh.

A host such as `reviews.prod.svc.cluster.local` becomes the service `reviews` (see `istio_hosts`).
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from typing import Any

import durationpy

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
from ssgovern.capabilities.rules.importers.istio_hosts import IstioResource, MeshHosts
from ssgovern.sdk.rules.language.matching import is_template

_BALANCING = {
    "UNSPECIFIED": "least-loaded",
    "ROUND_ROBIN": "round-robin",
    "RANDOM": "weighted-random",
    "LEAST_REQUEST": "least-loaded",
    "LEAST_CONN": "least-loaded",
}
_GATEWAY_ERRORS = ["502", "503", "504"]
_NO_ANSWER = ["connect", "refused", "reset", "timeout"]
_ATTEMPTS_MAX = 10
_TRAFFIC_GROUPS = ("istio.io/", "gateway.networking.k8s.io/", "flagger.app/")
"""The API groups whose objects may govern calls, so that leaving one out deserves a note."""
_EVERY_REQUEST: tuple[Plain, ...] = ({}, {"path": "/*"}, {"path": "~.*"})
_FOR_GATEWAYS = "it is for a gateway, not for calls between services"
_RETRY_ON = {
    "connect-failure": ["connect"],
    "refused-stream": ["refused"],
    "reset": _NO_ANSWER,
    "gateway-error": [*_GATEWAY_ERRORS, *_NO_ANSWER],
    "5xx": ["5xx", *_NO_ANSWER],
    "unavailable": ["503"],
    "retriable-4xx": ["409"],
    "retriable-status-codes": [],
}


@dataclass(slots=True)
class _Destination:
    """What the resources that were read so far say about one service."""

    service: str
    is_outside: bool
    subsets: dict[str, Plain] = field(default_factory=dict)
    policy: Plain | None = None
    """The fields that every call rule of the service gets."""
    routed_by: str = ""
    """The VirtualService that Istio uses for it."""


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the resources of all files."""
    resources = [
        IstioResource.of(manifest)
        for value in values
        for manifest in as_list(value.get("items", value) if isinstance(value, dict) else value)
        if isinstance(manifest, dict)
        and any(g in str(manifest.get("apiVersion")) for g in _TRAFFIC_GROUPS)
    ]
    hosts, destinations = MeshHosts(resources, conversion), dict[str, _Destination]()
    # Where two resources are for one host, Istio prefers the older.
    resources.sort(
        key=lambda istio_resource: (
            istio_resource.kind != "DestinationRule",
            not istio_resource.created,
            istio_resource.created,
        )
    )
    for resource in filter(hosts.is_wanted, resources):
        path = "/".join(filter(None, (resource.namespace, resource.name)))
        origin, spec = f"{resource.kind} {path}", ForeignFields(resource.spec, "spec.")
        with conversion.converting(origin, spec):
            _check_kind(resource, spec)
            services: dict[str, str] = {}
            for host in resource.hosts:
                with conversion.converting(origin):
                    services.setdefault(hosts.service(host, resource), host)
            for service, host in services.items():
                new = _Destination(service, service in hosts.outside)
                destination = destinations.setdefault(service, new)
                if resource.kind == "DestinationRule":
                    _destination_rule(spec, destination, conversion)
                    continue
                with conversion.converting(origin):
                    _Routing(resource, host, hosts, destination, conversion).convert(origin)
    for service, destination in destinations.items():
        rules = conversion.documents.get((service, "call"), {}).get("rules", [])
        if destination.policy and all("match" in rule for rule in rules):
            with conversion.converting(f"DestinationRule {service}"):
                conversion.add(service, "call", destination.policy)


def _check_kind(resource: IstioResource, spec: ForeignFields) -> None:
    """Raise unless a resource is for all calls of its hosts within the mesh."""
    if resource.kind == "ServiceEntry":
        raise NotCarriedError("its hosts need no declaration: they are called as outside hosts")
    if resource.kind not in ("DestinationRule", "VirtualService"):
        raise NotCarriedError("only VirtualService and DestinationRule are converted")
    if not resource.hosts:
        raise NotCarriedError("it names no host")
    if spec.take("workloadSelector"):
        raise NotCarriedError("it is only for the callers of its workloadSelector")
    if "mesh" not in (as_list(spec.take("gateways")) or ["mesh"]):
        raise NotCarriedError(_FOR_GATEWAYS)
    spec.ignore("host hosts exportTo http subsets trafficPolicy")


def _duration(fields: ForeignFields, name: str) -> str:
    """Convert a duration such as `1m30s`. The result is empty if it is absent or zero."""
    return seconds(total_s) if (total_s := _seconds_in(fields, name)) else ""


def _seconds_in(fields: ForeignFields, name: str) -> float:
    try:
        return durationpy.from_str(fields.text(name) or "0").total_seconds()
    except durationpy.DurationError:
        raise NotCarriedError(f"{name} is no duration") from None


def _labels(fields: ForeignFields, name: str) -> Plain:
    labels = ForeignFields(fields.take(name), name).raw
    return {key: exactly(ForeignFields({"label": v}).text("label")) for key, v in labels.items()}


def _given(**fields: Any) -> Plain:
    return {name.replace("_", "-"): value for name, value in fields.items() if value}


# --- DestinationRule -----------------------------------------------------------------------


def _destination_rule(
    spec: ForeignFields, destination: _Destination, conversion: Conversion
) -> None:
    for fields in spec.children("subsets"):
        name, labels = fields.text("name"), _labels(fields, "labels")
        if destination.subsets.setdefault(name, labels) != labels:
            conversion.note(f"left out its subset {name}: Istio uses the earlier one")
    if destination.policy is not None and spec.take("trafficPolicy"):
        conversion.note("left out its trafficPolicy: Istio uses the earlier one")
    elif traffic := spec.child("trafficPolicy"):
        destination.policy = _policy(traffic, destination, conversion)


def _policy(traffic: ForeignFields, destination: _Destination, conversion: Conversion) -> Plain:
    """Add the limit and the breaker of a traffic policy, and return its fields for call rules."""
    pool = traffic.child("connectionPool")
    http = pool.child("http")
    if requests := int(http.number("http2MaxRequests")):
        limit = {"at": "caller", "concurrency": requests, "answer": {"status": 503}}
        conversion.add(destination.service, "limit", limit)
    if destination.is_outside:
        # The other fields choose among instances, so they stay unread and get a note.
        return {}
    if most := int(pool.child("tcp").number("maxConnections")):
        conversion.note("maxConnections now holds for each instance, not for all together")
    if outliers := traffic.child("outlierDetection"):
        conversion.add(destination.service, "breaker", _outliers(outliers, conversion))
    return _given(
        balance=_balance(traffic.child("loadBalancer"), bool(outliers), conversion),
        connections=_given(max=most, idle=_duration(http, "idleTimeout")),
    )


def _balance(fields: ForeignFields, has_outliers: bool, conversion: Conversion) -> Plain:
    if not fields:
        return {}
    simple, hashed = fields.text("simple", "UNSPECIFIED"), fields.child("consistentHash")
    cookie = hashed.child("httpCookie")
    keys = {
        "header": hashed.text("httpHeaderName"),
        "cookie": cookie.text("name"),
        "query": hashed.text("httpQueryParameterName"),
    }
    key = next((f"{source}:{name}" for source, name in keys.items() if name), "")
    if cookie.take("ttl") is not None:
        conversion.note("nothing sets its cookie now: calls without one go to any instance")
    if hashed.flag("useSourceIp"):
        conversion.note("not carried over: useSourceIp, so calls do not stick: hash by a header")
    if simple not in _BALANCING:
        conversion.note(f"not carried over: the load balancer {simple}")
    # Istio prefers the caller's zone only with outlier detection. A hash must ignore zones in any
    # case, or callers in two zones would send one key to two instances.
    prefers_zone = fields.child("localityLbSetting").flag("enabled", default=True) and has_outliers
    warmup = fields.child("warmup")
    return _given(
        by="hash" if key else _BALANCING.get(simple),
        key=key,
        near="" if prefers_zone and not key else "none",
        warmup=_duration(fields, "warmupDurationSecs") or _duration(warmup, "duration"),
    )


def _outliers(fields: ForeignFields, conversion: Conversion) -> Plain:
    # `interval` does not matter: Envoy ejects an instance as soon as its consecutive errors reach
    # the threshold.
    fields.ignore("interval")
    gateway = fields.number("consecutiveGatewayErrors")
    any_5xx = fields.number("consecutive5xxErrors", 5)
    if fields.take("consecutiveErrors"):
        conversion.note("not carried over: consecutiveErrors, which Istio no longer reads")
    # Envoy counts both kinds, and gateway errors are 5xx too, so they matter only if fewer suffice.
    by_gateway = gateway and (gateway < any_5xx or not any_5xx)
    if by_gateway and any_5xx:
        by_gateway = not fields.has("consecutive5xxErrors")
        lost = f"{any_5xx:.0f} other 5xx" if by_gateway else f"{gateway:.0f} gateway errors"
        conversion.note(f"not carried over: ejection after {lost}; a breaker has one threshold")
    pause = _duration(fields, "baseEjectionTime") or "30s"
    most = fields.number("maxEjectionPercent") or 10
    if not (gateway or any_5xx):
        return {"level": "instance", "never-more-than": "0%"}
    if 0 < most < 50:
        conversion.note(
            f"never-more-than {percent(most)} ejects none of fewer than {math.ceil(100 / most)} "
            "instances, where older Envoys eject one"
        )
    return {
        "level": "instance",
        "failure": {"status": _GATEWAY_ERRORS} if by_gateway else {},
        "open-when": {"in-a-row": int(gateway if by_gateway else any_5xx)},
        "open-for": pause,
        "longest": seconds(max(300.0, _seconds_in(fields, "baseEjectionTime"))),
        "never-more-than": percent(most),
    }


# --- VirtualService ------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Routing:
    """The conversion of a VirtualService for one of its hosts."""

    resource: IstioResource
    host: str
    hosts: MeshHosts
    destination: _Destination
    conversion: Conversion

    def convert(self, origin: str) -> None:
        """Add the route rules and the call rules."""
        destination, conversion = self.destination, self.conversion
        if destination.routed_by:
            raise NotCarriedError(f"sidecars use only {destination.routed_by} for {self.host}")
        destination.routed_by = origin
        routes = as_list(ForeignFields(self.resource.spec).take("http"))
        # The routes before one with a time-out or retries need call rules too: otherwise their
        # requests could match the rule that was made for the later route.
        tuned = [n for n, r in enumerate(routes) if ForeignFields(r).has("timeout", "retries")]
        takes_all = not routes
        for index, route in enumerate(routes):
            fields = ForeignFields(route)
            with conversion.converting(f"{origin}, http[{index}]", fields):
                matches = _matches(fields, conversion)
                takes_all |= not matches or any(match in _EVERY_REQUEST for match in matches)
                head = {"name": fields.text("name"), "match": any_of(matches)}
                call = _call(fields, conversion)
                try:
                    self._add_route(head, fields, call)
                except NotCarriedError as error:
                    # Flagger's routes lead to other services, but their retries must be kept.
                    conversion.note(f"left out its route: {error}")
                    fields.ignore_all("route", "redirect", "delegate")
                if tuned and index <= tuned[-1]:
                    call |= destination.policy or {}
                    conversion.add(destination.service, "call", head | call)
        if not takes_all:
            conversion.note("calls that fit no route now go to any instance; Istio answers 404")

    def _add_route(self, head: Plain, fields: ForeignFields, call: Plain) -> None:
        if fields.has("redirect", "delegate"):
            raise NotCarriedError("it redirects or delegates")
        if direct := fields.child("directResponse"):
            body = direct.child("body").text("string")
            target = {"fault": {"answer": _given(status=int(direct.number("status")), body=body)}}
        else:
            target = self._target(fields) | {
                "fault": _fault(fields.child("fault"), self.conversion)
            }
        if "delay" in target["fault"] and call:
            self.conversion.note("Istio applies no time-out or retry to a delay that it injects")
        self.conversion.add(self.destination.service, "route", head | target)

    def _target(self, fields: ForeignFields) -> Plain:
        routes = fields.children("route")
        places = [foreign.child("destination") for foreign in routes]
        split = [
            {"to": self._subset(place), "weight": int(foreign.number("weight"))}
            for foreign, place in zip(routes, places, strict=True)
        ]
        if len({foreign.child("port").text("number") for foreign in places} - {""}) > 1:
            self.conversion.note("not carried over: its ports; an instance has only one")
        target: Plain = {"to": split[0]["to"]} if len(split) == 1 else {"split": split}
        if any(part["to"] for part in split):
            target["otherwise"] = "fail"
        if mirror := fields.child("mirror"):
            share = fields.child("mirrorPercentage").number(
                "value",
                0 if fields.has("mirrorPercentage") else fields.number("mirrorPercent", 100),
            )
            try:
                target["mirror"] = {"to": self._subset(mirror), "share": percent(share)}
            except NotCarriedError as error:
                self.conversion.note(f"left out its mirror: {error}")
                mirror.ignore_all()
        return target

    def _subset(self, place: ForeignFields) -> Plain:
        """Return the labels of the instances that a destination stands for."""
        place.ignore("port")
        if not self.hosts.are_same(place.text("host"), self.host, self.resource):
            raise NotCarriedError(f"it sends calls to another service, {place.text('host')}")
        if not (name := place.text("subset")):
            return {}
        if self.destination.is_outside:
            raise NotCarriedError("an outside host has no subsets")
        if name not in self.destination.subsets:
            self.conversion.note(f"no DestinationRule defines {name}: assumed version={name}")
        labels = self.destination.subsets.get(name, {"version": exactly(name)})
        _note_labels(labels, "instances", self.conversion)
        return labels


def _note_labels(labels: Plain, holders: str, conversion: Conversion) -> None:
    if others := [name for name in labels if name != "version"]:
        conversion.note(
            f"{holders} do not get their pods' labels: register them with {', '.join(others)} in "
            "their metadata, or change the rule"
        )


def _matches(route: ForeignFields, conversion: Conversion) -> list[Plain]:
    found, every = [], route.children("match")
    for fields in every:
        gateways = as_list(fields.take("gateways"))
        if gateways and "mesh" not in gateways:
            fields.ignore_all()
            continue
        if gateways and fields.take("sourceLabels"):
            raise NotCarriedError("Istio ignores its sourceLabels beside gateways: remove either")
        found.append(_match(fields))
        _note_labels(found[-1].get("caller-labels", {}), "callers", conversion)
    if every and not found:
        raise NotCarriedError(_FOR_GATEWAYS)
    return found


def _pattern(fields: ForeignFields) -> str:
    if fields.has("exact"):
        return exactly(fields.text("exact"))
    if fields.has("regex"):
        # Istio reads the expression `*` as "is present".
        return "*" if fields.text("regex") == "*" else f"~{fields.text('regex')}"
    return starting_with(fields.text("prefix"))


def _path(uri: ForeignFields) -> str:
    pattern = _pattern(uri)
    # Braces are plain text in Istio.
    return f"~{'.*'.join(map(re.escape, pattern.split('*')))}" if is_template(pattern) else pattern


def _match(fields: ForeignFields) -> Plain:
    fields.ignore("name statPrefix")

    def named(name: str) -> Plain:
        return {key: _pattern(foreign) for key, foreign in fields.named(name).items()}

    uri, method = fields.child("uri"), fields.child("method")
    without = [{"headers": {key: value}} for key, value in named("withoutHeaders").items()]
    match = _given(
        method=method and _pattern(method),
        path=uri and _path(uri),
        headers=named("headers"),
        query=named("queryParams"),
        caller_labels=_labels(fields, "sourceLabels"),
    )
    if unread := list(fields.unread()):
        raise NotCarriedError(f"{', '.join(unread)} has no counterpart")
    return match | ({"not": any_of(without)} if without else {})


def _fault(fields: ForeignFields, conversion: Conversion) -> Plain:
    delay, abort = fields.child("delay"), fields.child("abort")
    delayed = percent(delay.child("percentage").number("value", delay.number("percent")))
    fault = {"share": delayed, "delay": _duration(delay, "fixedDelay")} if delay else {}
    if not abort.has("httpStatus"):
        return fault
    aborted = percent(abort.child("percentage").number("value"))
    if fault and delayed != aborted:
        conversion.note("not carried over: the delay, whose share differs from the abort's")
        fault = {}
    elif fault and aborted != "100%":
        conversion.note("the delay and the abort now hit the same calls; Istio draws them apart")
    return fault | {"share": aborted, "answer": {"status": int(abort.number("httpStatus"))}}


def _call(fields: ForeignFields, conversion: Conversion) -> Plain:
    retries, call = fields.child("retries"), _given(timeout=_duration(fields, "timeout"))
    # Istio's `attempts` counts only the retries, while ours includes the first attempt.
    attempts = int(retries.number("attempts")) + 1
    if attempts <= 1:
        # Without attempts, Istio drops the whole policy, also its perTryTimeout.
        retries.ignore_all()
        return call | ({"retry": {"attempts": 1}} if fields.has("retries") else {})
    causes = _causes(retries.text("retryOn"), conversion)
    if attempts > _ATTEMPTS_MAX:
        conversion.note(f"a call has at most {_ATTEMPTS_MAX} attempts")
    if {*causes} - {"connect", "refused"}:
        conversion.note("only idempotent methods are retried, for 20% of calls: see retry.methods")
    retry = _given(
        attempts=min(attempts, _ATTEMPTS_MAX) if causes else 1,
        on=causes,
        backoff=_duration(retries, "backoff"),
    )
    return call | _given(attempt_timeout=_duration(retries, "perTryTimeout"), retry=retry)


def _causes(retry_on: str, conversion: Conversion) -> list[str]:
    if not retry_on:
        conversion.note("by default Istio also retries gRPC's UNAVAILABLE: add 503 to retry.on")
        return ["connect", "refused"]
    causes: list[str] = []
    for cause in filter(None, map(str.strip, retry_on.split(","))):
        if not (cause.isdigit() or cause in _RETRY_ON):
            conversion.note(f"not carried over: retryOn {cause}")
        elif cause == "unavailable":
            conversion.note("retryOn unavailable became 503, which also retries HTTP calls")
        causes += [cause] if cause.isdigit() else _RETRY_ON.get(cause, [])
    return list(dict.fromkeys(causes))
