"""The client's cluster administration requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from stage import Stage, connect

from ssgovern.errors import (
    InvalidArgumentError,
    NotControllerError,
    ShardUnavailableError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime


def test_status_is_returned_as_frozen_values() -> None:
    """Status returns immutable nodes and, on request, shards."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            brief = await registry.cluster_status()
            assert (brief.node_id, brief.candidates, brief.copies) == (1, (1, 2, 3), 3)
            [node] = brief.nodes
            assert (node.name, node.live, node.candidate, node.primaries) == (
                "fake",
                True,
                True,
                256,
            )
            assert brief.shards == ()
            [row] = (await registry.cluster_status(shards=True)).shards
            assert (row.shard, row.primary, row.holders, row.in_sync) == (7, 1, (1, 2), (1,))
            hash(brief)

    stage.play(program)


@pytest.mark.parametrize(
    ("command", "sent"),
    [
        (lambda r: r.cluster_leave(2), native_pb2.ClusterCommandRequest(leave=2)),
        (lambda r: r.cluster_stay(2), native_pb2.ClusterCommandRequest(stay=2)),
        (
            lambda r: r.cluster_transfer(7, 3),
            native_pb2.ClusterCommandRequest(transfer=native_pb2.TransferShard(shard=7, to=3)),
        ),
        (
            lambda r: r.cluster_transfer_controller(3),
            native_pb2.ClusterCommandRequest(transfer_controller=3),
        ),
        (
            lambda r: r.cluster_settings(copies=2, moves_max=4),
            native_pb2.ClusterCommandRequest(
                settings=native_pb2.ChangeSettings(copies=2, moves_max=4)
            ),
        ),
        (
            lambda r: r.cluster_candidates(add=4),
            native_pb2.ClusterCommandRequest(candidates=native_pb2.CandidateChange(add=4)),
        ),
        (
            lambda r: r.cluster_unclean(7, 3),
            native_pb2.ClusterCommandRequest(
                unclean=native_pb2.UncleanElection(shard=7, node_id=3)
            ),
        ),
    ],
)
def test_a_command_is_sent_once_and_its_reply_returned(
    command: Callable[[Any], Any], sent: native_pb2.ClusterCommandRequest
) -> None:
    """Each command is sent with its arguments, and waits for a controller if there is none."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            stage.node.refusals[MessageType.CLUSTER_COMMAND] = [
                NotControllerError("nobody yet"),
                ShardUnavailableError("nobody yet"),
            ]
            assert await command(registry) == f"decided: {sent.WhichOneof('command')}"
            assert stage.node.last(MessageType.CLUSTER_COMMAND) == sent
            assert stage.node.count(MessageType.CLUSTER_COMMAND) == 3
            assert stage.node.hellos == 1

    stage.play(program)


def test_an_unclean_election_is_not_retried() -> None:
    """A lost reply to an unclean election is an unknown outcome; other commands are retried."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            stage.node.cut[MessageType.CLUSTER_COMMAND] = 1
            with pytest.raises(UnavailableError, match="not known"):
                await registry.cluster_unclean(7, 3)
            assert stage.node.count(MessageType.CLUSTER_COMMAND) == 1
            stage.node.cut[MessageType.CLUSTER_COMMAND] = 1
            await registry.cluster_leave(2)
            assert stage.node.count(MessageType.CLUSTER_COMMAND) == 3

    stage.play(program)


@pytest.mark.parametrize("changes", [{}, {"shards": 3}, {"copies": -1}, {"copies": 1 << 32}])
def test_settings_that_do_not_exist_are_not_sent(changes: dict[str, int]) -> None:
    """An invalid setting name or value fails locally with an error that lists the valid ones."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(InvalidArgumentError):
                await registry.cluster_settings(**changes)
            assert stage.node.count(MessageType.CLUSTER_COMMAND) == 0

    stage.play(program)
