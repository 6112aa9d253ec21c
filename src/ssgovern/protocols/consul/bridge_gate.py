"""The record by which a bridge from Consul keeps this port from granting locks. Pure.

Consul and this port do not share locks. So while Consul is in use, the port grants only the locks
that an operator has moved. The record is a leased instance, whose address means nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

from ssgovern.model import ServiceKey
from ssgovern.model.copies import ORIGIN
from ssgovern.protocols.consul.names import NODES_GROUP
from ssgovern.wire.pb import model_pb2

_MOVED = "moved-lock-"


def gate_key(namespace: str) -> ServiceKey:
    """Return the service whose instances are the records of a namespace's bridges."""
    return ServiceKey(namespace, NODES_GROUP, "bridges")


def gate_record(origin: str, moved: Iterable[str]) -> model_pb2.Instance:
    """Return the record of a bridge. `moved` has the patterns of the keys that may be locked."""
    patterns = {f"{_MOVED}{number}": pattern for number, pattern in enumerate(moved)}
    # No bridge or link copies an instance that has an origin.
    metadata = {ORIGIN: origin, **patterns}
    return model_pb2.Instance(id=origin, host="bridge.invalid", port=1, metadata=metadata)


def is_moved(key: str, metadata: Mapping[str, str]) -> bool:
    """Whether a bridge's record allows a lock on a key."""
    return any(
        fnmatchcase(key, value) for name, value in metadata.items() if name.startswith(_MOVED)
    )
