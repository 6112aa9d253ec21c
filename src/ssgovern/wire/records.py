"""Encode and decode the bodies of shard log entries. Pure.

Most records are protobuf messages. There are two exceptions. Registrations are the most frequent
entries, so for speed they use a plain Python class. Entries of other capabilities also use a plain
class, but only on the node that proposes them.
"""

from __future__ import annotations

from functools import lru_cache

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.model import ServiceKey, SessionId
from ssgovern.wire.codec import encode, key_from_wire, key_to_wire
from ssgovern.wire.handmade import part_record, registered_record, service_field
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2, raw_pb2

APPLY_VERSION = 10
"""The newest supported apply version; see `Record.apply_version`. 7 applies entries as 6 does."""
APPLY_VERSION_WITH_CHECKS = 2
"""The first apply version that supports health checks.

Checks are ignored in entries of an older version. The nodes that wrote such entries saw the checks
as unknown protobuf fields, and so never validated them.
"""
APPLY_VERSION_WITH_MARKS = 4
"""The first apply version that honours `InstanceChange.mark_kept_ms`."""
APPLY_VERSION_WITH_LARGE_INSTANCES = 4
"""The first apply version in which an update may exceed 64 metadata pairs or 16 KiB."""
APPLY_VERSION_WITH_OWNERLESS_MARKS = 6
"""The first apply version in which an instance without an owner can have overrides."""
APPLY_VERSION_WITH_LASTING_OVERRIDES = 8
"""The first apply version in which overrides outlast the removal of an instance that may return."""
APPLY_VERSION_WITH_ENDED_LOGINS = 10
"""The first apply version in which the cluster records the end of a login."""
APPLY_VERSION_WITH_SEALED_HISTORY = 10
"""The first apply version in which an entry can encrypt the earlier versions of an item."""
APPLY_VERSION_WITH_SHARED_LOCKS = 10
"""The first apply version in which the entries of transactions may have `Entry.version` 2."""
CHECKS_TAG_BYTE = 0x9A
"""The first byte of the protobuf tag of `Instance.checks`.

An encoded instance that does not contain this byte has no checks. Searching for the byte is several
times faster than reading the field.
"""


class InstanceToRegister:
    """A registration record. `instance` holds the encoded bytes that the client sent."""

    __slots__ = (
        "apply_version",
        "condition",
        "has_checks",
        "in_traffic",
        "instance",
        "instance_id",
        "key",
        "lease_ms",
        "persistent",
        "session_id",
        "time_ms",
    )

    def __init__(
        self,
        key: ServiceKey,
        instance_id: str,
        instance: bytes,
        session_id: SessionId,
        time_ms: int,
        persistent: bool,
        in_traffic: bool,
        lease_ms: int = 0,
        condition: native_pb2.Condition | None = None,
        apply_version: int = 0,
        has_checks: bool = False,
    ) -> None:
        self.key = key
        self.instance_id = instance_id
        self.instance = instance
        self.session_id = session_id
        self.time_ms = time_ms
        self.persistent = persistent
        self.in_traffic = in_traffic
        """Whether the instance reports status UP and a positive weight."""
        self.lease_ms = lease_ms
        """The TTL if the owner is a lease, or 0 for a client session."""
        self.condition = condition
        """A precondition on the existing instance with this id, if any."""
        self.apply_version = apply_version
        """The apply version of this entry; see `Record.apply_version`."""
        self.has_checks = has_checks

    def __repr__(self) -> str:
        return f"<Registered {self.key} {self.instance_id}>"


class PartRecord:
    """A record that holds a `CapabilityEntry`: a change to one capability's state in a shard."""

    __slots__ = ("apply_version", "body", "capability", "time_ms")

    def __init__(self, capability: str, body: bytes, time_ms: int, apply_version: int) -> None:
        self.capability = capability
        self.body = body
        self.time_ms = time_ms
        self.apply_version = apply_version

    def __repr__(self) -> str:
        return f"<PartRecord {self.capability} {len(self.body)} bytes>"


Record = InstanceToRegister | PartRecord | log_pb2.Record


@twin(InstanceToRegister, PartRecord, service_field=service_field)
def encode_record(record: Record) -> bytes:
    """Encode a record as the body of a log entry."""
    if isinstance(record, PartRecord):
        return part_record(record.time_ms, record.capability, record.body, record.apply_version)
    if not isinstance(record, InstanceToRegister):
        return encode(record)
    if record.condition is None:
        return registered_record(
            record.time_ms, record.key, record.instance, record.session_id, record.apply_version
        )
    return encode(
        raw_pb2.RawRecord(
            time_ms=record.time_ms,
            registered=raw_pb2.RawInstanceRegistered(
                service=encode(key_to_wire(record.key)),
                instance=record.instance,
                session_id=record.session_id,
                condition=record.condition,
            ),
            apply_version=record.apply_version,
        )
    )


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def _key_of(service: bytes) -> ServiceKey:
    # Besides saving time, caching lets all entries of a service share one key object.
    return key_from_wire(model_pb2.ServiceKey.FromString(service))


@twin(InstanceToRegister, key_of=_key_of)
def decode_record(body: bytes) -> Record:
    """Decode the body of a log entry. Raises DecodeError if it is malformed."""
    raw = raw_pb2.RawRecord.FromString(body)
    return _registered_of(raw) if raw.HasField("registered") else log_pb2.Record.FromString(body)


def registered_of(record: log_pb2.Record) -> InstanceToRegister:
    """Convert a protobuf registration record to an `InstanceToRegister`."""
    return _registered_of(raw_pb2.RawRecord.FromString(encode(record)))


def _registered_of(raw: raw_pb2.RawRecord) -> InstanceToRegister:
    registered = raw.registered
    instance = registered.instance
    fields = raw_pb2.RawInstance.FromString(instance)
    return InstanceToRegister(
        _key_of(registered.service),
        fields.id,
        instance,
        SessionId(registered.session_id),
        raw.time_ms,
        persistent=fields.persistent,
        in_traffic=fields.status == model_pb2.STATUS_UP and fields.weight > 0.0,
        lease_ms=fields.lease_ms,
        condition=registered.condition if registered.HasField("condition") else None,
        apply_version=raw.apply_version,
        has_checks=(
            CHECKS_TAG_BYTE in instance
            and bool(fields.checks)
            and raw.apply_version >= APPLY_VERSION_WITH_CHECKS
        ),
    )
