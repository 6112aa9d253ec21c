"""Follows instances that move between Nacos and ss-govern without a restart. Pure.

When a balancer switches, every instance vanishes at one side, and registers at the other some
seconds later. A plain mirror would remove its copy in between. This module therefore edits the
lists that the two mirrors see:

- An instance that vanishes *lingers* in its list for a moment, and for `hold_s` during a switch.
- An instance that has arrived at one side hides its leftover registration at the other, so that a
  copy is in place before the leftover ends.
- When clients go back to Nacos, ours *stand in* for their registrations there, because a node
  keeps a lost connection's instances for less time than it takes to see them in Nacos. If many
  do not arrive, they stand in for up to `keep_s`; see `way_back.py`.

A client of Nacos 1 sends heartbeats, and Nacos accepts them for a copy at its address. Such a
client never registers again when it goes back, so its copy is *handed over*: it loses its marks,
and stays for as long as the client's heartbeats keep it.

A busy Nacos can list a change a minute late, so an edit ends when a list shows its effect, or when
no client has moved for a whole hold.

Invariants: only originals are sources, so copies never loop. Every other edit ends within four
holds.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.copies import ServiceAddress, is_portless
from ssgovern.bridges.migrate.nacos.values import Lifespan, PlacedInstance
from ssgovern.bridges.migrate.nacos.way_back import WayBack, count_processes

LINGER_S = 3.0
"""Within this time after a cut, the first clients of a switch have registered again."""
_EVIDENCE_S = 10.0
"""How long a move or a loss counts as a sign of a switch."""
_SWITCH_SHARE = 0.1
"""The share of a side's addresses that must leave at once to count as a switch."""
_SWITCH_MOVES = 3
"""So many processes that are back in Nacos count as a switch too. Waiting for more could take
longer than a node waits for a heartbeat.
"""
_HOLDS_MAX = 4
_LAG_S = 3.0
"""How long an idle Nacos may take to list a write."""
_SWEEP_S = 6.0
"""Nacos looks for missing heartbeats every 5 s."""


class CarryChanges(NamedTuple):
    """Repeat an operator's changes on an instance that has moved, and registered without them."""

    is_to_nacos: bool
    arrived: PlacedInstance
    wanted: PlacedInstance

    def __str__(self) -> str:
        old, new = self.arrived.instance, self.wanted.instance
        changes = [f"metadata {key}" for key, _ in new.metadata.items() - old.metadata.items()]
        if new.weight != old.weight:
            changes.append(f"weight {new.weight:g}")
        if new.enabled != old.enabled:
            changes.append("enabled" if new.enabled else "out of service")
        return f"as before its move: {', '.join(sorted(changes))}"


class HandOver(NamedTuple):
    """Turn the copy in Nacos into a plain registration, which only its client keeps alive."""

    original: PlacedInstance
    is_to_nacos: bool = True

    def __str__(self) -> str:
        return "no longer a copy; it stays if its client sends heartbeats there"


class MirrorLists(NamedTuple):
    """One side's list, as the source of one mirror and as the target of the other."""

    source: list[PlacedInstance]
    target: list[PlacedInstance]


class _Timed(NamedTuple):
    instance: PlacedInstance
    since_s: float


class _Side:
    """What is known of one side's originals."""

    def __init__(self) -> None:
        self.listed: Sequence[PlacedInstance] = ()
        self.present: dict[ServiceAddress, PlacedInstance] = {}
        self.listed_at_s = -math.inf
        self.gone: dict[ServiceAddress, _Timed] = {}
        """The instances that linger, as they were last seen."""
        self.failed: dict[ServiceAddress, _Timed] = {}
        """The instances that have just become unhealthy, as they were before."""
        self.arrived: dict[ServiceAddress, float] = {}
        """The instances that have moved here, each with the time of its arrival."""
        self.carried: dict[ServiceAddress, _Timed] = {}
        """The arrivals with an operator's changes, until this side lists those changes."""
        self.left_at_s = -math.inf
        """When instances last seemed to leave this side in a switch."""

    def on_listed(self, listed: Sequence[PlacedInstance], now_s: float) -> list[PlacedInstance]:
        """Take a new list, and return the originals that are new or have become healthy."""
        before, was_known = self.present, self.listed_at_s > -math.inf
        self.listed, self.present, self.listed_at_s = listed, {}, now_s
        for each in listed:
            if not each.origin and not is_portless(each.instance):
                first = self.present.setdefault(each.key, each)
                if each.instance.healthy and not first.instance.healthy:
                    self.present[each.key] = each
        for key in before.keys() - self.present.keys():
            self.gone[key] = _Timed(before[key], now_s)
        new = []
        for key, each in self.present.items():
            if (was := before.get(key)) is each:
                continue
            self.gone.pop(key, None)
            was_healthy = was is not None and was.instance.healthy
            if each.instance.healthy:
                self.failed.pop(key, None)
                if was_known and not was_healthy and (was is None or not _is_persistent(each)):
                    new.append(each)
            elif was is not None and was_healthy:
                self.failed[key] = _Timed(was, now_s)
        return new


