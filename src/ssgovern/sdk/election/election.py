"""Keeps a process in the election of its service's leader. The nodes decide who leads (ADR 122).

Invariants: the process leads only until a time of its own clock, which it counts from the sending
of its last successful request; it stops leading before it resigns; it resigns only while no `lead`
block runs, and begins no new term during one. The starter's `Candidate` does the same.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from dataclasses import dataclass, field
from typing import Self

from ssgovern.errors import ClosedError, InvalidArgumentError, Retry, SsGovernError
from ssgovern.model import Instance, ServiceKey, Status, instance_id
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.selection.own_lanes import own_lanes, wait_for_lane_rules
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.connections.client_metadata import name_for, port_of_run
from ssgovern.sdk.election import limits
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb.election_pb2 import ElectionRequest, ElectionResponse

_logger = logging.getLogger("ssgovern.election")

RUN_INSTANCE_VARIABLE = "SS_GOVERN_RUN_INSTANCE"
"""The id that `ss-govern run` registers for its program; empty if it has the connection's host."""
_TICK_S = 0.25
"""How often the process looks at its own instance, and retries a failed renewal."""
_RETRY_S = 1.0
_REQUEST_S = 3.0
_ACQUIRE_S = 20.0
"""Outlasts a failover, because a term whose response is lost blocks the election for a lease."""
_CLOSE_S = 2.0
_RENEWALS_PER_LEASE = 4


@dataclass(slots=True)
class _Term:
    token: int
    secret: bytes = field(repr=False)
    until_s: float = 0.0
    renew_at_s: float = 0.0
    obstacle: str = ""
    """Why the process hands over. It stays set for the rest of the term."""

    def extend(self, sent_s: float, response: ElectionResponse) -> None:
        self.until_s = sent_s + response.valid_ms / 1000.0
        self.renew_at_s = sent_s + response.valid_ms / 1000.0 / _RENEWALS_PER_LEASE
        self.obstacle = self.obstacle or response.obstacle


