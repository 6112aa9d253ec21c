"""Candidates that use the SDK's election, and the judge of their leases and tokens.

The judge knows nothing of sessions and items. It asks each program what it believes, by that
program's own clock, and also while the program is paused.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from ssgovern.sdk.client.registry import connect

if TYPE_CHECKING:
    from ssgovern.sdk.election.election import Election
    from ssgovern_sim.world.process import Process
    from ssgovern_sim.world.runtime import SimRuntime
    from ssgovern_sim.world.world import World

SERVICE = "billing"
_PAUSE_S = 0.1


class SeenTerm(NamedTuple):
    """A term as its first job has shown it. `began_s` is in the world's time."""

    leader: str
    token: int
    began_s: float


class Electorate:
    """The candidates of one service, each of which runs a job again and again while it leads."""

    def __init__(self, world: World, addresses: str, lease_s: float = 15.0) -> None:
        self._world = world
        self._addresses = addresses
        self._lease_s = lease_s
        self._elections: dict[str, Election] = {}
        self.terms: list[SeenTerm] = []
        self.violations: list[str] = []
        self.job_s = 0.05
        self.running: dict[str, None] = {}
        """The candidates that are in the middle of a job."""
        self.fenced = 0
        """The writes that a store has rejected, because it had seen a higher token."""
        self._highest_written = 0

    def add(
        self, name: str, *, clock_rate: float = 1.0, lane: str = "", has_instance: bool = True
    ) -> Process:
        """Start a candidate, whose instance has its name as the id. SIGTERM stops it cleanly."""
        main = partial(self._run, name, lane, has_instance)
        process = self._world.process(name, main, clock_rate=clock_rate)
        process.start()
        return process

    def believers(self) -> list[str]:
        """Return the candidates that believe that they lead."""
        return [
            name
            for name, election in self._elections.items()
            if election._client.loop is self._world.processes[name].loop and election.is_leader
        ]

    async def _run(self, name: str, lane: str, has_instance: bool, runtime: SimRuntime) -> None:
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        async with connect(self._addresses, client_name=name, runtime=runtime) as registry:
            if has_instance:
                labels = {"lane": lane} if lane else {}
                await registry.register(
                    SERVICE, port=80, host=name, instance_id=name, metadata=labels, timeout=600
                )
            async with registry.election(SERVICE, lease=self._lease_s) as election:
                self._elections[name] = election
                await self._work(name, election, stop.is_set)

    async def _work(self, name: str, election: Election, is_stopping: Callable[[], bool]) -> None:
        while not is_stopping():
            with suppress(TimeoutError):
                async with election.lead(timeout=0.5) as token:
                    self._on_job(name, token)
                    self.running[name] = None
                    await asyncio.sleep(self.job_s)
                    del self.running[name]
                    self.fenced += token < self._highest_written
                    self._highest_written = max(token, self._highest_written)
                await asyncio.sleep(_PAUSE_S)

    def _on_job(self, name: str, token: int) -> None:
        """Judge a job's start. An overlap begins with a new belief, which starts a job at once."""
        now_s = self._world.now
        if others := [other for other in self.believers() if other != name]:
            self.violations.append(f"E1: {name} and {others} both lead at {now_s:.2f} s")
        last = self.terms[-1] if self.terms else None
        if last is None or (last.leader, last.token) != (name, token):
            if last is not None and token <= last.token:
                self.violations.append(f"E2: {name} has the token {token} after {last}")
            self.terms.append(SeenTerm(name, token, now_s))
