"""Required writes wait for disk space until the node stops."""

from __future__ import annotations

import asyncio

from support.nodes import run_world

from ssgovern.errors import DiskFullError
from ssgovern.server.node.space import when_it_fits
from ssgovern_sim.world.runtime import SimRuntime


class FullDisk:
    def __init__(self, refusals: int) -> None:
        self._refusals = refusals

    async def write(self) -> str:
        self._refusals -= 1
        if self._refusals >= 0:
            raise DiskFullError("no space")
        return "written"


def test_a_write_is_retried_until_it_fits() -> None:
    """A write is retried until there is space, and its result is returned."""

    async def main(_runtime: SimRuntime) -> None:
        assert await when_it_fits(FullDisk(3).write, asyncio.Event()) == "written"

    run_world(0, main)


def test_a_node_that_stops_waits_for_no_space() -> None:
    """Stopping the node ends the wait for space, with the result None."""

    async def main(_runtime: SimRuntime) -> None:
        stop = asyncio.Event()
        asyncio.get_running_loop().call_later(5.0, stop.set)
        async with asyncio.timeout(6.0):
            assert await when_it_fits(FullDisk(1000).write, stop) is None

    run_world(0, main)


def test_a_node_that_stops_still_writes_what_fits() -> None:
    """A stopping node still attempts the write once, since earlier actions may depend on it."""

    async def main(_runtime: SimRuntime) -> None:
        stop = asyncio.Event()
        stop.set()
        assert await when_it_fits(FullDisk(0).write, stop) == "written"
        assert await when_it_fits(FullDisk(1).write, stop) is None

    run_world(0, main)
