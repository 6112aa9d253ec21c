"""Stores, for each item, which of our versions both sides last agreed on.

The ledger is in ss-govern, so a restarted or second bridge finds it, and a restore from a backup
takes it back together with the items. It holds version numbers, and so nothing about any secret.
If an entry is lost, the bridge reports a conflict where it could have copied a change.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from contextlib import suppress

from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.server.api.cluster_client import ClusterClient


class AgreementLedger:
    """One item of `ssg-system` for each namespace. Methods raise `SsGovernError`s.

    An entry `-N` means that Nacos had nothing when N was our newest version.
    """

    def __init__(self, client: ClusterClient, origin: str) -> None:
        self._client, self._origin = client, origin
        self._stored: dict[str, tuple[int, dict[str, int]]] = {}
        self._unsaved: dict[str, dict[str, int]] = {}

    def get(self, key: ServiceKey) -> int:
        """Return an item's entry, or 0."""
        _, stored = self._stored.get(key.namespace, (0, {}))
        id_ = _digest(*key[1:])
        return self._unsaved.get(key.namespace, {}).get(id_, stored.get(id_, 0))

    def put(self, key: ServiceKey, entry: int) -> None:
        """Note an item's entry, for `save` to store."""
        if entry != self.get(key):
            self._unsaved.setdefault(key.namespace, {})[_digest(*key[1:])] = entry

    async def load(self, namespaces: Iterable[str]) -> None:
        """Read the entries of some namespaces, which another bridge may have changed."""
        items = await self._items()
        for namespace in namespaces:
            try:
                found = await items.get(self._name(namespace))
            except NotFoundError:
                self._stored[namespace] = 0, {}
                continue
            entries = json.loads(found.text) if found.type == "json" else None
            if not isinstance(entries, dict) or {*map(type, entries.values())} - {int}:
                raise InvalidArgumentError(
                    f"the item {self._name(namespace)} of {SYSTEM_NAMESPACE} is damaged; delete it"
                )
            self._stored[namespace] = found.version, entries

    async def save(self) -> None:
        """Store the noted entries. After a concurrent write, they wait for the next call."""
        items = await self._items()
        for namespace, unsaved in list(self._unsaved.items()):
            await self.load([namespace])
            version, entries = self._stored[namespace]
            entries = entries | {
                k: n for k, n in unsaved.items() if abs(n) >= abs(entries.get(k, 0))
            }
            content = json.dumps(entries, separators=(",", ":"))
            with suppress(RevisionConflictError):
                made = await items.publish(
                    self._name(namespace), content, type="json", if_version=version
                )
                self._stored[namespace] = made.version, entries
                del self._unsaved[namespace]

    async def _items(self) -> Configuration:
        return (await self._client.registry(SYSTEM_NAMESPACE)).configuration

    def _name(self, namespace: str) -> str:
        return f"ssg-bridges/agreed-{_digest(self._origin, namespace)}"


def _digest(*names: str) -> str:
    return hashlib.sha256("\0".join(names).encode()).hexdigest()[:12]
