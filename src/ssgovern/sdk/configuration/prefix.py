"""The live values of all items whose names start with a prefix.

Invariants: `values` is replaced, never mutated. If an item's new content does not fit the class
that the program parses it into (`model`), the item keeps its last valid value and is reported in
`faults`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from ssgovern.errors import SsGovernError
from ssgovern.model import Pattern
from ssgovern.model.topics import Usage
from ssgovern.sdk.configuration.item_follower import ItemSource
from ssgovern.sdk.configuration.live import LiveValue
from ssgovern.sdk.configuration.supplied_follower import follower_class
from ssgovern.sdk.configuration.value_reader import Reader
from ssgovern.sdk.configuration.values import ConfigVersion

_logger = logging.getLogger("ssgovern.config")


@dataclass(frozen=True, slots=True)
class ConfigChange[T]:
    """The items that one update added, changed or removed.

    Each field maps item names to values. A removed item maps to the last value that it had.
    """

    added: Mapping[str, T]
    changed: Mapping[str, T]
    removed: Mapping[str, T]


class ConfigPrefix[T](LiveValue):
    """The values of all items under a prefix. Made by `Registry.config_prefix`."""

    __module__ = "ssgovern"

    def __init__(self, source: ItemSource, pattern: Pattern, reader: Reader[T]) -> None:
        super().__init__(f"{pattern.prefix}*")
        self.prefix = pattern.prefix
        self._values: Mapping[str, T] = MappingProxyType({})
        self.versions: Mapping[str, ConfigVersion] = MappingProxyType({})
        """The versions that `values` come from."""
        self.faults: Mapping[str, str] = MappingProxyType({})
        """Maps an item's name to the reason why its newest version is not in use."""
        self.fault = ""
        """The error that prevents updates from being received; empty if there is none."""
        self._reader = reader
        self._follower = follower_class()(
            source, [pattern], self._on_versions, self._on_failed, self._usage_of, self._on_closed
        )
        self._followers.append(self._follower)

    def __repr__(self) -> str:
        return f"<ConfigPrefix {self.prefix}* items={len(self._values)} faults={len(self.faults)}>"

    @property
    def values(self) -> Mapping[str, T]:
        """The parsed items, sorted by name."""
        self._check_process()
        return self._values

    def on_change(self, listener: Callable[[ConfigChange[T]], object]) -> None:
        """Call or await `listener(change)` whenever items are added, changed or removed."""
        self._listeners.add(listener)

    async def changed(self) -> Mapping[str, T]:
        """Wait until the values have changed since the previous call, and return the newest."""
        await self._changed.wait()
        self._changed.clear()
        return self.values

    async def open(self, timeout_s: float, *, awaits_secrets: bool = False) -> None:
        """Subscribe, and wait for all initial values. Raises UnavailableError."""
        await self._follower.open(timeout_s, awaits_secrets=awaits_secrets)
        self._apply(self._follower.versions)

    def _on_versions(self, versions: Mapping[str, ConfigVersion | None]) -> None:
        change = self._apply(versions)
        self.fault = ""
        if change.added or change.changed or change.removed:
            self._changed.set()
            self._listeners.notify(change)

    def _apply(self, versions: Mapping[str, ConfigVersion | None]) -> ConfigChange[T]:
        values, kept, faults = dict(self.values), dict(self.versions), dict(self.faults)
        added: dict[str, T] = {}
        changed: dict[str, T] = {}
        removed: dict[str, T] = {}
        for name, version in versions.items():
            faults.pop(name, None)
            before = kept.get(name)
            if version is None:
                if name in values:
                    removed[name] = values.pop(name)
                    del kept[name]
                    self._reader.warnings.pop(name, None)
            elif before is not None and before.says_the_same(version):
                kept[name] = version
            else:
                try:
                    value = self._reader.read(name, version)
                except SsGovernError as error:
                    faults[name] = f"version {version.version} does not fit: {error.message}"
                    _logger.error("%s: %s: its last value stays", name, faults[name])
                    continue
                (added if before is None else changed)[name] = value
                values[name], kept[name] = value, version
        change = ConfigChange(*map(MappingProxyType[str, T], (added, changed, removed)))
        self._values = MappingProxyType(dict(sorted(values.items())))
        self.versions = MappingProxyType(dict(sorted(kept.items())))
        self.faults = MappingProxyType(faults)
        return change

    def _usage_of(self, name: str) -> Usage:
        used = self.versions.get(name)
        fault, warning = self.faults.get(name, ""), self._reader.warnings.get(name, "")
        return Usage(0 if used is None else used.version, fault, warning=warning)

    def _on_failed(self, reason: str) -> None:
        self.fault = reason
        _logger.warning("%r: %s: the last values stay", self, reason)
