"""Stores rollouts as configuration items of the system's namespace, which only nodes write.

A service has one item for its newest rollout, and one for those before. Every write is conditional
on the version that was read, so a replaced driver changes nothing.
"""

from __future__ import annotations

import hashlib
from typing import NamedTuple, TypeVar

from pydantic import ValidationError

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.tally import Record
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.record import FlatTally, RolloutRecord, record_of, state_of
from ssgovern.errors import NotFoundError, UnsupportedTypeError
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.server.api.cluster_client import ClusterClient

R = TypeVar("R", bound=Record)

NEWEST, _PAST = "ssg-rollouts/", "ssg-rollouts-past/"
ACTIVE = "active"
"""The label of an item whose rollout needs a driver."""
KEEPING_OUT = "keeping-out"
"""The label of one that needs a driver only for the versions that it keeps out."""
_PROPOSED = "proposed"
"""The label of one that needs no driver yet, but a reviewer."""
_PAST_EVENTS_MAX = 20


class StoredRollout(NamedTuple):
    """A rollout, and the version of its item."""

    version: int
    rollout: Rollout


class _PastRollouts(Record):
    rollouts: list[RolloutRecord]


def item_of(key: ServiceKey, kind: str = NEWEST) -> str:
    """Return a service's item of a kind. Three names may not fit into one."""
    return prefix_of(key.namespace, kind) + _digest(repr(tuple(key)))


def prefix_of(namespace: str, kind: str) -> str:
    """Return how a namespace's items of a kind begin. An empty namespace stands for all."""
    return f"{kind}{_digest(namespace)}/" if namespace else kind


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


class RecordItems:
    """Records in the items of the system's namespace."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def _items(self) -> Configuration:
        return (await self._cluster.registry(SYSTEM_NAMESPACE)).configuration

    async def _read(self, kind: type[R], item: str) -> tuple[int, R | None]:
        try:
            found = await (await self._items()).get(item)
        except NotFoundError:
            return 0, None
        try:
            return found.version, kind.model_validate_json(found.content or b"")
        except ValidationError:
            raise UnsupportedTypeError(
                f"this node cannot read the item {item} of {SYSTEM_NAMESPACE}: upgrade it"
            ) from None

    async def _write(self, item: str, record: Record, version: int, labels: dict[str, str]) -> int:
        content = record.model_dump_json(exclude_defaults=True)
        items = await self._items()
        done = await items.publish(item, content, type="text", labels=labels, if_version=version)
        return done.version


class RolloutLedger(RecordItems):
    """Reads and writes rollouts with a node's rights. Methods raise `SsGovernError`s."""

    async def read(self, item: str) -> StoredRollout | None:
        """Return the rollout in an item, or None if there is none."""
        version, found = await self._read(RolloutRecord, item)
        return None if found is None else StoredRollout(version, state_of(found))

    async def write(self, rollout: Rollout, if_version: int) -> int:
        """Store a service's newest rollout; return the item's new version."""
        labels = {ACTIVE: "true"}
        if rollout.only_keeps_out:
            is_needed = rollout.marks.kept_out or rollout.marks.admitted or rollout.marks.takeover
            labels = {KEEPING_OUT: "true"} if is_needed else {}
        if rollout.state == "proposed":
            labels[_PROPOSED] = "true"
        return await self._write(item_of(rollout.key), record_of(rollout), if_version, labels)

    async def compact(self, key: ServiceKey) -> None:
        """Drop the intermediate states of an ended rollout."""
        await (await self._items()).purge(item_of(key))

    async def past(self, key: ServiceKey) -> list[Rollout]:
        """Return the rollouts that were archived, newest first."""
        _, found = await self._read(_PastRollouts, item_of(key, _PAST))
        return [] if found is None else [*map(state_of, found.rollouts)]

    async def archive(self, rollout: Rollout) -> None:
        """Keep a summary of an ended rollout, before the next one replaces it."""
        item = item_of(rollout.key, _PAST)
        version, found = await self._read(_PastRollouts, item)
        older = [
            other for other in (found.rollouts if found else ()) if other.number < rollout.number
        ]
        events = [*rollout.events[:1], *rollout.events[1:][-_PAST_EVENTS_MAX:]]
        marks: dict[str, object] = {"disabled": {}, "weights": {}, "cohort": [], "kept_out": []}
        marks |= {"last_cohort": [], "takeover": None, "readers": [], "unwatched": []}
        marks |= {"caller_watch": None, "events": events, "tally": FlatTally()}
        summary = record_of(rollout).model_copy(update=marks)
        kept = _PastRollouts(rollouts=[summary, *older][: limits.ROLLOUT_HISTORY_MAX])
        await self._write(item, kept, version, {})

    async def changed_since(self, namespace: str, since_ms: int) -> list[Rollout]:
        """Return the newest rollout of each service, if it is active, proposed, or changed since.

        An empty `namespace` stands for all. The counts of routes are left out, for their size.
        """
        listed = await (await self._items()).items(prefix_of(namespace, NEWEST))
        wanted = [
            item
            for item in listed
            if item.version.published_at_ms >= since_ms
            or not {ACTIVE, _PROPOSED}.isdisjoint(item.version.labels)
        ]
        wanted.sort(key=lambda item: -item.version.published_at_ms)
        found = [await self.read(item.name) for item in wanted[: limits.ROLLOUT_LISTED_MAX]]
        rollouts = [
            stored_rollout.rollout for stored_rollout in found if stored_rollout is not None
        ]
        for rollout in rollouts:
            rollout.tally.routes, rollout.tally.trends = {}, {}
        return rollouts
