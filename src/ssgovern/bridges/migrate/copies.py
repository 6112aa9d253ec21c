"""Originals, and the copies that a bridge makes of them in another registry. Pure.

Invariant: a copy's id differs from its original's. This matters when a program migrates and
registers directly with the registry that holds its copy. Because the ids differ, the new
registration does not replace the copy, become a second owner of it, or inherit its operator
overrides.
"""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import dataclass, replace
from typing import NamedTuple

from ssgovern.model import Instance
from ssgovern.model.copies import DIGEST as DIGEST
from ssgovern.model.copies import MARKS as MARKS
from ssgovern.model.copies import ORIGIN as ORIGIN
from ssgovern.model.copies import ORIGINAL_ID as ORIGINAL_ID
from ssgovern.model.copies import UNKNOWN_ORIGIN, origin_of

_NO_PORT = 1
_ID_CHARS_MAX = 120
_UNSAFE_IN_ID = re.compile(r"[^A-Za-z0-9.]")


class ServiceAddress(NamedTuple):
    """The service, host and port of an instance, which identify it in every registry.

    Instance ids cannot do that, because each registry makes them unique within a different scope.
    """

    service: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class SideInstance:
    """One instance as a registry lists it."""

    service: str
    instance: Instance
    foreign: tuple[str, bytes] | None = None
    """The protocol and the document that one of our ports stored with the instance."""

    @property
    def key(self) -> ServiceAddress:
        """The service and address."""
        return ServiceAddress(self.service, self.instance.host, self.instance.port)

    @property
    def origin(self) -> str:
        """The registry from which this instance was copied; empty if the instance is not a copy."""
        return origin_of(self.instance)

    @property
    def digest(self) -> str:
        """The hash of the original from which this copy was made."""
        return self.instance.metadata.get(DIGEST, "")

    @property
    def original_id(self) -> str:
        """The id of the original, shortened to fit into the metadata of every registry."""
        return self.instance.metadata.get(ORIGINAL_ID, self.instance.id[:_ID_CHARS_MAX])


def copy_of(original: SideInstance, origin: str) -> SideInstance:
    """Return the copy of an original. It is deterministic, so all bridges agree."""
    old = original.instance
    metadata = {key: value for key, value in old.metadata.items() if key not in MARKS}
    state = [old.id, old.weight, old.status, old.healthy, old.enabled, old.zone, old.version]
    if original.foreign:
        state += [original.foreign[0], original.foreign[1].hex()]
    marks = {
        ORIGIN: origin,
        ORIGINAL_ID: original.original_id,
        DIGEST: _hash([*state, sorted(metadata.items())]),
    }
    instance = replace(
        old,
        id=_copy_id(original.key, origin),
        metadata=metadata | marks,
        ephemeral=True,
        revision=0,
        registered_at_ms=0,
        lease_ms=0,
    )
    return replace(original, instance=instance)


def own_copy(listed: SideInstance, origin: str) -> SideInstance | None:
    """Return the instance if it is a copy that was made from `origin`, else None.

    An operator may have removed the metadata keys that mark the copy. It is then recognized by its
    id, and is returned with the origin key restored.
    """
    instance = listed.instance
    if listed.origin == UNKNOWN_ORIGIN and instance.id == _copy_id(listed.key, origin):
        marks = {ORIGIN: origin, DIGEST: ""}
        return replace(listed, instance=replace(instance, metadata={**instance.metadata, **marks}))
    return listed if listed.origin == origin else None


def _copy_id(key: ServiceAddress, origin: str) -> str:
    host = _UNSAFE_IN_ID.sub("-", key.host)[:_ID_CHARS_MAX]
    return f"copy-{host}-{key.port}-{_hash([origin, *key])}"


def with_our_port(instance: Instance) -> Instance:
    """Give an instance without a usable port the port 1 and the weight 0, as our ports do."""
    return instance if 0 < instance.port <= 65535 else replace(instance, port=_NO_PORT, weight=0.0)


def is_portless(instance: Instance) -> bool:
    """Whether port and weight stand for no port."""
    return instance.port == _NO_PORT and not instance.weight


def with_their_port(instance: Instance) -> Instance:
    """Undo `with_our_port`."""
    return replace(instance, port=0, weight=100.0) if is_portless(instance) else instance


def metadata_for_export(instance: Instance) -> dict[str, str]:
    """Return the metadata plus zone and version, which other registries store as metadata."""
    fields = {"zone": instance.zone, "version": instance.version}
    return {key: value for key, value in fields.items() if value} | dict(instance.metadata)


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:12]
