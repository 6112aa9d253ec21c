"""Encodes a shard's state as snapshot chunks, and restores it from them.

Pure. `capture` takes a consistent view quickly, by copying references only. `encode_chunks` can
then run over many loop iterations while the state keeps changing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.decisions import (
    OUT_OF_SERVICE,
    OperatorDecision,
    decision_from_wire,
    decision_to_wire,
)
from ssgovern.core.registry.entries import Service, StoredInstance, is_available, with_definitions
from ssgovern.core.registry.health import has_lost_owner
from ssgovern.core.registry.parts import Frozen
from ssgovern.core.registry.state import ShardState
from ssgovern.model import LogPosition, ServiceKey, SessionId
from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2


class CapturedService(NamedTuple):
    """A point-in-time view of one service."""

    key: ServiceKey
    revision: int
    entries: tuple[StoredInstance, ...]
    owners: dict[str, tuple[StoredInstance, ...]]
    decisions: dict[str, OperatorDecision]


class CapturedShard(NamedTuple):
    """One shard as it was at `position`."""

    position: LogPosition
    epoch_starts: tuple[LogPosition, ...]
    services: tuple[CapturedService, ...]
    parts: tuple[tuple[str, Frozen], ...] = ()


def capture(state: ShardState) -> CapturedShard:
    """Return a point-in-time view of the state."""
    return CapturedShard(
        state.position,
        tuple(state.epoch_starts),
        tuple(
            CapturedService(
                service.key,
                service.revision,
                tuple(service.instances.values()),
                service.owners.copy(),
                service.decisions.copy(),
            )
            for service in state.services.values()
            if service.instances or service.decisions
        ),
        tuple((name, part.freeze()) for name, part in state.parts.items()),
    )


def encode_chunks(captured: CapturedShard) -> Iterator[bytes]:
    """Yield encoded chunks of about `limits.SNAPSHOT_CHUNK_BYTES`, at least one."""
    chunk = log_pb2.SnapshotChunk()
    for start in captured.epoch_starts:
        chunk.epoch_starts.add(epoch=start.epoch, revision=start.revision)
    filled_bytes = 0
    for key, revision, entries, owners, decisions in captured.services:
        service = chunk.services.add(service=key_to_wire(key), revision=revision)
        filled_bytes += 64 + _add_decisions(service, decisions)
        for entry in entries:
            if filled_bytes >= limits.SNAPSHOT_CHUNK_BYTES:
                yield encode(chunk)
                chunk = log_pb2.SnapshotChunk()
                service = chunk.services.add(service=key_to_wire(key), revision=revision)
                filled_bytes = 64
            saved = service.instances.add(
                id=entry.id,
                session_id=entry.session_id,
                persistent=entry.persistent,
                instance=entry.encoded,
            )
            filled_bytes += len(entry.encoded) + 64
            if entry.definitions:
                saved.definitions = entry.definitions
                filled_bytes += len(entry.definitions)
            if entry.id in owners:
                filled_bytes += _add_owners(saved, entry, owners[entry.id])
        if filled_bytes >= limits.SNAPSHOT_CHUNK_BYTES:
            yield encode(chunk)
            chunk = log_pb2.SnapshotChunk()
            filled_bytes = 0
    for name, frozen in captured.parts:
        for body in frozen.pieces():
            chunk.parts.add(name=name, body=body)
            filled_bytes += len(body)
            if filled_bytes >= limits.SNAPSHOT_CHUNK_BYTES:
                yield encode(chunk)
                chunk = log_pb2.SnapshotChunk()
                filled_bytes = 0
    yield encode(chunk)


def _add_decisions(service: log_pb2.SnapshotService, decisions: dict[str, OperatorDecision]) -> int:
    """Add operator decisions to a chunk; return their approximate size in bytes."""
    for instance_id, decision in decisions.items():
        # Decisions are evicted oldest first, so their order must survive a restore. A restore reads
        # the compact `out_of_service` list first and `service.decisions` second. So once a decision
        # has gone into `service.decisions`, all later ones must go there too.
        if decision == OUT_OF_SERVICE and not service.decisions:
            service.out_of_service.append(instance_id)
        else:
            service.decisions.append(decision_to_wire(instance_id, decision))
    return sum(map(len, service.out_of_service)) + sum(
        decision.ByteSize() for decision in service.decisions
    )


def _add_owners(
    saved: log_pb2.SnapshotInstance, visible: StoredInstance, owners: tuple[StoredInstance, ...]
) -> int:
    size_bytes = 0
    place = saved.older
    for owner in owners:
        if owner.session_id == visible.session_id:
            place = saved.newer
            continue
        place.add(
            session_id=owner.session_id,
            persistent=owner.persistent,
            instance=owner.encoded,
            definitions=owner.definitions,
        )
        size_bytes += len(owner.encoded) + len(owner.definitions) + 32
    return size_bytes


def restore(state: ShardState, position: LogPosition, chunks: Iterable[bytes]) -> None:
    """Fill an empty state from the chunks of a snapshot taken at `position`."""
    assert state.position.revision == 0, f"{state!r} is not empty"
    for chunk in chunks:
        restore_chunk(state, log_pb2.SnapshotChunk.FromString(chunk))
    state.begin_at(position)


def restore_chunk(state: ShardState, chunk: log_pb2.SnapshotChunk) -> None:
    """Add one chunk to a state that is being restored."""
    for start in chunk.epoch_starts:
        state.epoch_starts.append(LogPosition(start.epoch, start.revision))
    for piece in chunk.parts:
        state.part(piece.name).restore(piece.body)
    for saved in chunk.services:
        wire_key = saved.service
        key = ServiceKey(wire_key.namespace, wire_key.group, wire_key.service)
        service = state.services.get(key)
        if service is None:
            service = state.services[key] = Service(key)
            service.revision = saved.revision
        for instance_id in saved.out_of_service:
            service.decisions[instance_id] = OUT_OF_SERVICE
        for decision in saved.decisions:
            service.decisions[decision.instance_id] = decision_from_wire(decision)
        for item in saved.instances:
            entry = _restored(state, key, item.id, item)
            service.instances[entry.id] = entry
            if entry.definitions:
                state.checked[key, entry.id] = entry
            if has_lost_owner(model_pb2.Instance.FromString(item.instance)):
                state.lost_in[key] = None
            service.available += entry.available
            state.instances += 1
            if item.older or item.newer:
                service.owners[entry.id] = (
                    *(_restored(state, key, item.id, owner) for owner in item.older),
                    entry,
                    *(_restored(state, key, item.id, owner) for owner in item.newer),
                )
            service.size_bytes += service.bytes_of(entry)


def _restored(
    state: ShardState,
    key: ServiceKey,
    instance_id: str,
    item: log_pb2.SnapshotInstance | log_pb2.SnapshotOwner,
) -> StoredInstance:
    """Restore one owner's registration and index it under the owner's session."""
    session_id = SessionId(item.session_id)
    instance = model_pb2.Instance.FromString(item.instance)
    entry = StoredInstance(
        key,
        instance_id,
        item.instance,
        session_id,
        persistent=item.persistent,
        available=is_available(instance),
        lease_ms=instance.lease_ms,
    )
    entry = with_definitions(entry, item.definitions)
    if session_id:
        owned = state.owned.get(session_id)
        if owned is None:
            owned = state.owned[session_id] = {}
        else:
            # Save memory by sharing one id object among all of a session's instances.
            entry.session_id = next(iter(owned)).session_id
        owned[entry] = None
    return entry


def digest_chunks(state: ShardState) -> list[bytes]:
    """Encode a shard's state for comparison: replicas with equal states yield equal bytes.

    The result does not depend on how the state was reached. Instances are encoded anew, because
    equal metadata may have been encoded with its keys in a different order.
    """
    captured = capture(state)
    ordered = sorted(
        (
            service._replace(
                entries=tuple(_in_order(entry) for entry in sorted(service.entries, key=_entry_id)),
                owners={
                    name: tuple(map(_in_order, owners))
                    for name, owners in sorted(service.owners.items())
                },
                decisions=dict(sorted(service.decisions.items())),
            )
            for service in captured.services
        ),
        key=_service_key,
    )
    parts = tuple((name, frozen.in_order()) for name, frozen in sorted(captured.parts, key=_name))
    return list(encode_chunks(captured._replace(services=tuple(ordered), parts=parts)))


def _in_order(entry: StoredInstance) -> StoredInstance:
    ordered = StoredInstance(
        entry.key,
        entry.id,
        encode(model_pb2.Instance.FromString(entry.encoded)),
        entry.session_id,
        persistent=entry.persistent,
        available=entry.available,
        lease_ms=entry.lease_ms,
    )
    return with_definitions(ordered, entry.definitions)


def _entry_id(entry: StoredInstance) -> str:
    return entry.id


def _service_key(service: CapturedService) -> ServiceKey:
    return service.key


def _name(part: tuple[str, Frozen]) -> str:
    return part[0]
