"""The interface that the HTTP API needs from its node.

Invariant: only `health` and calls through `cluster_client` can wait or change state. The other
members return the node's current state, which is valid only until the caller's next await.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.health.findings import Health
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.wire.pb import native_pb2


class Backend(Protocol):
    """A node as its HTTP port sees it. It exists before the node starts serving."""

    @property
    def registry(self) -> RegistryService:
        """The registry. Raises UnavailableError at startup, ShuttingDownError at shutdown."""

    @property
    def push(self) -> PushService:
        """The service that pushes changes to subscribers. Raises the same errors as `registry`."""

    @property
    def services(self) -> Mapping[str, Any]:
        """The service of each capability, by name. Raises the same errors as `registry`."""

    @property
    def node_id(self) -> int:
        """The node's id."""

    @property
    def runtime(self) -> Runtime:
        """The source of wall-clock time and of random bytes for secrets."""

    @property
    def cluster_client(self) -> ClusterClient:
        """The client for all writes and for requests to other nodes."""

    @property
    def serving_status(self) -> ServingStatus:
        """Whether the node is fit to serve. Unlike `not_ready`, it ignores a short election."""

    def not_ready(self) -> str:
        """Return why this node is not ready for clients, or an empty string if it is ready."""

    def has_caught_up(self) -> bool:
        """Whether the node has become able to take over from another since it last joined."""

    def status(self, lately_ms: int = 0) -> native_pb2.StatusResponse:
        """Return the node's status, optionally with recent history.

        Raises the same errors as `registry`.
        """

    def cluster_status(self, *, shards: bool) -> native_pb2.ClusterStatusResponse:
        """Describe the cluster as this node knows it. Raises the same errors as `registry`."""

    async def health(
        self, *, is_admin: bool, age_s_max: float = 0.5, wait_s: float | None = None
    ) -> Health:
        """Rate the cluster's health, from facts of its nodes that may be `age_s_max` old.

        After `wait_s`, older facts are used. Raises the same errors as `registry`.
        """

    def metrics(self, accept: str) -> tuple[bytes, str]:
        """Return the metrics and their media type, negotiated from the Accept header."""
