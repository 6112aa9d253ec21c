"""Finishes releases whose publisher has crashed or disconnected.

A node does this for the shards that it leads. It abandons releases that stay undecided for too
long. Once a release is decided, it publishes or discards the versions that the release has
prepared. A publisher that is still alive may do the same; the first entry to reach the log wins.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Hashable

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.releasing.releases import (
    Attempt,
    attempt_from_wire,
    attempt_to_wire,
)
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.core.replication.proposals import NO_WAITER
from ssgovern.errors import SsGovernError
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.model.topics import split_group, topic_of
from ssgovern.sdk.configuration import limits
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb

_logger = logging.getLogger("ssgovern.config")

_SCAN_INTERVAL_S = 1.0
_SETTLE_AFTER_S = 2.0
"""How long a node leaves a prepared item to its publisher before settling the item itself.

To settle an item is to publish or discard its prepared version. A live publisher normally does that
within this time.
"""


async def settle_releases(service: ConfigService, cluster_client: ClusterClient) -> None:
    """Scan for unfinished releases until cancelled."""
    loop = asyncio.get_running_loop()
    since: dict[Hashable, float] = {}
    while True:
        await asyncio.sleep(_SCAN_INTERVAL_S)
        now_s = loop.time()
        seen: dict[Hashable, float] = {}
        waiting: list[tuple[ServiceKey, Attempt]] = []
        for items in service.releases.unsettled():
            for key, attempt in list(items.releases.undecided.items()):
                seen[key, attempt] = since.get((key, attempt), now_s)
                if now_s - seen[key, attempt] >= limits.CONFIG_RELEASE_MS / 1000.0:
                    _abandon(service, key, attempt)
            for topic, prepared in list(items.prepared.items()):
                pending = topic._replace(group=split_group(topic.group)[1]), prepared.attempt
                seen[pending] = since.get(pending, now_s)
                if now_s - seen[pending] >= _SETTLE_AFTER_S:
                    waiting.append(pending)
        since = seen
        for key, attempt in waiting:
            try:
                await _settle(service, cluster_client, key, attempt)
            except SsGovernError as error:
                _logger.info("%s waits for release %s: %s", key, attempt, error)


def _abandon(service: ConfigService, key: ServiceKey, attempt: Attempt) -> None:
    _logger.warning("release %s is abandoned: it was not decided in time", attempt)
    abandoned = pb.ConfigReleaseDecided(release=key_to_wire(key), attempt=attempt_to_wire(attempt))
    try:
        service.releases.decide(abandoned, "", NO_WAITER)
    except SsGovernError as error:
        _logger.info("release %s cannot be abandoned yet: %s", attempt, error)


async def _settle(
    service: ConfigService, cluster_client: ClusterClient, key: ServiceKey, attempt: Attempt
) -> None:
    """Publish or discard an item's prepared version, if its release has been decided."""
    release = key._replace(service=attempt.release)
    found = await cluster_client.call(
        MessageType.CAPABILITY,
        request_to(
            CONFIG, "read_release", pb.ReadConfigReleaseRequest(release=key_to_wire(release))
        ),
        pb.ReadConfigReleaseResponse,
        repeatable=True,
        key=topic_of(CONFIG, release),
    )
    if LogPosition(found.epoch, found.revision) < attempt.began:
        # The answer is stale: the node that sent it has not applied the attempt's first entry yet.
        return
    settled = pb.ConfigSettled(item=key_to_wire(key), attempt=attempt_to_wire(attempt))
    if found.HasField("attempt") and attempt_from_wire(found.attempt) == attempt:
        if not found.HasField("released"):
            return
        settled.release.name = attempt.release
        settled.release.members.extend(found.released.members)
    service.releases.settle(settled, NO_WAITER)
