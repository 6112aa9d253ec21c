"""A cluster of real nodes with consoles, and the lookup of an installed browser."""

from __future__ import annotations

import socket
from pathlib import Path

from support.clusters import Cluster
from support.ports import free_port
from support.waiting import wait_until


class Site:
    """A cluster whose nodes have consoles."""

    def __init__(self, root: Path) -> None:
        self.cluster = Cluster(root, 3)
        self.ports: dict[int, int] = {}
        for number, node in self.cluster.nodes.items():
            self.ports[number] = free_port()
            node.arguments = (*node.arguments, "--http-port", str(self.ports[number]))

    def address(self, number: int = 1) -> str:
        return f"http://127.0.0.1:{self.ports[number]}"

    def wait(self, number: int) -> None:
        """Wait until a node listens for HTTP."""
        wait_until(lambda: listens(self.ports[number]))


def listens(port: int) -> bool:
    """Return whether a local port accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
