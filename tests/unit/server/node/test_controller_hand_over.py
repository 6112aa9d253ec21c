"""A stopping controller first transfers leadership to another candidate."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import replace

import pytest
from hosting import member
from support.nodes import run_world

from ssgovern.core.controller.codec import encode_entry
from ssgovern.core.controller.state import (
    Change,
    ClusterSettings,
    Founded,
    NodeMarked,
    NodeRegistered,
    NodesFenced,
    Record,
)
from ssgovern.errors import (
    InvalidArgumentError,
    NotControllerError,
    OverloadedError,
    SsGovernError,
)
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.controller_driver import ControllerDriver
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

ME = NodeId(1)


class FakeLog:
    """A metadata log that is the leader until a transfer succeeds."""

    term = 1
    confirmed_at = 0.0
    learners: tuple[NodeId, ...] = ()

    def __init__(self, *voters: int) -> None:
        self.candidates = tuple(NodeId(voter) for voter in voters)
        self.leader_id: NodeId | None = ME
        self.takes: dict[int, bool | SsGovernError] = {}
        self.asked: list[int] = []

    @property
    def is_leader(self) -> bool:
        return self.leader_id == ME

    async def append(self, body: bytes, *, after: int) -> int:
        raise NotControllerError("nothing is decided here")

    async def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> int:
        raise NotControllerError("nothing is decided here")

    async def transfer(self, target: NodeId) -> bool:
        self.asked.append(target)
        await asyncio.sleep(0.01)
        took = self.takes.get(target, True)
        if isinstance(took, SsGovernError):
            raise took
        if took:
            self.leader_id = target
        return took


class FakeLinks:
    def __init__(self, *refused: int) -> None:
        self._refused = refused

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        return True

    def is_refused(self, node: NodeId) -> bool:
        return node in self._refused


def play(
    log: FakeLog,
    act: Callable[[ControllerDriver], Awaitable[None]],
    *changes: Change,
    refused: tuple[int, ...] = (),
) -> None:
    """Run `act` on a driver with three candidates, after applying `changes`."""

    async def main(runtime: SimRuntime) -> None:
        metadata = Metadata(4)
        # Placement waits for a fourth node, so the controller has nothing else to decide.
        founded = Founded(b"a cluster's id..", ClusterSettings(nodes_initial=4))
        known = [NodeRegistered(replace(member(number), candidate=True)) for number in (1, 2, 3)]
        for index, change in enumerate([founded, *known, *changes], 1):
            metadata.apply(index, encode_entry([Record("why", change)]))
        driver = ControllerDriver(
            ME, log, metadata, FakeLinks(*refused), runtime, settings=ClusterSettings(), claims=dict
        )
        await act(driver)

    run_world(0, main)


def handed_over(
    log: FakeLog, *, refused: tuple[int, ...] = (), fenced: tuple[int, ...] = ()
) -> None:
    fencings = [NodesFenced((NodeId(number),)) for number in fenced]
    play(log, ControllerDriver.hand_over, *fencings, refused=refused)


def test_the_next_candidate_takes_over() -> None:
    """Leadership goes to the first live candidate, and no other is asked."""
    log = FakeLog(1, 2, 3)
    handed_over(log)
    assert (log.asked, log.leader_id) == ([2], 2)


def test_dead_candidates_are_skipped() -> None:
    """The hand-over skips candidates that refuse connections or are fenced."""
    log = FakeLog(1, 2, 3)
    handed_over(log, refused=(2,))
    assert log.asked == [3]
    log = FakeLog(1, 2, 3)
    handed_over(log, fenced=(2,))
    assert log.asked == [3]


def test_a_failed_transfer_tries_the_next_candidate() -> None:
    """Each candidate is tried in turn; if all fail, this node remains the controller."""
    log = FakeLog(1, 2, 3)
    log.takes = {2: OverloadedError("another transfer"), 3: False}
    handed_over(log)
    assert (log.asked, log.leader_id) == ([2, 3], ME)


def test_a_follower_has_nothing_to_hand_over() -> None:
    """A candidate that is not the controller attempts no transfer."""
    log = FakeLog(1, 2, 3)
    log.leader_id = NodeId(3)
    handed_over(log)
    assert log.asked == []


def test_a_leaving_controller_picks_a_live_candidate() -> None:
    """A leaving controller hands over to a live candidate, never to a fenced one."""
    log = FakeLog(1, 2, 3)

    async def leave(driver: ControllerDriver) -> None:
        async with asyncio.timeout(0.2):
            await driver.run()

    with suppress(TimeoutError):
        leaving = NodeMarked(ME, leaving=True, lost=False)
        play(log, leave, leaving, NodesFenced((NodeId(3),)))
    assert (log.asked, log.leader_id) == ([2], 2)


def test_a_failed_transfer_command_is_not_retried() -> None:
    """A failed transfer command returns a non-retryable error after one attempt."""
    log = FakeLog(1, 2, 3)
    log.takes = {3: False}

    async def order(driver: ControllerDriver) -> None:
        with pytest.raises(InvalidArgumentError, match="node 1 is still the controller"):
            await driver.command(native_pb2.ClusterCommandRequest(transfer_controller=3))

    play(log, order)
    assert log.asked == [3]
