"""The SDK client that follows items in the name of one polling program.

It chooses among trials and completes releases as any SDK client does, and publishers wait for it.
Invariants: it confirms or rejects a version only after the program has; it holds no secret content.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial

from ssgovern import limits
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import Usage
from ssgovern.protocols.polling.items.operation import ItemsPollAsk, PolledItemAsk
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.configuration import item_source
from ssgovern.sdk.configuration.following import ItemFollower
from ssgovern.sdk.configuration.values import ConfigVersion

Asked = Mapping[ServiceKey, PolledItemAsk]


def tag_of(version: ConfigVersion | None) -> str:
    """Return a version's tag. A restored cluster can use a number again, but not with its time."""
    return "none" if version is None else f"{version.version}-{version.published_at_ms}"


class ItemStandIn:
    """Follows the items that a program's first poll has named."""

    def __init__(self, registry: Registry, program: ItemsPollAsk, asked: Asked) -> None:
        self.asked = asked
        self.is_over = False
        self._registry = registry
        self._program = program
        self._followers: dict[str, ItemFollower] = {}
        """One for each group, as a release has only one."""
        self._obstacle = "the items have not arrived at this node yet"
        """Empty while the followers are open."""
        self._changed = asyncio.Event()
        """Wakes `run`."""
        self._poll: asyncio.Event | None = None
        """Wakes the open poll. Only the latest poll counts as open."""

    async def run(self) -> None:
        """Keep the subscriptions until the program ends them or stays away."""
        try:
            async with self._registry:
                with ExitStack() as opened:
                    for group in dict.fromkeys(key.group for key in self.asked):
                        follower = self._followers[group] = self._follower(group)
                        opened.callback(follower.close)
                        await follower.open(limits.HTTP_FORWARD_MS / 1000.0)
                    self._obstacle = ""
                    self._wake_poll()
                    await self._until_over()
        except SsGovernError as error:
            self._fail(error.message)
        finally:
            self.end()

    async def _until_over(self) -> None:
        while not self.is_over:
            self._changed.clear()
            try:
                async with asyncio.timeout(None if self._poll else limits.HTTP_FOLLOWED_MS / 1000):
                    await self._changed.wait()
            except TimeoutError:
                self.is_over = self._poll is None

    def end(self) -> None:
        """Stop following. A later poll of the program needs a new stand-in."""
        self.is_over = True
        self._changed.set()
        self._wake_poll()

    def _fail(self, reason: str) -> None:
        """End, so that the program learns of it, and does not wait at a dead subscription."""
        self._obstacle = reason
        self.end()

    def _follower(self, group: str) -> ItemFollower:
        client, program = self._registry.capability(CONFIG), self._program
        names, zone = (program.name, *program.aliases), program.labels.get("zone", "")
        source = item_source(client, group, None)._replace(
            identity=AudienceIdentity(program.host or program.id, names, zone, program.labels),
            # Each read of a secret must be checked and audited as the program's own.
            fetch=partial(self._registry.configuration.get, group=group, masked=True),
            is_own_address=lambda _name: False,
        )
        return ItemFollower(
            source,
            [client.topic(key) for key in self.asked if key.group == group],
            lambda _versions: self._wake_poll(),
            self._fail,
            lambda name: self._usage(ServiceKey(self._registry.namespace, group, name)),
        )

    def _version(self, key: ServiceKey) -> ConfigVersion | None:
        return self._followers[key.group].versions.get(key.service)

    def _usage(self, key: ServiceKey) -> Usage | None:
        asked, newest, program = self.asked[key], self._version(key), self._program
        if asked.received.partition(" ")[0] != tag_of(newest):
            return None
        if asked.version == (0 if newest is None else newest.version):
            return Usage(asked.version, warning=program.warning)
        # A deletion has no version to reject, so it stays unconfirmed.
        if program.applying or newest is None:
            return None
        return Usage(asked.version, program.rejection)

    def _wake_poll(self) -> None:
        if self._poll is not None:
            self._poll.set()

    async def poll(
        self, program: ItemsPollAsk, asked: Asked, wakeup: asyncio.Event, wait_s: float
    ) -> dict[ServiceKey, ConfigVersion | None]:
        """Report what the program uses; return all versions once it lacks one, or `wakeup` is set.

        Ends an earlier poll. Raises UnavailableError unless the versions are known by then.
        """
        self._wake_poll()
        self._poll = wakeup
        self._changed.set()
        if program != self._program:
            self._program, self.asked = program, asked
            for key in asked if not self._obstacle else ():
                self._followers[key.group].report([key.service])
        try:
            if self._obstacle or not self._lacks_any():
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await wakeup.wait()
        finally:
            if self._poll is wakeup:
                self._poll = None
                self._changed.set()
        if self._obstacle:
            raise UnavailableError(f"{self._obstacle}: try again, or ask another node")
        return {key: self._version(key) for key in asked}

    def _lacks_any(self) -> bool:
        return any(
            each.received.partition(" ")[0] != tag_of(self._version(key))
            for key, each in self.asked.items()
        )
