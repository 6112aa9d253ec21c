"""Load on a restarting service: calls are routed by the registry and counted."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import ssgovern
from support.waiting import until

CALLERS = 4
_ANSWER_S = 20.0


class Callers:
    """Tasks that call a service continuously and record failures in `faults`."""

    def __init__(self, subscription: ssgovern.Subscription, path: str) -> None:
        self.answered: Counter[int] = Counter()
        """Calls that were answered in full, by port."""
        self.faults: list[str] = []
        self._subscription = subscription
        self._path = path

    @property
    def ports(self) -> set[int]:
        """Return the ports that may currently be called."""
        return {instance.port for instance in self._subscription.instances if instance.available}

    async def until_called(self, ports: set[int], seconds: float = 60.0) -> None:
        """Wait until these ports are in traffic and each has answered another call."""
        await until(lambda: self.ports == ports, seconds)
        before = self.answered.copy()
        await until(lambda: all(self.answered[port] > before[port] for port in ports), seconds)

    async def call_for_ever(self) -> None:
        for number in itertools.count():
            instance = self._subscription.choose()
            try:
                async with asyncio.timeout(_ANSWER_S):
                    await self._call(instance.host, instance.port)
                self.answered[instance.port] += 1
            except (OSError, EOFError, AssertionError) as error:
                self.faults.append(f"call {number} to {instance.port}: {error!r}")
            await asyncio.sleep(0.002)

    async def _call(self, host: str, port: int) -> None:
        reader, writer = await asyncio.open_connection(host, port)
        try:
            writer.write(f"GET {self._path} HTTP/1.1\r\nHost: {host}\r\n".encode())
            writer.write(b"Connection: close\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            assert b" 200 " in head.partition(b"\r\n")[0], head
            await reader.read()
        finally:
            writer.close()


@asynccontextmanager
async def calling(
    registry: ssgovern.Registry, service: str, ports: set[int], path: str = "/"
) -> AsyncIterator[Callers]:
    """Start calling a service once all its ports are in traffic."""
    async with registry.subscribe(service) as subscription:
        callers = Callers(subscription, path)
        await until(lambda: callers.ports == ports, 60.0)
        tasks = [asyncio.create_task(callers.call_for_ever()) for _ in range(CALLERS)]
        try:
            yield callers
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
