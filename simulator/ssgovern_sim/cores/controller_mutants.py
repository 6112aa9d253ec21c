"""Planted bugs in the controller; each overrides one of its `SafetyRules`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from ssgovern.core.controller import rows
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.safety import SafetyRules
from ssgovern.core.controller.state import ClusterSettings, ClusterState, NodeRow
from ssgovern.model import NodeId


class _EpochNotRaised(SafetyRules):
    def promoted(self, row: PlacementRow, node: NodeId, min_in_sync: int) -> PlacementRow:
        return replace(rows.promoted(row, node, min_in_sync), epoch=row.epoch)


class _AnyHolderPromoted(SafetyRules):
    def candidates(self, state: ClusterState, row: PlacementRow) -> tuple[NodeId, ...]:
        return tuple(node for node in row.holders if state.is_live(node))


class _NobodyEligible(SafetyRules):
    def candidates(self, state: ClusterState, row: PlacementRow) -> tuple[NodeId, ...]:
        return tuple(node for node in row.in_sync if state.is_live(node))


class _EligibleThoughWritesWentOn(SafetyRules):
    def with_in_sync(
        self, row: PlacementRow, in_sync: Iterable[NodeId], min_in_sync: int
    ) -> PlacementRow:
        now = tuple(in_sync)
        changed = rows.with_in_sync(row, now, min_in_sync)
        # Plant the bug only when the in-sync set is empty. Otherwise the controller itself would
        # reject the faulty row, so the bug would never reach the checks that are meant to find it.
        return changed if now else replace(changed, eligible=row.holders)


class _StaleSessionAccepted(SafetyRules):
    def session_is_current(self, node: NodeRow | None, session: int) -> bool:
        return node is not None and node.live


class _BalanceIgnored(SafetyRules):
    def balances(self, state: ClusterState) -> bool:
        return False


class _DropBeforeCatchUp(SafetyRules):
    def caught_up(self, row: PlacementRow, node: NodeId) -> bool:
        return True


class _ThrottleIgnored(SafetyRules):
    def room(self, state: ClusterState) -> int:
        return 1000


class _FencedTooEarly(SafetyRules):
    def must_fence(self, silence_ms: float, settings: ClusterSettings) -> bool:
        return silence_ms >= settings.fence_after_ms / 2


class _GoneIsNotAwaited(SafetyRules):
    def must_fence_gone(self, silence_ms: float) -> bool:
        return True


MUTANTS: Final[dict[str, type[SafetyRules]]] = {
    "epoch-not-raised": _EpochNotRaised,
    "promotion-of-any-holder": _AnyHolderPromoted,
    "eligible-forgotten": _NobodyEligible,
    "eligible-though-writes-went-on": _EligibleThoughWritesWentOn,
    "stale-session-accepted": _StaleSessionAccepted,
    "balance-ignored": _BalanceIgnored,
    "drop-before-catch-up": _DropBeforeCatchUp,
    "throttle-ignored": _ThrottleIgnored,
    "fenced-too-early": _FencedTooEarly,
    "gone-is-not-awaited": _GoneIsNotAwaited,
}
