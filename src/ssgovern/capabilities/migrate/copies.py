"""Originals, and the copies that a bridge makes of them in another registry. Pure.

Invariant: a copy's id differs from its original's. An instance that moves to the other registry
therefore neither replaces nor joins its own copy, and inherits no operator's decision from it.
"""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import dataclass, replace
from typing import NamedTuple

from ssgovern.model import Instance

ORIGIN = "ssg-origin"
"""The metadata key that marks a copy. All three keys are valid in every registry."""
ORIGINAL_ID = "ssg-id"
DIGEST = "ssg-digest"
"""A hash of the original. Registries store copies with losses, so fields cannot be compared."""
MARKS = (ORIGIN, ORIGINAL_ID, DIGEST)

_ID_CHARS_MAX = 120
_UNSAFE_IN_ID = re.compile(r"[^A-Za-z0-9.]")


class ServiceAddress(NamedTuple):
    """Identifies an instance across registries, whose ids have different scopes."""

    service: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class SideInstance:
    """One instance as a registry lists it."""

    service: str
    instance: Instance

    @property
    def key(self) -> ServiceAddress:
        """The service and address."""
        return ServiceAddress(self.service, self.instance.host, self.instance.port)

    @property
    def origin(self) -> str:
        """The registry that has the original; empty if this is the original."""
        return self.instance.metadata.get(ORIGIN, "")

    @property
    def digest(self) -> str:
        """The hash of the original from which this copy was made."""
        return self.instance.metadata.get(DIGEST, "")

    @property
    def original_id(self) -> str:
        """The id of the original, shortened to fit into the metadata of every registry."""
        return self.instance.metadata.get(ORIGINAL_ID, self.instance.id[:_ID_CHARS_MAX])


def copy_of(original: SideInstance, origin: str) -> SideInstance:
    """Return the copy of an original. Every bridge makes the same one."""
    old = original.instance
    metadata = {key: value for key, value in old.metadata.items() if key not in MARKS}
    state = [old.id, old.weight, old.status, old.healthy, old.enabled, old.zone, old.version]
    marks = {
        ORIGIN: origin,
        ORIGINAL_ID: original.original_id,
        DIGEST: _hash([*state, sorted(metadata.items())]),
    }
    host = _UNSAFE_IN_ID.sub("-", old.host)[:_ID_CHARS_MAX]
    instance = replace(
        old,
        id=f"copy-{host}-{old.port}-{_hash([origin, *original.key])}",
        metadata=metadata | marks,
        ephemeral=True,
        revision=0,
        registered_at_ms=0,
        lease_ms=0,
    )
    return SideInstance(original.service, instance)


def metadata_for_export(instance: Instance) -> dict[str, str]:
    """Return the metadata, with the zone and version that other registries keep there."""
    fields = {"zone": instance.zone, "version": instance.version}
    return {key: value for key, value in fields.items() if value} | dict(instance.metadata)


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:12]
