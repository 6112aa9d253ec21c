"""Pending proposals, for the configuration pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from ssgovern.api.http.console.calls import ConsoleCall
from ssgovern.capabilities.configuration.content.difference import Diff
from ssgovern.capabilities.configuration.http import items
from ssgovern.capabilities.configuration.http.proposals import proposal_of, proposals_of
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach, ServiceKey
from ssgovern.service.access import person_of
from ssgovern.wire.pb import configuration_pb2 as pb

Compare = Callable[[str, str], Awaitable[Diff]]


class ProposalPreview(NamedTuple):
    """A proposal with its diff."""

    version: pb.ConfigVersion
    base: int
    compared: Diff | None
    fault: str
    """The reason why the diff cannot be shown, if there is one."""

    @property
    def person(self) -> str:
        """The user who made the proposal, directly or through one of their tokens."""
        return person_of(self.version.author)


def of_proposals(namespace: str, group: str, reach: Reach | None = None) -> tuple[object, ...]:
    """Return the cache key of a group's proposals. Invalidate it when they change."""
    return "config-proposals", namespace, group, reach


async def waiting_in(
    call: ConsoleCall, namespace: str, group: str, reach: Reach | None = None
) -> list[pb.ConfigProposal]:
    """Return a group's proposals, or an empty list on error (the page shows errors elsewhere)."""

    async def ask() -> list[pb.ConfigProposal]:
        return await proposals_of(call.queries.gateway, namespace, group, reach)

    found = await call.queries.fetch(of_proposals(namespace, group, reach), ask)
    return [] if isinstance(found, SsGovernError) else found


async def waiting_for(
    call: ConsoleCall, key: ServiceKey, compare: Compare
) -> list[ProposalPreview]:
    """Return one item's proposals with their diffs."""
    found = await waiting_in(call, key.namespace, key.group)
    return [
        await _shown(call, key, each, compare) for each in found if each.item.service == key.service
    ]


async def _shown(
    call: ConsoleCall, key: ServiceKey, waiting: pb.ConfigProposal, compare: Compare
) -> ProposalPreview:
    number, gateway = waiting.version.proposal, call.queries.gateway

    async def ask() -> Diff | None:
        wanted = (await proposal_of(gateway, key, number)).version
        before = pb.ConfigVersion()
        if waiting.base:
            before = await items.version_of(gateway, key, waiting.base)
        if before.secret or wanted.secret:
            return None
        return await compare(items.text_of(before) or "", items.text_of(wanted) or "")

    compared = await call.queries.fetch(("config-proposal", key, number), ask, lasts=True)
    if isinstance(compared, SsGovernError):
        return ProposalPreview(waiting.version, waiting.base, None, call.renderer.fault(compared))
    fault = call.renderer.say("secret_compared") if compared is None else ""
    return ProposalPreview(waiting.version, waiting.base, compared, fault)
