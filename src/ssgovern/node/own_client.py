"""A node's client of its own cluster, which begins at the node's own port."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.client.connecting.credentials import Answering
from ssgovern.client.registry import Registry, connect
from ssgovern.errors import UnavailableError
from ssgovern.node.config.topology import Address, is_any
from ssgovern.runtime import Runtime

if TYPE_CHECKING:
    from ssgovern.node.node import Node


def client_of(node: Node, runtime: Runtime) -> Registry:
    """Return a client of the cluster that starts from this node. Raises UnavailableError."""
    if not node.listening:
        raise UnavailableError("this node is starting")
    host, port = node.server.address
    if is_any(host):
        host = "::1" if ":" in host else "127.0.0.1"
    nodes = node.access.nodes
    assert nodes is not None, "`open_access` gives them to every node"
    return connect(
        str(Address(host, port)),
        client_name="ss-govern node",
        runtime=runtime,
        tls=node.tls or False,
        token=Answering(nodes.answer, nodes.older),
    )
