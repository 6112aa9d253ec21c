"""Reads and conditionally writes the configuration items in which alarms keep their data.

Both collectors and nodes use this module.
"""

from __future__ import annotations

from ssgovern.client.registry import Registry
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey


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
