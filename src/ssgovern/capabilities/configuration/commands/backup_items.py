"""Reads one namespace's items from a backup file, for `config copy --from-backup`."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from pathlib import Path

from ssgovern.capabilities.configuration.commands.sync import DesiredItem
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.core.storage.backup import Backup
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import split_group
from ssgovern.runtime.real import RealDisk
from ssgovern.server.node.offline.restore import state_of
from ssgovern.wire.pb.configuration_pb2 import ConfigVersion


async def items_in(
    file: Path, keys_file: str, is_wanted: Callable[[ServiceKey], bool]
) -> dict[ServiceKey, DesiredItem]:
    """Return the versions that were present. Raises if the file is damaged or a key is missing."""
    keys, items = Keys(file=keys_file), {}
    disk = RealDisk(str(file.parent), read_only=True)
    try:
        backup = Backup(disk, file.name)
        backup.verify()
        for saved, chunks in backup.shards():
            part = state_of(saved, chunks).parts.get(CONFIG)
            for topic, item in part.topics.items() if isinstance(part, Items) else ():
                key = topic._replace(group=split_group(topic.group)[1])
                if not is_wanted(key) or (version := item.present) is None:
                    continue
                if version.key_id and version.key_id not in keys:
                    why = keys.fault or f"name the file with the key {version.key_id}"
                    raise InvalidArgumentError(
                        f"{key} is secret, and needs --keys-file: {why}", field="keys-file"
                    )
                keys.open(topic, version)
                items[key] = _desired(version)
    finally:
        await disk.close()
    return items


def _desired(version: ConfigVersion) -> DesiredItem:
    async def read() -> bytes:
        return version.content

    checksum, labels = hashlib.sha256(version.content).hexdigest(), dict(version.labels)
    return DesiredItem(
        checksum, read, version.type, version.description, labels, version.secret or None
    )
