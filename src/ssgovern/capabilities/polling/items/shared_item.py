"""The node's copy of one configuration item, for all programs that follow it.

Invariant: it never holds a secret's content. Each program's read of that is checked and audited.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.items.bodies import PolledItem
from ssgovern.capabilities.polling.shared_copy import CopyContext, SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import SsGovernError
from ssgovern.model import ORIGIN, LogPosition, ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.configuration.atomicity import ItemState
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.sdk.configuration.documents import prepared_in, versions_in
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.transport.signal import Signal

_logger = logging.getLogger("ssgovern.polling")

_FETCH_RETRY_S = 1.0


def tag_of(version: ConfigVersion | None) -> str:
    """Return a version's tag. A restored cluster can use a number again, but not with its time."""
    return "none" if version is None else f"{version.version}-{version.published_at_ms}"


def item_json(key: ServiceKey, version: ConfigVersion | None, content: bytes | None) -> bytes:
    """Return a version with its content as a `PolledItem`."""
    body = PolledItem(name=key.service, group=key.group, tag=tag_of(version))
    if version is not None:
        assert content is not None, "callers have read the content"
        known = {"version": version.version, "type": version.type, "secret": version.secret}
        try:
            body = body.model_copy(update=known | {"content": content.decode()})
        except UnicodeDecodeError:
            body = body.model_copy(update=known | {"problem": "its content is not UTF-8"})
    return body.model_dump_json().encode()


class SharedItem(SharedCopy):
    """Follows an item from its creation until `close`. The item need not exist."""

    def __init__(self, key: ServiceKey, context: CopyContext) -> None:
        super().__init__(key, context)
        self.topic = topic_of(CONFIG, key)
        self.users: dict[PollingSubscriber, None] = {}
        self._watches = context.relay.capability(CONFIG).watches
        self._watch: Watch[ReceivedDocument] = self._watches.open(self.topic, self)
        self._view = self._watch.views[self.topic]
        self._versions: list[ConfigVersion] = []
        """The present version and the one on trial, as far as they exist."""
        self._prepared_for = ""
        self._encoded: dict[int, bytes] = {}
        self._is_whole = Signal()
        self._loading: asyncio.Task[None] | None = context.start(self._load())

    def state_for(self, program: AudienceIdentity | None) -> ItemState | None:
        """Return the version that a program should use; None until it is here with its content.

        Without a program, return the version that is not on trial.
        """
        chosen = None
        for version in self._versions:
            if version.audience is None:
                chosen = version
            elif program is not None and is_in(version.audience, program, self.key.service):
                chosen = version
                break
        if not self.is_loaded or (chosen is not None and _lacks_content(chosen)):
            return None
        return ItemState(chosen, self._view.position, self._prepared_for)

    def encoded(self, version: ConfigVersion | None) -> bytes:
        """Return a version of `state_for` as JSON. It must be no secret."""
        revision = 0 if version is None else version.revision
        if revision not in self._encoded:
            content = None if version is None else version.content
            self._encoded[revision] = item_json(self.key, version, content)
        return self._encoded[revision]

    async def until_loaded(self, timeout_s: float) -> None:
        """Wait a while for the versions that have been pushed so far."""
        await self._is_whole.wait(timeout_s)

    # --- SharedCopy ------------------------------------------------------------------------

    @property
    def is_in_use(self) -> bool:
        return bool(self.users)

    def subscribers_of(self, topic: ServiceKey) -> Iterator[PollingSubscriber]:
        return iter(self.users)

    def watches(self) -> list[Watch[Any]]:
        return [self._watch]

    def covers(self, topic: ServiceKey) -> bool:
        return topic == self.topic

    def standing(self, topic: ServiceKey) -> tuple[LogPosition, bool]:
        is_whole = not any(map(_lacks_content, self._versions))
        return self._view.position if is_whole else ORIGIN, bool(self._versions)

    def on_change(self, change: Change[Any]) -> None:
        self._decode()
        if self._loading is None and any(map(_lacks_content, self._versions)):
            self._is_whole.clear()
            self._loading = self.context.start(self._load())
        self._wake()

    def close(self) -> None:
        self.is_closed = True
        if self._loading is not None:
            self._loading.cancel()
            self._loading = None
        self._watches.release(self._watch, self)
        self._wake()

    # --- following -------------------------------------------------------------------------

    def _decode(self) -> None:
        documents, known = (
            self._view.documents,
            {version.revision: version for version in self._versions},
        )
        self._versions = [
            known.get(version.revision, version) if _lacks_content(version) else version
            for _, version in versions_in(documents)
        ]
        self._prepared_for, self._encoded = prepared_in(documents), {}

    async def _load(self) -> None:
        """Wait for the first push, and fetch the contents that are too long to be pushed."""
        if not self.is_loaded:
            await self._watch.settled.wait()
            if self._watch.error is not None:
                return
            self._decode()
            await self.context.min_positions.until_complete(self.covers)
            self.is_loaded = True
        while lacking := next(filter(_lacks_content, self._versions), None):
            await self._fetch(lacking)
        self._loading = None
        self._is_whole.set()
        self._wake()

    async def _fetch(self, lacking: ConfigVersion) -> None:
        key, items = self.key, self.context.relay.configuration
        try:
            whole = await items.get(key.service, lacking.version, group=key.group, masked=True)
        except SsGovernError as error:
            _logger.warning("version %d of %s cannot be read: %s", lacking.version, key, error)
            await asyncio.sleep(_FETCH_RETRY_S)
            return
        self._versions = [
            replace(version, content=whole.content)
            if version.revision == lacking.revision
            else version
            for version in self._versions
        ]

    def _wake(self) -> None:
        for subscriber in self.users if self.is_loaded or self.is_closed else ():
            subscriber.wake()


def _lacks_content(version: ConfigVersion) -> bool:
    return version.content is None and not version.secret
