"""A simulated client that begins transactions of every pattern, and serves their resources.

It compares each response and order with the committed log:
- X1: a transaction has one decision, and a client is told no other.
- X2: an order is sent only after committed entries have made it due. So nothing is confirmed or
  undone before the decision, and undo runs in reverse order.
- X3: an acknowledged join is in the log once, before the decision, with rows of no other holder.
- X4: once faults have ended, every transaction ends.
"""

from __future__ import annotations

import asyncio
from functools import partial

from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import TRANSACTIONS, shard_of_id
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.wire.pb import transactions_pb2 as pb
from ssgovern_sim.clients.raw import RawClient
from ssgovern_sim.clients.workload import EXCUSES, Stage
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.workloads.transactions.ledger import Expected, TransactionsLedger
from ssgovern_sim.world.runtime import SimRuntime

_RESOURCES = ("stock", "money")
_ROWS = ("t:1", "t:2", "t:3")
_TIMEOUTS_S = (0.3, 2.0, 4.0)


class Trader(RawClient):
    """An initiator, a participant and a worker in one process."""

    def __init__(self, plan: ClientPlan, stage: Stage, runtime: SimRuntime) -> None:
        super().__init__(plan, stage, runtime)
        self._registry = connect(
            stage.addresses, client_name=plan.name, timeout=2.0, runtime=runtime
        )
        self._coordinator = Coordinator(self._registry.capability(TRANSACTIONS))
        self._process = f"{plan.name}.{runtime.process.incarnation}"
        self._number = 0

    async def run(self) -> None:
        async with self._registry, asyncio.TaskGroup() as tasks:
            worker = Worker(self._coordinator.client, self._carry_out)
            worker.offer(
                pb.Offer(namespace=DEFAULT_NAMESPACE, resource=resource, process=self._process)
                for resource in _RESOURCES
            )
            tasks.create_task(worker.run())
            while True:
                await asyncio.sleep(self.rng.expovariate(1.0 / self.plan.pace_s))
                if not self.stage.is_writing:
                    continue
                try:
                    await (self._joined() if self.rng.random() < 0.6 else self._steps())
                except SsGovernError as error:
                    known = (ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT)
                    if error.code not in (*EXCUSES, *known):
                        self.checker.fail(f"{self.plan.name} was refused: {error!r}")

    async def _steps(self) -> None:
        rng, coordinator = self.rng, self._coordinator
        self._number += 1
        name, is_message = f"{self._process}-{self._number}", rng.random() < 0.3
        steps = [(rng.choice(_RESOURCES), b"") for _ in range(rng.randint(1, 3))]
        status = await coordinator.begin_steps(
            name,
            steps,
            rng.choice(_TIMEOUTS_S),
            check_resource="stock" if is_message else "",
            wait_s=0.0 if is_message else 1.0,
        )
        self._check_status(status)
        if is_message and rng.random() < 0.7:
            self._check_status(await coordinator.decide(name, commit=rng.random() < 0.7))

    async def _joined(self) -> None:
        rng, coordinator = self.rng, self._coordinator
        xid = await coordinator.begin("trade", rng.choice(_TIMEOUTS_S))
        for joins in range(1, rng.randint(2, 4)):
            resource, mode = rng.choice(_RESOURCES), rng.choice((pb.TCC, pb.AT, pb.AT))
            rows = rng.sample(_ROWS, 2) if mode == pb.AT else []
            joined = await coordinator.join(
                xid, resource, mode, rows=rows, process=self._process, will_report=mode == pb.TCC
            )
            if not joined.number:
                self.stage.counts["lock conflicts"] += 1
                break
            if expected := self._expected(xid):
                is_right = joined.number in expected.joined and len(expected.joined) == joins
                self.checker.expect(is_right, f"X3: {joined.number} joined {xid}: {expected}")
            draw, report = rng.random(), partial(coordinator.report, xid, joined.number, resource)
            if draw < 0.1:
                await report(skip=True, failure="lost" * (draw < 0.05))
            elif mode == pb.TCC and draw > 0.2:
                await report(tried=b"")
            await asyncio.sleep(rng.expovariate(8.0))
        for _ in range(rng.choice((0, 1, 1, 1, 2))):
            wait_s = rng.choice((0.0, 1.0))
            status = await coordinator.decide(xid, commit=rng.random() < 0.6, wait_s=wait_s)
            self._check_status(status)

    def _check_status(self, status: pb.Status) -> None:
        self.checker.acknowledged += 1
        self.stage.counts["transactions"] += 1
        if expected := self._expected(status.id):
            possible = {pb.OPEN, expected.state}
            if expected.commits is not None:
                possible.add(pb.COMMITTING if expected.commits else pb.UNDOING)
            word = pb.State.Name(status.state)
            self.checker.expect(status.state in possible, f"X1: {status.id} is {word}: {expected}")

    async def _carry_out(self, order: pb.Order) -> pb.Answer:
        if expected := self._expected(order.id):
            self.checker.expect(
                (order.kind, order.number) in expected.was_due,
                f"X2: {pb.OrderKind.Name(order.kind)} {order.number} of {order.id}: {expected}",
            )
        await asyncio.sleep(self.rng.expovariate(20.0))
        draw = self.rng.random()
        if draw < 0.1 and not self.stage.is_calm:
            return pb.Answer(result=pb.RETRY, reason="not now")
        may_refuse = order.kind == pb.CHECK or (
            order.kind == pb.DO and expected is not None and expected.pattern == pb.SAGA
        )
        if may_refuse and draw > 0.8:
            return pb.Answer(result=pb.REFUSED, reason="no")
        return pb.Answer(result=pb.OK)

    def _expected(self, name: str) -> Expected | None:
        """Return a transaction as the log has it; None once the run has lost entries on purpose."""
        ledger = self.checker.ledger
        if ledger.losses:
            return None
        part = ledger.shards[shard_of_id(DEFAULT_NAMESPACE, name)].part(TRANSACTIONS)
        assert isinstance(part, TransactionsLedger)
        self.checker.expect(name in part.transactions, f"X1: {name} is not in the log")
        return part.transactions.get(name)

    def check_converged(self) -> None:
        """Check that every transaction has ended."""
        for shard in self.checker.ledger.shards:
            if isinstance(part := shard.parts.get(TRANSACTIONS), TransactionsLedger):
                for name, expectation in part.transactions.items():
                    has_ended = expectation.state in (pb.COMMITTED, pb.UNDONE)
                    self.checker.expect(has_ended, f"X4: {name} has not ended: {expectation}")
