"""The identity file, which ties a data directory to a node."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Awaitable, Callable

import pytest
from support.nodes import run_world

from ssgovern.core.controller.state import NodeRow
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import NodeId
from ssgovern.runtime.real import RealRuntime
from ssgovern.server.node.membership.identity import (
    FILE,
    Identity,
    change,
    known_candidates,
    load_or_create,
    without_replaced,
)
from ssgovern_sim.world.disk import DiskImage, PowerCut, SimDisk
from ssgovern_sim.world.runtime import SimRuntime

DATA = "/data"


def test_an_identity_is_made_once() -> None:
    """An identity is reused after a restart and is unique to its directory."""
    made = []

    async def life(runtime: SimRuntime) -> None:
        made.append(await load_or_create(runtime.open_disk(DATA), NodeId(3), runtime))

    async def elsewhere(runtime: SimRuntime) -> None:
        made.append(await load_or_create(runtime.open_disk("/other"), NodeId(3), runtime))

    run_world(0, life, life, elsewhere)
    assert made[0] == made[1]
    assert made[0].node_uuid != made[2].node_uuid
    assert made[0].cluster_id != made[2].cluster_id
    assert len(made[0].node_uuid) == 16


def test_a_loaded_identity_is_durable() -> None:
    """A loaded identity survives a power cut, even if its creator died before the fsync."""
    image = DiskImage()

    class KilledError(Exception):
        pass

    async def killed_before_the_name_is_durable(operation: str) -> None:
        if operation == "sync_directory" and FILE in image.names():
            raise KilledError

    async def lives(operation: str) -> None:
        return None

    async def identity(latency: Callable[[str], Awaitable[None]]) -> Identity:
        return await load_or_create(SimDisk(image, latency), NodeId(1), RealRuntime())

    with pytest.raises(KilledError):
        asyncio.run(identity(killed_before_the_name_is_durable))
    believed = asyncio.run(identity(lives))
    image.cut_power(random.Random(0), PowerCut.ALL_LOST)
    assert asyncio.run(identity(lives)) == believed


def test_a_directory_of_another_node() -> None:
    """A directory that was copied, or named by mistake, is refused."""

    async def one(runtime: SimRuntime) -> None:
        await load_or_create(runtime.open_disk(DATA), NodeId(1), runtime)

    async def two(runtime: SimRuntime) -> None:
        with pytest.raises(ConfigError, match="belongs to node 1"):
            await load_or_create(runtime.open_disk(DATA), NodeId(2), runtime)

    run_world(0, one, two)


def test_known_candidates_are_persisted() -> None:
    """The addresses and directory ids of other candidates survive a restart."""
    peers = ((NodeId(2), "b:7420"), (NodeId(3), "c:7420"))
    directories = ((NodeId(2), b"2" * 16), (NodeId(3), b"3" * 16))
    found = []

    async def one(runtime: SimRuntime) -> None:
        disk = runtime.open_disk(DATA)
        made = await load_or_create(disk, NodeId(1), runtime, clustered=True)
        noted = made._replace(candidate=True, peers=peers, directories=directories)
        await change(disk, made, noted)

    async def again(runtime: SimRuntime) -> None:
        disk = runtime.open_disk(DATA)
        found.append(await load_or_create(disk, NodeId(1), runtime, clustered=True))

    run_world(0, one, again)
    assert (found[0].peers, found[0].directories) == (peers, directories)


def test_known_candidates() -> None:
    """Other candidates' directory ids are recorded, as are addresses not in the configuration."""
    nodes = [
        NodeRow(
            NodeId(number), f"n{number}", f"{at}:1", "", at.encode(), b"", 1, candidate=number < 4
        )
        for number, at in enumerate("abcd", 1)
    ]
    named = {NodeId(1): "a:1", NodeId(2): "before:1"}
    assert known_candidates(nodes, NodeId(1), named) == {
        "peers": ((2, "b:1"), (3, "c:1")),
        "directories": ((2, b"b"), (3, b"c")),
    }


GOOD = {"format": 1, "cluster_id": "00" * 16, "node_id": 1, "node_uuid": "11" * 16}


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (b"", CorruptionError),
        (b"\xff\xfe", CorruptionError),
        (b"[]", CorruptionError),
        (b"{}", CorruptionError),
        (json.dumps(GOOD | {"node_uuid": "zz"}).encode(), CorruptionError),
        (json.dumps(GOOD | {"node_uuid": "11"}).encode(), CorruptionError),
        (json.dumps(GOOD | {"peers": [1]}).encode(), CorruptionError),
        (json.dumps(GOOD | {"directories": {"2": "zz"}}).encode(), CorruptionError),
        (json.dumps(GOOD | {"cluster_id": ""}).encode(), CorruptionError),
        (json.dumps(GOOD | {"node_id": "1"}).encode(), CorruptionError),
        (json.dumps(GOOD | {"format": 99}).encode(), ConfigError),
    ],
)
def test_an_invalid_identity_file_is_rejected(content: bytes, error: type[Exception]) -> None:
    """A corrupt or newer identity file raises an error and is never overwritten."""

    async def life(runtime: SimRuntime) -> None:
        disk = runtime.open_disk(DATA)
        await disk.append(FILE, [content], sync=True)
        with pytest.raises(error):
            await load_or_create(disk, NodeId(1), runtime)
        assert disk.read(FILE) == content

    run_world(0, life)


def test_a_replaced_candidate_is_not_dialled() -> None:
    """Regression: after a lost volume, every start logged "correct the address of node 1"."""
    one, two, three, four = map(NodeId, range(1, 5))
    named = {one: "a:1", two: "b:1", three: "c:1"}
    founder = Identity(b"", two, b"directory")
    assert without_replaced(named, founder, "b:1") == named
    member = founder._replace(cluster_id=b"id", clustered=True)
    replaced = member._replace(peers=((four, "a:1"),), directories=((three, b""), (four, b"")))
    assert without_replaced(named, replaced, "b:1") == {three: "c:1"}
    assert one not in without_replaced(named, member._replace(node_id=four), "a:1")
