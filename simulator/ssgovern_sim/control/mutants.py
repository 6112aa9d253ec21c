"""Planted bugs in the control-path drivers, each a harmless-looking mistake.

The random walk finds the first bug quickly. The other bugs show only after rare coincidences, so
they are found by scripted scenarios (`tests/sim/test_control_path.py`).
"""

from __future__ import annotations

from typing import Final

from ssgovern import limits
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.controller_driver import ControllerDriver
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern_sim.control.nodes import ControlNode


class _GrantsUnconfirmed(ControllerDriver):
    def _may_grant(self, node: NodeId, now_ms: float) -> bool:
        return node not in self._ending


class _GrantsWhileFencing(ControllerDriver):
    def _may_grant(self, node: NodeId, now_ms: float) -> bool:
        return now_ms - self._log.confirmed_at * 1000.0 <= limits.CONTROLLER_CONFIRMED_MS


class _StallIsSilence(ControllerDriver):
    def _note_running(self) -> float:
        return self._now_ms()


class _GapIgnored(MemberDriver):
    def _note_index(self, index: int, *, patience: bool) -> None:
        pass


class GrantsUnconfirmed(ControlNode):
    controller_type = _GrantsUnconfirmed


class GrantsWhileFencing(ControlNode):
    controller_type = _GrantsWhileFencing


class GapIgnored(ControlNode):
    member_type = _GapIgnored


class StallIsSilence(ControlNode):
    controller_type = _StallIsSilence


MUTANTS: Final[dict[str, type[ControlNode]]] = {
    "grants-unconfirmed": GrantsUnconfirmed,
    "grants-while-fencing": GrantsWhileFencing,
    "gap-ignored": GapIgnored,
    "stall-is-silence": StallIsSilence,
}