class SwitchTracker:
    """Compares successive lists of both sides. All its state is soft."""

    def __init__(self, hold_s: float, keep_s: float, *, writes_nacos: bool = True) -> None:
        self.way_back = WayBack(keep_s)
        self._hold_s = hold_s
        self._writes_nacos = writes_nacos
        self._nacos, self._ours = _Side(), _Side()
        self._stand_ins: dict[ServiceAddress, _Timed] = {}
        self._handed: dict[ServiceAddress, _Timed] = {}
        """The copies that were handed over, until it is known where their clients are."""
        self._back_at_s = -math.inf
        self.pending: dict[ServiceAddress, CarryChanges | HandOver] = {}
        """The writes to make before the mirrors' own. The caller removes those that it has made."""

    def is_switching(self, now_s: float) -> bool:
        """Whether instances have just moved, or many have vanished."""
        return now_s - max(self._nacos.left_at_s, self._ours.left_at_s) < _EVIDENCE_S

    def explain(self, key: ServiceAddress, *, is_from_nacos: bool) -> str:
        """Say why an address is in the edited source of one side, or why it is not."""
        side, name = (self._nacos, "Nacos") if is_from_nacos else (self._ours, "ss-govern")
        if key in self._stand_ins and (is_from_nacos or key not in side.present):
            return "clients are going back to Nacos, and its client is expected there"
        if key in self._handed:
            return "its copy in Nacos was handed over to its client's heartbeats"
        if key in side.carried:
            return f"it has moved to {name}, and keeps an operator's changes"
        if key in side.present:
            return f"it has moved to {name}" if key in side.arrived else f"{name} lists it so"
        if key in side.gone:
            return f"it has just vanished from {name}, and may be moving"
        return f"{name} no longer lists it, and it has not returned or moved in time"

    def on_listed(
        self,
        nacos: Sequence[PlacedInstance] | None,
        ours: Sequence[PlacedInstance] | None,
        now_s: float,
        lost: Collection[str] = (),
    ) -> tuple[MirrorLists, MirrorLists]:
        """Return the edited lists of Nacos and of ss-govern. None is a side that was not read.

        `lost` are the connections that a balancer seems to have cut. Without a list of Nacos, its
        source has only the stand-ins.
        """
        new_there = [] if nacos is None else self._nacos.on_listed(nacos, now_s)
        is_first = self._ours.listed_at_s == -math.inf
        new_here = [] if ours is None else self._ours.on_listed(ours, now_s)
        if is_first:
            new_here = self._arrived_unseen()
        for each in new_there:
            handed = self._handed.get(each.key)
            # A copy that was handed over as healthy shows up whether or not its client is there.
            if handed is None or not handed.instance.instance.healthy:
                self._on_arrived(each, self._nacos, self._ours, now_s)
        for each in new_here:
            self._on_arrived(each, self._ours, self._nacos, now_s)
        self._expire(now_s)
        for side, other in ((self._nacos, self._ours), (self._ours, self._nacos)):
            self._release_lingering(side, other, now_s)
        self._follow_way_back(lost, now_s)
        self._keep_stranded(lost, now_s)
        stand_ins = MirrorLists([each.instance for each in self._stand_ins.values()], [])
        return stand_ins if nacos is None else self._lists_of_nacos(), self._lists_of_ours()

    def _arrived_unseen(self) -> list[PlacedInstance]:
        """Find the instances that came while no bridge ran: each is still beside its copy."""
        arrived = []
        for each in self._ours.listed:
            new = self._ours.present.get(each.key)
            if new and each.origin.startswith("nacos/") and each.key not in self._nacos.present:
                self._nacos.gone[each.key] = _Timed(each, -math.inf)
                arrived.append(new)
        return arrived

    def _on_arrived(self, new: PlacedInstance, side: _Side, other: _Side, now_s: float) -> None:
        key = new.key
        for each in (self._handed, self.pending, other.arrived):
            each.pop(key, None)
        before = other.gone.pop(key, self._stand_ins.pop(key, None))
        if key in other.present:
            before = _Timed(other.present[key], now_s)
        if before is None or Lifespan.OTHER in (new.lifespan, before.instance.lifespan):
            # A program that has changed its protocol has restarted, so no switch has moved it.
            return
        old = before.instance.instance
        if old.healthy and not _is_persistent(new):
            side.arrived[key], other.left_at_s = now_s, now_s
        # After a longer absence, other metadata may be that of a restarted program.
        is_same_process = old.healthy and now_s - before.since_s < _EVIDENCE_S
        metadata = {**new.instance.metadata, **(old.metadata if is_same_process else {})}
        wanted = replace(new.instance, enabled=old.enabled, weight=old.weight, metadata=metadata)
        is_to_nacos = side is self._nacos
        if wanted != new.instance and (self._writes_nacos or not is_to_nacos):
            changed = replace(new, instance=wanted)
            self.pending[key] = CarryChanges(is_to_nacos, new, changed)
            side.carried[key] = _Timed(changed, now_s)

    def _expire(self, now_s: float) -> None:
        for side in (self._nacos, self._ours):
            side.arrived = {k: at for k, at in side.arrived.items() if now_s - at < self._hold_s}
            side.failed = _younger(side.failed, now_s - _EVIDENCE_S)
            side.carried = {
                key: _Timed(each, now_s if key in self.pending else since_s)
                for key, (each, since_s) in side.carried.items()
                if key in side.present and now_s - since_s < _LAG_S
            }
        self._stand_ins = {
            key: it
            for key, it in self._stand_ins.items()
            if now_s < self._held_until_s(self._ours, it)
        }
        for key, write in list(self.pending.items()):
            if isinstance(write, HandOver):
                is_wanted = key in self._handed
            else:
                is_wanted = key in (self._nacos if write.is_to_nacos else self._ours).present
            if not is_wanted:
                del self.pending[key]

    def _release_lingering(self, side: _Side, other: _Side, now_s: float) -> None:
        for key in side.gone.keys() & other.present.keys():
            del side.gone[key]
        lost = [each for each, since_s in side.gone.values() if now_s - since_s < LINGER_S]
        present = count_processes(side.present.values()) if lost else 0
        if _is_several(lost) and count_processes(lost) >= _SWITCH_SHARE * present:
            side.left_at_s = now_s
        side.gone = {key: it for key, it in side.gone.items() if now_s < self._end_s(side, it)}

    def _end_s(self, side: _Side, gone: _Timed) -> float:
        is_in_switch = gone.since_s < side.left_at_s + _EVIDENCE_S
        if not is_in_switch or gone.instance.lifespan is Lifespan.OTHER:
            return gone.since_s + LINGER_S
        return self._held_until_s(side, gone)

    def _held_until_s(self, side: _Side, gone: _Timed) -> float:
        # An overloaded server admits the clients slowly, so each arrival starts the hold again.
        latest_s = max(gone.since_s, side.left_at_s)
        return min(latest_s + self._hold_s, gone.since_s + _HOLDS_MAX * self._hold_s)

    def _follow_way_back(self, lost: Collection[str], now_s: float) -> None:
        ours, nacos = self._ours, self._nacos
        failed = [it for it, _ in ours.failed.values() if it.lifespan is Lifespan.HEARTBEATS]
        moved = {key[1:] for key, at in nacos.arrived.items() if now_s - at < _EVIDENCE_S}
        if (moved or failed or lost) and now_s - self._back_at_s > _EVIDENCE_S:
            clients = [
                ours.failed[key].instance if key in ours.failed else each
                for key, each in ours.present.items()
                if each.lifespan in (Lifespan.CONNECTION, Lifespan.HEARTBEATS)
            ]
            beating = [each for each in clients if each.lifespan is Lifespan.HEARTBEATS]
            cut = [each for each in clients if each.connection in lost]
            enough = min(_SWITCH_MOVES, _SWITCH_SHARE * count_processes(clients))
            # A Nacos that fails shows no arrivals, so only our nodes can reveal that switch.
            is_cut = len(cut) >= _SWITCH_SHARE * len(clients) and _is_several(cut)
            if is_cut or (moved and len(moved) >= enough):
                self._expect_in_nacos(clients, now_s)
            elif count_processes(failed) > max(1, count_processes(beating) / 2):
                self._expect_in_nacos(beating, now_s)
        for each in failed:
            if each.key in ours.present:
                # It has probably crashed. If it has moved, its next heartbeat makes it healthy.
                self._hand_over([ours.present[each.key]], now_s)
        marked = {each.key for each in nacos.listed if each.origin} if self._handed else set()
        for key, (original, since_s) in list(self._handed.items()):
            is_unlisted = key in marked and now_s - since_s < _HOLDS_MAX * self._hold_s
            here, there = ours.present.get(key), nacos.present.get(key)
            is_missed = there is not None and not there.instance.healthy
            is_overdue = now_s - since_s > original.silence_s + _LAG_S
            if here is not None and here.instance.healthy and (is_missed or is_overdue):
                # The client has stayed with us, so a copy takes the place again.
                ours.arrived[key] = now_s
            elif is_unlisted or now_s - since_s <= original.silence_s + _SWEEP_S:
                continue
            del self._handed[key]
            self._stand_ins.pop(key, None)

    def _keep_stranded(self, lost: Collection[str], now_s: float) -> None:
        def is_here(key: ServiceAddress) -> bool:
            it = self._ours.present.get(key)
            return it is not None and it.instance.healthy and it.connection not in lost

        def is_there(key: ServiceAddress) -> bool:
            it = self._nacos.present.get(key)
            is_fresh = now_s - self._nacos.listed_at_s < _EVIDENCE_S
            return is_fresh and it is not None and it.instance.healthy and key not in self._handed

        for each in self.way_back.find_stranded(is_here, is_there, now_s):
            self._stand_ins[each.key] = _Timed(each, now_s)

    def _expect_in_nacos(self, clients: Sequence[PlacedInstance], now_s: float) -> None:
        self.way_back.expect([each for each in clients if each.instance.healthy], now_s)
        self._back_at_s = now_s
        expected = [
            it for it in clients if it.instance.healthy and it.key not in self._nacos.present
        ]
        self._stand_ins |= {each.key: _Timed(each, now_s) for each in expected}
        self._hand_over([it for it in expected if it.lifespan is Lifespan.HEARTBEATS], now_s)

    def _hand_over(self, originals: Iterable[PlacedInstance], now_s: float) -> None:
        for each in originals if self._writes_nacos else ():
            if each.key not in self._handed and each.key not in self._nacos.present:
                self._handed[each.key] = _Timed(each, now_s)
                self.pending[each.key] = HandOver(each)

    def _lists_of_nacos(self) -> MirrorLists:
        nacos, ours = self._nacos, self._ours
        source = {key: it.instance for key, it in nacos.gone.items()} | nacos.present
        for key in self._handed:
            source.pop(key, None)
        for each in (nacos.carried, self._stand_ins):
            source |= {key: it.instance for key, it in each.items()}
        # A copy replaces a registration by heartbeats, and stands beside one by a connection.
        leftovers = {
            key
            for key in nacos.present.keys() & ours.present.keys()
            if ours.present[key].instance.healthy
            and not _is_persistent(nacos.present[key])
            and (
                not nacos.present[key].instance.healthy
                or (key in ours.arrived and ours.present[key].lifespan is Lifespan.HEARTBEATS)
            )
        }
        hidden = leftovers - {it.key for it in nacos.listed if it.origin} if leftovers else set()
        return MirrorLists(list(source.values()), _without(nacos.listed, hidden, self._handed))

    def _lists_of_ours(self) -> MirrorLists:
        ours = self._ours
        # A copy in Nacos would swallow the heartbeats of the other stranded clients.
        source = {it.key: it for it in self.way_back.stranded if it.lifespan is Lifespan.CONNECTION}
        source |= {key: it.instance for key, it in ours.gone.items()} | ours.present
        source |= {key: it.instance for key, it in ours.carried.items()}
        for key in self._handed:
            source.pop(key, None)
        leftovers = self._nacos.arrived.keys() | self._stand_ins.keys()
        return MirrorLists(list(source.values()), _without(ours.listed, leftovers, {}))


def _without(
    listed: Sequence[PlacedInstance],
    originals: set[ServiceAddress],
    everything: dict[ServiceAddress, _Timed],
) -> list[PlacedInstance]:
    """Leave out the originals at some addresses, and all instances at others."""
    if not originals and not everything:
        return list(listed)
    kept = (each for each in listed if each.origin or each.key not in originals)
    return [each for each in kept if each.key not in everything]


def _is_several(instances: Sequence[PlacedInstance]) -> bool:
    return count_processes(instances) > 1 and len({each.service for each in instances}) > 1


def _is_persistent(each: PlacedInstance) -> bool:
    return each.lifespan is Lifespan.PERSISTENT


def _younger(timed: dict[ServiceAddress, _Timed], limit_s: float) -> dict[ServiceAddress, _Timed]:
    return {key: each for key, each in timed.items() if each.since_s > limit_s}
