"""Answers for the clients of this node's ports.

Only an administrator may list them, because the answer names the users with weak passwords.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from itertools import islice
from typing import TYPE_CHECKING, Any

from ssgovern import limits
from ssgovern.capabilities.clients import uses
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.wire.pb.clients_pb2 import (
    ClientFault,
    ClientFaultsRequest,
    ClientFaultsResponse,
    LostConnectionsRequest,
    LostConnectionsResponse,
    NamesRequest,
    PortClient,
    PortClientsRequest,
    PortClientsResponse,
    UsesRequest,
)

if TYPE_CHECKING:
    from ssgovern.server.api.foreign.context import ProtocolContext
    from ssgovern.server.node.lifecycle import RunContext
    from ssgovern.server.service.registry import RegistryService

_PAGE_BYTES = limits.FRAME_BODY_BYTES_MAX // 2
_LOST_MAX = limits.FRAME_BODY_BYTES_MAX // 100
"""So many ids fit into a frame."""


class ClientsService:
    """The ports of one node."""

    def __init__(self, registry: RegistryService) -> None:
        self.registry = registry
        self.ports: Mapping[str, ProtocolContext] = {}

    def page(self, after: bytes) -> PortClientsResponse:
        """Return the next clients, in the order of their encodings."""
        idle_by_row: dict[bytes, int] = {}
        for row, idle_ms in self._rows():
            if row > after:
                idle_by_row[row] = min(idle_ms, idle_by_row.get(row, idle_ms))
        full = [name for name, port in self.ports.items() if not port.clients.is_complete]
        response, size_bytes = PortClientsResponse(incomplete=full), 0
        for row in sorted(idle_by_row):
            response.clients.add(idle_ms=idle_by_row[row]).MergeFromString(row)
            if (size_bytes := size_bytes + len(row)) > _PAGE_BYTES:
                response.next_after = row
                break
        return response

    def _rows(self) -> Iterator[tuple[bytes, int]]:
        for name, port in self.ports.items():
            for client, idle_ms in port.clients.listed():
                login = port.callers.login_of(client.caller)
                row = PortClient(
                    protocol=name,
                    application=client.application,
                    version=client.version,
                    address=client.caller.address,
                    stated_address=client.stated_address,
                    user=login.user,
                    has_weak_password=login.has_weak_password,
                    is_tls=client.is_tls,
                )
                yield row.SerializeToString(), idle_ms


@asynccontextmanager
async def run(node: RunContext[ClientsService, None]) -> AsyncIterator[None]:
    """Hand the node's ports to the service."""
    node.service.ports = await node.protocols()
    yield


def _list(call: NativeRequest[PortClientsRequest]) -> None:
    service: ClientsService = call.service
    if call.try_admit():
        call.reply(service.page(call.request.after))


def _lost(call: NativeRequest[LostConnectionsRequest]) -> None:
    service: ClientsService = call.service
    if call.try_admit():
        ids = (client for port in service.ports.values() for client in port.clients.lost())
        call.reply(LostConnectionsResponse(ids=islice(ids, _LOST_MAX)))


def _faults(call: NativeRequest[ClientFaultsRequest]) -> None:
    service: ClientsService = call.service
    if call.try_admit():
        seen = (fault for port in service.ports.values() for fault in port.clients.faults())
        faults = (ClientFault(kind=kind, client=client) for kind, client in seen)
        call.reply(ClientFaultsResponse(faults=faults))


def _uses(call: NativeRequest[UsesRequest]) -> None:
    if call.try_admit():
        call.reply(uses.uses(call, call.service.registry, call.service.ports))


def _names(call: NativeRequest[NamesRequest]) -> None:
    if call.try_admit():
        call.reply(uses.names(call, call.service.ports))


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "list": NativeOperation(PortClientsRequest, _list, "admin"),
    "lost": NativeOperation(LostConnectionsRequest, _lost, "admin"),
    "faults": NativeOperation(ClientFaultsRequest, _faults, "admin"),
    # Either `read` or `config-read` shows something, and each name is checked.
    "uses": NativeOperation(UsesRequest, _uses, ""),
    "names": NativeOperation(NamesRequest, _names, ""),
}
