"""Pending proposals, for the configuration pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from ssgovern.api.http.console.calls import Call
from ssgovern.capabilities.configuration.console.difference import Compared
from ssgovern.capabilities.configuration.http import items
from ssgovern.capabilities.configuration.http.approving import proposal_of, proposals_of
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach, ServiceKey
from ssgovern.service.access import person_of
from ssgovern.wire.pb import configuration_pb2 as pb

Compare = Callable[[str, str], Awaitable[Compared]]


class Shown(NamedTuple):
    """A proposal with its diff."""

    version: pb.ConfigVersion
    base: int
    compared: Compared | None
    fault: str
    """Why there is no difference to show."""

    @property
    def person(self) -> str:
        """The proposing user, even if they used a token."""
        return person_of(self.version.author)


def of_proposals(namespace: str, group: str, reach: Reach | None = None) -> tuple[object, ...]:
    """Return the cache key of a group's proposals, which a change must invalidate."""
    return "config-proposals", namespace, group, reach


async def waiting_in(
    call: Call, namespace: str, group: str, reach: Reach | None = None
) -> list[pb.ConfigProposal]:
    """Return a group's proposals; empty on an error, which the rest of the page reports."""

    async def ask() -> list[pb.ConfigProposal]:
        return await proposals_of(call.recalled.gateway, namespace, group, reach)

    found = await call.recalled.recall(of_proposals(namespace, group, reach), ask)
    return [] if isinstance(found, SsGovernError) else found


async def waiting_for(call: Call, key: ServiceKey, compare: Compare) -> list[Shown]:
    """Return one item's proposals with their diffs."""
    found = await waiting_in(call, key.namespace, key.group)
    return [
        await _shown(call, key, each, compare) for each in found if each.item.service == key.service
    ]


async def _shown(
    call: Call, key: ServiceKey, waiting: pb.ConfigProposal, compare: Compare
) -> Shown:
    number, gateway = waiting.version.proposal, call.recalled.gateway

    async def ask() -> Compared | None:
        wanted = (await proposal_of(gateway, key, number)).version
        before = pb.ConfigVersion()
        if waiting.base:
            before = await items.version_of(gateway, key, waiting.base)
        if before.secret or wanted.secret:
            return None
        return await compare(items.text_of(before) or "", items.text_of(wanted) or "")

    compared = await call.recalled.recall(("config-proposal", key, number), ask, lasts=True)
    if isinstance(compared, SsGovernError):
        return Shown(waiting.version, waiting.base, None, call.look.fault(compared))
    fault = call.look.say("secret_compared") if compared is None else ""
    return Shown(waiting.version, waiting.base, compared, fault)
