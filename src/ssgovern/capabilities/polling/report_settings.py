"""The collectors and the report settings of each service, and a tag that changes with them.

Every answer of `pollAll` has the tag, so a program asks again only after a change. Asking needs a
second connection, and with TLS that costs a node more than a minute of polls.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from itertools import batched

from ssgovern.capabilities.polling.bodies import Reporting, ReportTarget
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.telemetry import collector_discovery, settings
from ssgovern.server.api.http.backend import Backend
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress

_logger = logging.getLogger("ssgovern.polling")

_CHECKED_S = 5.0
_CHECKED_AT_ONCE = 256
_UNUSED_S = 60.0


@dataclass(slots=True)
class _Known:
    """A service's settings, and what they were made from."""

    collectors: Sequence[CollectorAddress]
    versions: Sequence[ConfigVersion | None]
    body: Reporting
    tag: bytes
    used_s: float


class ReportSettings:
    """Keeps a tag for each service whose programs have asked this node, and still poll it."""

    def __init__(self, backend: Backend, copies: PolledTopics) -> None:
        self._backend = backend
        self._copies = copies
        self._loop = asyncio.get_running_loop()
        self._known: dict[tuple[str, str], _Known] = {}
        """By namespace and service."""

    async def read(self, key: ServiceKey) -> Reporting:
        """Return what a service's programs need for their reports. Raises SsGovernError."""
        telemetry, cluster = self._backend.services.get("telemetry"), self._backend.cluster_client
        found = [] if telemetry is None else await telemetry.recent_collectors(cluster)
        names = settings.NAMESPACE_ITEM, settings.item_of(key.service)
        versions = [await self._copies.read_item(key._replace(service=name)) for name in names]
        known = self._known.get((key.namespace, key.service))
        if known is None or (known.collectors, known.versions) != (found, versions):
            has_tls = telemetry is not None and telemetry.tls is not None
            body = _body_of(found, dict(zip(names, versions, strict=True)), has_tls=has_tls)
            known = _Known(found, versions, body, body.tag.encode(), self._loop.time())
            self._known[key.namespace, key.service] = known
        return known.body

    def tag_of(self, key: ServiceKey) -> bytes:
        """Return a service's tag as of some seconds ago; empty if it is unknown."""
        if (known := self._known.get((key.namespace, key.service))) is None:
            return b""
        known.used_s = self._loop.time()
        return known.tag

    async def run(self) -> None:
        """Keep the tags of the services that have programs current, until cancelled."""
        while True:
            await asyncio.sleep(_CHECKED_S)
            since_s = self._loop.time() - _UNUSED_S
            self._known = {
                key: known for key, known in self._known.items() if known.used_s > since_s
            }
            for services in batched(list(self._known), _CHECKED_AT_ONCE, strict=False):
                for namespace, service in services:
                    await self._check(ServiceKey(namespace, DEFAULT_GROUP, service))
                await asyncio.sleep(0)

    async def _check(self, key: ServiceKey) -> None:
        try:
            await self.read(key)
        except SsGovernError as error:
            _logger.debug("the report settings of %s may have changed: %s", key, error)


def _body_of(
    collectors: Sequence[CollectorAddress],
    versions: dict[str, ConfigVersion | None],
    *,
    has_tls: bool,
) -> Reporting:
    changes: dict[str, object] = {}
    problem = ""
    for name, version in versions.items():
        try:
            changes |= {} if version is None else collector_discovery.read_item(name, version)
        except InvalidArgumentError as error:
            problem = f"{name} is ignored: {error.message}"
    body = Reporting(
        collectors=[
            ReportTarget(**{name: getattr(collector, name) for name in ReportTarget.model_fields})
            for collector in collectors
        ],
        tls=has_tls,
        settings={name: str(value) for name, value in changes.items()},
        problem=problem,
    )
    tag = blake2b(body.model_dump_json().encode(), digest_size=6).hexdigest()
    return body.model_copy(update={"tag": tag})
