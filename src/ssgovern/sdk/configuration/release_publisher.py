"""Drives the two-phase commit that publishes several items atomically.

The publisher first prepares every item. It then writes the decision to the shard that the release's
name hashes to, and finally applies that decision to ("settles") every item. If the publisher dies,
nodes finish or abandon the release (see `releasing.recovery`).

Invariant: a release is published only after all its items are prepared in the same attempt.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Iterable, Mapping
from typing import NamedTuple

from google.protobuf.message import Message

from ssgovern.errors import (
    InvalidArgumentError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ServiceKey
from ssgovern.model.topics import home_of
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.configuration.documents import release_from_wire
from ssgovern.sdk.configuration.drafts import about_item
from ssgovern.sdk.configuration.hazards import in_safe_order
from ssgovern.sdk.configuration.values import ConfigRelease
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2

_logger = logging.getLogger("ssgovern.config")


class ToRelease(NamedTuple):
    """One item's new version in a release. The options are as in `Configuration.publish`."""

    version: pb.ConfigVersion
    if_version: int | None = None
    force: bool = False
    secret: bool | None = None
    is_condition: bool = False
    """The version is prepared and then discarded, so `if_version` holds until the decision."""


class ReleasePublisher:
    """Publishes one release."""

    def __init__(
        self,
        client: CapabilityClient,
        key: ServiceKey,
        items: Mapping[str, ToRelease],
        author: str,
    ) -> None:
        if not items:
            raise InvalidArgumentError("a release has at least one item", field="items")
        self._client = client
        self._key = key
        self._items = {client.key(name, key.group): items[name] for name in sorted(items)}
        self._author = author
        self._deadline = 0.0

    async def publish(self, timeout: float | None) -> ConfigRelease:
        """Publish the release and return it.

        DeadlineExceededError and UnavailableError do not mean that the release failed. Either its
        outcome is unknown, or it is published but some items are unreachable. Any other error means
        that nothing was published.
        """
        seconds = self._client.seconds(timeout)
        self._deadline = asyncio.get_running_loop().time() + seconds
        tries = self._client.tries(self._deadline)
        while True:
            begun = await self._send(
                "begin_release", self._key, pb.ConfigBegun(release=self._wire_key)
            )
            attempt = pb.ConfigAttempt(
                release=self._key.service, epoch=begun.epoch, revision=begun.revision
            )
            members: list[pb.ConfigMember] = []
            try:
                members = await self._prepare(attempt)
                await self._decide(attempt, members)
            except SsGovernError as error:
                if not await self._is_published(attempt):
                    # Retry if another release has locked some items, or this attempt has expired.
                    if "release" in error.fields and await tries.pause(error):
                        continue
                    raise
            release = pb.ConfigRelease(name=self._key.service, members=members)
            unreachable = await self._settle(attempt, release)
            if unreachable:
                raise UnavailableError(
                    f"release {release.name} is published, and {', '.join(unreachable)} cannot be"
                    " reached: they are updated once their shards are available"
                )
            return release_from_wire(release)

    @property
    def _wire_key(self) -> model_pb2.ServiceKey:
        return key_to_wire(self._key)

    async def _prepare(self, attempt: pb.ConfigAttempt) -> list[pb.ConfigMember]:
        members: dict[ServiceKey, pb.ConfigMember] = {}

        async def prepare(key: ServiceKey) -> None:
            version, if_version, force, secret, _ = self._items[key]
            version.author = self._author
            publish = pb.PublishConfigRequest(
                item=key_to_wire(key),
                version=version,
                if_version=if_version,
                secret=secret,
                force=force,
            )
            request = pb.PrepareConfigRequest(publish=publish, attempt=attempt)
            try:
                members[key] = (await self._send("prepare_release", key, request)).member
            except InvalidArgumentError as error:
                raise about_item(key.service, error) from None

        # The items of one service take turns, so that the node judges their combined effect.
        by_service: dict[ServiceKey, list[ServiceKey]] = {}
        for key in self._items:
            by_service.setdefault(ServiceKey(*home_of(*self._client.topic(key))), []).append(key)
        errors = await _errors_of(in_safe_order(keys, prepare) for keys in by_service.values())
        if failed := [*filter(None, errors)]:
            # Prefer any other error to a conflict with another release. Such a conflict makes
            # `publish` retry, which is pointless if another item has failed for good.
            raise min(failed, key=lambda error: "release" in error.fields)
        return [members[key] for key, item in self._items.items() if not item.is_condition]

    async def _decide(self, attempt: pb.ConfigAttempt, members: list[pb.ConfigMember]) -> None:
        comment = next(
            item for item in self._items.values() if not item.is_condition
        ).version.comment
        decided = pb.ConfigReleaseDecided(
            release=self._wire_key,
            attempt=attempt,
            members=members,
            author=self._author,
            comment=comment,
        )
        await self._send("decide_release", self._key, decided)

    async def _is_published(self, attempt: pb.ConfigAttempt) -> bool:
        """Return whether an attempt that seemed to fail was in fact published.

        This tries to abandon the attempt, which is refused if it has been published.
        """
        try:
            abandoned = pb.ConfigReleaseDecided(release=self._wire_key, attempt=attempt)
            await self._send("decide_release", self._key, abandoned)
        except RevisionConflictError:
            return True
        except SsGovernError as error:
            _logger.info(
                "release %s could not be abandoned, nodes will finish it: %s", self._key, error
            )
            return False
        await self._settle(attempt, None)
        return False

    async def _settle(
        self, attempt: pb.ConfigAttempt, release: pb.ConfigRelease | None
    ) -> list[str]:
        """Apply the decision to all items; return the names of the unreachable ones."""

        async def settle(key: ServiceKey) -> None:
            request = pb.ConfigSettled(item=key_to_wire(key), attempt=attempt, release=release)
            done = await self._send("settle_release", key, request)
            self._client.note_written(key, done.epoch, done.revision)

        errors = await _errors_of(map(settle, self._items))
        return [key.service for key, error in zip(self._items, errors, strict=True) if error]

    async def _send(self, step: str, key: ServiceKey, request: Message) -> pb.ReleaseConfigResponse:
        return await self._client.ask(
            step,
            request,
            pb.ReleaseConfigResponse,
            key=key,
            # Safe to retry: repeating the begin step just starts a new attempt, and all other steps
            # are idempotent.
            repeatable=True,
            timeout=max(0.001, self._deadline - asyncio.get_running_loop().time()),
        )


async def _errors_of(calls: Iterable[Awaitable[None]]) -> list[SsGovernError | None]:
    """Run calls concurrently, and return the error of each, in their order."""

    async def error_of(call: Awaitable[None]) -> SsGovernError | None:
        try:
            await call
        except SsGovernError as error:
            return error
        return None

    async with asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(error_of(call)) for call in calls]
    return [task.result() for task in running]
