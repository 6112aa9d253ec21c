"""Registers instances in the background, so that a program may start before the registry.

Each registration has a task until a node has accepted it or refused it for good; then the client
holds it like any other. Invariants: an instance has its final id before a request is sent; a
registration for which no request was sent is given up without asking a node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace

from ssgovern.client.connecting.backoff import Backoff
from ssgovern.client.connecting.session import ClientSession
from ssgovern.client.registering.registration import Registration, checked
from ssgovern.errors import ClosedError, Retry, SsGovernError, UnavailableError
from ssgovern.model import Instance, ServiceKey

_logger = logging.getLogger("ssgovern.client")

CONNECT_S = 86_400.0
"""The wait for a first node has no limit of its own: a day stands for one."""
RETRY_FIRST_S = 0.1
RETRY_MOST_S = 3.0

Register = Callable[[ServiceKey, Instance, float], Awaitable[Registration]]
"""Registers an instance until a deadline. Raises SsGovernError."""


class Pending:
    """One registration that a node has yet to accept. Its task ends when one has, or refused it."""

    def __init__(
        self, session: ClientSession, register: Register, registration: Registration
    ) -> None:
        self._session = session
        self._register = register
        self._registration = registration
        self.error: SsGovernError | None = None
        """Why it will not be registered."""
        self.may_be_there = False
        """A request was sent and not refused: the instance may be registered."""
        self._ended = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Pending {self._registration.key} {'ended' if self.has_ended else 'waits'}>"

    @property
    def has_ended(self) -> bool:
        """Whether it was registered, refused or given up."""
        return self._ended.is_set()

    def start(self, timeout_s: float, on_ended: Callable[[], object]) -> None:
        """Begin; each request to a node gets `timeout_s`."""
        name = f"ssgovern registering {self._registration.key.service}"
        self._task = asyncio.get_running_loop().create_task(self._run(timeout_s), name=name)
        self._task.add_done_callback(self._on_ended)
        self._task.add_done_callback(lambda _: on_ended())

    async def wait(self, timeout_s: float) -> None:
        """Wait until it is registered. Raises why it is not."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._ended.wait()
        except TimeoutError:
            why = self._session.state.reason
            raise UnavailableError(
                f"{self._registration.key} is not registered yet{why and f': {why}'}; it will be "
                "as soon as a node takes it"
            ) from None
        if self.error is not None:
            raise self.error

    async def cancel(self) -> None:
        """Send no more requests; an earlier one may have registered the instance."""
        if self._task is not None and not self.has_ended:
            self._task.cancel()
            await self._ended.wait()

    async def _run(self, timeout_s: float) -> None:
        session, registration = self._session, self._registration
        loop = asyncio.get_running_loop()
        backoff = Backoff(session.runtime.rng, first_s=RETRY_FIRST_S, most_s=RETRY_MOST_S)
        while True:
            was_there = self.may_be_there
            try:
                channel = await session.connected(loop.time() + CONNECT_S)
                instance = registration.instance
                if not instance.host:
                    instance = replace(instance, host=channel.local_host)
                registration.instance = checked(instance)
                self.may_be_there = True
                made = await self._register(
                    registration.key, registration.instance, loop.time() + timeout_s
                )
                registration.instance, registration.revision = made.instance, made.revision
                return
            except SsGovernError as error:
                if error.retry is Retry.NEVER:
                    self.error = error
                    self.may_be_there = was_there
                    _logger.error("%s is not registered: %s", registration.key, error)
                    return
                _logger.info("%s is not registered yet: %s", registration.key, error)
            await asyncio.sleep(backoff.next_pause_s())

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        key = self._registration.key
        if task.cancelled():
            self.error = ClosedError(f"{key}: given up before it was registered")
        elif (failure := task.exception()) is not None:
            # A fault of our own. Whoever waits must not wait for ever.
            _logger.critical("%s is not registered", key, exc_info=failure)
            self.error = ClosedError(f"{key} is not registered: {failure!r}")
        self._ended.set()
