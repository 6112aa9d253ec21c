"""The blocking configuration API, for programs without an event loop."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar, overload

from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.blocking.connection import ProcessConnection
from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.blocking.wrappers import Attribute, Wrapper, closes, reads, runs, waits
from ssgovern.sdk.client import registry as client
from ssgovern.sdk.configuration.config import Config as AsyncConfig
from ssgovern.sdk.configuration.config import OnChange
from ssgovern.sdk.configuration.configuration import (
    Configuration as AsyncConfiguration,
)
from ssgovern.sdk.configuration.configuration import item_source
from ssgovern.sdk.configuration.layers import ConfigLayers as AsyncConfigLayers
from ssgovern.sdk.configuration.live import LiveValue
from ssgovern.sdk.configuration.prefix import ConfigChange
from ssgovern.sdk.configuration.prefix import ConfigPrefix as AsyncConfigPrefix
from ssgovern.sdk.configuration.value_reader import Variables
from ssgovern.sdk.configuration.values import (
    ConfigVersion,
)

T = TypeVar("T")
L = TypeVar("L", bound=LiveValue)


class _Live(Wrapper[L]):
    """A live value that also follows changes in forked children."""

    def __init__(
        self, connection: ProcessConnection, inner: L, labels: Mapping[str, str] | None, key: str
    ) -> None:
        super().__init__(connection.opened()[0], inner)
        self._connection = connection
        own = dict(labels or {})
        connection.keep_live(
            inner, lambda client, group: item_source(client.capability("config"), group, own, key)
        )

    def _opened(self) -> tuple[LoopThread, L]:
        return self._connection.opened()[0], self._inner


class Config(_Live[AsyncConfig[T]]):
    """The live value of one item. This is the blocking form of `ssgovern.Config`."""

    name: Attribute[str] = reads(AsyncConfig, "name")
    fault: Attribute[str] = reads(AsyncConfig, "fault")
    value: Attribute[T] = reads(AsyncConfig, "value")
    version: Attribute[ConfigVersion | None] = reads(AsyncConfig, "version")

    def on_change(self, listener: OnChange[T]) -> None:
        """Call or await a function with the old and the new value, in the client's thread."""
        self._opened()[0].call_sync(lambda: self._inner.on_change(listener))

    def changed(self, timeout: float | None = None) -> T:
        """Wait for the next new value, and return it. Raises TimeoutError."""
        return self._wait(self._inner.changed, timeout)

    close = closes(runs(AsyncConfig[Any].close))


class ConfigLayers(_Live[AsyncConfigLayers[T]]):
    """The merged value of several items. This is the blocking form of `ssgovern.ConfigLayers`."""

    fault: Attribute[str] = reads(AsyncConfigLayers, "fault")
    value: Attribute[T] = reads(AsyncConfigLayers, "value")
    explain = runs(AsyncConfigLayers[Any].explain)

    def on_change(self, listener: OnChange[T]) -> None:
        """Call or await a function with the old and the new value, in the client's thread."""
        self._opened()[0].call_sync(lambda: self._inner.on_change(listener))

    def changed(self, timeout: float | None = None) -> T:
        """Wait for the next new value, and return it. Raises TimeoutError."""
        return self._wait(self._inner.changed, timeout)

    close = closes(runs(AsyncConfigLayers[Any].close))


class ConfigPrefix(_Live[AsyncConfigPrefix[T]]):
    """The live items under a prefix. This is the blocking form of `ssgovern.ConfigPrefix`."""

    prefix: Attribute[str] = reads(AsyncConfigPrefix, "prefix")
    values: Attribute[Mapping[str, T]] = reads(AsyncConfigPrefix, "values")
    versions: Attribute[Mapping[str, ConfigVersion]] = reads(AsyncConfigPrefix, "versions")
    faults: Attribute[Mapping[str, str]] = reads(AsyncConfigPrefix, "faults")
    fault: Attribute[str] = reads(AsyncConfigPrefix, "fault")

    def on_change(self, listener: Callable[[ConfigChange[T]], object]) -> None:
        """Call or await a function with the items that changed, in the client's thread."""
        self._opened()[0].call_sync(lambda: self._inner.on_change(listener))

    def changed(self, timeout: float | None = None) -> Mapping[str, T]:
        """Wait for the next change, and return the values of all items. Raises TimeoutError."""
        return self._wait(self._inner.changed, timeout)

    close = closes(runs(AsyncConfigPrefix[Any].close))


