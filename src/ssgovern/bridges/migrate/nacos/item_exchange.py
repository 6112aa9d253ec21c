"""Lets configuration flow between a whole Nacos and ss-govern.

Lists only show which items need a look. Every write rests on fresh reads of both sides, and one to
Nacos is read back.

Invariants: nothing that is or was secret is written to Nacos. Only published versions leave
ss-govern, and changes enter it as any publisher's do, so approvals hold in both directions.
"""

from __future__ import annotations

import asyncio
import math
from typing import NamedTuple

from ssgovern.bridges.migrate.bridge import is_outage
from ssgovern.bridges.migrate.nacos import records
from ssgovern.bridges.migrate.nacos.agreement import ItemFlow, difference, flow_of, is_mass_deletion
from ssgovern.bridges.migrate.nacos.cycle import NacosCycle
from ssgovern.bridges.migrate.nacos.ledger import AgreementLedger
from ssgovern.bridges.migrate.nacos.left_behind import our_namespaces
from ssgovern.bridges.migrate.nacos.our_items import OurItem, OurItems
from ssgovern.bridges.migrate.nacos.their_items import TheirItems
from ssgovern.bridges.migrate.nacos.translation import CIPHER
from ssgovern.bridges.migrate.nacos.values import ItemState, LeftBehind, shown
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import FAILURES, REQUESTS_AT_ONCE, NameFilter, for_each
from ssgovern.errors import RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos.service_settings import service_of
from ssgovern.server.api.cluster_client import ClusterClient

_RETRY_S = 30.0
"""An item with a problem is tried again after this time, even if neither side has changed."""


class _Seen(NamedTuple):
    """An item as both lists showed it when it was last handled."""

    theirs: ItemState | None
    our_newest: int
    lacks_service: bool


class _Change(NamedTuple):
    flow: ItemFlow
    theirs: ItemState | None
    ours: OurItem

    @property
    def is_deletion(self) -> bool:
        return (self.theirs if self.flow is ItemFlow.IN else self.ours.state) is None


