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
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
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


@dataclass(slots=True)
class _AtSide:
    """What has lately happened to an instance at one side."""

    gone: _Timed | None = None
    """Set while it lingers, as it was last seen."""
    failed: _Timed | None = None
    """Set if it has just become unhealthy, as it was before."""
    arrived_s: float | None = None
    carried: _Timed | None = None
    """Set if it has arrived with an operator's changes, until this side lists those changes."""


@dataclass(slots=True)
class _InstanceState:
    """Everything that is known of one instance, apart from the lists."""

    nacos: _AtSide = field(default_factory=_AtSide)
    ours: _AtSide = field(default_factory=_AtSide)
    stand_in: _Timed | None = None
    handed: _Timed | None = None
    """Set if its copy was handed over, until it is known where its client is."""
    pending: CarryChanges | HandOver | None = None
    """The write to make before the mirrors' own."""
    old_connection: str = ""
    """The connection that it had to us before it arrived in Nacos, while we still list that."""

    def at(self, side: _Side) -> _AtSide:
        """Return the part for one side."""
        return self.nacos if side.is_nacos else self.ours


@dataclass(slots=True)
class _Side:
    """The last list of one side."""

    is_nacos: bool
    listed: Sequence[PlacedInstance] = ()
    present: dict[ServiceAddress, PlacedInstance] = field(default_factory=dict)
    """The originals in `listed`."""
    listed_at_s: float = -math.inf
    left_at_s: float = -math.inf
    """When instances last seemed to leave this side in a switch."""


_SETTLED = _InstanceState()


