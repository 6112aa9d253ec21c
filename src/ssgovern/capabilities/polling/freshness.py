"""Keeps a program that comes from another node from going back to an older list, rule or item.

Tags have no order. So if a program brings a tag that differs from this node's, the node first makes
sure that its copy has every change that the primaries had when the program arrived. Until then, the
program keeps what it has.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Any

from ssgovern.capabilities.polling.shared_copy import SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import SsGovernError
from ssgovern.model import Pattern, ServiceKey
from ssgovern.sdk.client.connections.shard_map import mask_of
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.polling")

_LOOK_S = 0.1
_RETRY_S = 1.0


class Freshness:
    """Compares copies with their primaries. All programs that wait for a copy share one check."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._waiting: dict[SharedCopy, dict[PollingSubscriber, None]] = {}

    def includes(self, copy: SharedCopy, time_s: float, program: PollingSubscriber) -> bool:
        """Whether a loaded copy has all changes up to a time. If not, wake the program later."""
        if copy.complete_s >= time_s:
            return True
        if copy not in self._waiting:
            self._waiting[copy] = {}
            copy.context.start(self._check(copy))
        self._waiting[copy][program] = None
        return False

    async def _check(self, copy: SharedCopy) -> None:
        began_s = asyncio.get_running_loop().time()
        try:
            for watch in copy.watches():
                await self._catch_up(copy, watch)
            copy.complete_s = began_s
        except SsGovernError as error:
            _logger.debug("%r cannot be compared with its primary: %s", copy, error)
            await asyncio.sleep(_RETRY_S)
        for program in self._waiting.pop(copy):
            program.wake()

    async def _catch_up(self, copy: SharedCopy, watch: Watch[Any]) -> None:
        changed_at = await self._last_changes(watch)
        while not copy.is_closed:
            # A topic that the primary lacks was deleted, or created after the question.
            has_more = any(copy.standing(key)[1] for key in watch.views if key not in changed_at)
            lags = any(copy.standing(key)[0].revision < at for key, at in changed_at.items())
            if not (has_more or lags):
                return
            await asyncio.sleep(_LOOK_S)
            if has_more or not changed_at.keys() <= watch.views.keys():
                changed_at = await self._last_changes(watch)

    async def _last_changes(self, watch: Watch[Any]) -> Mapping[ServiceKey, int]:
        """Return the revision of the last change of each of a watch's topics that is not empty."""
        first, is_pattern = watch.target, isinstance(watch.target, Pattern)
        if isinstance(first, Pattern):
            first = ServiceKey(first.namespace, first.group, first.prefix)
        request = native_pb2.ListServicesRequest(
            namespace=first.namespace,
            group=first.group,
            prefix=first.service,
            shards=mask_of(watch.shards),
            page_size=0 if is_pattern else 1,
        )
        kind, answer = MessageType.LIST_SERVICES, native_pb2.ListServicesResponse
        listed = await self._cluster.call(kind, request, answer, repeatable=True, key=first)
        found = {key_from_wire(service.service): service.revision for service in listed.services}
        return {key: at for key, at in found.items() if is_pattern or key == first}
