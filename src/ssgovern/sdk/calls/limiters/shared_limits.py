"""Rate limits that all processes share: the client's requests to the primary of the service.

A limit is *divided* if its rate is at least `DIVIDED_PER_S` and it has no `by`: each client gets a
share, and its calls do not wait for a node. Any other limit is *counted*: the client asks the
primary about each call, and waits at most `QUOTA_ASK_MS`. The algorithms are in `quota/`.

`take` and `refund` may run in any thread; everything else runs on the registry's loop.
Invariant: a client whose limits see no calls sends nothing and has no task.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from hashlib import blake2b
from math import ceil, inf
from typing import NamedTuple, TypeVar

from google.protobuf.message import Message

from ssgovern.errors import ClosedError, Retry, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.limiters.limiting import RateLimiter, Ticket
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import LimitRule
from ssgovern.sdk.rules.quota.bucket import CallDecision, CounterState, GrantedShare
from ssgovern.sdk.rules.quota.estimates import CounterEstimate, CounterEstimates
from ssgovern.sdk.rules.quota.share_bucket import ShareBucket
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import quota_pb2

_logger = logging.getLogger("ssgovern.rules")

M = TypeVar("M", bound=Message)

DIVIDED_PER_S = 100.0
"""The lowest rate at which a limit is divided into shares for the clients. At a lower rate, too few
calls are made between two reports to measure a client's demand.
"""
_ASK_S = limits.QUOTA_ASK_MS / 1000.0
_REQUEST_S = 0.5
_SILENT_S = 0.1
"""After this long without an answer from a node, calls stop waiting for it."""
_REJECTED_S = 5.0
"""How long to pause after an error that an immediate retry would not fix, such as a missing access
right or a node that does not know the operation.
"""


def _kind_of(rule: LimitRule) -> type[ShareBucket | CounterEstimates | RateLimiter]:
    """Return the class of the state with which a client enforces a shared limit.

    The choice depends only on the rule, so all clients make the same one.
    """
    assert rule.rate is not None, "only rate limits are shared"
    calls, per_s = rule.rate
    if not calls:
        return RateLimiter
    return CounterEstimates if rule.by or calls < DIVIDED_PER_S * per_s else ShareBucket


async def ask_primary[M: Message](
    client: CapabilityClient, service: ServiceKey, operation: str, request: Message, answer: type[M]
) -> M:
    """Send a request about a service's shared limits to its primary. Raises its errors."""
    # This key only routes the request to the service's shard.
    home = service._replace(service=f"@{service.service}/")
    # The request is safe to repeat: a call that is counted twice can only make the limit stricter.
    return await client.ask(
        operation, request, answer, key=home, repeatable=True, timeout=_REQUEST_S
    )


class _PendingCall(NamedTuple):
    """One call that waits for the primary's decision."""

    estimates: CounterEstimates
    request: quota_pb2.TakeRequest
    ticket: Ticket
    alone: CallDecision
    """The decision if the primary does not answer in time."""
    deadline_s: float


