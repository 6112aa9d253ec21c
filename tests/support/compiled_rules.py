"""Compiled rules in real Envoy, and random rules and requests to compare with the reference."""

from __future__ import annotations

import http.client
from collections.abc import Iterable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

import yaml

from ssgovern.gateway.compiling.compiler import TABLE, RuleCompiler
from ssgovern.gateway.compiling.model import CompiledService, ProxyIdentity
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import NO_RULES, RuleSet
from ssgovern.sdk.rules.language.parsing import parse_document
from support.callees import Callee
from support.envoys import Served, plain_listener
from support.ports import free_port

GATEWAY = ProxyIdentity(kind="gateway", service="gateway")
SIDECAR = ProxyIdentity(kind="sidecar", service="web", labels={"team": "a b", "zone": "east"})


def rules_of(**kinds: Any) -> RuleSet:
    """Parse rules of `orders` by kind, as YAML or as lists. `lane` is a list of documents."""
    listed = {k: yaml.safe_load(v) if isinstance(v, str) else v for k, v in kinds.items()}
    documents = [{"kind": "lane", **rule} for rule in listed.pop("lane", ())]
    documents += [{"kind": k, "service": "orders", "rules": v} for k, v in listed.items() if v]
    return RuleSet.of(map(parse_document, documents), 0.0)


def instance_of(callee: Callee, **fields: Any) -> Instance:
    return Instance(callee.name, "127.0.0.1", callee.port, **fields)


class Answer(NamedTuple):
    status: int
    text: str
    headers: http.client.HTTPMessage


class Proxied:
    """Envoy with the compiled rules of `orders`. Responses name their cluster in `x-cluster`."""

    def __init__(self, envoy: Served) -> None:
        self.envoy, self.port = envoy, free_port()
        self.compiler = RuleCompiler(GATEWAY)

    def become(self, proxy: ProxyIdentity) -> None:
        self.compiler.proxy = proxy

    def load(
        self, rules: RuleSet, instances: Sequence[Instance], own: RuleSet = NO_RULES
    ) -> CompiledService:
        compiled = self.compiler.service("orders", rules, instances)
        self.guard = guard = self.compiler.guard(own)
        told = [{"header": {"key": "x-cluster", "value": "%UPSTREAM_CLUSTER%"}}]
        host = compiled.host | {"domains": ["*"], "response_headers_to_add": told}
        host["routes"] = [*guard.routes, *host["routes"]]
        self.envoy.load(
            clusters=compiled.clusters.values(),
            endpoints=compiled.endpoints.values(),
            filters=self.compiler.extensions().values(),
            listeners=[plain_listener(self.port, "table", self.compiler.http_filters())],
            routes=[{"name": "table", "virtual_hosts": [host], **TABLE, **guard.table}],
        )
        return compiled

    def call(
        self, path: str = "/", headers: Mapping[str, str | bytes] = {}, method: str = "GET"
    ) -> Answer:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            sent = {k: v.encode() if isinstance(v, str) else v for k, v in headers.items()}
            connection.request(method, path, headers=sent)
            response = connection.getresponse()
            return Answer(response.status, response.read().decode(), response.headers)
        finally:
            connection.close()

    def statuses(self, count: int, *arguments: Any, **named: Any) -> list[int]:
        return [self.call(*arguments, **named).status for _ in range(count)]


def ports_of(compiled: CompiledService, cluster: str) -> set[int]:
    return {
        endpoint["endpoint"]["address"]["socket_address"]["port_value"]
        for group in compiled.endpoints[cluster]["endpoints"]
        for endpoint in group["lb_endpoints"]
    }


# --- random rules --------------------------------------------------------------------------


def draw_patterns(rng: Random, choices: Sequence[str]) -> list[str]:
    return [rng.choice(("", "", "!")) + choice for choice in rng.sample(choices, rng.randint(1, 2))]


def draw_match(rng: Random, fields: Mapping[str, Sequence[str]], depth: int = 0) -> dict[str, Any]:
    """Draw a match from the patterns that `fields` offers for each of its fields."""
    match: dict[str, Any] = {}
    names = [*fields, *(("any", "not") * 2 if depth < 2 else ())]
    for name in rng.sample(names, rng.choice((1, 1, 2))):
        if name == "any":
            match[name] = [draw_match(rng, fields, depth + 1) for _ in range(2)]
        elif name == "not":
            match[name] = draw_match(rng, fields, depth + 1)
        elif name == "ip":
            match[name] = rng.sample(fields[name], 2)
        elif name in ("headers", "query", "cookies", "caller-labels"):
            match[name] = {rng.choice(("k", "team")): draw_patterns(rng, fields[name])}
        else:
            match[name] = draw_patterns(rng, fields[name])
    return match


def draw_destination(rng: Random) -> dict[str, Any]:
    return rng.choice(({"version": "v1"}, {"version": "v2"}, {"version": "!v1"}, {"zone": "west"}))


def draw_instances(rng: Random, callees: Iterable[Callee]) -> list[Instance]:
    return [
        instance_of(
            callee,
            version=rng.choice(("v1", "v2", "v3")),
            zone=rng.choice(("north", "west")),
            healthy=rng.random() < 0.85,
            enabled=rng.random() < 0.9,
            metadata=rng.choice(({}, {}, {}, {"lane": "gray"}, {"lane": "green"})),
        )
        for callee in callees
    ]
