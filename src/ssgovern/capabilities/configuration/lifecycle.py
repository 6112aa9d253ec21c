"""Sets up the configuration service of a node, and starts its background tasks."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.capabilities.configuration.releasing import recovery
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import NamespaceNames
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.access import ANYBODY

_logger = logging.getLogger("ssgovern.config")

_DAY_MS = 86_400_000


@asynccontextmanager
async def run(context: RunContext[ConfigService, ConfigurationSettings]) -> AsyncIterator[None]:
    """Set the service's retention, keys and approval rule, and finish interrupted releases."""
    service, settings, runtime = context.service, context.settings, context.runtime

    def is_protected(key: ServiceKey) -> bool:
        # Items that hold ss-govern's own state, such as alarms, cannot wait for approval.
        is_own = key.namespace == SYSTEM_NAMESPACE and key.service.startswith("ssg-")
        is_own = is_own or service.namespaces.is_record(key)
        return not is_own and context.access.is_granted("config-approve", key)

    def has_left(person: str) -> bool:
        # The names of tokens and nodes have a space, which no user's name has.
        is_user = context.access.enforced and " " not in person and person not in ("", ANYBODY)
        user = context.access.state.users.get(person)
        return is_user and (user is None or user.disabled) and not context.access.is_behind()

    service.is_protected, service.proposals.has_left = is_protected, has_left
    service.namespaces.names = NamespaceNames(home=context.config.section("nacos").namespace)
    service.namespaces.start = context.start
    service.wall_ms = runtime.wall_ms
    service.versions_kept = settings.versions_kept
    service.secrets_unfit_s = settings.secrets_unfit_s
    if settings.days_kept:
        service.kept_after_ms = lambda: runtime.wall_ms() - settings.days_kept * _DAY_MS
    service.keys = Keys(settings.keys, settings.keys_file, runtime.random_bytes)
    for key_id, count in service.missing_keys().items():
        _logger.error(
            "%d secret versions cannot be read here: they are encrypted with the key %s, which "
            "this node does not have: add it to config.keys_file",
            count,
            key_id,
        )
    context.start(recovery.settle_releases(service, context.cluster), "releases")
    context.start(service.sealing.run(), "sealing")
    yield
