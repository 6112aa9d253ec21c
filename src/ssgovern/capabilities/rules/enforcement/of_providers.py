"""Names the Dubbo providers that a rule cannot select as it selects their processes. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.capabilities.rules.checking.warnings import labels_text
from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence
from ssgovern.capabilities.rules.enforcement.status import ProcessStatus
from ssgovern.capabilities.rules.java import dubbo
from ssgovern.capabilities.rules.java.providers import Provider, providers_among, select
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import Rule


def unselected(rule: Rule, evidence: ServiceEvidence) -> Iterator[ProcessStatus]:
    """Judge each side of a route, or the members of a lane."""
    if dubbo.is_only_http(rule.match) or not (sides := dubbo.selections(rule)):
        return
    instances = [
        *evidence.instances,
        *(instance for some, _ in evidence.dubbo_groups for instance in some),
    ]
    if not (providers := providers_among(instances)):
        return

    def name(provider: Provider) -> str:
        return f"{evidence.service} at {provider.instance.address}"

    web = [
        labels_of(instance)
        for instance in instances
        if instance.available and not is_of_dubbo(instance.metadata)
    ]
    chosen = set()
    for labels in sides:
        found, text = select(labels, providers), labels_text(labels)
        chosen |= {*map(name, found.members)}
        yield from (
            ProcessStatus(name(provider), "dubbo-doubtful", text) for provider in found.doubtful
        )
        if not found.members and any(map(compile_labels(labels), web)):
            yield ProcessStatus("", "dubbo-unselected", text)
    if any("version" in dict(labels) for labels in sides):
        bare = (name(provider) for provider in providers if provider.label("version") == "")
        yield from (
            ProcessStatus(process, "dubbo-unlabelled") for process in bare if process not in chosen
        )
