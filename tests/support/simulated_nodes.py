"""The nodes of a simulated cluster of three, for tests that bring their own clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.http import open_http
from ssgovern.server.node.node import Node
from ssgovern.server.node.process import serve_protocols
from ssgovern_sim.world.runtime import SimRuntime

ADDRESSES = "n1:7420,n2:7420,n3:7420"


async def run_node(
    number: int,
    settings: Mapping[str, str],
    runtime: SimRuntime,
    on_created: Callable[[Node], object] = lambda _: None,
) -> None:
    """Run the node of the process `nNUMBER`."""
    flags: dict[str, str | bool | None] = {
        "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
        "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
        "node.id": str(number),
        "node.name": f"n{number}",
        "data_dir": "data",
        "listen.host": "0.0.0.0",
        "listen.insecure": True,
        "http.port": "0",
        "storage.segment_bytes": str(1 << 20),
        **settings,
    }
    config = load_config(None, {}, flags)
    node = Node(config, runtime, open_http=open_http, serve_protocols=serve_protocols)
    on_created(node)
    await node.run()
