"""Pending proposals, for the configuration pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from ssgovern.capabilities.configuration.console.queries import ItemQueries
from ssgovern.capabilities.configuration.content.difference import Diff
from ssgovern.errors import SsGovernError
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


async def _shown(
    call: ConsoleCall, queries: ItemQueries, waiting: pb.ConfigProposal, compare: Compare
) -> ProposalPreview:
    compared = await queries.proposed_difference(waiting, compare)
    if isinstance(compared, SsGovernError):
        return ProposalPreview(waiting.version, waiting.base, None, call.renderer.fault(compared))
    fault = call.renderer.say("secret_compared") if compared is None else ""
    return ProposalPreview(waiting.version, waiting.base, compared, fault)
