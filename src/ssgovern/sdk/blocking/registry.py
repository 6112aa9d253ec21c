"""The blocking form of `ssgovern.Registry`, for callers without an event loop.

Open clients are closed at exit, so that their ephemeral instances are removed immediately.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Sequence
from types import TracebackType
from typing import Self

from ssgovern.errors import ClosedError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, Instance
from ssgovern.runtime import Runtime
from ssgovern.sdk.blocking.connection import ProcessConnection
from ssgovern.sdk.blocking.election import Election
from ssgovern.sdk.blocking.registration import Registration
from ssgovern.sdk.blocking.subscription import EventFeed, PrefixSubscription, Subscription
from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.blocking.wrappers import makes, waits, waits_for
from ssgovern.sdk.client import registry as client
from ssgovern.sdk.client.connections.tls import TlsOption
from ssgovern.sdk.client.values import ConnectionState
from ssgovern.sdk.configuration.blocking import BlockingConfigCalls
from ssgovern.sdk.transactions.blocking import BlockingTransactionCalls


class Registry(BlockingConfigCalls, BlockingTransactionCalls):
    """The blocking form of `ssgovern.Registry`. Made by `connect`, used with `with`."""

    __module__ = "ssgovern.blocking"

    def __init__(self, make: Callable[[], client.Registry]) -> None:
        self._make = make
        self._connection: ProcessConnection | None = None

    def __repr__(self) -> str:
        client = getattr(self._connection, "client", None)
        return f"<blocking {client!r}>" if client else "<blocking Registry not open>"

    # --- lifecycle -------------------------------------------------------------------------

    def open(self) -> None:
        """Start to connect; `with` calls it. A forked child gets a connection of its own."""
        if self._connection is not None:
            raise ClosedError("a client can be opened only once; connect again")
        self._connection = ProcessConnection(self._make)
        try:
            self._connection.open()
        except BaseException:
            self._connection = None
            raise

    def close(self) -> None:
        """End the session and the thread. A forked child ends only its own."""
        if self._connection is not None:
            self._connection.close()

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def _connected(self) -> ProcessConnection:
        if self._connection is None:
            raise ClosedError("the client is not open; use it with `with`")
        return self._connection

    def _opened(self) -> tuple[LoopThread, client.Registry]:
        return self._connected().opened()

    @property
    def connection(self) -> ConnectionState:
        """Whether a node is connected, and since when."""
        return self._opened()[1].connection

    wait_connected = waits(client.Registry.wait_connected)
    status = waits(client.Registry.status)

    # --- registering -----------------------------------------------------------------------

    register = waits_for(Registration, client.Registry.register)
    deregister = waits(client.Registry.deregister)
    update = waits(client.Registry.update)
    report_check = waits(client.Registry.report_check)

    def register_all(
        self,
        instances: Iterable[tuple[str, Instance]],
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> list[Registration | SsGovernError]:
        """Register (service, instance) pairs in a few requests; return one outcome per pair."""
        thread, inner = self._opened()
        wanted = list(instances)
        return [
            outcome if isinstance(outcome, SsGovernError) else Registration(thread, outcome)
            for outcome in thread.call(inner.register_all(wanted, group=group, timeout=timeout))
        ]

    # --- discovering -----------------------------------------------------------------------

    get = waits(client.Registry.get)
    services = waits(client.Registry.services)
    subscribe = makes(Subscription, client.Registry.subscribe)
    subscribe_prefix = makes(PrefixSubscription, client.Registry.subscribe_prefix)

    # --- draining; `on_progress` is called in the client's own thread ----------------------

    subscribers = waits(client.Registry.subscribers)
    await_applied = waits(client.Registry.await_applied)
    release = waits(client.Registry.release)
    drain = waits(client.Registry.drain)

    # --- electing --------------------------------------------------------------------------

    election = makes(Election, client.Registry.election)

    # --- sessions and events ---------------------------------------------------------------

    sessions = waits(client.Registry.sessions)
    events = waits(client.Registry.events)
    follow_events = makes(EventFeed, client.Registry.follow_events)

    # --- the cluster -----------------------------------------------------------------------

    cluster_status = waits(client.Registry.cluster_status)
    cluster_leave = waits(client.Registry.cluster_leave)
    cluster_stay = waits(client.Registry.cluster_stay)
    cluster_transfer = waits(client.Registry.cluster_transfer)
    cluster_transfer_controller = waits(client.Registry.cluster_transfer_controller)
    cluster_unclean = waits(client.Registry.cluster_unclean)
    cluster_settings = waits(client.Registry.cluster_settings)
    cluster_candidates = waits(client.Registry.cluster_candidates)


def asynchronous(registry: Registry) -> tuple[client.Registry, asyncio.AbstractEventLoop]:
    """Open a client if necessary; return the asynchronous client inside it, and its loop."""
    if registry._connection is None:
        registry.open()
    thread, inner = registry._opened()
    return inner, thread._loop


def connect(
    addresses: str | Sequence[str] | None = None,
    *,
    namespace: str = DEFAULT_NAMESPACE,
    client_name: str | None = None,
    cache_dir: str | os.PathLike[str] | None = None,
    zone: str = "",
    timeout: float = 10.0,
    on_connection: client.OnConnection | None = None,
    runtime: Runtime | None = None,
    tls: TlsOption | None = None,
    token: str | None = None,
) -> Registry:
    """Return a client of the registry, to be used with `with`. See `ssgovern.connect`.

    `on_connection` is called in the client's own thread.
    """
    return Registry(
        lambda: client.connect(
            addresses,
            namespace=namespace,
            client_name=client_name,
            cache_dir=cache_dir,
            zone=zone,
            timeout=timeout,
            on_connection=on_connection,
            runtime=runtime,
            tls=tls,
            token=token,
        )
    )
