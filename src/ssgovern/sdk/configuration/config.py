"""The live, parsed value of one configuration item.

Invariant: `value` comes from the last version that could be converted to the program's model. A
version that cannot be converted is logged, shown in `fault` and reported to the nodes.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import TypeVar, cast

from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import Usage
from ssgovern.sdk.configuration.item_follower import ItemSource
from ssgovern.sdk.configuration.live import LiveValue
from ssgovern.sdk.configuration.supplied_follower import follower_class
from ssgovern.sdk.configuration.value_reader import Reader
from ssgovern.sdk.configuration.values import ConfigVersion

_logger = logging.getLogger("ssgovern.config")

T = TypeVar("T")

OnChange = Callable[[T, T], object]


class Config[T](LiveValue):
    """The present value of an item. Made by `Registry.config`."""

    __module__ = "ssgovern"

    def __init__(
        self, source: ItemSource, topic: ServiceKey, reader: Reader[T], default: T | None
    ) -> None:
        super().__init__(topic.service)
        self.name = topic.service
        self.fault = ""
        """The error that keeps the newest version from being used; empty if there is none."""
        self._reader = reader
        self._default = default
        self._value: T | None = default
        self._version: ConfigVersion | None = None
        self._follower = follower_class()(
            source, [topic], self._on_versions, self._on_failed, self._usage_of, self._on_closed
        )
        self._followers.append(self._follower)

    def __repr__(self) -> str:
        number = "default" if self._version is None else f"version {self._version.version}"
        return f"<Config {self.name} {number}{' ' + self.fault if self.fault else ''}>"

    @property
    def value(self) -> T:
        """The parsed content. An update replaces this object and never mutates it."""
        self._check_process()
        return cast("T", self._value)

    @property
    def version(self) -> ConfigVersion | None:
        """The version that `value` comes from; None while the default applies."""
        return self._version

    def on_change(self, listener: OnChange[T]) -> None:
        """Call `listener(old, new)` on every change. It may be a coroutine function."""
        self._listeners.add(listener)

    async def changed(self) -> T:
        """Wait until the value has changed since the previous call, and return the newest."""
        await self._changed.wait()
        self._changed.clear()
        return self.value

    async def open(self, timeout_s: float, *, awaits_secrets: bool = False) -> None:
        """Subscribe, and wait for the first value.

        Raises NotFoundError if there is neither an item nor a default, UnavailableError if no node
        answers and nothing is cached on disk, InvalidArgumentError if the content does not match
        the model.
        """
        await self._follower.open(timeout_s, awaits_secrets=awaits_secrets)
        try:
            version = self._follower.versions.get(self.name)
            if version is not None:
                self._value, self._version = self._reader.read(self.name, version), version
            elif self._default is None:
                advice = (
                    ": pass it to ssgovern.testing.supply" if self._follower.is_supplied else ""
                )
                raise NotFoundError(f"there is no {self.name}{advice}", name=self.name)
        except BaseException:
            self.close()
            raise

    def _on_versions(self, versions: Mapping[str, ConfigVersion | None]) -> None:
        version = versions[self.name]
        if version is None and self._follower.is_supplied and self._default is not None:
            self._set(self._default, None)
        elif version is None:
            self.fault = "it was deleted"
            _logger.warning("%s was deleted. The program keeps its last valid value", self.name)
        else:
            self._apply(version)

    def _apply(self, version: ConfigVersion) -> None:
        present = self._version
        if present is not None and present.says_the_same(version):
            # The content is unchanged, so do not notify listeners. This happens, for example, when
            # the trial version that this program uses is promoted.
            self._version, self.fault = version, ""
            return
        try:
            value = self._reader.read(self.name, version)
        except SsGovernError as error:
            self.fault = f"version {version.version} does not fit: {error.message}"
            _logger.error("%s: %s. The program keeps its last valid value", self.name, self.fault)
            return
        self._set(value, version)

    def _set(self, value: T, version: ConfigVersion | None) -> None:
        self.fault = ""
        old, self._value, self._version = self.value, value, version
        self._changed.set()
        self._listeners.notify(old, value)

    def _usage_of(self, name: str) -> Usage:
        version = 0 if self._version is None else self._version.version
        return Usage(version, self.fault, warning=self._reader.warnings.get(name, ""))

    def _on_failed(self, reason: str) -> None:
        self.fault = reason
        _logger.warning("%s: %s. The program keeps its last valid value", self.name, reason)
