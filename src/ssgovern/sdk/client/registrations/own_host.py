"""Moves instances with an auto-detected host when the machine's address changes.

The host is the local address of the connection to a node. When that address changes (DHCP, a VPN, a
laptop that woke up elsewhere), each instance is registered at the new address and then removed from
the old one. A host that the caller specified never changes.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import Any

from ssgovern.errors import Retry, SsGovernError
from ssgovern.model import Instance, ServiceKey, instance_id
from ssgovern.model.hosts import is_loopback
from ssgovern.runtime import Runtime
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances
from ssgovern.sdk.client.registrations.registration import Registration

_logger = logging.getLogger("ssgovern.client")

RETRY_FIRST_S = 0.1
RETRY_MOST_S = 5.0

Register = Callable[[ServiceKey, Instance], Awaitable[Registration]]
Deregister = Callable[[ServiceKey, str], Awaitable[object]]


class OwnHost:
    """Tracks the registrations that must move when the client's local address changes."""

    def __init__(
        self,
        owned_instances: OwnedInstances,
        runtime: Runtime,
        register: Register,
        deregister: Deregister,
    ) -> None:
        self._owned_instances = owned_instances
        self._runtime = runtime
        self._register = register
        self._deregister = deregister
        self._following: dict[tuple[ServiceKey, str], Registration] = {}
        self._moves: dict[str, str] = {}
        """Old addresses of this machine, with the address that replaced each."""
        self._left: dict[tuple[ServiceKey, str], None] = {}
        """Instances to remove at an old address, because they are now registered at the new one."""
        self._tried: dict[tuple[ServiceKey, str], str] = {}
        """The new id of each instance whose move was sent but not acknowledged."""
        self.task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<OwnHost following={len(self._following)} moves={self._moves}>"

    def follow(self, registration: Registration) -> None:
        """Track a registration whose host was auto-detected."""
        ref = registration.key, registration.instance.id
        self._following[ref] = registration
        # Cancel a pending removal: the machine has returned to this address.
        self._left.pop(ref, None)

    def forget(self, key: ServiceKey, name: str) -> None:
        """Stop following an instance, which is being deregistered."""
        self._following.pop((key, name), None)
        self._leave_tried(key, name, name)

    def on_moved(self, old: str, new: str) -> None:
        """Start moving instances from the old local address to the new one."""
        is_running = self.task is not None and not self.task.done()
        # There is nothing to do if no instance is at the old address, unless a move is in progress:
        # that move may still put an instance there.
        if not is_running and all(
            registration.instance.host != old for registration in self._following.values()
        ):
            return
        if self._moves.get(old) == new:
            return
        _logger.warning("this machine is now at %s instead of %s: moving its instances", new, old)
        self._moves = {was: new if at == old else at for was, at in self._moves.items()}
        self._moves.pop(new, None)
        self._moves[old] = new
        if not is_running:
            loop = asyncio.get_running_loop()
            self.task = loop.create_task(self._run(), name="ssgovern own address")

    async def _run(self) -> None:
        backoff = Backoff(self._runtime.rng, first_s=RETRY_FIRST_S, most_s=RETRY_MOST_S)
        while True:
            moving = [
                ref
                for ref, registration in self._following.items()
                if registration.instance.host in self._moves or ref in self._tried
            ]
            if not (moving or self._left):
                self._moves.clear()
                return
            for ref in moving:
                await self._try(self._move(*ref), self._following, ref)
            for ref in list(self._left):
                await self._try(self._remove(*ref), self._left, ref)
            await asyncio.sleep(backoff.next_pause_s())

    async def _try(
        self,
        step: Coroutine[Any, Any, None],
        todo: dict[tuple[ServiceKey, str], Any],
        ref: tuple[ServiceKey, str],
    ) -> None:
        try:
            await step
        except SsGovernError as error:
            _logger.info("%s is not at its new address yet: %s", ref[1], error)
            if error.retry is Retry.NEVER:
                todo.pop(ref, None)

    async def _move(self, key: ServiceKey, name: str) -> None:
        registration = self._following.get((key, name))
        held = self._owned_instances.held(key, name)
        if registration is None or held is None or held.host != registration.instance.host:
            # Meanwhile the instance was removed or registered anew, by this client or another.
            self.forget(key, name)
            return
        # Register even if the host is unchanged, because an earlier, unacknowledged attempt may
        # have registered the instance at another host.
        host = self._moves.get(held.host, held.host)
        is_named = name != instance_id(held.host, held.port)
        moved = replace(held, host=host, id=name if is_named else instance_id(host, held.port))
        self._leave_tried(key, name, moved.id)
        self._tried[key, name] = moved.id
        made = await self._register(key, moved)
        if (key, name) not in self._following:
            # The caller deregistered the old id during the move: remove the new one too.
            self._left[key, moved.id] = None
            return
        self._tried.pop((key, name), None)
        self.forget(key, name)
        registration.instance, registration.revision = made.instance, made.revision
        self.follow(registration)
        if moved.id != name:
            self._left[key, name] = None

    def _leave_tried(self, key: ServiceKey, name: str, id_: str) -> None:
        """Clean up after a move of the instance `name` that was sent but never acknowledged.

        That move may have registered a second instance under a new id, so schedule its removal.
        Nothing is removed if the new id is still needed: `name` is the instance's present id, and
        `id_` is the id that it is about to get.
        """
        tried = self._tried.pop((key, name), name)
        if tried not in (name, id_):
            self._left[key, tried] = None

    async def _remove(self, key: ServiceKey, name: str) -> None:
        await self._deregister(key, name)
        self._left.pop((key, name), None)


def why_unreachable(host: str, shard_map: ClientMap) -> str:
    """Return a warning if other machines cannot reach the host; otherwise an empty string."""
    if shard_map.is_single or not is_loopback(host):
        return ""
    if all(is_loopback(node.address.host) for node in shard_map.nodes.values()):
        return ""
    return (
        f"callers on other machines cannot reach {host}: register with host= and the address "
        "at which they reach this one"
    )
