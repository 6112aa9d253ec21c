"""Pending proposals, for the configuration pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import NamedTuple

from ssgovern.capabilities.configuration.console.queries import ItemQueries, waiting_in
from ssgovern.capabilities.configuration.content.difference import Diff
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.service.access import person_of
from ssgovern.wire.pb import configuration_pb2 as pb

Compare = Callable[[bytes, bytes], Awaitable[Diff]]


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


async def waiting_for(
    call: ConsoleCall, queries: ItemQueries, compare: Compare
) -> list[ProposalPreview]:
    """Return one item's proposals with their diffs."""
    return [await _shown(call, queries, each, compare) for each in await queries.waiting()]


async def own_proposals(
    call: ConsoleCall, stored: ItemsFor, keys: Collection[ServiceKey]
) -> list[pb.ConfigProposal]:
    """Return the user's pending proposals for some items, without their content."""
    if call.who is None:
        return []
    return [
        each
        for namespace, group in sorted({key[:2] for key in keys})
        for each in await waiting_in(call, stored.unrestricted(), namespace, group)
        if ServiceKey(namespace, group, each.item.service) in keys
        and person_of(each.version.author) == person_of(call.who.name)
    ]


async def replacement_warnings(
    call: ConsoleCall, stored: ItemsFor, keys: Collection[ServiceKey]
) -> list[ChangeWarning]:
    """Warn of each proposal that the user would lose by changing these items.

    The nodes' review omits this, because a pipeline with `--strict` replaces its own on purpose.
    """
    return [
        ChangeWarning(
            "proposal-replaced",
            call.renderer.say("proposal_replaced", n=each.version.proposal, name=each.item.service),
            each.item.service,
        )
        for each in await own_proposals(call, stored, keys)
    ]


async def _shown(
    call: ConsoleCall, queries: ItemQueries, waiting: pb.ConfigProposal, compare: Compare
) -> ProposalPreview:
    compared = await queries.proposed_difference(waiting, compare)
    if isinstance(compared, SsGovernError):
        return ProposalPreview(waiting.version, waiting.base, None, call.renderer.fault(compared))
    fault = call.renderer.say("secret_compared") if compared is None else ""
    return ProposalPreview(waiting.version, waiting.base, compared, fault)