class SwitchTracker:
    """Compares successive lists of both sides. All its state is soft."""

    def __init__(self, hold_s: float, keep_s: float, *, writes_nacos: bool = True) -> None:
        self._way_back = WayBack(keep_s)
        self._hold_s = hold_s
        self._writes_nacos = writes_nacos
        self._nacos, self._ours = _Side(is_nacos=True), _Side(is_nacos=False)
        self._states = defaultdict[ServiceAddress, _InstanceState](_InstanceState)
        """Settled instances are left out, so that a quiet cycle has nothing to visit."""
        self._back_at_s = -math.inf

    @property
    def stranded(self) -> Sequence[PlacedInstance]:
        """The instances that a failing switch back has left on neither side."""
        return self._way_back.stranded

    @property
    def remaining_s(self) -> float:
        """How much longer those are kept; 0 while they may simply be on their way."""
        return self._way_back.remaining_s

    def resume_way_back(self, clients: Sequence[PlacedInstance], now_s: float) -> None:
        """Go on keeping the instances that an earlier bridge has found stranded."""
        self._way_back.expect(clients, now_s)

    def updates(self, *, to_nacos: bool) -> dict[ServiceAddress, CarryChanges | HandOver]:
        """Return the writes that one side needs before those of its mirror."""
        pending = ((key, state.pending) for key, state in self._states.items())
        return {
            key: hand_over
            for key, hand_over in pending
            if hand_over and hand_over.is_to_nacos == to_nacos
        }

    def on_updated(self, key: ServiceAddress, update: CarryChanges | HandOver) -> None:
        """Record that a side has answered a write. A newer one for that address stays due."""
        if (state := self._states.get(key)) and state.pending is update:
            state.pending = None

    def is_switching(self, now_s: float) -> bool:
        """Whether instances have just moved, or many have vanished."""
        return now_s - max(self._nacos.left_at_s, self._ours.left_at_s) < _EVIDENCE_S

    def explain(self, key: ServiceAddress, *, is_from_nacos: bool) -> str:
        """Say why an address is in the edited source of one side, or why it is not."""
        side, name = (self._nacos, "Nacos") if is_from_nacos else (self._ours, "ss-govern")
        state = self._states.get(key, _SETTLED)
        at = state.at(side)
        if state.stand_in and (is_from_nacos or key not in side.present):
            return "clients are going back to Nacos, and its client is expected there"
        if state.handed:
            return "its copy in Nacos was handed over to its client's heartbeats"
        if at.carried:
            return f"it has moved to {name}, and keeps an operator's changes"
        if key in side.present:
            return f"{name} lists it so" if at.arrived_s is None else f"it has moved to {name}"
        if at.gone:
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
        new_there = [] if nacos is None else self._read(self._nacos, nacos, now_s)
        is_first = self._ours.listed_at_s == -math.inf
        new_here = [] if ours is None else self._read(self._ours, ours, now_s)
        if is_first:
            new_here = self._arrived_unseen()
        for placed in new_there:
            handed = self._states.get(placed.key, _SETTLED).handed
            # A copy that was handed over as healthy shows up whether or not its client is there.
            if handed is None or not handed.instance.instance.healthy:
                self._on_arrived(placed, self._nacos, self._ours, now_s)
        for placed in new_here:
            self._on_arrived(placed, self._ours, self._nacos, now_s)
        for key, state in self._states.items():
            self._expire(key, state, now_s)
        for side, other in ((self._nacos, self._ours), (self._ours, self._nacos)):
            self._release_lingering(side, other, now_s)
        self._follow_way_back(lost, now_s)
        self._end_hand_overs(now_s)
        self._keep_stranded(lost, now_s)
        for key in [key for key, state in self._states.items() if state == _SETTLED]:
            del self._states[key]
        kept = (state.stand_in for state in self._states.values() if state.stand_in)
        stand_ins = MirrorLists([timed.instance for timed in kept], [])
        return stand_ins if nacos is None else self._lists_of_nacos(), self._lists_of_ours()

    def _read(
        self, side: _Side, listed: Sequence[PlacedInstance], now_s: float
    ) -> list[PlacedInstance]:
        """Store a new list, and return the originals that are new or have become healthy."""
        before, was_known = side.present, side.listed_at_s > -math.inf
        side.listed, side.present, side.listed_at_s = listed, {}, now_s
        for placed in listed:
            if not placed.origin and not is_portless(placed.instance):
                first = side.present.setdefault(placed.key, placed)
                if placed.instance.healthy and not first.instance.healthy:
                    side.present[placed.key] = placed
        for key in before.keys() - side.present.keys():
            self._states[key].at(side).gone = _Timed(before[key], now_s)
        new = []
        for key, placed in side.present.items():
            if (was := before.get(key)) is placed:
                continue
            is_healthy, was_healthy = placed.instance.healthy, was and was.instance.healthy
            if state := self._states.get(key):
                at = state.at(side)
                at.gone, at.failed = None, None if is_healthy else at.failed
            if was and was_healthy and not is_healthy:
                self._states[key].at(side).failed = _Timed(was, now_s)
            elif is_healthy and was_known and not (was_healthy or (was and _is_persistent(placed))):
                new.append(placed)
        return new

    def _at(self, side: _Side) -> Iterator[tuple[ServiceAddress, _AtSide]]:
        return ((key, state.at(side)) for key, state in self._states.items())

    def _arrived_unseen(self) -> list[PlacedInstance]:
        """Find the instances that came while no bridge ran: each is still beside its copy."""
        arrived = []
        for placed in self._ours.listed:
            new = self._ours.present.get(placed.key)
            if new and placed.origin.startswith("nacos/") and placed.key not in self._nacos.present:
                self._states[placed.key].nacos.gone = _Timed(placed, -math.inf)
                arrived.append(new)
        return arrived

    def _on_arrived(self, new: PlacedInstance, side: _Side, other: _Side, now_s: float) -> None:
        key, state = new.key, self._states[new.key]
        here, there = state.at(side), state.at(other)
        before = there.gone or state.stand_in
        state.stand_in = state.handed = state.pending = there.gone = there.arrived_s = None
        if key in other.present:
            before = _Timed(other.present[key], now_s)
            state.old_connection = before.instance.connection
        if before is None or Lifespan.OTHER in (new.lifespan, before.instance.lifespan):
            # A program that has changed its protocol has restarted, so no switch has moved it.
            return
        old = before.instance.instance
        if old.healthy and not _is_persistent(new):
            here.arrived_s = other.left_at_s = now_s
        # After a longer absence, other metadata may be that of a restarted program.
        is_same_process = old.healthy and now_s - before.since_s < _EVIDENCE_S
        metadata = {**new.instance.metadata, **(old.metadata if is_same_process else {})}
        wanted = replace(new.instance, enabled=old.enabled, weight=old.weight, metadata=metadata)
        if wanted != new.instance and (self._writes_nacos or not side.is_nacos):
            changed = replace(new, instance=wanted)
            state.pending = CarryChanges(side.is_nacos, new, changed)
            here.carried = _Timed(changed, now_s)

    def _expire(self, key: ServiceAddress, state: _InstanceState, now_s: float) -> None:
        if (ours := self._ours.present.get(key)) is None or ours.connection != state.old_connection:
            state.old_connection = ""
        for side, at in ((self._nacos, state.nacos), (self._ours, state.ours)):
            # Mass expiry protection can keep our leftover for longer than a hold.
            holds = _HOLDS_MAX if side.is_nacos and state.old_connection else 1
            if at.arrived_s is not None and now_s - at.arrived_s >= holds * self._hold_s:
                at.arrived_s = None
            if at.failed and at.failed.since_s <= now_s - _EVIDENCE_S:
                at.failed = None
            if at.carried and (key not in side.present or now_s - at.carried.since_s >= _LAG_S):
                at.carried = None
            elif at.carried and state.pending:
                at.carried = at.carried._replace(since_s=now_s)
        if state.stand_in and now_s >= self._held_until_s(self._ours, state.stand_in):
            state.stand_in = None
        if isinstance(state.pending, CarryChanges):
            is_wanted = key in (self._nacos if state.pending.is_to_nacos else self._ours).present
        else:
            is_wanted = state.handed is not None
        state.pending = state.pending if is_wanted else None

    def _release_lingering(self, side: _Side, other: _Side, now_s: float) -> None:
        lost = []
        for key, at in self._at(side):
            # A leftover from before the last switch does not show that its client has returned.
            is_leftover = side.is_nacos and self._states[key].old_connection
            if key in other.present and not is_leftover:
                at.gone = None
            elif at.gone and now_s - at.gone.since_s < LINGER_S:
                lost.append(at.gone.instance)
        present = count_processes(side.present.values()) if lost else 0
        if _is_several(lost) and count_processes(lost) >= _SWITCH_SHARE * present:
            side.left_at_s = now_s
        for _, at in self._at(side):
            if at.gone and now_s >= self._end_s(side, at.gone):
                at.gone = None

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
        before = {key: at.failed.instance for key, at in self._at(ours) if at.failed}
        failed = [placed for placed in before.values() if placed.lifespan is Lifespan.HEARTBEATS]
        arrivals = ((key, at.arrived_s) for key, at in self._at(nacos) if at.arrived_s is not None)
        moved = {key[1:] for key, at_s in arrivals if now_s - at_s < _EVIDENCE_S}
        if (moved or failed or lost) and now_s - self._back_at_s > _EVIDENCE_S:
            clients = [
                before.get(key, placed)
                for key, placed in ours.present.items()
                if placed.lifespan in (Lifespan.CONNECTION, Lifespan.HEARTBEATS)
            ]
            beating = [placed for placed in clients if placed.lifespan is Lifespan.HEARTBEATS]
            cut = [placed for placed in clients if placed.connection in lost]
            enough = min(_SWITCH_MOVES, _SWITCH_SHARE * count_processes(clients))
            # A Nacos that fails shows no arrivals, so only our nodes can reveal that switch.
            is_cut = len(cut) >= _SWITCH_SHARE * len(clients) and _is_several(cut)
            if is_cut or (moved and len(moved) >= enough):
                self._expect_in_nacos(clients, now_s)
            elif count_processes(failed) > max(1, count_processes(beating) / 2):
                self._expect_in_nacos(beating, now_s)
        for placed in failed:
            if placed.key in ours.present:
                # It has probably crashed. If it has moved, its next heartbeat makes it healthy.
                self._hand_over([ours.present[placed.key]], now_s)

    def _end_hand_overs(self, now_s: float) -> None:
        ours, nacos = self._ours, self._nacos
        handed = [(key, state, state.handed) for key, state in self._states.items() if state.handed]
        marked = {placed.key for placed in nacos.listed if placed.origin} if handed else set()
        for key, state, (original, since_s) in handed:
            is_unlisted = key in marked and now_s - since_s < _HOLDS_MAX * self._hold_s
            here, there = ours.present.get(key), nacos.present.get(key)
            is_missed = there is not None and not there.instance.healthy
            is_overdue = now_s - since_s > original.silence_s + _LAG_S
            if here is not None and here.instance.healthy and (is_missed or is_overdue):
                # The client has stayed with us, so a copy takes the place again.
                state.ours.arrived_s = now_s
            elif is_unlisted or now_s - since_s <= original.silence_s + _SWEEP_S:
                continue
            state.handed = state.stand_in = None

    def _keep_stranded(self, lost: Collection[str], now_s: float) -> None:
        def is_here(key: ServiceAddress) -> bool:
            ours = self._ours.present.get(key)
            return ours is not None and ours.instance.healthy and ours.connection not in lost

        def is_there(key: ServiceAddress) -> bool:
            theirs = self._nacos.present.get(key)
            is_fresh = now_s - self._nacos.listed_at_s < _EVIDENCE_S
            is_handed = self._states.get(key, _SETTLED).handed is not None
            return is_fresh and theirs is not None and theirs.instance.healthy and not is_handed

        listed = chain(self._ours.present, self._nacos.present)
        for placed in self._way_back.find_stranded(is_here, is_there, now_s, listed):
            self._states[placed.key].stand_in = _Timed(placed, now_s)

    def _expect_in_nacos(self, clients: Sequence[PlacedInstance], now_s: float) -> None:
        self._way_back.expect([placed for placed in clients if placed.instance.healthy], now_s)
        self._back_at_s = now_s
        expected = [
            placed
            for placed in clients
            if placed.instance.healthy and placed.key not in self._nacos.present
        ]
        for placed in expected:
            self._states[placed.key].stand_in = _Timed(placed, now_s)
        self._hand_over(
            [placed for placed in expected if placed.lifespan is Lifespan.HEARTBEATS], now_s
        )

    def _hand_over(self, originals: Iterable[PlacedInstance], now_s: float) -> None:
        for original in originals if self._writes_nacos else ():
            state = self._states[original.key]
            if state.handed is None and original.key not in self._nacos.present:
                state.handed, state.pending = _Timed(original, now_s), HandOver(original)

    def _lists_of_nacos(self) -> MirrorLists:
        nacos, ours = self._nacos, self._ours
        source = {key: at.gone.instance for key, at in self._at(nacos) if at.gone} | nacos.present
        for key, state in self._states.items():
            if kept := state.stand_in or state.nacos.carried:
                source[key] = kept.instance
            elif state.handed:
                source.pop(key, None)
        arrived = {key for key, at in self._at(ours) if at.arrived_s is not None}
        # A copy replaces a registration by heartbeats, and stands beside one by a connection.
        leftovers = {
            key
            for key in nacos.present.keys() & ours.present.keys()
            if ours.present[key].instance.healthy
            and not _is_persistent(nacos.present[key])
            and (
                not nacos.present[key].instance.healthy
                or (key in arrived and ours.present[key].lifespan is Lifespan.HEARTBEATS)
            )
        }
        hidden = (
            leftovers - {placed.key for placed in nacos.listed if placed.origin}
            if leftovers
            else set()
        )
        handed = {key for key, state in self._states.items() if state.handed}
        return MirrorLists(list(source.values()), _without(nacos.listed, hidden, handed))

    def _lists_of_ours(self) -> MirrorLists:
        ours = self._ours
        # A copy in Nacos would swallow the heartbeats of the other stranded clients.
        source = {
            placed.key: placed for placed in self.stranded if placed.lifespan is Lifespan.CONNECTION
        }
        source |= {key: at.gone.instance for key, at in self._at(ours) if at.gone} | ours.present
        leftovers = set()
        for key, state in self._states.items():
            if state.handed:
                source.pop(key, None)
            elif state.ours.carried:
                source[key] = state.ours.carried.instance
            if state.stand_in or state.nacos.arrived_s is not None:
                leftovers.add(key)
        return MirrorLists(list(source.values()), _without(ours.listed, leftovers, set()))


def _without(
    listed: Sequence[PlacedInstance],
    originals: set[ServiceAddress],
    everything: set[ServiceAddress],
) -> list[PlacedInstance]:
    """Leave out the originals at some addresses, and all instances at others."""
    if not originals and not everything:
        return list(listed)
    kept = (placed for placed in listed if placed.origin or placed.key not in originals)
    return [placed for placed in kept if placed.key not in everything]


def _is_several(instances: Sequence[PlacedInstance]) -> bool:
    return count_processes(instances) > 1 and len({instance.service for instance in instances}) > 1


def _is_persistent(placed: PlacedInstance) -> bool:
    return placed.lifespan is Lifespan.PERSISTENT
