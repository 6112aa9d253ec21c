"""The real and the simulated kernel report the time since a peer's last packet alike."""

from __future__ import annotations

import asyncio
import ctypes
import math
import os
import socket
import struct
import sys

import pytest
from places import PLACES

from ssgovern.transport.keepalive import since_last_packet_s, start_keepalive
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

_SO_ATTACH_FILTER = 26
_RETURN_NOTHING = struct.pack("HBBI", 0x06, 0, 0, 0)
"""A socket filter of one instruction, which drops every packet."""


async def dial(host: str, port: int) -> asyncio.Transport:
    transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, host, port)
    assert start_keepalive(transport, 1)
    return transport


async def only_the_broken_one_ages(working: asyncio.Transport, broken: asyncio.Transport) -> None:
    """Wait until a probe has renewed one connection, although the other is overdue."""
    while not since_last_packet_s(working) + 0.9 < since_last_packet_s(broken):
        await asyncio.sleep(0.05)
    for transport in (working, broken):
        assert not transport.is_closing()
        transport.abort()
    await asyncio.sleep(0)
    assert since_last_packet_s(None) == math.inf


@pytest.mark.stage("privileged")
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to filter the packets of a TCP socket")
@pytest.mark.parametrize("place", ["stock", "uvloop"])
def test_a_real_kernel_answers_probes_for_its_process(place: str) -> None:
    """An idle connection stays fresh without its peer's process, unless its packets are lost."""

    async def body() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            broken = await dial(*listener.getsockname())
            working = await dial(*listener.getsockname())
            with listener.accept()[0] as deaf:
                code = ctypes.create_string_buffer(_RETURN_NOTHING)
                program = struct.pack("HP", 1, ctypes.addressof(code))
                deaf.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
                await only_the_broken_one_ages(working, broken)

    PLACES[place](body)


def test_a_simulated_kernel_answers_probes_for_its_process() -> None:
    """An idle connection stays fresh while its peer is paused, unless its link is cut."""

    async def serve(runtime: SimRuntime) -> None:
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, None, 80)
        await server.serve_forever()

    async def check(runtime: SimRuntime) -> None:
        working, broken = await dial("paused", 80), await dial("cut", 80)
        paused.pause()
        world.network.cut("client", "cut", both=False)
        await only_the_broken_one_ages(working, broken)

    with World(1) as world:
        paused = world.process("paused", serve)
        paused.start()
        world.process("cut", serve).start()
        world.run(0.1)
        world.process("client", check).start()
        world.run_until(lambda: bool(world.exits), 2.0)
        assert [process_exit.cause for process_exit in world.exits] == [None]
