"""Spring applications with the starter, at its pace and with its ways of failing over.

The starter of 0.8.0 keeps a poll for services and one for items open, and renews its lease every
5 s. Later starters keep one `pollAll` open, which also renews the lease.
`tests/compat/test_spring_models.py` compares both models with the real starters.
"""

import asyncio
import random
import time
import uuid
from collections.abc import Coroutine
from contextlib import closing, suppress
from functools import partial
from typing import Any

from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import CompanyProgram
from benchmarks.company.starter_application import (
    FOLLOWING,
    POLL_ITEMS,
    RETRY_S,
    TTL_S,
    WAIT_S,
    Application,
    Part,
)
from benchmarks.company.starter_reports import Reporter
from benchmarks.company.starter_requests import ConnectionPool, NodeRequests

_POLL_SERVICES = f"{FOLLOWING}?wait={WAIT_S:.0f}s"
_POLL_ALL = f"{FOLLOWING}/all?wait={WAIT_S:.0f}s"
_UNRENEWED_S_MAX = 2 * WAIT_S + 0.5
"""An answer confirms the renewal at the start of its poll, so two waits may pass without one."""
_PAUSE_S_MAX, _REFUSED_PAUSE_S_MAX = 2.0, 10.0


def _pause_s(failures: int, pause_s_max: float = _PAUSE_S_MAX) -> float:
    return random.uniform(0.0, min(pause_s_max, 0.2 * failures))


