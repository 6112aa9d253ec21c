"""Confirms items and services to the nodes for a command that writes them to a file.

The SDK confirms a change when it arrives, and publishers and drains wait for that. Invariant: a
change that is followed here is confirmed only once the file has it, and is otherwise rejected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.model import ServiceKey
from ssgovern.model.topics import UNVERSIONED, Usage
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.configuration.config import Config

_NOTHING = object()


class _Source:
    """One item or service of a file. It holds back the client's confirmations from the start."""

    def __init__(
        self, registry: Registry, topic: ServiceKey, item: Config[Any] | None, caveat: str = ""
    ) -> None:
        self._watches = registry.capability(CONFIG).watches
        self._watch = self._watches.open(topic, self)
        self._view: TopicView[Any] = self._watch.views[topic]
        self._view.users += (self._usage,)
        self._item = item
        self._caveat = caveat
        self._used: object = _NOTHING
        self._rejected: object = _NOTHING
        self._version = 0
        """The version of an item that the file has."""
        self._reason = ""

    @property
    def content(self) -> object:
        """The newest content. It stays the same object until it changes."""
        return self._view.documents if self._item is None else self._item.value

    def settle(self, content: object, rejection: str) -> None:
        if rejection:
            self._rejected, self._reason = content, rejection
        else:
            self._used = content
            self._note_version()
        self._watches.report_again(self._view.key)

    def close(self) -> None:
        self._view.users = tuple(usage for usage in self._view.users if usage != self._usage)
        self._watches.release(self._watch, self)

    def _note_version(self) -> None:
        if self._item and self._item.version and self.content is self._used:
            self._version = self._item.version.version

    def _usage(self, _name: str) -> Usage | None:
        newest = None if self._item is None else self._item.version
        if self.content is self._used:
            # An equal content may have a newer number, as after a trial's promotion.
            self._note_version()
            return UNVERSIONED if newest is None else Usage(self._version, warning=self._caveat)
        if self.content is self._rejected:
            revision = self._view.position.revision if newest is None else newest.revision
            return Usage(self._version, self._reason, revision)
        return None

    def on_change(self, _change: Change[Any]) -> None:
        """Ignore a change: the command has a subscription of its own."""

    def on_ended(self) -> None:
        """Ignore the end: the command's own subscription reports it."""


class Confirmations:
    """The items and services from which one file is made."""

    def __init__(self, registry: Registry, group: str, lacking: str = "") -> None:
        """`lacking` is the option, if it was not given, that makes a program read the file."""
        self._caveat = lacking and (
            f"a file has it, but without {lacking} it is unknown whether its program has read it"
        )
        self._registry = registry
        self._group = group
        self._sources: dict[object, _Source] = {}

    def add_item(self, item: Config[Any]) -> None:
        """Hold back the confirmations of an item."""
        client = self._registry.capability(CONFIG)
        topic = client.topic(client.key(item.name, self._group))
        self._sources[item] = _Source(self._registry, topic, item, self._caveat)

    def add_service(self, name: str) -> None:
        """Hold back the confirmations of a service, in place of an earlier subscription's."""
        if (earlier := self._sources.pop(name, None)) is not None:
            earlier.close()
        key = ServiceKey(self._registry.namespace, self._group, name)
        self._sources[name] = _Source(self._registry, key, None)

    def contents(self) -> Mapping[_Source, object]:
        """Return what a file is made from. Call this before the next `await` after reading them."""
        return {source: source.content for source in self._sources.values()}

    def settle(self, contents: Mapping[_Source, object], rejection: str = "") -> None:
        """Confirm contents, or reject those that the file lacks. Every reader sees `rejection`."""
        for source, content in contents.items():
            source.settle(content, rejection)
        self._registry.capability(CONFIG).watches.send_reports()
