"""Runs work that a handler cannot finish inline: in a worker process, or on other nodes.

Other nodes are queried through the cluster client, in background tasks. A node that holds all
shards itself needs neither of those.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from ssgovern.errors import UnavailableError
from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.transport.worker_queue import WorkerQueue


class Offloader:
    """Holds a native server's worker, cluster client and task group, for slow requests."""

    def __init__(self, runtime: Runtime, cluster_client: ClusterClient | None = None) -> None:
        self.worker_queue = WorkerQueue(runtime)
        self._cluster_client = cluster_client
        self.tasks: asyncio.TaskGroup | None = None
        """The server's task group, while it runs."""

    @property
    def cluster_client(self) -> ClusterClient:
        """The client for querying other nodes. Raises UnavailableError if this node has none."""
        if self._cluster_client is None:
            raise UnavailableError("this node has no cluster client")
        return self._cluster_client

    def begin(self, asking: Coroutine[Any, Any, None]) -> None:
        """Start a task that queries other nodes. Raises UnavailableError."""
        if self.tasks is None:
            asking.close()
            raise UnavailableError("this node is not ready, or stopping")
        self.tasks.create_task(asking)
