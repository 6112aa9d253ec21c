"""Spring applications with the starter, at its pace and with its ways of failing over.

The starter keeps one stream open. After a failed upgrade, it polls until a node has answered.
`tests/compat/test_spring_models.py` compares this model with the real starter.
"""

import asyncio
import random
import time
from contextlib import ExitStack, closing, suppress
from typing import Any
from urllib.parse import quote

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
from benchmarks.company.starter_stream import NodeStream

_POLL_ALL = f"{FOLLOWING}/all?wait={WAIT_S:.0f}s"
_STREAM = f"{FOLLOWING}/stream?wait={WAIT_S:.0f}s&timeout_ms=5000"
_UNRENEWED_S_MAX = 2 * WAIT_S + 0.5
"""An answer confirms the renewal at the start of its poll, so two waits may pass without one."""
_PAUSE_S_MAX, _REFUSED_PAUSE_S_MAX = 2.0, 10.0


def _pause_s(failures: int, pause_s_max: float = _PAUSE_S_MAX) -> float:
    return random.uniform(0.0, min(pause_s_max, 0.2 * failures))


def _changes(old: dict[str, Any], new: dict[str, Any]) -> dict[str, object]:
    """Return the field `changes` of a poll; empty if only a whole state can say them."""
    before, after = old["services"], new["services"]
    if old.get("lease") != new.get("lease") or before["features"] != after["features"]:
        return {}
    services = [service for service in after["services"] if service not in before["services"]]
    changes = {"services": services, "items": old["items"] != new["items"] and new["items"]}
    return {part: changed for part, changed in changes.items() if changed}


class _Starter:
    """One open poll, and renewals by the lease's own route while that poll fails.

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
        self._opening = asyncio.Lock()
        self._sent: dict[str, Any] | None = None
        """The state that the polls have told the present node."""
        self._reporting: str | None = None
        """That of the present stream's last response."""
        self._response: asyncio.Future[Any] | None = None
        """That to the stream's open poll."""

    async def run(self) -> None:
        application, nodes = self._application, self._requests
        with closing(self._pool), ExitStack() as stack:
            stack.callback(nodes.close_stream)
            await application.import_items(nodes, application.id)
            self._poll_again()
            # Without a disk cache, it registers only once a node has answered its poll.
            await application.has_own_rules.wait()
            # A JVM creates its reporter well after it has opened the stream.
            self._tasks.create_task(self._reporter.run())
            application.add_own_address()
            self._poll_again()
            await application.register(nodes)
            self._poll_again()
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
            if self._response is not None and self._reporting is not None:
                # The node renews the lease, and would respond if it could not.
                left_s = TTL_S / 3
            if left_s > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(left_s):
                        await self._lease_doubted.wait()
            elif not await application.renew(self._requests):
                await self._requests.pause()

    def _poll_again(self) -> None:
        self._polls += 1
        if self._response is not None and not self._response.done():
            self._response.set_result(None)
        self._tasks.create_task(self._follow(self._polls))

    def _body(self, *, is_for_stream: bool) -> dict[str, object]:
        application, old = self._application, self._sent
        state: dict[str, Any] = {
            "services": application.services_state(),
            "items": application.items_state(),
        }
        if application.is_registered:
            state["lease"] = application.lease_state(is_for_stream=is_for_stream)
        self._sent = state
        if state == old:
            return {"id": application.id, "serial": self._serial}
        self._serial += 1
        body = {"id": application.id, "serial": self._serial}
        if is_for_stream and old is not None and (changes := _changes(old, state)):
            return {**body, "changes": changes}
        return {**body, "state": {**state, "last_node": self._last_node}}

    async def _follow(self, loop: int) -> None:
        application, nodes, failures = self._application, self._requests, 0
        while loop == self._polls:
            for node in nodes.attempts():
                was_streaming = self._reporting is not None
                answer = await self._poll(node, loop)
                if loop != self._polls:
                    return
                application.polls_at(None if answer is None else node)
                if answer is not None:
                    failures = 0
                    self._apply(answer, node)
                    break
                application.doubt("services", "items", "lease")
                self._sent = self._reporting = None
                nodes.close_stream()
                if was_streaming and not nodes.was_refused:
                    nodes.leave({node})
                    break
            else:
                self._is_polled = False
                self._lease_doubted.set()
                failures += 1
                pause_s_max = _REFUSED_PAUSE_S_MAX if nodes.was_refused else _PAUSE_S_MAX
                await asyncio.sleep(_pause_s(failures, pause_s_max))

    async def _poll(self, node: int, loop: int) -> Any:
        """Return a node's answer, or None if it has failed or the poll is superseded."""
        nodes = self._requests
        async with self._opening:
            if node not in nodes.streams and not nodes.needs_poll and loop == self._polls:
                self._sent = self._reporting = None
                path = f"{_STREAM}&name={quote(self._application.name, safe='')}"
                if not await nodes.open_stream(node, path):
                    return None
        if loop != self._polls:
            return None
        if node in nodes.streams:
            return await self._poll_through(nodes.streams[node])
        self._sent = None
        answer = await nodes.send_to(
            node, "POST", _POLL_ALL, self._body(is_for_stream=False), wait_s=WAIT_S
        )
        nodes.needs_poll &= answer is None
        return answer

    async def _poll_through(self, stream: NodeStream) -> Any:
        message: dict[str, object] = {"poll": self._body(is_for_stream=True)}
        if stream.pushed_s is not None:
            message["applied_ago_ms"] = int((time.monotonic() - stream.pushed_s) * 1000)
        stream.on_push, stream.confirm = self._application.apply_services, self._poll_again
        stream.pushed_s = None
        waiting = self._response = stream.send({**message, "reporting": self._reporting})
        loop, response = self._polls, await waiting
        if loop != self._polls:
            return None
        self._response, application = None, self._application
        if response is None and self._reporting is not None:
            application.renewed_s = max(application.renewed_s, stream.heard_s - WAIT_S)
        if (answer := self._requests.body_of(response)) and not answer["resend"]:
            self._reporting = answer["reporting"]
        return answer

    def _apply(self, answer: Any, node: int) -> None:
        application, nodes = self._application, self._requests
        if answer["resend"] or answer["lease_lost"] or answer["items_problem"]:
            self._sent = None
        if answer["resend"]:
            return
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
        if application.is_registered and time.monotonic() - application.renewed_s > 1.5 * WAIT_S:
            # The node has failed to renew the lease, and responds again after the next wait.
            self._reporting = None
            self._lease_doubted.set()
        if answer["move"]:
            self._pool.close_last(self._fleet.port("http", node))
            nodes.close_stream()
            nodes.leave({node})


async def starter(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program with the starter until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        await _Starter(fleet, program, tasks).run()
