"""The collectors and the report settings of each service, and a tag that changes with them.

Every answer of `pollAll` has the tag, so a program asks again only after a change. Asking needs a
second connection, and with TLS that costs a node more than a minute of polls.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from hashlib import blake2b

from ssgovern.capabilities.polling.bodies import Reporting, ReportTarget
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.telemetry import collector_discovery, settings
from ssgovern.server.api.http.backend import Backend

_logger = logging.getLogger("ssgovern.polling")

_CHECKED_S = 5.0
_UNUSED_S = 60.0


class ReportSettings:
    """Keeps a tag for each service whose programs have asked this node, and still poll it."""

    def __init__(
        self,
        backend: Backend,
        copies: PolledTopics,
        start: Callable[[Coroutine[None, None, None]], object],
    ) -> None:
        self._backend = backend
        self._copies = copies
        self._start = start
        self._loop = asyncio.get_running_loop()
        self._tags: dict[tuple[str, str], tuple[bytes, float]] = {}
        """By namespace and service, each with the time of its last check."""

    async def read(self, key: ServiceKey) -> Reporting:
        """Return what a service's programs need for their reports. Raises SsGovernError."""
        telemetry, cluster = self._backend.services.get("telemetry"), self._backend.cluster_client
        found = [] if telemetry is None else await telemetry.recent_collectors(cluster)
        changes: dict[str, object] = {}
        problem = ""
        for name in (settings.NAMESPACE_ITEM, settings.item_of(key.service)):
            version = await self._copies.read_item(key._replace(service=name))
            try:
                changes |= {} if version is None else collector_discovery.read_item(name, version)
            except InvalidArgumentError as error:
                problem = f"{name} is ignored: {error.message}"
        body = Reporting(
            collectors=[
                ReportTarget(**{name: getattr(each, name) for name in ReportTarget.model_fields})
                for each in found
            ],
            tls=telemetry is not None and telemetry.tls is not None,
            settings={name: str(value) for name, value in changes.items()},
            problem=problem,
        )
        tag = blake2b(body.model_dump_json().encode(), digest_size=6).hexdigest()
        self._tags[key.namespace, key.service] = tag.encode(), self._loop.time()
        return body.model_copy(update={"tag": tag})

    def tag_of(self, key: ServiceKey) -> bytes:
        """Return a service's tag as of some seconds ago; empty if it is unknown."""
        if (known := self._tags.get((key.namespace, key.service))) is None:
            return b""
        if (now_s := self._loop.time()) - known[1] > _CHECKED_S:
            self._tags[key.namespace, key.service] = known[0], now_s
            self._start(self._check(key._replace(group=DEFAULT_GROUP)))
        return known[0]

    def sweep(self, now_s: float) -> None:
        """Forget the services whose programs no longer poll."""
        self._tags = {key: e for key, e in self._tags.items() if now_s - e[1] < _UNUSED_S}

    async def _check(self, key: ServiceKey) -> None:
        try:
            await self.read(key)
        except SsGovernError as error:
            _logger.debug("the report settings of %s may have changed: %s", key, error)
