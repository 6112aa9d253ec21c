"""Selects the instances that may receive a call: lane first, then route, then health.

Pure. Invariants: an instance that is drained, disabled or has weight 0 is never selected. If the
service has any other instance, the selection is never empty, unless the lane or the route is set to
`fail`, or the lane has a paused member. A time-out never moves a call out of its lane.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import dataclass

from ssgovern.sdk.calls.plans import Destination
from ssgovern.sdk.calls.refusal import CallRefusal, refusal_by
from ssgovern.sdk.calls.selection.balancing import Upstream, ZonedPool
from ssgovern.sdk.client.subscriptions.balancer import lacks_only_health
from ssgovern.sdk.rules.language.matching import compile_labels
from ssgovern.sdk.rules.language.model import LaneRule
from ssgovern.sdk.rules.language.paused import with_paused
from ssgovern.sdk.rules.language.request import RequestFacts


@dataclass(frozen=True, slots=True)
class Selection:
    """The instances for all calls that share a lane, a destination and their rules."""

    pool: ZonedPool | CallRefusal
    ejected: Sequence[Upstream]
    """Ejected instances that would otherwise be in the pool. Calls may be sent to them as probes.
    """
    owner_of: Callable[[RequestFacts], Upstream] | None
    """For balancing by hash: returns the instance that a call would get if none were ejected."""
    fresh_until_s: float


class LaneMap:
    """The instances of one service, grouped by lane."""

    __slots__ = ("_callable", "_labels", "_service", "_shared", "baseline", "members", "strict")

    def __init__(
        self, service: str, upstreams: Iterable[Upstream], lanes: Sequence[LaneRule]
    ) -> None:
        self._service = service
        upstreams = list(upstreams)
        lanes = with_paused(lanes, (upstream.instance for upstream in upstreams))
        self._shared = {lane.name for lane in lanes if lane.draws_share}
        self._callable = [member for member in upstreams if lacks_only_health(member.instance)]
        self._labels = {lane.name: dict(lane.members) for lane in lanes}
        self.strict = {lane.name: lane for lane in lanes if lane.otherwise == "fail"}
        """The lanes whose calls no other instance may receive."""
        self.members: dict[str, list[Upstream]] = {}
        """The instances of each lane.

        If no rule defines a lane, its members are the instances whose `lane` label has its name.
        """
        for upstream in self._callable:
            if name := upstream.labels.get("lane"):
                self.members.setdefault(name, []).append(upstream)
        for lane in lanes:
            accepts = compile_labels(lane.members)
            self.members[lane.name] = [
                member for member in self._callable if accepts(member.labels)
            ]
        in_lanes = {member.id for members in self.members.values() for member in members}
        self.baseline = [
            member
            for member in self._callable
            if member.id not in in_lanes and not member.labels.get("lane")
        ]
        """The instances in no lane."""

    def candidates(
        self, lane: str, destination: Destination, avoided: Container[str]
    ) -> list[Upstream] | CallRefusal:
        """Return the instances to balance over. `avoided` ones are used only as a last resort."""
        strict = self.strict.get(lane)
        scopes = [self.members.get(lane, [])]
        if destination.crosses_lanes:
            scopes = [self._callable]
        elif strict is None:
            scopes += [self.baseline, self._callable]
        healthy = [
            [upstream for upstream in scope if upstream.instance.healthy] for scope in scopes
        ]
        preferred = [
            [upstream for upstream in scope if upstream.id not in avoided] for scope in healthy
        ]
        if not (preferred[0] or strict or destination.crosses_lanes or lane in self._shared):
            # A developer may have stopped only the request's thread, so the heartbeats go on.
            silent = (member for member in healthy[0] if member.has_timed_out)
            preferred[0] = [member for member in silent if member.labels.get("lane") == lane]
        may_fail = strict is not None or destination.refusal is not None
        for scope in preferred if may_fail else (*preferred, *healthy, *scopes):
            if scope:
                routed = [upstream for upstream in scope if destination.accepts(upstream.labels)]
                return routed or destination.refusal or scope
        if strict is not None:
            return refusal_by("lane", self._service, strict, None)
        return destination.refusal or CallRefusal("empty", self._service)

    def stand_ins(
        self, lane: str, destination: Destination, chosen: Iterable[Upstream]
    ) -> list[str]:
        """Return the other lanes whose members were chosen, although no route asks for them."""
        if destination.crosses_lanes or not self.members:
            return []
        strangers = {upstream.id for upstream in chosen} - {
            member.id for member in self.members.get(lane, ())
        }

        def is_asked_for(name: str, member: Upstream) -> bool:
            defining = self._labels.get(name, ("lane",))
            is_named = any(label in defining for label, _ in destination.labels)
            return is_named and destination.accepts(member.labels)

        return [
            name
            for name, members in self.members.items()
            if any(member.id in strangers and not is_asked_for(name, member) for member in members)
        ]
