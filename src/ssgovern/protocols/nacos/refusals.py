"""The Nacos clients that this node refuses to let read rules, for its log and for `doctor`.

A refused Sentinel data source starts normally and enforces nothing, so only the node can report it.
Anybody can cause a refusal: the table and the log's rate are bounded, and no wait depends on them.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Iterator
from typing import NamedTuple

from ssgovern import limits as node_limits
from ssgovern.errors import SsGovernError, UnauthenticatedError
from ssgovern.model import ServiceKey
from ssgovern.model.session import SESSION_ID_BYTES
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.followers import ListeningClient
from ssgovern.wire.pb import applied_pb2
from ssgovern.wire.pb.health_pb2 import RefusedClient

_logger = logging.getLogger("ssgovern.nacos")

REMEDY = (
    "give the client a login with the right config-read on the item; each data source of Sentinel "
    "needs its own username and password"
)


class _Refusal(NamedTuple):
    client: ListeningClient
    reason: str
    until_s: float


class RefusedReaders:
    """A gRPC client is listed until it disconnects, and an HTTP client while it keeps asking."""

    def __init__(self) -> None:
        self._refusals: dict[tuple[bytes, ServiceKey], _Refusal] = {}
        """By client id and item, oldest first."""
        self._logged: set[tuple[str, ServiceKey]] = set()
        self._logged_until_s = 0.0

    def add(self, client: ListeningClient, item: ServiceKey, error: SsGovernError) -> None:
        """Record that a client was refused an item."""
        now_s = asyncio.get_running_loop().time()
        is_login = isinstance(error, UnauthenticatedError)
        reason = "its login is missing or has failed" if is_login else error.message
        lasts_s = float("inf") if client.is_connected else limits.NACOS_REFUSED_MS / 1000.0
        self.remove(client, item)
        self._refusals[client.id, item] = _Refusal(client, reason, now_s + lasts_s)
        if len(self._refusals) > limits.NACOS_REFUSED_MAX:
            del self._refusals[next(iter(self._refusals))]
        if now_s >= self._logged_until_s:
            self._logged, self._logged_until_s = set(), now_s + limits.NACOS_RELOG_MS / 1000.0
        logged, entry = self._logged, (client.address, item)
        if entry not in logged and len(logged) < limits.NACOS_LOGGED_MAX:
            logged.add(entry)
            _logger.warning(
                "%s at %s does not get its rules: the item %s was refused, because %s. To fix "
                "this, %s",
                *(client.name, client.address, item, reason, REMEDY),
            )

    def remove(self, client: ListeningClient, item: ServiceKey) -> None:
        """Forget a refusal, if there is one."""
        self._refusals.pop((client.id, item), None)

    def on_closed(self, client: ListeningClient) -> None:
        """Forget the refusals of a lost connection."""
        for key in [refusal for refusal in self._refusals if refusal[0] == client.id]:
            del self._refusals[key]

    def facts(self) -> Iterator[RefusedClient]:
        """Yield all refused readers, for `doctor`."""
        now_s = asyncio.get_running_loop().time()
        for (_, item), (client, reason, until_s) in self._refusals.items():
            if now_s < until_s:
                yield RefusedClient(
                    port="nacos",
                    address=client.address,
                    name=client.name,
                    reason=reason,
                    rules_item=str(item),
                )

    def rows(self, wanted: ServiceKey) -> Iterator[applied_pb2.ServiceSubscriber]:
        """Yield the refused readers of an item."""
        now_s = asyncio.get_running_loop().time()
        for (_, item), (client, reason, until_s) in self._refusals.items():
            if item == wanted and now_s < until_s:
                row_id = hashlib.sha256(client.id + str(item).encode()).digest()
                yield applied_pb2.ServiceSubscriber(
                    session_id=row_id[:SESSION_ID_BYTES],
                    client_name=client.name,
                    address=client.address,
                    stated_address=client.stated_address,
                    rejection=f"refused: {reason}"[: node_limits.REJECTION_CHARS_MAX],
                    port="nacos",
                )
