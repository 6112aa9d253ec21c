"""Substitutes for a node's process or disk.

A *mute* process listens on a dead node's address, accepts connections and never responds, like a
hung process or a wrong port forward. A *wrong disk* is an empty disk mounted under the old
configuration. It lacks the node's votes and acknowledged entries, so peers must reject the node.

Invariants: a node and its mute process never run at the same time, and the original disk is
untouched while the wrong one is mounted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ssgovern_sim.world.disk import DiskImage
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


class StandIns:
    """Simulates two things that can happen to a dead node.

    A listener that never responds can take over its address, or its disks can be replaced with
    empty ones.
    """

    def __init__(self, world: World, nodes: Sequence[Process], port: int) -> None:
        self._world = world
        self._port = port
        self._mute: dict[str, Process] = {}
        for node in nodes:
            self._add_mute(node)
        self._right_disks: dict[str, dict[str, DiskImage]] = {}

    def _add_mute(self, node: Process) -> None:
        self._mute[node.name] = self._world.process(
            f"{node.name}-mute", self._listen, machine=node.machine.name
        )

    async def _listen(self, runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(asyncio.Protocol, "0.0.0.0", self._port)
        await server.serve_forever()

    # --- mute ------------------------------------------------------------------------------

    def begin_mute(self, node: Process) -> None:
        """Start a process that accepts connections on a dead node's address and never responds."""
        assert not node.alive, f"{node!r} listens there itself"
        if node.name not in self._mute:
            self._add_mute(node)
        if not self._mute[node.name].alive:
            self._mute[node.name].start()

    def end_mute(self, node: Process) -> None:
        """Stop the process that listens silently on the node's port, to free that port."""
        if node.name in self._mute:
            self._mute[node.name].kill()

    # --- disks -----------------------------------------------------------------------------

    def has_wrong_disk(self, node: Process) -> bool:
        return node.name in self._right_disks

    def mount_wrong_disk(self, node: Process) -> None:
        """Replace a dead node's disks with empty ones."""
        assert not node.alive, f"{node!r} has its disk mounted"
        self._right_disks[node.name] = node.machine.disks
        node.machine.disks = {}

    def mount_right_disk(self, node: Process) -> None:
        """Restore a dead node's original disks, if they were replaced."""
        assert not node.alive, f"{node!r} has its disk mounted"
        right = self._right_disks.pop(node.name, None)
        if right is not None:
            node.machine.disks = right
