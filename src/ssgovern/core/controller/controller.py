"""The controller: turns requests, heartbeats and timeouts into metadata records.

Pure: time is an argument. `decide` and `decide_pass` leave `ClusterState` unchanged. Their records
are appended to the metadata log, and every candidate, including this one, replays them once
committed. Each decision must be replayed before the next is made.

Candidates that are not the controller hold only the `ClusterState`. The elected candidate creates a
`Controller` after replaying every entry committed before its term. Consensus and shard contents are
handled elsewhere.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.moves import add_first_placement, add_moves, add_progress
from ssgovern.core.controller.nodes import (
    NodeRegistration,
    fence_silent_nodes,
    mark_lost_nodes,
    node_of,
    remove_emptied_nodes,
    remove_exited_replicas,
)
from ssgovern.core.controller.requests import BatchDecision, Request, dispatch
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.safety import (
    Decision,
    Draft,
    SafetyRules,
    add_promotions,
    describe_unavailable,
    unavailable,
)
from ssgovern.core.controller.settings import check_settings, enable_supported_features
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import (
    FORMAT_VERSION_MAX,
    AccessChanged,
    ClusterSettings,
    ClusterState,
    Founded,
    NodeRegistered,
    NodesFenced,
    Record,
)
from ssgovern.errors import FencedError, SsGovernError
from ssgovern.model import LogPosition, NodeId, ShardId, ShardMap

_GATHER_MS = 1_000
"""How long the first shard placement is delayed after a node on a shared machine registers.

