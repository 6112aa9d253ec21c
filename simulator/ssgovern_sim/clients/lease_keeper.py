"""A client that keeps leases through `LeaseRegistrar` and `ClusterClient`, as the HTTP API does.

It renews some leases, deregisters some and abandons others. The lease judge then compares the log
with the simulated time, without relying on the nodes. It checks that a renewed lease lasts its full
time to live, even across a failover, and that an abandoned lease expires soon after its time to
live has passed.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass

from ssgovern import limits
from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.sdk.client.registry import connect
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern_sim.clients.raw import RawClient
from ssgovern_sim.clients.workload import EXCUSES, Stage, key_of
from ssgovern_sim.judges.claims import Claims
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.world.runtime import SimRuntime

_TTLS_MS = (limits.LEASE_TTL_MS_MIN, 4_000, 8_000, 12_000)
_HELD_MAX = 4
_CHECK_INTERVAL_S = 0.2


@dataclass(slots=True)
class Held:
    """A lease that this client holds, and the instance registered under it."""

    lease: LeaseGrant
    key: ServiceKey
    name: str
    renew_after: float
    """The lease is renewed once this fraction of its TTL has elapsed."""
    renewed_s: float
    """The time of the last renewal, by the client's clock."""


class LeaseKeeper(RawClient):
    """A client that holds a few leases, each for an instance with a different name."""

    def __init__(self, plan: ClientPlan, stage: Stage, runtime: SimRuntime) -> None:
        super().__init__(plan, stage, runtime)
        self.promises = stage.checker.promises
        self.held: dict[bytes, Held] = {}
        self._number = 0
        self._cluster_client = ClusterClient(
            lambda: connect(stage.addresses, client_name=plan.name, runtime=runtime)
        )
        self._registrar = LeaseRegistrar(self._cluster_client, timeout_ms=2_000)
        self._renewer = LeaseRegistrar(self._cluster_client, timeout_ms=1_000)

    async def run(self) -> None:
        async with AsyncExitStack() as cleanup, asyncio.TaskGroup() as tasks:
            cleanup.push_async_callback(self._cluster_client.close)
            tasks.create_task(self._renew_for_ever())
            while True:
                await asyncio.sleep(self.rng.expovariate(1.0 / self.plan.pace_s))
                if self.stage.is_writing:
                    await self._do_something()

    async def _do_something(self) -> None:
        draw = self.rng.random()
        if len(self.held) < _HELD_MAX and draw < 0.5:
            await self._register()
        elif self.held and draw < 0.6:
            await self._deregister(self.rng.choice(list(self.held)))
        elif self.held and draw < 0.8:
            await self._update(self.rng.choice(list(self.held)))
        elif self.held and draw < 0.85 and not self.stage.is_calm:
            # Abandon a lease, so that it expires.
            del self.held[self.rng.choice(list(self.held))]

    async def _register(self) -> None:
        self._number += 1
        rng, checker = self.rng, self.checker
        name = f"{self.plan.name}.{self.runtime.process.incarnation}-{self._number}"
        key = key_of(rng.choice(self.stage.services))
        lease = LeaseGrant(self.runtime.random_bytes(16), rng.choice(_TTLS_MS))
        checker.may_register(key, name, lease.id)
        floor, sent = checker.floor(key), checker.world.now
        instance = model_pb2.Instance(id=name, host=self.plan.name, port=80, weight=100.0)
        self.promises.on_request(lease)
        try:
            result = await self._registrar.register(key, instance, lease)
        except SsGovernError as error:
            self._excuse(error)
            return
        finally:
            self.promises.on_request(lease)
        checker.is_committed(key, name, result.revision, floor, "registered")
        self.promises.promised(lease, sent)
        renewed_s = asyncio.get_running_loop().time()
        self.held[lease.id] = Held(lease, key, name, rng.uniform(0.3, 0.7), renewed_s)

    async def _deregister(self, lease_id: bytes) -> None:
        held = self.held.pop(lease_id)
        self.promises.taken_back(held.lease)
        floor = self.checker.floor(held.key)
        try:
            await self._registrar.deregister(InstanceRef(held.key, held.name, held.lease))
        except SsGovernError as error:
            self._excuse(error, held)
        else:
            self.checker.is_deregistered(held.key, held.name, lease_id, floor)

    async def _update(self, lease_id: bytes) -> None:
        held = self.held[lease_id]
        change = native_pb2.InstanceChange(weight=float(self.rng.randrange(100)))
        try:
            await self._registrar.update(InstanceRef(held.key, held.name, held.lease), change)
        except SsGovernError as error:
            self._excuse(error, held)

    async def _renew_for_ever(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(_CHECK_INTERVAL_S)
            now = loop.time()
            due = [
                held
                for held in self.held.values()
                if now - held.renewed_s >= held.renew_after * held.lease.ttl_ms / 1000.0
            ]
            if due:
                await self._renew(due)

    async def _renew(self, due: list[Held]) -> None:
        sent, losses = self.checker.world.now, self.checker.ledger.losses
        sent_s = asyncio.get_running_loop().time()
        for held in due:
            self.promises.on_request(held.lease)
        outcomes = await self._renewer.renew_all([(held.key, held.lease) for held in due])
        for held, outcome in zip(due, outcomes, strict=True):
            self.promises.on_request(held.lease)
            if held.lease.id not in self.held:
                continue
            if isinstance(outcome, SsGovernError):
                self._excuse(outcome)
            elif outcome:
                self.promises.promised(held.lease, sent)
                held.renewed_s = sent_s
            else:
                del self.held[held.lease.id]
                if losses == self.checker.ledger.losses == 0 and not self._is_touched(held):
                    self.promises.is_unknown(held.lease)

    def _is_touched(self, held: Held) -> bool:
        return (held.key, held.name) in self.stage.touched

    def _excuse(self, error: SsGovernError, held: Held | None = None) -> None:
        """Fail the run unless injected faults can explain the error."""
        # An operator may have removed the instance, or its lease may have expired.
        is_gone = held is not None and error.code is ErrorCode.NOT_FOUND
        if error.code not in EXCUSES and not is_gone:
            self.checker.fail(f"{self.plan.name} was refused: {error!r}")

    def check_converged(self) -> None:
        """D1: the instance of every lease that is still renewed is registered."""
        checker = self.checker
        for held in self.held.values():
            owned = checker.ledger.shard(held.key).service(held.key).now.get(held.name)
            is_there = owned is not None and owned.session_id == held.lease.id
            if not (is_there or self._is_touched(held) or checker.ledger.losses):
                checker.fail(
                    f"D1: {self.plan.name} renews the lease of {held.key} {held.name}; "
                    f"there is {owned!r}"
                )


def may_still_live(checker: Claims, key: ServiceKey, lease_id: bytes, hold_s: float) -> bool:
    """Return whether an abandoned lease may legitimately not have expired yet."""
    return checker.promises.may_still_live(checker.ledger.shard(key), lease_id, hold_s)
