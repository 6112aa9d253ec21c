"""A service's protection threshold and metadata, stored as a configuration item in its shard.

Callers check rights. Invariant: a list of instances never fails, and hardly waits, for the sake of
these settings.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError, SsGovernError
from ssgovern.limits import NAME_CHARS_MAX
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.foreign.http import json_bytes, parse_json
from ssgovern.server.api.foreign.port_topics import CachedTopic, ItemCache
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.wire.pb import configuration_pb2 as pb

_logger = logging.getLogger("ssgovern.nacos")

type SettingsTopic = CachedTopic[pb.ConfigVersion]
NO_CHECKER = "NONE"
_SUFFIX, _CHECKERS = "/nacos-service.json", "healthCheckers"


class ServiceSettings(NamedTuple):
    """What Nacos stores about a service."""

    threshold: float
    """At or below this share of healthy instances, all instances are listed as healthy."""
    metadata: Mapping[str, str]
    unprobed: tuple[str, ...] = ()
    """The clusters whose health checker is `NONE`: their persistent instances are not probed."""

    def encoded(self) -> bytes:
        """Return the item's content. Raises LimitExceededError if it would not be pushed."""
        values = {"protectThreshold": self.threshold, "metadata": dict(self.metadata)}
        if self.unprobed:
            values[_CHECKERS] = dict.fromkeys(self.unprobed, NO_CHECKER)
        content = json_bytes(values)
        if len(content) > (most := config_limits.CONFIG_PUSH_BYTES_MAX // 2):
            raise LimitExceededError(f"a service's metadata may have {most} bytes", limit=most)
        return content


NO_SETTINGS = ServiceSettings(0.0, {})


def read_settings(fields: Fields) -> ServiceSettings:
    """Return the settings in a request or a stored item. Raises InvalidArgumentError."""
    if fields.inner("selector").text("type") not in ("", "none"):
        raise InvalidArgumentError(
            "ss-govern does not support selectors: use a route rule", field="selector"
        )
    threshold = fields.number("protectThreshold", 0.0)
    if not 0.0 <= threshold <= 1.0:
        raise InvalidArgumentError("protectThreshold must be 0 to 1", field="protectThreshold")
    unprobed = sorted(name for name, kind in fields.pairs(_CHECKERS).items() if kind == NO_CHECKER)
    return ServiceSettings(threshold, fields.pairs("metadata"), tuple(unprobed))


def settings_item(service: ServiceKey) -> ServiceKey:
    """Return the item that holds a service's settings."""
    return service._replace(service=f"@{service.service}{_SUFFIX}")


def service_of(item: ServiceKey) -> ServiceKey | None:
    """The inverse of `settings_item`; None for any other item."""
    name = item.service
    is_ours = name.startswith("@") and name.endswith(_SUFFIX)
    return item._replace(service=name[1 : -len(_SUFFIX)]) if is_ours else None


def settings_in(copy: TopicCopy[pb.ConfigVersion]) -> ServiceSettings | None:
    """Return the settings in an item's copy; None if there are none, or they are invalid."""
    if ServiceSettings not in copy.rendered:
        present, settings = copy.find(""), None
        if present is not None and not present.deleted:
            settings = parsed(copy.key, present.content)
        copy.rendered[ServiceSettings] = settings
    found: ServiceSettings | None = copy.rendered[ServiceSettings]
    return found


async def newest_settings(items: ItemsFor, service: ServiceKey) -> ServiceSettings | None:
    """Read settings from the primary, so that a write through another node already counts."""
    item = settings_item(service)
    if len(item.service) > NAME_CHARS_MAX:
        return None
    try:
        return parsed(item, (await items.unrestricted().version(item)).content)
    except NotFoundError:
        return None


def parsed(item: ServiceKey, content: bytes) -> ServiceSettings | None:
    """Return the settings in an item's content; None if they are invalid."""
    try:
        return read_settings(Fields({"it": parse_json(content)}).inner("it"))
    except InvalidArgumentError as error:
        _logger.warning("ignoring %s: %s", item, error.message)
        return None


def threshold_in(topic: SettingsTopic | None, service: ServiceKey) -> float | None:
    """Return a service's threshold; None if it has no settings, or they have not loaded."""
    settings = None if topic is None else settings_in(topic.copy_of(settings_item(service)))
    return None if settings is None else settings.threshold


async def maybe_follow(cache: ItemCache, service: ServiceKey) -> SettingsTopic | None:
    """Subscribe to a service's settings without waiting; None if the node cannot."""
    try:
        return await cache.open(settings_item(service))
    except SsGovernError as error:
        # A full cache logs for itself, and a name that is too long has no settings.
        _logger.debug("no protection threshold for %s: %s", service, error.message)
        return None


async def wait_briefly(cache: ItemCache, topics: Iterable[SettingsTopic | None]) -> None:
    """Wait a moment for settings to load."""
    with suppress(TimeoutError):
        async with asyncio.timeout(limits.NACOS_SETTINGS_WAIT_MS / 1000.0):
            for topic in filter(None, topics):
                try:
                    await cache.ready(topic)
                except SsGovernError as error:
                    _logger.warning("cannot load %s: %s", topic.target, error.message)
