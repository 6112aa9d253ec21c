"""Finds rules whose ordinary spelling has a dangerous result. Pure.

Somebody may rely on each of these. A rule whose `note` contains the warning's code gets no warning.
The hazards for which a node refuses a change are in `harm.py`.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ssgovern.model import Instance
from ssgovern.sdk.configuration.hazards import Severity, severity_of
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.language import entries, model
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.matching import compile_patterns

_GATEWAY = "gateway"


class Hazard(NamedTuple):
    """A dangerous result of one rule."""

    rule: model.Rule
    code: str
    problem: str
    subject: Hashable = None
    """Tells apart the hazards that one rule has under one code."""

    @property
    def identity(self) -> Hashable:
        """A key that stays the same if the rule is renamed or moved."""
        hosts = self.rule.hosts if isinstance(self.rule, model.EntryRule) else ()
        return self.code, hosts, self.rule.match, self.subject

    @property
    def is_noted(self) -> bool:
        """Whether the rule states this intent. A note would outlast a reversal, so it cannot."""
        return self.code in self.rule.note and severity_of(self.code) is not Severity.REVERSAL

    @property
    def message(self) -> str:
        """The warning, with the way to end it."""
        if severity_of(self.code) is Severity.REVERSAL:
            return f"{self.rule.id} {self.problem}"
        return f"{self.rule.id} {self.problem}. If you intend this, write {self.code} in its `note`"

    def warning(self, *, needs_acceptance: bool) -> ChangeWarning:
        """Return the hazard as a warning about its rule's item."""
        item = DocumentName.from_title(self.rule.document).item
        is_refused = needs_acceptance and severity_of(self.code) is not Severity.ADVICE
        return ChangeWarning(self.code, self.message, item, is_refused)


def unintended(hazards: Iterable[Hazard]) -> Iterator[Hazard]:
    """Leave out the rules that are off, or that state the intent."""
    return (hazard for hazard in hazards if hazard.rule.on and not hazard.is_noted)


def of_rule(rule: model.Rule) -> Iterator[Hazard]:
    """Yield the hazards that need nothing but the rule."""
    if isinstance(rule, model.CallRule) and rule.retry and not rule.attempt_timeout_s:
        is_stated = rule.retry.on != model.RetryPolicy().on
        if is_stated and "timeout" in rule.retry.on:
            problem = "retries on timeout, but one slow attempt uses up the call's whole time"
            yield Hazard(rule, "no-attempt-timeout", f"{problem}: set `attempt-timeout`")


def of_target(
    entry: model.EntryRule, service: str, instances: Sequence[Instance]
) -> Iterator[Hazard]:
    """Yield the hazards of forwarding to these instances."""
    is_grpc = [instance.metadata.get("protocol", "").lower() == "grpc" for instance in instances]
    if any(is_grpc) and not all(is_grpc):
        problem = f"forwards to {service} without HTTP/2, which gRPC needs"
        yield Hazard(entry, "mixed-protocols", f"{problem}: give every instance `protocol=grpc`")
    elif any(is_grpc) and entry.body_bytes_max:
        problem = f"holds back gRPC streams to {service} until they end: remove `max-body`"
        yield Hazard(entry, "held-streams", problem)


def compared_with(document: model.RuleDocument) -> list[tuple[str, str]]:
    """Return the service and the kind of the other documents that a review needs beside one."""
    if document.kind == "entry":
        sticky = [
            rule for rule in document.rules if isinstance(rule, model.EntryRule) and rule.sticky
        ]
        return [(entry.forward, "route") for entry in sticky if entry.forward]
    if document.kind == "alarm":
        return [(document.service, "alarm"), (model.EVERY_SERVICE, "alarm")]
    return [(_GATEWAY, "entry")] if any(map(_is_gateway_limit, document.rules)) else []


def beside(
    document: model.RuleDocument,
    by_service: Mapping[str, Sequence[model.Rule]],
    entry_rules: Sequence[model.EntryRule],
) -> Iterator[Hazard]:
    """Yield the hazards that arise between a document and all rules, including its own."""

    def rules_of(*services: str) -> list[model.Rule]:
        return [rule for service in services for rule in by_service.get(service, ()) if rule.on]

    service = document.service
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
            yield from _of_public_paths(rule, service, entry_rules)


def _notices_silence(rule: model.Rule) -> bool:
    if not isinstance(rule, model.AlarmRule):
        return False
    return rule.when.metric in ("instances", "rate") and rule.when.below is not None


def _draws_each_call(rule: model.Rule) -> bool:
    if not isinstance(rule, model.RouteRule) or rule.document.endswith(".rollout"):
        return False
    return not rule.sticky and sum(bool(side.weight) for side in rule.split) > 1


def _is_gateway_limit(rule: model.Rule) -> bool:
    return isinstance(rule, model.LimitRule) and rule.at != "callee" and bool(rule.match.path)


def _of_public_paths(
    limit: model.Rule, service: str, entry_rules: Iterable[model.EntryRule]
) -> Iterator[Hazard]:
    branches = (branch for entry in entry_rules for branch in entry.branches)
    for entry in (rule for rule in branches if rule.on and rule.forward == service):
        for path in filter(
            compile_patterns(entry.match.path or ("/*",), is_path=True), limit.match.path
        ):
            inner = entries.forwarded_path(entry, path)
            if not compile_patterns(limit.match.path, is_path=True)(inner):
                problem = f"does not limit {path}, because {entry.id} changes that path first"
                yield Hazard(limit, "public-path", f"{problem}: write {inner}")