class ItemExchange:
    """Keeps the items of both sides equal, unless both have changed."""

    def __init__(
        self,
        cycle: NacosCycle,
        client: ClusterClient,
        wanted: NameFilter,
        progress: BridgeProgress,
        *,
        is_dry: bool = False,
    ) -> None:
        self._cycle, self._wanted, self._progress, self._is_dry = cycle, wanted, progress, is_dry
        self._names, origin = cycle.nacos.names, cycle.directions[0].mirror.origin
        self._writes_nacos = len(cycle.directions) > 1
        self._theirs, self._ours = TheirItems(cycle.nacos), OurItems(client, self._names, origin)
        self._ledger = AgreementLedger(client, origin)
        self._namespaces: dict[str, None] = {}
        self._seen: dict[ServiceKey, _Seen] = {}
        self._retry_at_s: dict[ServiceKey, float] = {}
        self._outages, self._has_compared = 0, False
        self._kept: set[ServiceKey] = set()
        """The items whose deletion on one side was part of a mass deletion."""
        self._left: dict[ServiceKey, LeftBehind] = {}
        self.conflicts: dict[ServiceKey, None] = {}
        """The items that wait for a person to make both sides equal."""
        self.count = 0

    @property
    def left_behind(self) -> list[LeftBehind]:
        """The items, and parts of items, that stay on one side."""
        return [*self._theirs.left_behind, *self._left.values()]

    async def step(self) -> bool:
        """Compare both sides once and copy the changes; return whether both could be reached."""
        if not self._cycle.nacos.has_read:
            return False
        try:
            await self._compare()
        except FAILURES as error:
            self._progress.problem("items", f"cannot copy configuration: {error}")
            return False
        self._progress.solved("items", "configuration is copied again")
        return True

    async def _compare(self) -> None:
        self._namespaces |= dict.fromkeys(our_namespaces(self._cycle.nacos.ids, self._names))
        self._namespaces |= self._cycle.ours.namespaces
        theirs = await self._theirs.listing(self._namespaces)
        self._namespaces |= dict.fromkeys(key.namespace for key in theirs)
        ours = await self._ours.listing(list(self._namespaces))
        listed = {
            key: _Seen(theirs.get(key), ours.get(key, 0), self._theirs.lacks_service(key))
            for key in {**theirs, **ours, **self._seen}
            if self._is_wanted(key)
        }
        now_s = asyncio.get_running_loop().time()
        due = [
            key
            for key, seen in listed.items()
            if self._seen.get(key) != seen or now_s >= self._retry_at_s.get(key, math.inf)
        ]
        await self._ledger.load({key.namespace for key in due})
        self._outages, deletions = 0, dict[ServiceKey, _Change]()

        async def handle(key: ServiceKey) -> None:
            self._forget(key)
            is_new = self._has_compared and key not in self._seen
            self._seen[key] = listed[key]
            try:
                change = deletions.get(key) or await self._decide(key, listed[key], is_new=is_new)
                if change is not None and change.is_deletion and key not in deletions:
                    deletions[key] = change
                    self._retry_at_s[key] = now_s
                elif change is not None:
                    await self._apply(key, change)
            except FAILURES as error:
                self._on_failed(key, error)

        try:
            await for_each(due, handle)
            self._has_compared = True
            self._kept -= {*due} - self._retry_at_s.keys()
            agreed = sum(
                bool(observation.theirs and observation.our_newest)
                for observation in listed.values()
            )
            if is_mass_deletion(len(deletions), agreed + len(deletions)):
                self._kept |= deletions.keys()
            await for_each(list(deletions), handle)
        finally:
            if not self._is_dry:
                await self._ledger.save()
        for key, seen in listed.items():
            if not (seen.theirs or seen.our_newest or key in self._retry_at_s):
                del self._seen[key]
        self.count = len(self._seen)

    def _is_wanted(self, key: ServiceKey) -> bool:
        if records.is_namespace_record(key, self._names):
            return self._wanted(f"{key.service}//")
        return self._wanted(shown(service_of(key) or key))

    def _forget(self, key: ServiceKey) -> None:
        for table in (self._retry_at_s, self._left, self.conflicts):
            table.pop(key, None)

    async def _decide(self, key: ServiceKey, seen: _Seen, *, is_new: bool) -> _Change | None:
        ours, theirs = await self._ours.read(key), seen.theirs
        if is_new and ours.state is None:
            # Both sides lacked the item until now, even if no bridge has seen its deletion.
            self._ledger.put(key, ours.newest)
        if ours.has_own_trial:
            problem = "its trial selects clients by other means than addresses, and stays here"
            self._left[key] = LeftBehind("trial", shown(key), problem, "end it before going back")
        if seen.lacks_service:
            # Nacos forgets a service without instances, and nobody meant to delete its settings.
            self._ledger.put(key, -ours.newest)
            self._progress.solved(key)
            return None
        if ours.state is None or theirs != ours.state:
            theirs = await self._theirs.read(key)
        agreed = None
        if theirs != ours.state:
            entry, copied = self._ledger.get(key), self._ours.last_copied(ours)
            agreed = await self._ours.state_at(ours, entry if abs(entry) >= copied else copied)
        flow = flow_of(agreed, theirs, ours.state)
        if flow is ItemFlow.NONE:
            self._ledger.put(key, ours.newest)
            self._progress.solved(key, f"config {shown(key)} is equal on both sides again")
        elif flow is ItemFlow.CONFLICT or (flow is ItemFlow.IN and ours.has_own_trial):
            why = difference(theirs, ours.state)
            self._wait_for_person(key, f"has changed on both sides, and {why}")
        else:
            return _Change(flow, theirs, ours)
        return None

    async def _apply(self, key: ServiceKey, change: _Change) -> None:
        flow, theirs, ours = change
        if key in self._kept:
            why = difference(theirs, ours.state)
            self._wait_for_person(key, f"is kept: {why}, but so are suspiciously many items")
        elif flow is ItemFlow.IN:
            await self._copy_in(key, theirs, ours)
        elif not (obstacle := self._obstacle(theirs, ours)):
            await self._copy_out(key, theirs, ours)
        elif theirs is None:
            self._progress.solved(key)
            remedy = "publish it in Nacos yourself before going back"
            self._left[key] = LeftBehind("not-written", shown(key), obstacle, remedy)
        else:
            self._wait_for_person(key, f"has changed in ss-govern, but {obstacle}")

    async def _copy_in(self, key: ServiceKey, theirs: ItemState | None, ours: OurItem) -> None:
        detail = _described(theirs)
        self._progress.solved(key)
        if not self._is_dry:
            made = await self._ours.write(ours, theirs)
            if not made.version:
                text = f"config {shown(key)} has changed in Nacos; the change awaits approval"
                self._progress.problem(key, f"{text} as proposal {made.proposal}")
                return
            self._ledger.put(key, made.version)
            self._seen[key] = _Seen(
                theirs, 0 if made.deleted else made.version, lacks_service=False
            )
            detail += f", version {made.version}"
        self._print(key, "ss-govern", ours.state, theirs, detail)

    async def _copy_out(self, key: ServiceKey, theirs: ItemState | None, ours: OurItem) -> None:
        if not self._is_dry:
            await self._theirs.write(key, ours.state, theirs)
            stored, new = await self._theirs.read(key), ours.state
            # Other content is a later change, which the next step copies. Other attributes are
            # what Nacos has made of ours, and must not come back in their place.
            is_later = _contents(stored) != _contents(new) and self._theirs.is_confirmed(key)
            if stored != new and not is_later:
                why = difference(stored, new)
                self._wait_for_person(key, f"was written to Nacos, but read back, {why}")
                return
            self._ledger.put(key, ours.newest)
        self._progress.solved(key)
        self._print(key, "Nacos", theirs, ours.state, _described(ours.state))

    def _obstacle(self, theirs: ItemState | None, ours: OurItem) -> str:
        """Say why an item must not be written to Nacos, if so."""
        state = ours.state
        if not self._writes_nacos:
            return "--direction in writes nothing to Nacos"
        if state is None:
            return ""
        contents = _contents(state)
        is_clear = not all(data_key for _, data_key in contents)
        was_secret = any(version.secret for version in ours.history)
        was_encrypted = ours.key.service.startswith(CIPHER) or bool(theirs and theirs.data_key)
        if was_secret or (was_encrypted and is_clear):
            return "a secret is never written to Nacos in clear"
        if not all(_is_text(content) for content, _ in contents):
            return "Nacos stores no blank or binary content"
        return ""

    def _wait_for_person(self, key: ServiceKey, what: str) -> None:
        self.conflicts[key] = None
        self._retry_at_s[key] = asyncio.get_running_loop().time() + _RETRY_S
        text = f"config {shown(key)} {what}. Nothing is overwritten until you make both sides equal"
        self._progress.problem(key, text)

    def _on_failed(self, key: ServiceKey, error: Exception) -> None:
        now_s = asyncio.get_running_loop().time()
        self._retry_at_s[key] = now_s
        if isinstance(error, RevisionConflictError):
            # A person or another bridge has changed the item first, so it is compared again.
            return
        self._progress.problem(key, f"cannot copy config {shown(key)}: {error}")
        self._retry_at_s[key] = now_s + (_RETRY_S / 10 if is_outage(error) else _RETRY_S)
        # A single item may make Nacos fail, and must not hold up the others.
        self._outages += is_outage(error)
        if self._outages >= REQUESTS_AT_ONCE:
            raise error

    def _print(
        self, key: ServiceKey, title: str, old: ItemState | None, new: ItemState | None, detail: str
    ) -> None:
        action = "add" if old is None else "remove" if new is None else "change"
        self._progress.change(action, title, {"config": shown(key)}, detail)


def _described(state: ItemState | None) -> str:
    if state is None:
        return "deleted on the other side"
    words = [f"{len(state.content)} bytes"]
    if state.is_secret:
        words.append("secret")
    if state.grey is not None:
        words.append("with a beta release")
    return ", ".join(words)


def _contents(state: ItemState | None) -> list[tuple[bytes, str]]:
    """Return the contents of an item and of its beta release, each with its data key."""
    if state is None:
        return []
    grey = [] if state.grey is None else [(state.grey.content, state.grey.data_key)]
    return [(state.content, state.data_key), *grey]


def _is_text(content: bytes) -> bool:
    try:
        return bool(content.decode().strip())
    except UnicodeDecodeError:
        return False
