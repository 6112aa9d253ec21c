"""Several items merged into one live value; later items override earlier ones.

Invariant: `value` is merged from the last valid value of every item. An update that does not match
the model leaves `value` unchanged and is reported in `fault`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from typing import Any, Generic, NamedTuple, TypeVar, cast

from ssgovern.capabilities.configuration.sdk.config import OnChange, parse_version
from ssgovern.capabilities.configuration.sdk.following import ItemFollower, ItemSource
from ssgovern.capabilities.configuration.sdk.model import converted
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import ServiceKey

_logger = logging.getLogger("ssgovern.config")

T = TypeVar("T")


class Origin(NamedTuple):
    """Where a value comes from."""

    name: str
    version: int


class _Layer(NamedTuple):
    """The last valid value of an item. Version 0 means that it has none yet."""

    version: int
    value: dict[str, Any]


class ConfigLayers(Generic[T]):
    """The merged value of several items. Made by `Registry.config_layers`."""

    def __init__(
        self, source: ItemSource, topics: Sequence[ServiceKey], model: type[T] | None
    ) -> None:
        self._faults: dict[str, str] = {}
        """Errors by item name. The empty name holds an error that concerns all items."""
        self._layers = {topic.service: _Layer(0, {}) for topic in topics}
        self._model = model
        self._value: T | None = None
        self._listeners: list[OnChange[T]] = []
        self._changed = asyncio.Event()
        self._follower = ItemFollower(source, topics, self._on_versions, self._on_failed)

    def __repr__(self) -> str:
        return f"<ConfigLayers {' < '.join(self._layers)}>"

    @property
    def fault(self) -> str:
        """Why the newest versions are not in use; empty if they are."""
        of_items = (f"{name}: {fault}" if name else fault for name, fault in self._faults.items())
        return next(of_items, "")

    @property
    def value(self) -> T:
        """The merged value. An update replaces this object and never mutates it."""
        return cast("T", self._value)

    def explain(self, path: str) -> Origin:
        """Return the item that sets a path such as `pool.size`. Raises NotFoundError."""
        for name, layer in reversed(self._layers.items()):
            if _has(layer.value, path.split(".")):
                return Origin(name, layer.version)
        raise NotFoundError(f"no item sets {path}", name=path)

    def on_change(self, listener: OnChange[T]) -> None:
        """Call `listener(old, new)` on every change."""
        self._listeners.append(listener)

    async def changed(self) -> T:
        """Wait until the value has changed since the previous call, and return the newest."""
        await self._changed.wait()
        self._changed.clear()
        return self.value

    def close(self) -> None:
        """Stop following the items. The last value stays readable."""
        self._follower.close()

    async def open(self, timeout_s: float) -> None:
        """Subscribe, and wait for the first value. Raises the same errors as `Config.open`."""
        await self._follower.open(timeout_s)
        try:
            for name, version in self._follower.versions.items():
                self._layers[name] = _layer_of(name, version)
            self._value = self._merge_layers()
        except BaseException:
            self.close()
            raise

    def _merge_layers(self) -> T:
        merged: dict[str, Any] = {}
        for layer in self._layers.values():
            merged = _merged(merged, layer.value)
        return cast("T", merged) if self._model is None else converted(merged, self._model)

    def _on_versions(self, versions: Mapping[str, ConfigVersion | None]) -> None:
        for name, version in versions.items():
            self._faults.pop(name, None)
            if version is None:
                self._on_fault(name, "it was deleted")
                continue
            try:
                self._layers[name] = _layer_of(name, version)
            except SsGovernError as error:
                self._on_fault(name, error.message)
        self._faults.pop("", None)
        try:
            value = self._merge_layers()
        except SsGovernError as error:
            self._on_fault("", error.message)
            return
        old, self._value = self.value, value
        if old == value:
            return
        self._changed.set()
        for listener in list(self._listeners):
            # Scheduled, so that a listener's exception goes to the loop's handler.
            asyncio.get_running_loop().call_soon(listener, old, value)

    def _on_fault(self, name: str, reason: str) -> None:
        self._faults[name] = reason
        _logger.error("%r: %s: the last value stays", self, f"{name}: {reason}" if name else reason)

    def _on_failed(self, reason: str) -> None:
        self._on_fault("", reason)


def _layer_of(name: str, version: ConfigVersion) -> _Layer:
    # A file that is empty or has only comments is an empty layer.
    value: object = parse_version(version, None)
    if value is None:
        value = {}
    if not isinstance(value, dict):
        raise InvalidArgumentError(f"{name}: expected a mapping")
    return _Layer(version.version, value)


def _merged(under: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """Merge `over` into a copy of `under`. Mappings merge recursively; lists are replaced."""
    merged = dict(under)
    for name, value in over.items():
        before = merged.get(name)
        if isinstance(before, dict) and isinstance(value, dict):
            value = _merged(before, value)
        merged[name] = value
    return merged


def _has(value: object, path: Sequence[str]) -> bool:
    for name in path:
        if not isinstance(value, dict) or name not in value:
            return False
        value = value[name]
    return True