The machine's other nodes usually register in that time, so no shards need to move to them later.
"""


def decide_founding(
    state: ClusterState,
    cluster_id: bytes,
    settings: ClusterSettings,
    inherited: tuple[NodeRegistration, ShardMap] | None = None,
    access: AccessState = EMPTY_ACCESS,
) -> Decision:
    """Return the first records of a new cluster's log.

    `Founded` and the records after it must be written in one log entry. The records before it may
    be spread over several entries.

    `inherited` is an existing single node with its shard map. That node keeps its data and epochs,
    and becomes primary again when it registers. `access` holds the first users, tokens and roles,
    unless that node has its own.
    """
    assert not state.cluster_id, "a cluster is founded once"
    check_settings(settings)
    summary = f"founded cluster {cluster_id.hex()}"
    draft = Draft(state)
    if inherited is not None:
        # A standalone node's data is already in the newest format, and may use any of the node's
        # capabilities. So the cluster that inherits the data must enable that format and those
        # capabilities from the start.
        settings = replace(
            settings, format_version=FORMAT_VERSION_MAX, capabilities=inherited[0].capabilities
        )
    source = "access.founding_file"
    if inherited is not None and (inherited[0].access or not access):
        access, source = inherited[0].access, f"node {inherited[0].node}"
    # Import the users, tokens and roles before `Founded`, so that the cluster never runs without
    # them.
    why = clause = f"imported the users, tokens and roles of {source}"
    for change in access.in_parts():
        draft.add(Record(why, AccessChanged(change)), clause)
        clause = ""
    draft.add(Record(summary, Founded(cluster_id, settings)))
    if inherited is not None:
        first, old_map = inherited
        assert len(old_map.shards) == len(state.rows), "the number of shards never changes"
        taken = tuple(
            (
                ShardId(shard),
                PlacementRow(old.epoch, 1, holders=(first.node,), eligible=(first.node,)),
            )
            for shard, old in enumerate(old_map.shards)
        )
        node = replace(node_of(first, session=0), live=False)
        draft.add(Record(f"imported the shards of node {node.id}", NodeRegistered(node), taken))
    return draft.decision()


class Controller:
    """The active controller. One instance exists per term of leadership."""

    def __init__(
        self,
        state: ClusterState,
        now_ms: float,
        rules: SafetyRules | None = None,
        first_epoch: int = 1,
    ) -> None:
        """Take over as controller from the replayed `state`.

        `first_epoch` is the initial epoch of newly placed shards (see `rows.first_epoch`).
        """
        assert state.cluster_id, "the metadata log must be replayed first"
        self.state = state
        self.rules = SafetyRules() if rules is None else rules
        # Heartbeat timers start now, so the time spent on the election cannot fence a node.
        self.soft = SoftState(state, now_ms)
        self._first_epoch = first_epoch
        self._planned_for: tuple[int, int] | None = None
        self._place_at_ms = 0.0
        self._last_alarm = ""

    def __repr__(self) -> str:
        return f"<Controller {self.state!r} unavailable={len(unavailable(self.state))}>"

    def notice(self, record: Record, now_ms: float) -> None:
        """Update the controller's unlogged state, such as heartbeat timers, for a committed record.

        The record must already have been replayed into `state`.
        """
        change = record.change
        if isinstance(change, NodeRegistered):
            self.soft.note_session(change.node.id, change.node.session, now_ms)
            if change.node.machine:
                self._place_at_ms = now_ms + _GATHER_MS
        elif isinstance(change, NodesFenced):
            for node in change.nodes:
                self.soft.note_fenced(node, now_ms)
        self.soft.prune(self.state)

    # --- events ----------------------------------------------------------------------------

    def record_heartbeat(
        self,
        node: NodeId,
        session: int,
        now_ms: float,
        positions: Mapping[ShardId, LogPosition] | None = None,
    ) -> None:
        """Record a node's heartbeat.

        `positions` says where the node's shard logs end, for the logs that have changed since its
        previous heartbeat.

        Raises FencedError if the session was fenced: the node must register again.
        """
        if not self.rules.session_is_current(self.state.nodes.get(node), session):
            raise FencedError(f"session {session} of node {node} is fenced", node=node)
        self.soft.record_heartbeat(node, now_ms, positions)

    def note_gone(self, node: NodeId, *, gone: bool) -> None:
        """Record whether a node's process is known to have exited, not just gone silent."""
        self.soft.note_gone(node, gone=gone)

    def note_full(self, node: NodeId, *, full: bool) -> None:
        """Record whether a node's disk is full. Such a node cannot start an epoch as primary."""
        self.soft.note_full(node, full=full)

    def note_known(self, node: NodeId, newest: int, capabilities: Sequence[str] = ()) -> None:
        """Record the newest format and the capabilities that a node supports."""
        self.soft.note_known(node, newest, capabilities)

    def suspend(self, ms: float) -> None:
        """Extend heartbeat deadlines after the local event loop stalled for `ms`."""
        self.soft.suspend(ms)

    def decide(self, requests: Sequence[Request], now_ms: float) -> BatchDecision:
        """Decide a batch of requests, whose records must be appended as one entry.

        Each request sees the result of the earlier ones, so concurrent requests share one round
        of consensus. An error is returned as that request's outcome and does not affect the rest.
        """
        draft = self.state.copy()
        records: list[Record] = []
        outcomes: list[Decision | SsGovernError] = []
        for request in requests:
            try:
                decision = dispatch(draft, self.soft, self.rules, request, now_ms)
            except SsGovernError as error:
                outcomes.append(error)
                continue
            if isinstance(request, NodeRegistration) and not decision.records:
                # This registration is a retry. The node missed the response, so it has no session
                # to send heartbeats with. Count the retry as a heartbeat.
                self.soft.record_heartbeat(request.node, now_ms)
            for record in decision.records:
                draft.replay(record)
            records.extend(decision.records)
            outcomes.append(decision)
        return BatchDecision(tuple(records), tuple(outcomes))

    # --- periodic pass ---------------------------------------------------------------------

    def decide_pass(self, now_ms: float, *, may_fence: bool = True) -> Decision:
        """Decide the fencing, promotions and moves that are due.

        Call this method again once the decision's records have been replayed. `Decision.sentence`
        is empty if there is nothing to log. The call is cheap if nothing has changed.

        Pass `may_fence=False` while this node's own network may be the cause of others' silence.
        """
        draft = Draft(self.state)
        # Mark nodes as lost before fencing any. A node is lost once it has been fenced for long
        # enough, and that timer starts when its fencing record is replayed. For a node fenced in
        # this pass, the timer has not been restarted yet. In the opposite order, such a node could
        # therefore be marked as lost immediately.
        mark_lost_nodes(draft, self.soft, now_ms)
        if may_fence:
            fence_silent_nodes(draft, self.soft, self.rules, now_ms)
        remove_exited_replicas(draft, self.soft, self.rules)
        add_promotions(draft, self.soft, self.rules)
        enable_supported_features(draft, self.soft)
        # If a move may time out or a backoff has expired, plan again even though the state is
        # unchanged.
        timed = any(row.in_flight or row.eligible for row in self.state.rows)
        timed = self.soft.attempts.end_pauses(now_ms) or timed or not self.state.map_version
        key = self.state.map_version, self.state.nodes_version
        if draft.records or timed or key != self._planned_for:
            if now_ms >= self._place_at_ms:
                add_first_placement(draft, self._first_epoch)
            add_progress(draft, self.soft, self.rules, now_ms)
            add_moves(draft, self.soft, self.rules, now_ms)
            remove_emptied_nodes(draft)
        # A pass skips planning if the state is the one that it last planned for. Do not remember
        # this state if the pass produced records: appending them to the log may fail, and the next
        # pass must then plan again.
        self._planned_for = None if draft.records else key
        return self._with_alarm(draft.decision(), draft.state)

    def _with_alarm(self, decision: Decision, after: ClusterState) -> Decision:
        """Add an alert to the decision's summary when the set of unavailable shards changes."""
        alarm = describe_unavailable(after)
        if alarm == self._last_alarm:
            return decision
        self._last_alarm = alarm
        alarm = f"{alarm[0].upper()}{alarm[1:]}." if alarm else "All shards have a primary again."
        return decision._replace(sentence=f"{decision.sentence} {alarm}".strip())
