"""The state that all calls of a `Registry` share: session, watches and defaults.

Each group of calls (discovery, activity, cluster, configuration) extends `RegistryBase` and uses
only what is defined here. `Registry` combines the groups, and adds lifecycle and registration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ssgovern.model import (
    ServiceKey,
    check_key,
)
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.subscriptions.watches import Watches


class RegistryBase:
    """A session, with the namespace and the default timeout of its calls."""

    def __init__(
        self,
        session: ClientSession,
        watches: Watches,
        *,
        namespace: str,
        client_name: str,
        zone: str,
        timeout_s: float,
    ) -> None:
        self.namespace = namespace
        self._session = session
        self._watches = watches
        self._runtime = session.runtime
        self._client_name = client_name
        self._zone = zone
        self._timeout_s = timeout_s
        self._capability_tasks: dict[asyncio.Task[None], None] = {}
        """Tasks of capabilities that run until the client is closed."""
        self._on_open: list[Callable[[], None]] = []
        self._finishing: dict[Callable[[], Awaitable[None]], float] = {}
        """Work that `close` waits for first, each for at most so many seconds."""
        self._upkeep: asyncio.Task[None] | None = None
        self._closed: asyncio.Event | None = None

    def _key(self, service: str, group: str) -> ServiceKey:
        if type(service) is not str or type(group) is not str:
            service, group = arguments.text("service", service), arguments.text("group", group)
        key = ServiceKey(self.namespace, group, service)
        check_key(key)
        return key

    def _deadline(self, timeout: float | None) -> float:
        self._session.check_started()
        return asyncio.get_running_loop().time() + self._seconds(timeout)

    def _seconds(self, timeout: float | None) -> float:
        return self._timeout_s if timeout is None else arguments.seconds("timeout", timeout)
