"""Keeps a lane's requests from the other instances while its program is paused (ADR 123).

A debugger stops the program, but not this command. So the node sees no silence, and only the
health check notices the pause.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack

from ssgovern.errors import SsGovernError
from ssgovern.model import Status
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration
from ssgovern.sdk.client.registrations.registration import Registration
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.paused import placeholder_for

_POLL_S = 0.1


class PausedProgram:
    """Lists a placeholder for an instance in a lane, while its check gets no answer."""

    def __init__(
        self,
        registry: Registry,
        auto_registration: AutoRegistration,
        announce: Callable[[str], None],
    ) -> None:
        self._registry, self._auto_registration, self._announce = (
            registry,
            auto_registration,
            announce,
        )
        self._is_paused, self._is_ready = asyncio.Event(), asyncio.Event()

    def on_check(self, fault: str, *, is_unanswered: bool) -> None:
        """Set the instance's status after a change of its check's result."""
        held = self._auto_registration.registration
        if is_unanswered and held is not None and held.instance.metadata.get("lane"):
            self._is_ready.clear()
            self._is_paused.set()
            return
        self._auto_registration.want(Status.DOWN if fault else Status.UP)
        if not fault:
            self._is_ready.set()

    async def run(self) -> None:
        """Follow the pauses until cancelled."""
        while True:
            await self._is_paused.wait()
            self._is_paused.clear()
            held = self._auto_registration.registration
            try:
                async with AsyncExitStack() as stack:
                    try:
                        if held is not None:
                            await stack.enter_async_context(await self._list(held))
                    finally:
                        self._auto_registration.want(
                            Status.UP if self._is_ready.is_set() else Status.DOWN
                        )
                    await self._is_ready.wait()
                    while (held := self._auto_registration.registration) and not _is_up(held):
                        await asyncio.sleep(_POLL_S)
            except SsGovernError as error:
                self._announce(f"the nodes may not know whether the program is paused: {error}")

    async def _list(self, held: Registration) -> Registration:
        instance, key = held.instance, held.key
        placeholder = placeholder_for(instance.host, instance.port, instance.metadata["lane"])
        return await self._registry.register(key.service, group=key.group, **placeholder)


def _is_up(held: Registration) -> bool:
    return held.instance.status is Status.UP
