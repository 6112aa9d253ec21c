"""Maps Consul's keys, service IDs and nodes to our names. Pure.

A Consul service ID is unique only within its agent, so our instance id is `ID@OWNER`. The owner is
the address of a virtual agent, or the name of a node that was registered in the catalog. Services
of the shared agent have no owner, so their instance id is just `ID`.
"""

from __future__ import annotations

import re

SHARED_NODE = "ss-govern"
NODES_GROUP, NODES = "consul-nodes", "nodes"
"""The group and the service whose instances are the records of Consul nodes."""
_AGENT = "agent-"
_FORBIDDEN = re.compile(r"[ *?]|%(?=2[05A]|3F)")
_ESCAPED = re.compile(r"%(2[05A]|3F)")


def escaped(text: str) -> str:
    """Percent-encode the space, `*` and `?`, which our names cannot contain."""
    return _FORBIDDEN.sub(lambda found: f"%{ord(found[0]):02X}", text)


def unescaped(name: str) -> str:
    """Undo `escaped`."""
    return _ESCAPED.sub(lambda found: chr(int(found[1], 16)), name)


def node_of(address: str) -> str:
    """Return the node name of the virtual agent at an address."""
    return f"{_AGENT}{address}"


def is_agent(node: str) -> bool:
    """Whether a node is an agent, and not an external node that was registered in the catalog."""
    return node == SHARED_NODE or node.startswith(_AGENT)


def instance_id_of(service_id: str, node: str) -> str:
    """Return our id for a node's service."""
    if node == SHARED_NODE:
        return escaped(service_id)
    return escaped(f"{service_id}@{node.removeprefix(_AGENT)}")
