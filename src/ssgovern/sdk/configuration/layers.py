"""Several items merged into one live value; later items override earlier ones.

Invariant: `value` is merged from the last valid value of every item. An update that does not match
the model leaves `value` unchanged and is reported in `fault`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, cast

from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.topics import Usage, split_group
from ssgovern.sdk.configuration.config import OnChange
from ssgovern.sdk.configuration.live import LiveValue, SourceOf
from ssgovern.sdk.configuration.profiles import is_series
from ssgovern.sdk.configuration.supplied_follower import follower_class
from ssgovern.sdk.configuration.tree import EMPTY, relaxed, walk
from ssgovern.sdk.configuration.value_reader import Parsed, Reader
from ssgovern.sdk.configuration.values import ConfigVersion

_logger = logging.getLogger("ssgovern.config")


class _NameAndVersion(NamedTuple):
    name: str
    version: int


class Origin(_NameAndVersion):
    """The item that a value comes from. Compares and unpacks as `(name, version)`."""

    group = DEFAULT_GROUP
    scope = ""
    """The scope of the layer: `namespace`, `group`, `service` or `instance`.

    Empty if `config_layers` was called without `service`.
    """

    def __repr__(self) -> str:
        scope = f" ({self.scope})" if self.scope else ""
        return f"<Origin {self.group}/{self.name} version {self.version}{scope}>"


@dataclass(slots=True)
class _Layer:
    """One item, and its last valid value."""

    topic: ServiceKey
    scope: str
    parsed: Parsed | None = None
    tree: Any = None
    """The keys and values that the layer contributed to the last merge."""
    fault: str = ""

    @property
    def version(self) -> int:
        return 0 if self.parsed is None else self.parsed.version.version

    def load(self, version: ConfigVersion | None, reader: Reader[Any]) -> None:
        """Parse a version into this layer, or empty the layer if `version` is None.

        Raises InvalidArgumentError.
        """
        parsed = None if version is None else reader.parse(self.topic.service, version)
        # A file that is empty or has only comments is an empty layer.
        documents = [] if parsed is None else parsed.documents
        if is_series(documents) or not all(isinstance(document, dict) for document in documents):
            raise InvalidArgumentError("expected a mapping", field="content")
        self.parsed = parsed


def scoped_items(
    names: Sequence[str], group: str, service: str, instance: str
) -> Iterator[tuple[str, str, str]]:
    """Yield (scope, group, item name) for each layer of an instance, widest scope first."""
    scopes = (
        ("namespace", DEFAULT_GROUP, ""),
        ("group", group, ""),
        ("service", group, f"@{service}/"),
        ("instance", group, f"@{service}/{instance}@"),
    )
    for scope, in_group, prefix in scopes:
        if (scope, in_group) != ("group", DEFAULT_GROUP):
            yield from ((scope, in_group, prefix + name) for name in names)


class ConfigLayers[T](LiveValue):
    """The merged value of several items. Made by `Registry.config_layers`."""

    __module__ = "ssgovern"

    def __init__(
        self,
        source_of: SourceOf,
        scopes: Mapping[ServiceKey, str],
        reader: Reader[T],
    ) -> None:
        """`scopes` maps each layer's topic to its scope, lowest precedence first."""
        self._layers = [_Layer(topic, scope) for topic, scope in scopes.items()]
        self._in_use: dict[ServiceKey, _Layer] | None = None
        """Each layer as it was when `value` was last merged from it; None before the first merge.
        """
        self._fault = ""
        """The current error, if it cannot be attributed to a single layer; otherwise empty."""
        self._reader = reader
        self._value: T | None = None
        super().__init__(repr(self))
        groups: dict[str, dict[str, _Layer]] = {}
        for layer in self._layers:
            groups.setdefault(split_group(layer.topic.group)[1], {})[layer.topic.service] = layer
        self._layers_of = {
            follower_class()(
                source_of(group),
                [layer.topic for layer in layers.values()],
                partial(self._on_versions, layers),
                self._on_failed,
                partial(self._usage_of, layers),
                self._on_closed,
            ): layers
            for group, layers in groups.items()
        }
        self._followers.extend(self._layers_of)

    def __repr__(self) -> str:
        return f"<ConfigLayers {' < '.join(layer.topic.service for layer in self._layers)}>"

    @property
    def fault(self) -> str:
        """The error that keeps the newest versions from being used; empty if there is none."""
        faults = (f"{layer.topic.service}: {layer.fault}" for layer in self._layers if layer.fault)
        return next(faults, self._fault)

    @property
    def value(self) -> T:
        """The merged value. An update replaces this object and never mutates it."""
        self._check_process()
        return cast("T", self._value)

    def explain(self, path: str) -> Origin:
        """Return the item that sets a path such as `pool.size`. Raises NotFoundError."""
        wanted = relaxed(path)
        found = [
            (value is not EMPTY, at == path, number, layer)
            for number, layer in enumerate((self._in_use or {}).values())
            for at, value in walk(layer.tree)
            if at and relaxed(at) == wanted
        ]
        if not found:
            raise NotFoundError(f"no item sets {path}", name=path)
        layer = max(found, key=lambda entry: entry[:3])[3]
        origin = Origin(layer.topic.service, layer.version)
        origin.group, origin.scope = split_group(layer.topic.group)[1], layer.scope
        return origin

    def on_change(self, listener: OnChange[T]) -> None:
        """Call `listener(old, new)` on every change. It may be a coroutine function."""
        self._listeners.add(listener)

    async def changed(self) -> T:
        """Wait until the value has changed since the previous call, and return the newest."""
        await self._changed.wait()
        self._changed.clear()
        return self.value

    async def open(self, timeout_s: float, *, awaits_secrets: bool = False) -> None:
        """Subscribe, and wait for the first value. Raises the same errors as `Config.open`."""
        try:
            for follower in self._followers:
                await follower.open(timeout_s, awaits_secrets=awaits_secrets)
            for follower, layers in self._layers_of.items():
                for name, version in follower.versions.items():
                    try:
                        layers[name].load(version, self._reader)
                    except InvalidArgumentError as error:
                        message = f"{name}: {error.message}"
                        raise InvalidArgumentError(message, **error.fields) from None
            self._value = self._merge_layers()
        except BaseException:
            self.close()
            raise

    def _merge_layers(self) -> T:
        """Return the merged value and mark its layers as in use. Raises InvalidArgumentError."""
        parsed = [candidate.parsed for candidate in self._layers if candidate.parsed is not None]
        value, trees = self._reader.merge(parsed)
        for layer in self._layers:
            layer.tree = None if layer.parsed is None else trees.pop(0)
        self._in_use = {layer.topic: replace(layer) for layer in self._layers}
        # Report every layer's status to the nodes, because a change to one layer can make a
        # rejected version of another layer valid.
        for follower, layers in self._layers_of.items():
            follower.report(layers)
        return value

    def _usage_of(self, layers: Mapping[str, _Layer], name: str) -> Usage | None:
        if self._in_use is None:
            return None
        layer = layers[name]
        # Report only this layer's error. A merge error may quote another item, which the readers of
        # this item may not be allowed to see.
        used = self._in_use[layer.topic]
        warning = "" if used.parsed is None else used.parsed.warning
        fault = layer.fault or (self._fault if self._followers[0].is_supplied else "")
        return Usage(used.version, fault, warning=warning)

    def _on_versions(
        self, layers: Mapping[str, _Layer], versions: Mapping[str, ConfigVersion | None]
    ) -> None:
        if self._in_use is None:
            # Ignore updates while `open` is still waiting for another group's items. It loads the
            # newest versions of all layers when it finishes.
            return
        for name, version in versions.items():
            layer = layers[name]
            layer.fault = ""
            # A layer for a scope is optional: if it is deleted, the wider scopes supply its values.
            # A layer without a scope is an item that the program asked for by name, so its deletion
            # is a fault.
            if version is None and not (layer.scope or self._followers[0].is_supplied):
                self._on_fault(layer, "it was deleted")
                continue
            try:
                layer.load(version, self._reader)
            except SsGovernError as error:
                self._on_fault(layer, error.message)
        self._fault = ""
        try:
            value = self._merge_layers()
        except SsGovernError as error:
            self._on_failed(error.message)
            return
        old, self._value = self.value, value
        if old == value:
            return
        self._changed.set()
        self._listeners.notify(old, value)

    def _on_fault(self, layer: _Layer, reason: str) -> None:
        layer.fault = reason
        _logger.error("%s: %s. The program keeps its last valid value", layer.topic.service, reason)

    def _on_failed(self, reason: str) -> None:
        self._fault = reason
        names = " + ".join(
            layer.topic.service for layer in self._layers if layer.parsed or not layer.scope
        )
        _logger.error("%s: %s. The program keeps its last valid value", names, reason)