class SharedLimits:
    """The shared limits of one service in one client, at the callee or at the caller."""

    def __init__(self, registry: RegistryBase, service: ServiceKey, side: str) -> None:
        self.service = service
        self.lock = threading.RLock()
        """Guards this object and its limiters."""
        self._client = CapabilityClient("rules", registry)
        self._side = side
        self._loop = asyncio.get_running_loop()
        self.now_s = self._loop.time
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._active: dict[bytes, ShareBucket] = {}
        self._is_reporting = False
        self._pending = 0
        self._silent_from_s = inf
        """From this time on, calls do not wait for the primary, unless it answers first."""
        self._is_probing = False
        self._paused_until_s = 0.0
        self._fault = ""

    def __repr__(self) -> str:
        return f"<SharedLimits {self.service} at the {self._side} active={len(self._active)}>"

    def limiter(self, rule: LimitRule) -> SharedLimiter:
        """Return the limiter of a shared rule."""
        return SharedLimiter(self, rule)

    async def close(self) -> None:
        """Stop all requests. The primary frees the shares when their leases end."""
        self._paused_until_s = inf
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        for task in tasks:
            await cancelled(task)

    def _start(self, run: Callable[[], Coroutine[None, None, None]]) -> None:
        """Start a task from any thread."""

        def start() -> None:
            if self._paused_until_s != inf:
                task = self._loop.create_task(run(), name=f"ssgovern {self!r}")
                self._tasks[task] = None
                task.add_done_callback(self._tasks.pop)

        # A call may be made after the client's event loop has closed. No task can start then, and
        # the rule's `alone` setting decides the call.
        with suppress(RuntimeError):
            # Use a fresh context. Otherwise the task would inherit the trace of the call that
            # started it.
            self._loop.call_soon_threadsafe(start, context=Context())

    async def _request(self, verb: str, request: Message, answer: type[M]) -> M | None:
        """Return the primary's answer, or None if there is none."""
        try:
            response = await ask_primary(
                self._client, self.service, f"{verb}-at-{self._side}", request, answer
            )
        except SsGovernError as error:
            if error.retry is Retry.NEVER:
                self._paused_until_s = max(self._paused_until_s, self.now_s() + _REJECTED_S)
            if not self._fault and not isinstance(error, ClosedError):
                _logger.warning("no primary shares the limits of %s: %s", self.service, error)
            self._fault = error.message
            return None
        if self._fault:
            _logger.info("the limits of %s are shared again", self.service)
        self._fault = ""
        return response

    # --- divided limits --------------------------------------------------------------------

    def activate(self, name: bytes, bucket: ShareBucket) -> None:
        """Start reporting the demand for a divided limit, until its bucket becomes idle.

        The caller must hold the lock.
        """
        self._active[name] = bucket
        if not self._is_reporting:
            self._is_reporting = True
            self._start(self._report_while_active)

    async def _report_while_active(self) -> None:
        while True:
            with self.lock:
                self._active = {n: bucket for n, bucket in self._active.items() if bucket.is_active}
                self._is_reporting = bool(self._active)
                if not self._active:
                    return
                active = list(self._active.items())
            next_s = self.now_s() + limits.QUOTA_REPORT_MS / 1000.0
            for at in range(0, len(active), limits.QUOTA_REPORTS_MAX):
                await self._report(active[at : at + limits.QUOTA_REPORTS_MAX])
            await asyncio.sleep(max(next_s, self._paused_until_s) - self.now_s())

    async def _report(self, batch: list[tuple[bytes, ShareBucket]]) -> None:
        """Report the demand for each limit in `batch`, and apply the granted shares."""
        request = quota_pb2.SharesRequest(service=key_to_wire(self.service))
        with self.lock:
            sent_s = self.now_s()
            for name, bucket in batch:
                request.reports.add(limit=name, **bucket.report(sent_s)._asdict())
        response = await self._request("share", request, quota_pb2.SharesResponse)
        grants = [] if response is None else response.grants[:]
        with self.lock:
            now_s = self.now_s()
            for index, (_, bucket) in enumerate(batch):
                grant = grants[index] if index < len(grants) else None
                if grant is not None and request.reports[index].leaves:
                    bucket.on_left()
                elif grant is not None and grant.holders:
                    share = GrantedShare(*(getattr(grant, name) for name in GrantedShare._fields))
                    bucket.on_grant(share, sent_s, now_s)
                else:
                    bucket.on_failure(is_final=now_s < self._paused_until_s)

    # --- counted limits --------------------------------------------------------------------

    def ask(self, estimates: CounterEstimates, counter: bytes) -> CallDecision | Ticket:
        """Decide one call under a limit that the primary counts call by call.

        Returns the decision if it is known at once. Otherwise returns a ticket, on which the call
        waits for the primary's decision. The caller must hold the lock.
        """
        now_s = self.now_s()
        estimate = estimates.of(counter, now_s)
        is_paused, is_silent = now_s < self._paused_until_s, now_s >= self._silent_from_s
        if is_silent and not is_paused and not self._is_probing:
            self._is_probing = True
            self._start(self._probe)
        if not is_silent and (rejection := estimates.certain_rejection(estimate)):
            return rejection
        if is_silent or is_paused or self._pending >= limits.QUOTA_CLIENT_REQUESTS_MAX:
            decision = estimates.take_alone(estimate)
            estimate.taken += decision.admitted
            return decision
        request = self._take_request(estimates, counter, estimate)
        estimate.taken = 0
        alone = estimates.take_alone(estimate)
        ticket = Ticket(_ASK_S + request.wait_s, alone.admitted)
        self._pending += 1
        self._silent_from_s = min(self._silent_from_s, now_s + _SILENT_S)
        call = _PendingCall(estimates, request, ticket, alone, now_s + _ASK_S)
        self._start(lambda: self._decide(call))
        return ticket

    def _take_request(
        self, estimates: CounterEstimates, counter: bytes, estimate: CounterEstimate
    ) -> quota_pb2.TakeRequest:
        """Build a request from which a node that has lost the counter can create it again."""
        return quota_pb2.TakeRequest(
            service=key_to_wire(self.service),
            counter=counter,
            **estimates.bucket._asdict(),
            used=estimate.used_alone if estimate.taken else estimate.used,
            asked=estimate.asked,
            share=estimate.share,
            taken=min(estimate.taken, ceil(estimates.bucket.burst)),
        )

    async def _decide(self, call: _PendingCall) -> None:
        # With `wait`, the ticket's own time-out is longer than a call waits for the primary.
        timer = self._loop.call_at(call.deadline_s, self._settle, call.ticket, call.alone)
        response = await self._request("take", call.request, quota_pb2.TakeResponse)
        decision = call.alone
        with self.lock:
            now_s = self.now_s()
            is_late = now_s >= call.deadline_s
            self._pending -= 1
            if response is None:
                self._silent_from_s = -inf
            else:
                self._on_answered()
                state = CounterState(response.used, response.asked)
                call.estimates.on_answer(call.request.counter, state, now_s, is_late=is_late)
                decision = CallDecision(
                    response.admitted, call.estimates.bucket.delay_s(state.used)
                )
        if not is_late:
            timer.cancel()
            self._settle(call.ticket, decision)

    async def _probe(self) -> None:
        """Find out whether a silent primary answers again, by sending it an empty report."""
        request = quota_pb2.SharesRequest(service=key_to_wire(self.service))
        response = await self._request("share", request, quota_pb2.SharesResponse)
        with self.lock:
            self._is_probing = False
            if response is not None:
                self._on_answered()

    def _on_answered(self) -> None:
        self._silent_from_s = self.now_s() + _SILENT_S if self._pending else inf

    def _settle(self, ticket: Ticket, decision: CallDecision) -> None:
        if decision.admitted and decision.delay_s:
            ticket.granted = True
            self._loop.call_later(decision.delay_s, ticket.settle, decision.admitted)
        else:
            ticket.settle(decision.admitted)


