"""Reads and conditionally writes the configuration items in which alarms keep their data.

Both collectors and nodes use this module.
"""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.capabilities.telemetry.alarms.ledger import AlarmRecord, decode, encode
from ssgovern.errors import NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registry import Registry

_WRITE_TRIES = 5


async def read_item(registry: Registry, key: ServiceKey) -> tuple[int, bytes]:
    """Return an item's version and content; the version is 0 if there is none."""
    assert registry.namespace == key.namespace, "callers pass a client of the system's namespace"
    try:
        found = await registry.configuration.get(key.service)
    except NotFoundError:
        return 0, b""
    return found.version, found.content or b""


async def write_item(registry: Registry, key: ServiceKey, content: bytes, if_version: int) -> int:
    """Replace an item if it still has version `if_version`; return the new version.

    Raises RevisionConflictError otherwise.
    """
    items = registry.configuration
    return (await items.publish(key.service, content, type="text", if_version=if_version)).version


async def read_record[R: AlarmRecord](registry: Registry, key: ServiceKey, kind: type[R]) -> R:
    """Return the record in an item, or an empty one if there is no item."""
    version, content = await read_item(registry, key)
    return decode(kind, content) if version else kind()


async def change_record[R: AlarmRecord, T](
    registry: Registry, key: ServiceKey, kind: type[R], change: Callable[[R], T]
) -> T:
    """Let `change` edit the record in an item, store it, and return the result of `change`.

    After a concurrent write, `change` is called again with the newer record.
    """
    for tries_left in reversed(range(_WRITE_TRIES)):
        version, content = await read_item(registry, key)
        record = decode(kind, content) if version else kind()
        result = change(record)
        try:
            await write_item(registry, key, encode(record), version)
        except RevisionConflictError:
            if not tries_left:
                raise
        else:
            return result
    raise AssertionError("the last try returns or raises")
