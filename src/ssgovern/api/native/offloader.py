"""Runs work that a handler cannot finish inline: in a worker process, or on other nodes.

Other nodes are queried through the gateway, in background tasks. A node that holds all shards
itself needs neither of those.
"""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from ssgovern.api.gateway import Gateway
from ssgovern.errors import UnavailableError
from ssgovern.runtime import Runtime
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.transport.worker_queue import WorkerQueue


class Offloader:
    """Holds what a native server needs for slow requests: a worker, a gateway and a task group."""

    def __init__(self, runtime: Runtime, gateway: Gateway | None = None) -> None:
        self.worker_queue = WorkerQueue(runtime)
        self._gateway = gateway
        self.tasks: TaskGroup | None = None
        """The server's task group, while it runs."""

    @property
    def gateway(self) -> Gateway:
        """The client for querying other nodes. Raises UnavailableError if this node has none."""
        if self._gateway is None:
            raise UnavailableError("this node has no gateway to other nodes")
        return self._gateway

    def begin(self, asking: Coroutine[Any, Any, None]) -> None:
        """Start a task that queries other nodes. Raises UnavailableError."""
        if self.tasks is None:
            asking.close()
            raise UnavailableError("this node is not ready, or stopping")
        self.tasks.create_task(asking)