class SharedLimiter:
    """One shared limit; implements `limiting.Limiter`."""

    def __init__(self, shared: SharedLimits, rule: LimitRule) -> None:
        self._shared = shared
        self._name = blake2b(rule.id.encode(errors="replace"), digest_size=16).digest()
        self._state = _kind_of(rule)(rule)

    def __repr__(self) -> str:
        return f"<SharedLimiter {self._state!r}>"

    def take(self, key: str, now_s: float, /) -> Ticket | float | None:
        """Decide whether a call may proceed.

        Returns None if it may proceed now, and a ticket if it must wait. If the call is rejected,
        returns the number of seconds after which it may be tried again.
        """
        shared = self._shared
        with shared.lock:
            state = self._state
            if isinstance(state, RateLimiter):
                return state.take(key, now_s)
            if isinstance(state, ShareBucket):
                if not state.is_active:
                    shared.activate(self._name, state)
                found: CallDecision | Ticket = state.take(shared.now_s())
            else:
                # Send only a hash of the key, because a key may be a credential and may have any
                # length.
                text = key.encode(errors="replace")
                found = shared.ask(state, blake2b(text, digest_size=16, salt=self._name).digest())
        if isinstance(found, Ticket):
            return found
        if not found.admitted:
            return found.delay_s
        return Ticket(found.delay_s, granted=True) if found.delay_s else None

    def refund(self, _key: str, /) -> None:
        """Undo the admission of a call. This works only for a divided limit: if the shard's
        primary counted the call, it stays counted.
        """
        with self._shared.lock:
            if isinstance(self._state, ShareBucket):
                self._state.refund()

    def configure(self, rule: LimitRule, /) -> None:
        """Apply new settings. The counts are kept, unless the new rule needs another kind of state
        (see `_kind_of`).
        """
        with self._shared.lock:
            kind = _kind_of(rule)
            if isinstance(self._state, kind):
                self._state.configure(rule)
            else:
                self._state = kind(rule)

    def close(self) -> None:
        """Do nothing: the share is returned automatically once the limit sees no more calls."""
