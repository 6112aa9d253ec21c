"""Lists a placeholder for a lane's member whose process is paused, as at a breakpoint (ADR 123).

A paused process sends no heartbeat, but its machine still acknowledges packets. So the node keeps
the socket of the expired connection, and probes it with TCP keepalive. It opens no connection.

Invariants: the placeholder is listed before the member leaves; the member's expiry is delayed by
at most `_DECIDE_S`; a process that has ended, or whose machine is gone, has no placeholder.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, closing, suppress
from typing import NamedTuple

from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.paused import placeholder_for
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.transport.keepalive import since_last_packet_s, start_keepalive

_logger = logging.getLogger("ssgovern.sessions")

MEMBERS_MAX = 16
"""The placeholders of one process."""
_PROCESSES_MAX = 256
_DECIDE_S = 4.0
_ANSWER_S = 1.5
"""How long the machine has to acknowledge the first probe."""
_MACHINE_GONE_S = 10.0
_RETURN_S = 10.0
"""How long a process that has continued has to register again."""
_PAUSE_S_MAX = 4 * 3600.0
"""Behind a TCP proxy, the probes reach only the proxy."""
_POLL_S = 0.1
_LOOK_S = 1.0


class LaneMember(NamedTuple):
    """An instance with the metadata `lane`."""

    key: ServiceKey
    host: str
    port: int
    lane: str


class _KeptConnection(asyncio.Protocol):
    """Discards what a process sends when it continues. It then closes the connection."""

    def __init__(self) -> None:
        self.has_ended = asyncio.Event()

    def connection_lost(self, _error: Exception | None) -> None:
        self.has_ended.set()


class PausedMembers:
    """The paused processes of one port."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._tasks: asyncio.TaskGroup | None = None
        self._processes = 0

    async def run(self) -> None:
        """Own the placeholders until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await asyncio.Event().wait()
            finally:
                self._tasks = None

    def maybe_hold(
        self,
        transport: asyncio.Transport | None,
        members: Sequence[LaneMember],
        expire: Callable[[], None],
    ) -> bool:
        """Take over the expiry of a silent connection, or return False.

        `expire` is called once, and must close the connection and remove the members.
        """
        if self._tasks is None or transport is None or transport.is_closing():
            return False
        if not members or self._processes >= _PROCESSES_MAX or not start_keepalive(transport, 1):
            return False
        try:
            kept = socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
        except OSError as error:
            _logger.warning("cannot tell whether a lane's member is paused: %s", error)
            return False
        self._processes += 1
        self._tasks.create_task(self._hold(transport, kept, members, expire), name="paused member")
        return True

    async def _hold(
        self,
        transport: asyncio.Transport,
        kept: socket.socket,
        members: Sequence[LaneMember],
        expire: Callable[[], None],
    ) -> None:
        try:
            # The end of each client's session removes its placeholder.
            async with AsyncExitStack() as stack:
                stack.callback(kept.close)
                try:
                    async with asyncio.timeout(_DECIDE_S):
                        is_paused = await _is_acknowledging(transport)
                        clients = [
                            await self._list(member, stack) for member in members if is_paused
                        ]
                finally:
                    expire()
                if is_paused and await _has_continued(kept):
                    await _wait_for_return(clients[0], members[0])
        except (SsGovernError, OSError) as error:
            _logger.warning("requests leave the lane %s: %r", members[0].lane, error)
        finally:
            self._processes -= 1

    async def _list(self, member: LaneMember, stack: AsyncExitStack) -> Registry:
        key, placeholder = member.key, placeholder_for(member.host, member.port, member.lane)
        client = self._cluster.separate(key.namespace, "ss-govern paused member")
        await stack.enter_async_context(client)
        await client.register(key.service, group=key.group, **placeholder)
        _logger.info(
            "%s of %s is paused in the lane %s", placeholder["instance_id"], key, member.lane
        )
        return client


async def _is_acknowledging(transport: asyncio.Transport) -> bool:
    """Whether the peer's machine acknowledges a packet from now on."""
    now = asyncio.get_running_loop().time
    began_s = now()
    while now() - began_s < _ANSWER_S and not transport.is_closing():
        if since_last_packet_s(transport) <= now() - began_s + _POLL_S:
            return True
        await asyncio.sleep(_POLL_S)
    return False


async def _has_continued(kept: socket.socket) -> bool:
    """Wait while the process is paused. Return False if its machine is gone, or time is up."""
    loop = asyncio.get_running_loop()
    transport, connection = await loop.connect_accepted_socket(_KeptConnection, kept)
    until_s = loop.time() + _PAUSE_S_MAX
    with closing(transport):
        while loop.time() < until_s and since_last_packet_s(transport) < _MACHINE_GONE_S:
            with suppress(TimeoutError):
                await asyncio.wait_for(connection.has_ended.wait(), _LOOK_S)
                return True
    return connection.has_ended.is_set()


async def _wait_for_return(client: Registry, member: LaneMember) -> None:
    key, place = member.key, (member.host, member.port)
    with suppress(TimeoutError):
        async with asyncio.timeout(_RETURN_S):
            while not any(
                instance.available and (instance.host, instance.port) == place
                for instance in await client.get(key.service, group=key.group)
            ):
                await asyncio.sleep(_LOOK_S)
