"""The instances that this client has registered, kept to restore them after a lost session.

Pure. Holds only acknowledged instances that the caller has not asked to remove.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from weakref import WeakValueDictionary

from ssgovern import limits
from ssgovern.model import Instance, ServiceKey, ShardId, shard_of
from ssgovern.wire.codec import instance_to_wire, key_to_wire
from ssgovern.wire.pb import native_pb2

_BATCH_BYTES_MAX = limits.FRAME_CHUNK_BYTES
"""The size limit of a batch. It is small, because on a slow link a batch delays heartbeats."""
_ITEM_OVERHEAD_BYTES = 8
"""Tag and length of one item of a repeated field."""


class OwnedInstances:
    """The instances of one session, by shard."""

    __slots__ = ("__weakref__", "_held", "_shards", "addresses")

    def __init__(self, addresses: WeakValueDictionary[str, OwnedInstances] | None = None) -> None:
        self.addresses = WeakValueDictionary() if addresses is None else addresses
        """The `host:port` of the held instances. The clients of one process share this table."""
        self._held: dict[tuple[ServiceKey, str], Instance] = {}
        self._shards: dict[ShardId, dict[tuple[ServiceKey, str], None]] = {}

    def __len__(self) -> int:
        return len(self._held)

    def __repr__(self) -> str:
        return f"<OwnedInstances {len(self._held)}>"

    @property
    def instances(self) -> Collection[Instance]:
        """The held instances."""
        return self._held.values()

    def hold(self, key: ServiceKey, instance: Instance) -> None:
        """Remember an instance as it was acknowledged."""
        self._held[key, instance.id] = instance
        self.addresses[instance.address] = self
        self._shards.setdefault(shard_of(*key), {})[key, instance.id] = None

    def drop(self, key: ServiceKey, instance_id: str) -> None:
        """Forget an instance. Do nothing if it is not held."""
        if (instance := self._held.pop((key, instance_id), None)) is None:
            return
        if self.addresses.get(instance.address) is self:
            self.addresses.pop(instance.address, None)
        shard = shard_of(*key)
        left = self._shards[shard]
        del left[key, instance_id]
        if not left:
            del self._shards[shard]

    def held(self, key: ServiceKey, instance_id: str) -> Instance | None:
        """Return an instance as it was last acknowledged."""
        return self._held.get((key, instance_id))

    def first_of(self, key: ServiceKey) -> Instance | None:
        """Return the first held instance of a service. Any thread may call this."""
        for held in list(self._shards.get(shard_of(*key), ())):
            if held[0] == key:
                return self._held.get(held)
        return None

    def shards(self) -> list[ShardId]:
        """Return the shards that have at least one held instance."""
        return list(self._shards)

    def has_shard(self, shard: ShardId) -> bool:
        """Return whether a shard has a held instance."""
        return shard in self._shards

    def ids_in(self, shards: Iterable[ShardId]) -> list[tuple[ServiceKey, str]]:
        """Return the keys and ids of the instances held in the given shards."""
        return [instance_key for shard in shards for instance_key in self._shards.get(shard, ())]

    def registrations(
        self, held: Iterable[tuple[ServiceKey, str]], made: dict[tuple[ServiceKey, str], Instance]
    ) -> Iterator[native_pb2.Registration]:
        """Lazily yield a registration for each instance that is still held.

        For each registration, the `Instance` that it was built from is stored in `made`.
        """
        for instance_key in held:
            if (instance := self._held.get(instance_key)) is not None:
                made[instance_key] = instance
                yield registration(instance_key[0], instance)


def registration(key: ServiceKey, instance: Instance) -> native_pb2.Registration:
    """Return the message that registers an instance, without the fields that nodes set."""
    message = instance_to_wire(instance)
    for field in (
        "unhealthy",
        "out_of_service",
        "revision",
        "registered_at_ms",
        "lease_ms",
    ):
        message.ClearField(field)
    return native_pb2.Registration(service=key_to_wire(key), instance=message)


def in_batches(
    registrations: Iterable[native_pb2.Registration],
) -> Iterator[list[native_pb2.Registration]]:
    """Split registrations into requests within the count and size limits."""
    batch: list[native_pb2.Registration] = []
    batch_bytes = 0
    for item in registrations:
        item_bytes = item.ByteSize() + _ITEM_OVERHEAD_BYTES
        if batch and (
            len(batch) >= limits.REGISTER_BATCH_MAX or batch_bytes + item_bytes > _BATCH_BYTES_MAX
        ):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(item)
        batch_bytes += item_bytes
    if batch:
        yield batch