class Configuration(Wrapper[AsyncConfiguration]):
    """Publishes, reads and lists items. This is the blocking form of `ssgovern.Configuration`."""

    publish = waits(AsyncConfiguration.publish)
    check = waits(AsyncConfiguration.check)
    review = waits(AsyncConfiguration.review)
    review_release = waits(AsyncConfiguration.review_release)
    delete = waits(AsyncConfiguration.delete)
    restore = waits(AsyncConfiguration.restore)
    purge = waits(AsyncConfiguration.purge)
    trial = waits(AsyncConfiguration.trial)
    promote = waits(AsyncConfiguration.promote)
    abandon = waits(AsyncConfiguration.abandon)
    release = waits(AsyncConfiguration.release)
    roll_back = waits(AsyncConfiguration.roll_back)
    released = waits(AsyncConfiguration.released)
    get = waits(AsyncConfiguration.get)
    proposals = waits(AsyncConfiguration.proposals)
    all_proposals = waits(AsyncConfiguration.all_proposals)
    proposal = waits(AsyncConfiguration.proposal)
    approve = waits(AsyncConfiguration.approve)
    refuse = waits(AsyncConfiguration.refuse)
    rotate_key = waits(AsyncConfiguration.rotate_key)
    history = waits(AsyncConfiguration.history)
    items = waits(AsyncConfiguration.items)
    groups = waits(AsyncConfiguration.groups)
    followers = waits(AsyncConfiguration.followers)
    wait_applied = waits(AsyncConfiguration.wait_applied)


class BlockingConfigCalls(ABC):
    """The configuration calls of the blocking `Registry`."""

    @abstractmethod
    def _connected(self) -> ProcessConnection:
        """Return the client's connection. Raises ClosedError."""

    @abstractmethod
    def _opened(self) -> tuple[LoopThread, client.Registry]:
        """Return the client's thread and the asynchronous client. Raises ClosedError."""

    @property
    def configuration(self) -> Configuration:
        """Publishes, reads and lists items of the configuration."""
        thread, inner = self._opened()
        return Configuration(thread, inner.configuration)

    @overload
    def config(
        self,
        name: str,
        model: type[T],
        *,
        group: str = ...,
        default: T | None = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> Config[T]: ...

    @overload
    def config(
        self,
        name: str,
        model: None = ...,
        *,
        group: str = ...,
        default: Any = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> Config[Any]: ...

    def config(
        self,
        name: str,
        model: type[Any] | None = None,
        *,
        group: str = DEFAULT_GROUP,
        default: Any = None,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> Config[Any]:
        """Return the value of an item, kept up to date as new versions are published."""
        thread, inner = self._opened()
        config: AsyncConfig[Any] = thread.call(
            inner.config(
                name,
                model,
                group=group,
                default=default,
                labels=labels,
                key=key,
                variables=variables,
                profiles=profiles,
                timeout=timeout,
            )
        )
        return Config(self._connected(), config, labels, key)

    def config_layers(
        self,
        names: Sequence[str],
        model: type[T] | None = None,
        *,
        service: str = "",
        group: str = DEFAULT_GROUP,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> ConfigLayers[T]:
        """Return several items merged into one value; later items override earlier ones."""
        thread, inner = self._opened()
        layers = inner.config_layers(
            names,
            model,
            service=service,
            group=group,
            labels=labels,
            key=key,
            variables=variables,
            profiles=profiles,
            timeout=timeout,
        )
        return ConfigLayers(self._connected(), thread.call(layers), labels, key)

    @overload
    def config_prefix(
        self,
        prefix: str,
        model: type[T],
        *,
        group: str = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> ConfigPrefix[T]: ...

    @overload
    def config_prefix(
        self,
        prefix: str,
        model: None = ...,
        *,
        group: str = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> ConfigPrefix[Any]: ...

    def config_prefix(
        self,
        prefix: str,
        model: type[Any] | None = None,
        *,
        group: str = DEFAULT_GROUP,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> ConfigPrefix[Any]:
        """Return the values of all items whose names start with a prefix."""
        thread, inner = self._opened()
        found: AsyncConfigPrefix[Any] = thread.call(
            inner.config_prefix(
                prefix,
                model,
                group=group,
                labels=labels,
                key=key,
                variables=variables,
                profiles=profiles,
                timeout=timeout,
            )
        )
        return ConfigPrefix(self._connected(), found, labels, key)
