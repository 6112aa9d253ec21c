"""Finds rules whose ordinary spelling has a dangerous result. Pure.

Somebody may rely on each of these. A rule whose `note` contains the warning's code gets no warning.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from ssgovern.model import Instance
from ssgovern.sdk.rules.language import entries, model
from ssgovern.sdk.rules.language.matching import compile_patterns, parse_address

ANY_AUDIENCE, COOKIES_LEAVE = "any-audience", "cookies-leave"
_GATEWAY = "gateway"
_INSIDE = (".local", ".localhost", ".internal", ".svc", ".lan", ".consul")


class Hazard(NamedTuple):
    """A dangerous result of one rule."""

    rule: model.Rule
    code: str
    problem: str

    @property
    def message(self) -> str:
        """The warning, with the way to end it."""
        return f"{self.rule.id} {self.problem}. If you intend this, write {self.code} in its `note`"


def unintended(hazards: Iterable[Hazard]) -> Iterator[Hazard]:
    """Leave out the rules that are off, or that state the intent."""
    return (each for each in hazards if each.rule.on and each.code not in each.rule.note)


def outside_receivers(entry: model.EntryRule) -> list[str]:
    """Return the public hosts to which an entry passes its clients' cookies."""

    def is_public(host: str) -> bool:
        address = parse_address(host)
        return address.is_global if address else "." in host and not host.endswith(_INSIDE)

    edits = entry.request_headers
    hosts = (each.address.host for each in entry.branches if each.address)
    return [] if "cookie" in (*edits.remove, *dict(edits.set)) else [*filter(is_public, hosts)]


def without_cookies(entry: dict[str, Any]) -> dict[str, Any]:
    """Return the data of an entry that removes the clients' cookies."""
    headers = entry.get("headers", {})
    request = headers.get("request", {})
    removing = request | {"remove": [*request.get("remove", ()), "cookie"]}
    return entry | {"headers": headers | {"request": removing}}


def of_rule(rule: model.Rule) -> Iterator[Hazard]:
    """Yield the hazards that need nothing but the rule."""
    if isinstance(rule, model.EntryRule):
        if rule.auth.jwt and not rule.auth.jwt.audiences:
            problem = "accepts tokens that were issued for any application: set `audience`"
            yield Hazard(rule, ANY_AUDIENCE, problem)
        for host in outside_receivers(rule):
            remedy = "add `headers: {request: {remove: [cookie]}}`"
            yield Hazard(rule, COOKIES_LEAVE, f"sends your users' cookies to {host}: {remedy}")
    elif isinstance(rule, model.CallRule) and rule.retry and not rule.attempt_timeout_s:
        is_stated = rule.retry.on != model.RetryPolicy().on
        if is_stated and "timeout" in rule.retry.on:
            problem = "retries on timeout, but one slow attempt uses up the call's whole time"
            yield Hazard(rule, "no-attempt-timeout", f"{problem}: set `attempt-timeout`")


def of_target(
    entry: model.EntryRule, service: str, instances: Sequence[Instance]
) -> Iterator[Hazard]:
    """Yield the hazards of forwarding to these instances."""
    is_grpc = [each.metadata.get("protocol", "").lower() == "grpc" for each in instances]
    if any(is_grpc) and not all(is_grpc):
        problem = f"forwards to {service} without HTTP/2, which gRPC needs"
        yield Hazard(entry, "mixed-protocols", f"{problem}: give every instance `protocol=grpc`")
    elif any(is_grpc) and entry.body_bytes_max:
        problem = f"holds back gRPC streams to {service} until they end: remove `max-body`"
        yield Hazard(entry, "held-streams", problem)


def of_shared_keys(rules: Iterable[model.Rule]) -> Iterator[Hazard]:
    """Yield the hazards at a gateway at which several teams can have consumers."""
    for rule in rules:
        if isinstance(rule, model.EntryRule) and rule.auth.keys and not rule.auth.keys.consumers:
            remedy = "write `auth: {keys: {consumers: [NAME]}}`"
            yield Hazard(rule, "any-consumer", f"accepts the API keys of every team: {remedy}")


def compared_with(document: model.RuleDocument) -> list[tuple[str, str]]:
    """Return the service and the kind of the other documents that a review needs beside one."""
    if document.kind in model.GATEWAY_KINDS:
        sticky = [e for e in document.rules if isinstance(e, model.EntryRule) and e.sticky]
        routes = [(each.forward, "route") for each in sticky if each.forward]
        return [*((document.service, kind) for kind in model.GATEWAY_KINDS), *routes]
    if document.kind == "alarm":
        return [(document.service, "alarm"), (model.EVERY_SERVICE, "alarm")]
    return [(_GATEWAY, "entry")] if any(map(_is_gateway_limit, document.rules)) else []


def beside(document: model.RuleDocument, every: Sequence[model.RuleDocument]) -> Iterator[Hazard]:
    """Yield the hazards that arise between a document and others. `every` includes it."""

    def rules_of(*services: str) -> list[model.Rule]:
        return [e for each in every if each.service in services for e in each.rules if e.on]

    service = document.service
    if document.kind in model.GATEWAY_KINDS:
        teams = {e.document for e in rules_of(service) if isinstance(e, model.ConsumerRule)}
        if len(teams) > 1:
            yield from of_shared_keys(
                document.rules if document.kind == "entry" else rules_of(service)
            )
    for rule in document.rules:
        if isinstance(rule, model.AlarmRule) and rule.when.metric == "error-ratio":
            if not any(map(_notices_silence, rules_of(service, model.EVERY_SERVICE))):
                problem = "may stay silent if the service is down and so reports no calls"
                remedy = "add an alarm with `when: {metric: instances, below: 1}`"
                yield Hazard(rule, "no-down-alarm", f"{problem}: {remedy}")
        elif isinstance(rule, model.EntryRule) and rule.sticky:
            for split in filter(_draws_each_call, rules_of(rule.forward)):
                problem = f"is sticky, but {split.id} moves clients between versions"
                yield Hazard(rule, "unsticky-split", f"{problem}: give that a `sticky` key")
        elif _is_gateway_limit(rule):
            yield from _of_public_paths(rule, service, (e for each in every for e in each.rules))


def _notices_silence(rule: model.Rule) -> bool:
    if not isinstance(rule, model.AlarmRule):
        return False
    return rule.when.metric in ("instances", "rate") and rule.when.below is not None


def _draws_each_call(rule: model.Rule) -> bool:
    if not isinstance(rule, model.RouteRule) or rule.document.endswith(".rollout"):
        return False
    return not rule.sticky and sum(bool(each.weight) for each in rule.split) > 1


def _is_gateway_limit(rule: model.Rule) -> bool:
    return isinstance(rule, model.LimitRule) and rule.at != "callee" and bool(rule.match.path)


def _of_public_paths(
    limit: model.Rule, service: str, rules: Iterable[model.Rule]
) -> Iterator[Hazard]:
    branches = (e for rule in rules if isinstance(rule, model.EntryRule) for e in rule.branches)
    for entry in (each for each in branches if each.on and each.forward == service):
        for path in filter(
            compile_patterns(entry.match.path or ("/*",), is_path=True), limit.match.path
        ):
            inner = entries.forwarded_path(entry, path)
            if not compile_patterns(limit.match.path, is_path=True)(inner):
                problem = f"does not limit {path}, because {entry.id} changes that path first"
                yield Hazard(limit, "public-path", f"{problem}: write {inner}")
