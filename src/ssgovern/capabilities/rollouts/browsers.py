"""Finds the layouts in which a gateway cannot keep a page and its scripts on one version.

A warning names no host or entry, because a rollout's readers may have no right to the gateway.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.steps import splits_traffic
from ssgovern.capabilities.rules.store import RuleStore, rules_for
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.rules.language.model import EntryRule


async def survey_gateways(
    rollout: Rollout, store: RuleStore, subscribers: Sequence[Subscriber]
) -> None:
    """Record the warnings about the entries of the gateways that follow a rollout's service."""
    gateways = sorted(
        {subscriber.service for subscriber in subscribers if "at-gateway" in subscriber.features}
    )
    if not splits_traffic(rollout.plan.steps):
        return
    entries: list[EntryRule] = []
    for gateway in gateways:
        stored = await store.read(
            document for document in await store.listed(gateway) if document.name.kind == "entry"
        )
        documents = [document.document for document in stored if document.document]
        for entry in rules_for(gateway, documents, rollout.setup.started_ms // 1000).entries:
            entries += (rule for rule in entry.branches if rule.forward == rollout.service)
    if rollout.sticky or rollout.plan.cookie:
        for hazard in hazards_of(entries, rollout.sticky):
            rollout.caution(hazard)


def hazards_of(entries: Sequence[EntryRule], sticky: str) -> Iterator[str]:
    """Yield the keys of the warnings about the entries that lead to one service."""
    if sticky:
        source, _, name = sticky.partition(":")
        header = {"cookie": "cookie", "header": name.lower()}.get(source)
        edits = (entry.request_headers for entry in entries)
        if any(header in (*header_edits.remove, *dict(header_edits.set)) for header_edits in edits):
            yield "key-edited"
        return
    # With and without `www.`, a host is the same site, whose pages use relative links.
    if len({host.removeprefix("www.") for entry in entries for host in entry.hosts or ("*",)}) > 1:
        yield "hosts"
    if any(entry.cors for entry in entries):
        yield "fetched"
