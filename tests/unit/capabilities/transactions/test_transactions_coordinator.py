"""The coordinator of one simulated node, through its client and its worker."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
from support.nodes import Stage, config_of, run_world, serving
from support.transacting import DATABASE, WEEK_S, coordinator_of, stuck_transfer, working

import ssgovern
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.wire.pb import transactions_pb2 as pb
from ssgovern_sim.world.runtime import SimRuntime

STEPS = [("stock", b"1"), ("money", b"2"), ("mail", b"3")]
ALL = ("stock", "money", "mail")
Body = Callable[[ssgovern.Registry, Coordinator], Awaitable[None]]


@asynccontextmanager
async def node(runtime: SimRuntime) -> AsyncIterator[tuple[Stage, ssgovern.Registry]]:
    async with (
        serving(config_of("/data"), runtime) as stage,
        ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
    ):
        yield stage, registry
        stage.node.server.services["transactions"].dispatcher.validate()


def run(*bodies: Body) -> None:
    """Run each body with a new process of the same node."""

    async def life(runtime: SimRuntime) -> None:
        async with node(runtime) as (_, registry):
            await left.pop(0)(registry, coordinator_of(registry))

    left = list(bodies)
    run_world(0, *[life] * len(bodies))


def now_s() -> float:
    return asyncio.get_running_loop().time()


def test_a_refused_saga_is_undone_in_reverse_and_never_runs_again() -> None:
    """The outcome outlives a restart, and the id with other steps is a conflict."""

    async def first(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        def answer(order: str) -> pb.Result:
            return pb.REFUSED if order == "do money" else pb.OK

        async with working(registry, *ALL, answer=answer) as orders:
            status = await coordinator.begin_steps("a", STEPS, 30, wait_s=10)
        assert (status.state, status.refused_step) == (pb.UNDONE, 2)
        assert orders == ["do stock", "do money", "undo money", "undo stock"]

    async def later(_: ssgovern.Registry, coordinator: Coordinator) -> None:
        status = await coordinator.begin_steps("a", STEPS, 30)
        assert (status.state, status.cause, status.reason) == (pb.UNDONE, pb.WORKER, "<b>no</b>")
        with pytest.raises(RevisionConflictError, match="other steps"):
            await coordinator.begin_steps("a", STEPS[:2], 30)

    run(first, later)


def test_a_deadline_undoes_the_step_in_progress_and_checks_a_message() -> None:
    """The reason names the missing worker; a message runs only once its check has succeeded."""

    async def body(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        await coordinator.begin_steps("saga", STEPS, 1)
        await coordinator.begin_steps("message", STEPS[2:], 1, check_resource="stock")
        status = await coordinator.status("saga", wait_s=2)
        assert status.reason == "timed out after 1 s: no worker serves stock"
        async with working(registry, *ALL) as orders:
            assert (await coordinator.status("saga", wait_s=5)).state == pb.UNDONE
            assert (await coordinator.status("message", wait_s=5)).state == pb.COMMITTED
        assert sorted(orders) == ["check stock", "do mail", "undo stock"]

    run(body)


def test_a_join_waits_for_a_lock_unless_its_holder_is_undoing() -> None:
    """A commit wakes the waiter, without waiting for the workers of AT branches."""

    async def body(_: ssgovern.Registry, coordinator: Coordinator) -> None:
        holder, waiter, third = [await coordinator.begin("t", 60) for _ in range(3)]

        async def join(xid: str, wait_s: float) -> pb.JoinResponse:
            return await coordinator.join(xid, DATABASE, pb.AT, rows=["t:1"], wait_s=wait_s)

        assert (await join(holder, 0)).number
        assert (await join(waiter, 0.1)).conflict.holder == holder
        assert await coordinator.check_locks(DATABASE, ["t:1"], xid=holder) is None
        assert await coordinator.check_locks(DATABASE, ["t:0", "t:1"]) is not None
        began_s, waiting = now_s(), asyncio.create_task(join(waiter, 20))
        await asyncio.sleep(1)
        assert (await coordinator.decide(holder, commit=True, wait_s=20)).state == pb.COMMITTING
        assert (await waiting).number
        assert (await coordinator.decide(holder, commit=False)).state == pb.COMMITTING
        await coordinator.decide(waiter, commit=False)
        assert (await join(third, 20)).conflict.holder_state == pb.UNDOING
        assert now_s() - began_s < 2
        with pytest.raises(RevisionConflictError, match="already committing"):
            await join(holder, 0)
        with pytest.raises(NotFoundError):
            await join(f"other{third}", 0)

    run(body)


def test_orders_prefer_the_process_then_the_application() -> None:
    """Only an AT branch goes to another application, and a step goes to none."""

    async def body(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        async def commit(mode: pb.Mode, application: str, process: str) -> None:
            xid = await coordinator.begin("t", 60)
            await coordinator.join(xid, "db", mode, application=application, process=process)
            await coordinator.decide(xid, commit=True)

        async with (
            working(registry, "db", application="a", process="1") as first,
            working(registry, "db", application="a", process="2") as second,
        ):
            await asyncio.sleep(1)
            for _ in range(3):
                await commit(pb.XA, "a", "2")
            await commit(pb.XA, "b", "2")
            await coordinator.begin_steps("saga", [("db", b"")], 60)
            await asyncio.sleep(1)
            assert (len(first), len(second)) == (0, 3)
            await commit(pb.XA, "a", "gone")
            await commit(pb.AT, "b", "gone")
            await asyncio.sleep(1)
            assert len(first) + len(second) == 5

    run(body)


@pytest.mark.parametrize("commit", [False, True])
def test_an_xa_branch_that_fails_keeps_no_other_prepared(commit: bool) -> None:
    """A TCC branch still waits for its turn."""

    async def body(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        xid = await coordinator.begin("t", 60)
        joins = [("failing", pb.XA), ("sound", pb.XA), ("tcc", pb.TCC)]
        for resource, mode in joins if commit else joins[::-1]:
            await coordinator.join(xid, resource, mode)

        def answer(order: str) -> pb.Result:
            return pb.RETRY if "failing" in order else pb.OK

        async with working(registry, *dict(joins), answer=answer) as orders:
            await coordinator.decide(xid, commit=commit, wait_s=2)
        assert {order.split()[1] for order in orders} == {"failing", "sound"}

    run(body)


@pytest.mark.parametrize("first", [pb.NOT_DONE, pb.NO_FINDING])
def test_a_branch_that_is_gone_counts_as_confirmed_only_after_a_lost_answer(
    first: pb.Finding,
) -> None:
    """If every attempt has found it missing, it never prepared, and the commit is stuck."""
    answers = [
        pb.Answer(result=pb.OK, finding=pb.NOT_DONE, reason="unknown branch"),
        pb.Answer(result=pb.RETRY, finding=first),
    ]

    async def answer(_order: pb.Order) -> pb.Answer:
        return answers.pop()

    async def body(_: ssgovern.Registry, coordinator: Coordinator) -> None:
        worker = Worker(coordinator.client, answer)
        worker.offer([pb.Offer(namespace="default", resource="db")])
        running = asyncio.create_task(worker.run())
        await coordinator.join(xid := await coordinator.begin("t", 60), "db", pb.XA)
        status = await coordinator.decide(xid, commit=True, wait_s=5)
        is_lost = first == pb.NOT_DONE
        assert (status.state, status.stuck) == (pb.COMMITTING if is_lost else pb.COMMITTED, is_lost)
        await cancelled(running)

    run(body)


def test_failures_pause_and_stick_until_a_new_worker_comes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pauses double, and a new worker ends the pause."""
    monkeypatch.setattr(limits, "STUCK_AFTER_MS", 10_000)

    async def body(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        async with working(registry, "stock", answer=lambda _: pb.RETRY) as orders:
            assert (await coordinator.begin_steps("a", STEPS[:1], WEEK_S, wait_s=20)).stuck
        assert len(orders) == 5
        assert (await coordinator.show("a")).transaction.stuck == "stock: <b>no</b>"
        async with working(registry, "stock", process="new"):
            assert (await coordinator.status("a", wait_s=1)).state == pb.COMMITTED

    run(body)


def test_a_stuck_undo_keeps_its_locks_until_it_is_settled() -> None:
    """A retry repeats the order; settling one branch lets the next one have its turn."""

    async def first(registry: ssgovern.Registry, _: Coordinator) -> None:
        xids.append(await stuck_transfer(registry))

    async def later(registry: ssgovern.Registry, coordinator: Coordinator) -> None:
        [xid], answers = xids, [pb.OK, pb.NEVER]
        assert await coordinator.count_stuck() == {"bank": 1}
        async with working(
            registry, DATABASE, application="bank", answer=lambda _: answers.pop()
        ) as orders:
            await coordinator.status(xid, wait_s=2)
            assert not orders
            assert not (await coordinator.intervene(xid, pb.InterveneRequest.RETRY)).stuck
            assert (await coordinator.status(xid, wait_s=2)).stuck
            assert await coordinator.check_locks(DATABASE, ["accounts:7"]) is not None
            last = (await coordinator.show(xid)).transaction.branches[1].number
            await coordinator.intervene(xid, pb.InterveneRequest.SETTLE, last)
            assert (await coordinator.status(xid, wait_s=2)).state == pb.UNDONE
        assert len(orders) == 2
        assert await coordinator.check_locks(DATABASE, ["accounts:7", "accounts:8"]) is None

    xids: list[str] = []
    run(first, later)


def test_limits_reject_new_transactions_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """A repeat of an existing saga still gets its status."""
    monkeypatch.setattr(limits, "UNFINISHED_MAX", 1)

    async def body(_: ssgovern.Registry, coordinator: Coordinator) -> None:
        xid = await coordinator.begin("t", 60)
        with pytest.raises(LimitExceededError, match="transactions list"):
            await coordinator.begin("t", 60)
        for _ in range(2):
            assert (await coordinator.begin_steps("a", STEPS, 60)).state == pb.OPEN
        for name, steps, timeout_s in ((xid, STEPS, 1), ("b", [], 1), ("b", STEPS, float("nan"))):
            with pytest.raises(InvalidArgumentError):
                await coordinator.begin_steps(name, steps, timeout_s)
        with pytest.raises(LimitExceededError, match="payload"):
            await coordinator.begin_steps("b", [("stock", bytes(70_000))], 60)
        with pytest.raises(InvalidArgumentError, match="last step"):
            await coordinator.decide("a", commit=True)

    run(body)


def test_a_worker_needs_the_right_for_each_resource() -> None:
    """It can neither get nor answer another resource's orders, nor begin, read or settle."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:

            def connect(token: str) -> ssgovern.Registry:
                address = f"127.0.0.1:{stage.ready.port}"
                return ssgovern.connect(address, runtime=runtime, token=token)

            async with connect("") as anybody:
                first = await AccessAdministration(anybody).create_token(roles=["admin"])
            async with connect(first.token) as admin:
                access = AccessAdministration(admin)
                await access.set_role("stock", [("*", "stock", ["transactions-serve"])])
                second = await access.create_token(roles=["stock"])
            async with (
                connect(first.token) as admin,
                connect(second.token) as own,
                working(own, "stock") as allowed,
                working(own, "money") as denied,
            ):
                status = await coordinator_of(admin).begin_steps("a", STEPS, 60, wait_s=2)
                assert (status.state, allowed, denied) == (pb.OPEN, ["do stock"], [])
                limited = coordinator_of(own)
                assert (await limited.status("a", resource="stock")).state == pb.OPEN
                answer = pb.Answer(namespace="default", id="a", number=2, resource="money")
                finish = pb.FinishRequest(answers=[answer])
                for request in (
                    limited.client.ask("finish", finish, pb.FinishResponse),
                    limited.begin("t", 60),
                    limited.decide("a", commit=False),
                    limited.status("a"),
                    limited.show("a"),
                    limited.listings("locks"),
                    limited.intervene("a", pb.InterveneRequest.ABORT),
                ):
                    with pytest.raises(PermissionDeniedError):
                        await request

    run_world(0, life)