class Election:
    """A candidate for leading a service. Made by `Registry.election`, used with `async with`.

    Entering it does not wait for a node. Leaving it hands the leadership over.
    """

    __module__ = "ssgovern"

    def __init__(
        self,
        client: CapabilityClient,
        key: ServiceKey,
        lease: float,
        own_instance: Callable[[], Instance | None],
    ) -> None:
        lease_ms = 1000 * arguments.seconds("lease", lease)
        if not limits.ELECTION_LEASE_MS_MIN <= lease_ms <= limits.ELECTION_LEASE_MS_MAX:
            raise InvalidArgumentError(
                f"lease {lease!r}: allowed are {limits.ELECTION_LEASE_MS_MIN // 1000} to"
                f" {limits.ELECTION_LEASE_MS_MAX // 1000} seconds",
                field="lease",
            )
        self._client = client
        self._key = key
        self._lease_ms = int(lease_ms)
        self._own_instance = own_instance
        self._instance_id = ""
        """It is kept after a deregistration, so that a drained process stays out."""
        self._term: _Term | None = None
        self._blocks = 0
        self._refusal: SsGovernError | None = None
        self._changed = asyncio.Event()
        self._is_closed = False
        self._is_idle = True
        """Whether the process neither holds a term nor may be about to get one."""
        self._tasks: list[asyncio.Task[None]] = []
        self._faults = HourlyWarnings(_logger)

    def __repr__(self) -> str:
        return f"<Election {self._key} token={self.token}>"

    @property
    def token(self) -> int | None:
        """The fencing token while this process leads, and otherwise None."""
        term, loop = self._term, self._client.loop
        if term is None or loop is None or term.obstacle or loop.time() >= term.until_s:
            return None
        return term.token

    @property
    def is_leader(self) -> bool:
        """Whether this process leads. It turns False as soon as a handover begins."""
        return self.token is not None

    @asynccontextmanager
    async def lead(self, *, timeout: float | None = None) -> AsyncIterator[int]:
        """Wait until this process leads, and yield its fencing token.

        A handover waits for the block, but the loss of the lease does not interrupt it. Raises
        TimeoutError, ClosedError, or the error with which the nodes reject this candidate.
        """
        token = await self._enter_block(timeout)
        try:
            yield token
        finally:
            self._leave_block()

    async def open(self) -> None:
        """Enter the election. `async with` calls it."""
        self._client.check_open()
        if self._tasks or self._is_closed:
            raise ClosedError("an election can be opened only once")
        self._client.finish_on_close(self.close, 2 * _CLOSE_S)
        for work in (self._run(), self._watch_instance()):
            task = asyncio.create_task(work, name="ssgovern election", context=Context())
            self._client.cancel_on_close(task)
            self._tasks.append(task)

    async def close(self) -> None:
        """Leave the election. If a `lead` block still runs, the lease is left to expire."""
        self._is_closed = True
        self._hand_over("it leaves the election")
        try:
            async with asyncio.timeout(_CLOSE_S):
                while not self._is_idle:
                    await self._changed.wait()
        except TimeoutError:
            _logger.warning("%s gets a new leader only when this one's lease ends", self._key)
        finally:
            self._client.on_finished(self.close)
            for task in self._tasks:
                task.cancel()
        for task in self._tasks:
            await cancelled(task)

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # --- blocks ----------------------------------------------------------------------------

    async def _enter_block(self, timeout: float | None) -> int:
        async with asyncio.timeout(timeout and arguments.seconds("timeout", timeout)):
            while (token := self.token) is None:
                if self._is_closed or not self._tasks:
                    raise ClosedError("the election is not open")
                if self._refusal is not None:
                    raise self._refusal.with_traceback(None)
                await self._changed.wait()
        self._blocks += 1
        return token

    def _leave_block(self) -> None:
        self._blocks -= 1
        self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    # --- this process ----------------------------------------------------------------------

    async def _watch_instance(self) -> None:
        while True:
            if obstacle := self._instance_obstacle():
                self._hand_over(obstacle)
            await asyncio.sleep(_TICK_S)

    def _instance_obstacle(self) -> str:
        if (instance := self._own_instance()) is None:
            return "its instance has been deregistered" if self._instance_id else ""
        self._instance_id = instance.id
        return "" if instance.status is Status.UP else "its instance is out of traffic"

    def _obstacle(self) -> str:
        instance = self._own_instance()
        instances = self._client.registered if instance is None else [instance]
        if own_lanes(instances, is_simulated=self._client.is_simulated):
            return "it is in a lane"
        return self._instance_obstacle()

    def _hand_over(self, obstacle: str) -> None:
        if self._term is not None:
            self._term.obstacle = self._term.obstacle or obstacle
        self._notify()

    # --- the nodes -------------------------------------------------------------------------

    async def _run(self) -> None:
        while not self._is_closed:
            try:
                await self._campaign()
            except SsGovernError as error:
                self._on_fault(error)
            finally:
                self._term, self._is_idle = None, True
                self._notify()
            await asyncio.sleep(_RETRY_S)

    async def _campaign(self) -> None:
        wait_s = limits.ELECTION_WAIT_MS / 1000.0 + 2 * _REQUEST_S
        while not (await self._ask(ElectionRequest.WAIT, wait_s)).is_vacant:
            pass
        if not self._client.is_simulated:
            await wait_for_lane_rules()
        if self._blocks or self._is_closed:
            return
        if not (obstacle := self._obstacle()):
            self._is_idle, sent_s = False, asyncio.get_running_loop().time()
            response = await self._ask(ElectionRequest.ACQUIRE, _ACQUIRE_S)
            obstacle = response.obstacle
            if response.valid_ms:
                term = self._term = _Term(response.token, response.secret)
                term.extend(sent_s, response)
                await self._serve(term)
        if obstacle:
            self._faults.fault(
                obstacle, "this process does not lead %s, because %s", self._key, obstacle
            )

    async def _serve(self, term: _Term) -> None:
        """Renew a term until it is lost, or has been handed over."""
        loop = asyncio.get_running_loop()
        _logger.info("this process leads %s, with the token %d", self._key, term.token)
        self._hand_over("it leaves the election" if self._is_closed else "")
        while not term.obstacle or self._blocks:
            if loop.time() < term.renew_at_s:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(term.renew_at_s):
                        await self._changed.wait()
            elif not await self._renew(term):
                _logger.warning("this process has lost the leadership of %s", self._key)
                return
        _logger.info("this process hands %s over, because %s", self._key, term.obstacle)
        await self._ask(ElectionRequest.RESIGN, _REQUEST_S, term.secret)

    async def _renew(self, term: _Term) -> bool:
        """Try to renew a term; return False if it has certainly ended."""
        loop = asyncio.get_running_loop()
        sent_s = loop.time()
        try:
            response = await self._ask(ElectionRequest.RENEW, _REQUEST_S, term.secret)
        except SsGovernError as error:
            self._on_fault(error)
            term.renew_at_s = loop.time() + _TICK_S
            return True
        term.extend(sent_s, response)
        self._hand_over(self._obstacle())
        return response.valid_ms > 0

    async def _ask(
        self, step: ElectionRequest.Step, timeout_s: float, secret: bytes = b""
    ) -> ElectionResponse:
        client = self._client
        request = ElectionRequest(
            service=key_to_wire(self._key),
            step=step,
            instance=self._instance_id,
            process=client.client_name,
            lease_ms=self._lease_ms,
            secret=secret,
        )
        if not client.is_simulated:
            request.process = name_for(socket.gethostname(), f"pid {os.getpid()}")
            if not request.instance and (port := port_of_run(self._key.service)):
                host = await client.local_host(timeout=timeout_s)
                request.instance = os.environ.get(RUN_INSTANCE_VARIABLE) or instance_id(host, port)
        response = await client.ask(
            "step", request, ElectionResponse, repeatable=True, timeout=timeout_s
        )
        self._refusal = None
        return response

    def _on_fault(self, error: SsGovernError) -> None:
        self._refusal = error if error.retry is Retry.NEVER else None
        self._faults.fault(error.code, "the election of %s has failed: %s", self._key, error)
        self._notify()