class _Starter:
    """What both versions do. A newer poll supersedes the open one, whose answer is then ignored."""

    _NEWER_FEATURES: tuple[str, ...] = ()

    def __init__(self, fleet: Fleet, program: CompanyProgram, tasks: asyncio.TaskGroup) -> None:
        self._fleet, self._program, self._tasks = fleet, program, tasks
        self._application = Application(fleet, program, self._NEWER_FEATURES)
        self._pool = ConnectionPool(fleet, program)
        self._polls = 0
        """The number of the newest loop of polls. An older loop ends with its open request."""

    def _start(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.create_task(work)


class _ReleasedStarter(_Starter):
    """The classes `Follower`, `ItemFollower` and `Registrar` of 0.8.0."""

    def _nodes(self, *parts: Part) -> NodeRequests:
        doubt = partial(self._application.doubt, *parts)
        return NodeRequests(
            self._fleet, self._program, self._pool, is_released=True, on_failure=doubt
        )

    async def run(self) -> None:
        application, items_id = self._application, str(uuid.uuid4())
        # The items have their own choice of a node, because they are read before any bean exists.
        nodes, item_nodes = self._nodes("services", "lease"), self._nodes("items")
        with closing(self._pool):
            await application.import_items(item_nodes, items_id)
            self._start(self._follow_services(nodes, self._polls))
            self._start(Reporter(self._fleet, self._program, nodes).run())
            self._start(self._follow_items(item_nodes, items_id))
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await application.has_own_rules.wait()
            application.add_own_address()
            self._polls += 1
            self._start(self._follow_services(nodes, self._polls))
            await application.register(nodes)
            await application.check_drain(nodes)
            pause_s = TTL_S / 3
            while True:
                await asyncio.sleep(pause_s)
                pause_s = TTL_S / 3 if await application.renew(nodes) else RETRY_S
                if not application.is_registered:
                    await application.register(nodes)

    async def _follow_services(self, nodes: NodeRequests, loop: int) -> None:
        application, failures = self._application, 0
        while loop == self._polls:
            body = {"id": application.id, **application.services_state()}
            answer = await nodes.send("POST", _POLL_SERVICES, body, wait_s=WAIT_S)
            if loop != self._polls:
                return
            application.polls_at(None if answer is None else nodes.current)
            if answer is None:
                failures += 1
                await asyncio.sleep(_pause_s(failures))
            else:
                failures = 0
                application.apply_services(answer["services"])

    async def _follow_items(self, nodes: NodeRequests, id_: str) -> None:
        pause_s = 0.0
        while True:
            body = {**self._application.items_state(), "id": id_}
            if (answer := await nodes.send("POST", POLL_ITEMS, body, wait_s=WAIT_S)) is None:
                pause_s = min(max(0.25, 2 * pause_s), 4.0)
                await asyncio.sleep(pause_s)
            else:
                pause_s = 0.0
                self._application.apply_items(answer["items"])


class _CurrentStarter(_Starter):
    """One open `pollAll`, and renewals by the lease's own route while that poll fails."""

    _NEWER_FEATURES = ("marked", "marked-2")

    def __init__(self, fleet: Fleet, program: CompanyProgram, tasks: asyncio.TaskGroup) -> None:
        super().__init__(fleet, program, tasks)
        self._requests = NodeRequests(fleet, program, self._pool)
        self._reporter = Reporter(fleet, program, self._requests)
        self._serial = 0
        self._last_node = 0
        self._is_polled = False
        self._lease_doubted = asyncio.Event()

    async def run(self) -> None:
        application, nodes = self._application, self._requests
        with closing(self._pool):
            await application.import_items(nodes, application.id)
            self._poll_again()
            self._start(self._reporter.run())
            # Without a disk cache, it registers only once a node has answered its poll.
            await application.has_own_rules.wait()
            application.add_own_address()
            self._poll_again()
            await application.register(nodes)
            self._poll_again()
            await application.check_drain(nodes)
            while True:
                await self._keep_lease()
                await application.register(nodes)
                self._poll_again()

    async def _keep_lease(self) -> None:
        """Return when the lease is lost."""
        application = self._application
        while application.is_registered:
            self._lease_doubted.clear()
            period_s = _UNRENEWED_S_MAX if self._is_polled else TTL_S / 3
            left_s = application.renewed_s + period_s - time.monotonic()
            if left_s > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(left_s):
                        await self._lease_doubted.wait()
            elif not await application.renew(self._requests):
                await self._requests.pause()

    def _poll_again(self) -> None:
        self._polls += 1
        self._start(self._follow(self._polls))

    def _body(self, *, with_state: bool) -> dict[str, object]:
        application = self._application
        if not with_state:
            return {"id": application.id, "serial": self._serial}
        self._serial += 1
        state = {"services": application.services_state(), "items": application.items_state()}
        if application.is_registered:
            state["lease"] = application.lease_state()
        state_at = {**state, "last_node": self._last_node}
        return {"id": application.id, "serial": self._serial, "state": state_at}

    async def _follow(self, loop: int) -> None:
        application, nodes, with_state, failures = self._application, self._requests, True, 0
        while loop == self._polls:
            for node in nodes.attempts():
                body = self._body(with_state=with_state)
                answer = await nodes.send_to(node, "POST", _POLL_ALL, body, wait_s=WAIT_S)
                if loop != self._polls:
                    return
                application.polls_at(None if answer is None else node)
                if answer is not None:
                    failures, with_state = 0, self._apply(answer, node)
                    break
                application.doubt("services", "items", "lease")
                with_state = True
            else:
                self._is_polled = False
                self._lease_doubted.set()
                failures += 1
                pause_s_max = _REFUSED_PAUSE_S_MAX if nodes.was_refused else _PAUSE_S_MAX
                await asyncio.sleep(_pause_s(failures, pause_s_max))

    def _apply(self, answer: Any, node: int) -> bool:
        """Apply an answer; return whether the next request needs the state."""
        application, nodes = self._application, self._requests
        if answer["resend"]:
            return True
        self._last_node, self._is_polled = answer["node"], True
        self._reporter.polled_tag = answer["reporting"]
        application.apply_services(answer["services"])
        if answer["items_problem"] is None:
            application.apply_items(answer["items"])
        else:
            self._fleet.failures["answers without items"] += 1
            application.doubt("items")
        if answer["lease_lost"]:
            application.on_lease_lost()
            self._lease_doubted.set()
        elif answer["lease_age_ms"] is not None:
            application.on_renewed(time.monotonic() - answer["lease_age_ms"] / 1000)
        if answer["move"]:
            self._pool.close_last(self._fleet.port("http", node))
            nodes.leave({node})
        return any(answer[each] for each in ("services", "items", "lease_lost", "move"))


async def starter(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program with today's starter until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        await _CurrentStarter(fleet, program, tasks).run()


async def starter_0_8(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program with the starter of 0.8.0 until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        await _ReleasedStarter(fleet, program, tasks).run()
