"""Spring applications with the starter, at its pace and with its ways of failing over.

The starter keeps one `pollAll` open, which also renews the lease.
`tests/compat/test_spring_models.py` compares this model with the real starter.
"""

import asyncio
import random
import time
from contextlib import closing, suppress
from typing import Any

from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import CompanyProgram
from benchmarks.company.starter_application import (
    FOLLOWING,
    TTL_S,
    WAIT_S,
    Application,
)
from benchmarks.company.starter_reports import Reporter
from benchmarks.company.starter_requests import ConnectionPool, NodeRequests

_POLL_ALL = f"{FOLLOWING}/all?wait={WAIT_S:.0f}s"
_UNRENEWED_S_MAX = 2 * WAIT_S + 0.5
"""An answer confirms the renewal at the start of its poll, so two waits may pass without one."""
_PAUSE_S_MAX, _REFUSED_PAUSE_S_MAX = 2.0, 10.0


def _pause_s(failures: int, pause_s_max: float = _PAUSE_S_MAX) -> float:
    return random.uniform(0.0, min(pause_s_max, 0.2 * failures))


class _Starter:
    """One open `pollAll`, and renewals by the lease's own route while that poll fails.

    A newer poll supersedes the open one, whose answer is then ignored.
    """

    def __init__(self, fleet: Fleet, program: CompanyProgram, tasks: asyncio.TaskGroup) -> None:
        self._fleet, self._tasks = fleet, tasks
        self._application = Application(fleet, program)
        self._pool = ConnectionPool(fleet, program)
        self._polls = 0
        """The number of the newest loop of polls. An older loop ends with its open request."""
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
            self._tasks.create_task(self._reporter.run())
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
        self._tasks.create_task(self._follow(self._polls))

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
    """Play one program with the starter until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        await _Starter(fleet, program, tasks).run()
