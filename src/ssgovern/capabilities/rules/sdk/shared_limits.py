"""Rate limits that all processes share: the client's requests to the primary of the service.

A limit is *divided* if its rate is at least `DIVIDED_PER_S` and it has no `by`: each client gets a
share, and its calls do not wait for a node. Any other limit is *small*: the client asks the primary
about each call, and waits at most `QUOTA_ASK_MS` for the answer.

If a divided limit has too few calls for each client, it is treated like a small one
(`quota/asking.py`): the clients ask the primary about each call, and use their shares only when no
node answers.

While the primary does not answer, the client asks a *stand-in* instead: the first other node with a
copy of the shard. While the limit is overloaded, the client also records each admitted call at
the shard's other nodes, so that any of them can continue the count. The algorithms are in `quota/`.

`take` and `give_back` may run in any thread; everything else runs on the registry's loop.
Invariant: a client whose limits see no calls sends nothing and has no task.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from functools import partial
from hashlib import blake2b
from math import ceil, inf
from typing import NamedTuple, TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule
from ssgovern.capabilities.rules.quota.allowance import Allowance, CallVerdict
from ssgovern.capabilities.rules.quota.asking import ASKED_DEMAND_PER_S_MAX
from ssgovern.capabilities.rules.quota.counters import Reading
from ssgovern.capabilities.rules.quota.estimates import Estimate, Estimates
from ssgovern.capabilities.rules.quota.seconds import second_left_s
from ssgovern.capabilities.rules.quota.shares import GrantedShare
from ssgovern.capabilities.rules.sdk.limiting import RateLimiter, Ticket
from ssgovern.client.base import RegistryBase
from ssgovern.client.capability import CapabilityClient
from ssgovern.client.connecting.shard_map import NOBODY
from ssgovern.errors import ClosedError, Retry, SsGovernError
from ssgovern.model import NodeId, ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import quota_pb2

_logger = logging.getLogger("ssgovern.rules")

M = TypeVar("M", bound=Message)

DIVIDED_PER_S = 100.0
"""The lowest rate at which a limit is divided into shares for the clients. At a lower rate, too few
calls are made between two reports to measure a client's demand.
"""
_ASK_S = limits.QUOTA_ASK_MS / 1000.0
_SWITCH_S = limits.QUOTA_SWITCH_MS / 1000.0
_PATIENT_S = 5.0
"""After the primary has answered late, calls keep asking it for this long, and do not switch to the
stand-in (another node that holds the shard).

Otherwise a primary that is merely slow and its stand-in would both keep admitting calls.
"""
_REQUEST_S = 0.5
_HURRIED_S = 0.025
"""The shorter pause between a client's reports that applies while the primary is redistributing a
limit among the clients.
"""
_SILENT_S = 0.1
"""After this long without an answer from a node, calls stop waiting for it."""
_REJECTED_S = 5.0
"""How long to pause after an error that an immediate retry would not fix, such as a missing access
right or a node that does not know the operation.
"""


def _kind_of(rule: LimitRule) -> type[Allowance | Estimates | RateLimiter]:
    """Return the class of the state with which a client enforces a shared limit.

    The choice depends only on the rule, so all clients make the same one.
    """
    assert rule.rate is not None, "only rate limits are shared"
    calls, per_s = rule.rate
    if not calls:
        return RateLimiter
    return Estimates if rule.by or calls < DIVIDED_PER_S * per_s else Allowance


class _Crowd(NamedTuple):
    """The client's own share of a limit, and that share's verdict on one call.

    It is used when a divided limit has too many clients for shares to work. The client then asks a
    node about each call, and falls back on its share if no node answers.
    """

    allowance: Allowance
    verdict: CallVerdict
    """The verdict that the local share gave for the current call."""


class _Question(NamedTuple):
    """One call that waits for a node's verdict."""

    estimates: Estimates
    request: quota_pb2.TakeRequest
    ticket: Ticket
    alone: CallVerdict
    """The verdict if no node answers in time."""
    share: float


class _Silence:
    """Measures for how long a node has left requests unanswered."""

    def __init__(self) -> None:
        self._unanswered = 0
        self._since_s = inf
        self._first_sent_s = inf

    def seconds(self, now_s: float) -> float:
        """Return the time since the first request that followed the node's last answer."""
        return max(0.0, now_s - self._first_sent_s)

    def is_long(self, now_s: float) -> bool:
        """Whether calls should stop waiting for the node."""
        return now_s >= self._since_s + _SILENT_S

    def on_sent(self, now_s: float) -> None:
        """Record a request."""
        self._unanswered += 1
        self._since_s = min(self._since_s, now_s)
        self._first_sent_s = min(self._first_sent_s, now_s)

    def on_ended(self, now_s: float, *, is_silent: bool) -> None:
        """Record the end of a request. `is_silent` means that it got no answer.

        After such a request, `is_long` returns True until a later request is answered.
        """
        self._unanswered -= 1
        self._since_s = -inf if is_silent else now_s if self._unanswered else inf
        if not is_silent:
            self._first_sent_s = self._since_s


class SharedLimits:
    """The shared limits of one service in one client, at the callee or at the caller."""

    def __init__(self, registry: RegistryBase, service: ServiceKey, side: str) -> None:
        self.service = service
        self.lock = threading.RLock()
        """Guards this object and its limiters."""
        self._client = CapabilityClient("rules", registry)
        self._side = side
        self._home = service._replace(service=f"@{service.service}/")
        """A key that is used only to route requests to the service's shard."""
        self._loop = asyncio.get_running_loop()
        self.now_s = self._loop.time
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._active: dict[bytes, Allowance] = {}
        self._is_reporting = False
        self._questions = 0
        self._primary_silence, self._stand_in_silence = _Silence(), _Silence()
        self._last_asked = NOBODY
        """The primary that was last asked to decide a call. It is remembered so that the stand-in,
        which is asked while that primary is silent, is always a different node.
        """
        self._is_probing = False
        self._patient_until_s = 0.0
        """Until this time the primary is considered slow rather than dead, so calls wait for it
        instead of asking another node.
        """
        self._no_stand_in_until_s = 0.0
        self._records = 0
        self._no_records_until_s: dict[NodeId, float] = {}
        """The shard's nodes that failed to record a call, and when to try each of them again."""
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
            response = await self._client.ask(
                f"{verb}-at-{self._side}",
                request,
                answer,
                key=self._home,
                # The request is safe to repeat: a call that is counted twice can only make the
                # limit stricter.
                repeatable=True,
                timeout=_REQUEST_S,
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

    def activate(self, name: bytes, allowance: Allowance) -> None:
        """Start reporting the demand for a divided limit, until its allowance becomes idle.

        The caller must hold the lock.
        """
        self._active[name] = allowance
        if not self._is_reporting:
            self._is_reporting = True
            self._start(self._report_while_active)

    async def _report_while_active(self) -> None:
        while True:
            with self.lock:
                self._active = {n: each for n, each in self._active.items() if each.is_active}
                self._is_reporting = bool(self._active)
                if not self._active:
                    return
                active = list(self._active.items())
            next_s = self.now_s() + limits.QUOTA_REPORT_MS / 1000.0
            for at in range(0, len(active), limits.QUOTA_REPORTS_MAX):
                if await self._report(active[at : at + limits.QUOTA_REPORTS_MAX]):
                    next_s = min(next_s, self.now_s() + _HURRIED_S)
            await asyncio.sleep(max(next_s, self._paused_until_s) - self.now_s())

    async def _report(self, batch: list[tuple[bytes, Allowance]]) -> bool:
        """Report the demand for each limit in `batch`, and apply the shares that the node grants.

        Returns whether the next report should be sent sooner than usual.
        """
        request = quota_pb2.SharesRequest(service=key_to_wire(self.service))
        with self.lock:
            sent_s = self.now_s()
            for name, allowance in batch:
                demand, held, leaves, usage = allowance.report(sent_s)
                request.reports.add(
                    limit=name, demand=demand, held=held, leaves=leaves, **usage._asdict()
                )
        response = await self._request("share", request, quota_pb2.SharesResponse)
        grants = [] if response is None else response.grants[:]
        with self.lock:
            now_s, left_s = self.now_s(), second_left_s(self._client.wall_ms())
            for index, (_, allowance) in enumerate(batch):
                grant = grants[index] if index < len(grants) else None
                if grant is not None and request.reports[index].leaves:
                    allowance.on_left()
                elif grant is not None and grant.holders:
                    share = GrantedShare(*(getattr(grant, name) for name in GrantedShare._fields))
                    allowance.on_grant(share, sent_s, now_s, left_s)
                else:
                    allowance.on_failure(is_final=now_s < self._paused_until_s)
            return bool(grants) and any(each.is_hurried or each.is_new for _, each in batch)

    # --- small limits ----------------------------------------------------------------------

    def ask(
        self, estimates: Estimates, counter: bytes, crowd: _Crowd | None = None
    ) -> CallVerdict | Ticket:
        """Decide one call under a limit that the primary counts call by call.

        Returns the verdict if it is known at once. Otherwise returns a ticket, on which the call
        waits for a node's verdict. The caller must hold the lock.
        """
        now_s = self.now_s()
        estimate = estimates.of(counter, now_s)
        may_send = now_s >= self._paused_until_s
        is_silent = self._primary_silence.is_long(now_s)
        if is_silent and may_send and not self._is_probing:
            self._is_probing = True
            self._start(self._probe)
        is_alone = is_silent and not self._may_stand_in(estimates, now_s)
        if not is_alone and (rejection := estimates.certain_rejection(estimate)):
            return rejection
        request = _request_for(estimates, counter, estimate, crowd)
        request.rejected, estimate.rejected = estimate.rejected, 0.0
        alone = estimates.take_alone(estimate) if crowd is None else crowd.verdict
        if is_alone or not may_send or self._questions >= limits.QUOTA_CLIENT_REQUESTS_MAX:
            estimate.on_decided_alone(alone)
            return alone
        ticket = Ticket(_ASK_S + request.wait_s, alone.admitted)
        share = estimate.share if crowd is None else crowd.allowance.share
        self._questions += 1
        self._start(lambda: self._decide(_Question(estimates, request, ticket, alone, share)))
        return ticket

    def _may_stand_in(self, estimates: Estimates, now_s: float) -> bool:
        return (
            estimates.alone == "last-share"
            and now_s >= self._no_stand_in_until_s
            and not self._stand_in_silence.is_long(now_s)
        )

    def _stand_in(self) -> NodeId:
        """Choose the stand-in: another node that holds the shard, and that counts calls while the
        primary does not answer. Return 0 if there is no such node.
        """
        copies = self._client.copies_of(self._home)
        return next((node for node in copies if node != self._last_asked), NOBODY)

    async def _decide(self, question: _Question) -> None:
        ticket = question.ticket
        # A node's answer must arrive within `_ASK_S`. Normally the ticket's time-out enforces that.
        # But if the rule lets calls `wait`, the ticket's time-out is longer, so set a separate
        # timer.
        timer = None
        if question.request.wait_s:
            timer = self._loop.call_later(_ASK_S, self._settle, ticket, question.alone)
        question.request.service.CopyFrom(key_to_wire(self.service))
        verdict = None
        if not self._primary_silence.is_long(self.now_s()):
            verdict = await self._ask_primary(question)
        if verdict is None:
            verdict = await self._ask_stand_in(question)
        with self.lock:
            self._questions -= 1
        if timer is not None:
            timer.cancel()
        if timer is None or self.now_s() < timer.when():
            self._settle(ticket, verdict)

    async def _ask_primary(self, question: _Question) -> CallVerdict | None:
        """Ask the shard's primary whether a call may proceed.

        Returns None if the primary is silent, and the stand-in (see `_stand_in`) should be asked
        instead.
        """
        request = question.request
        node = self._last_asked = self._client.primary_of(self._home)
        with self.lock:
            now_s = self.now_s()
            estimate = self._address(question, node, now_s)
            request.taken = min(estimate.pop_taken(node), ceil(request.burst))
            self._primary_silence.on_sent(now_s)
            may_be_recorded = estimate.is_recorded or request.ceiling > 0
            may_switch = (
                now_s >= self._patient_until_s
                # Asking another node is worthwhile only if the limit admits at least one call
                # during `_ASK_S`, the time that a call waits for the primary. With a lower limit,
                # nothing is lost by waiting, unless the other node may know the exact count.
                and (request.calls_per_s * _ASK_S >= 1.0 or may_be_recorded)
                and self._may_stand_in(question.estimates, now_s)
                and bool(self._stand_in())
            )
            estimate.unanswered += question.alone.admitted and not may_switch
        response = None
        with suppress(TimeoutError):
            async with asyncio.timeout(_SWITCH_S if may_switch else None):
                response = await self._request("take", request, quota_pb2.TakeResponse)
        with self.lock:
            self._primary_silence.on_ended(self.now_s(), is_silent=response is None)
            if response is not None:
                estimate.unanswered = 0
                if self.now_s() > now_s + _SWITCH_S:
                    self._patient_until_s = self.now_s() + _PATIENT_S
                return self._verdict(question, node, response)
        return None if may_switch else question.alone

    async def _ask_stand_in(self, question: _Question) -> CallVerdict:
        node, request, response = self._stand_in(), question.request, None
        with self.lock:
            now_s = self.now_s()
            estimate = self._address(question, node, now_s)
            request.stand_in, request.taken, estimate.unanswered = True, estimate.unanswered, 0
            request.silent_s = self._primary_silence.seconds(now_s)
            if not node or not self._may_stand_in(question.estimates, now_s):
                estimate.on_decided_alone(question.alone)
                return question.alone
            self._stand_in_silence.on_sent(now_s)
        try:
            response = await self._client.ask_node(
                node, f"take-at-{self._side}", request, quota_pb2.TakeResponse, timeout=_REQUEST_S
            )
        except SsGovernError as error:
            _logger.debug("no node stands in for the limits of %s: %s", self.service, error)
        with self.lock:
            self._stand_in_silence.on_ended(self.now_s(), is_silent=False)
            if response is None or response.declined:
                self._no_stand_in_until_s = self.now_s() + _REQUEST_S
                estimate.on_decided_alone(question.alone)
                return question.alone
            estimate.taken += response.admitted
            return self._verdict(question, node, response)

    def _address(self, question: _Question, node: NodeId, now_s: float) -> Estimate:
        """Prepare the request for `node`, and return this client's estimate of the counter.

        If the previous answer came from a different node, the request also carries the counter's
        state, so that `node` can continue counting from there.
        """
        request = question.request
        estimate = question.estimates.of(request.counter, now_s)
        if estimate.node and estimate.node != node:
            request.moved, request.full = True, now_s < estimate.full_until_s
            request.used, request.share = estimate.used, question.share
        return estimate

    def _verdict(
        self, question: _Question, node: NodeId, response: quota_pb2.TakeResponse
    ) -> CallVerdict:
        estimates, request, now_s = question.estimates, question.request, self.now_s()
        reading = Reading(response.used, response.asked, response.overloaded)
        estimates.on_answer(request.counter, reading, now_s, node, response.rejected)
        if response.admitted and estimates.of(request.counter, now_s).is_recorded:
            request.used, request.asked = response.used, response.asked
            self._record_elsewhere(node, request, now_s)
        return CallVerdict(response.admitted, estimates.bucket.delay_s(response.used))

    def _record_elsewhere(self, node: NodeId, request: quota_pb2.TakeRequest, now_s: float) -> None:
        """Record a call that `node` has admitted at the shard's other nodes."""
        failed = {each: at_s for each, at_s in self._no_records_until_s.items() if now_s < at_s}
        self._no_records_until_s = failed
        # Skip a silent primary, which would count the records too late if it resumed.
        skipped = (node, self._last_asked, *failed)
        for other in self._client.copies_of(self._home):
            if other not in skipped and self._records < limits.QUOTA_CLIENT_REQUESTS_MAX:
                self._records += 1
                self._start(partial(self._record, other, request))

    async def _record(self, node: NodeId, request: quota_pb2.TakeRequest) -> None:
        operation = f"record-at-{self._side}"
        try:
            await self._client.ask_node(
                node, operation, request, quota_pb2.TakeResponse, timeout=_REQUEST_S
            )
        except SsGovernError as error:
            _logger.debug("node %d does not record the calls of %s: %s", node, self.service, error)
            pause_s = _REJECTED_S if error.retry is Retry.NEVER else _REQUEST_S
            self._no_records_until_s[node] = self.now_s() + pause_s
        finally:
            self._records -= 1

    async def _probe(self) -> None:
        """Find out whether a silent primary answers again, by sending it an empty report."""
        request = quota_pb2.SharesRequest(service=key_to_wire(self.service))
        with self.lock:
            self._primary_silence.on_sent(self.now_s())
        response = await self._request("share", request, quota_pb2.SharesResponse)
        with self.lock:
            self._is_probing = False
            self._primary_silence.on_ended(self.now_s(), is_silent=response is None)
            if response is not None and self._client.primary_of(self._home) == self._last_asked:
                self._patient_until_s = self.now_s() + _PATIENT_S

    def _settle(self, ticket: Ticket, verdict: CallVerdict) -> None:
        if verdict.admitted and verdict.delay_s:
            ticket.granted = True
            self._loop.call_later(verdict.delay_s, ticket.settle, verdict.admitted)
        else:
            ticket.settle(verdict.admitted)


def _request_for(
    estimates: Estimates, counter: bytes, estimate: Estimate, crowd: _Crowd | None
) -> quota_pb2.TakeRequest:
    """Build a request to count a call. It includes all the settings of the counter, so that a node
    that has lost the counter can create it again.
    """
    bucket = estimates.bucket
    request = quota_pb2.TakeRequest(
        counter=counter,
        calls_per_s=bucket.calls_per_s,
        burst=bucket.burst,
        wait_s=bucket.wait_s,
        used=estimate.used_alone if estimate.asked else 0.0,
        asked=estimate.asked,
        share=estimate.share,
        cold_calls=bucket.cold_calls,
        cold_s=bucket.cold_s,
        ceiling=bucket.ceiling,
    )
    if crowd is not None:
        allowance = crowd.allowance
        request.used, request.share = (
            (bucket.capacity, allowance.share) if allowance.is_overloaded else (0.0, 1.0)
        )
        if not allowance.is_cold:
            request.cold_s = 0.0
    return request


def _crowd_estimates(rule: LimitRule, state: object) -> Estimates | None:
    """Return the state that a divided limit needs for asking a node about every call.

    Returns None if the limit is not divided, or if its rate is too high for asking about every
    call.
    """
    assert rule.rate is not None, "only rate limits are shared"
    calls, per_s = rule.rate
    if isinstance(state, Allowance) and calls < ASKED_DEMAND_PER_S_MAX * per_s:
        return Estimates(rule, is_divided=True)
    return None


class SharedLimiter:
    """One shared limit; implements `limiting.Limiter`."""

    def __init__(self, shared: SharedLimits, rule: LimitRule) -> None:
        self._shared = shared
        self._name = blake2b(rule.id.encode(errors="replace"), digest_size=16).digest()
        self._state = _kind_of(rule)(rule)
        self._estimates = _crowd_estimates(rule, self._state)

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
            if isinstance(state, Allowance):
                if not state.is_active:
                    shared.activate(self._name, state)
                found: CallVerdict | Ticket = self._take_divided(state)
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

    def _take_divided(self, allowance: Allowance) -> CallVerdict | Ticket:
        # Count the call against the local share even if a node decides it. The share is then up to
        # date whenever the client has to decide calls by itself again.
        now_s = self._shared.now_s()
        verdict, estimates = allowance.take(now_s), self._estimates
        if estimates is None:
            return verdict
        if not allowance.is_asking:
            estimate = estimates.of(self._name, now_s)
            estimate.on_decided_alone(verdict)
            if not allowance.is_cold:
                # The other clients use their shares too, so no counter lacks these calls.
                estimate.taken = 0
            return verdict
        return self._shared.ask(estimates, self._name, _Crowd(allowance, verdict))

    def give_back(self, _key: str, /) -> None:
        """Undo the admission of a call. This works only for the local allowance: if the shard's
        primary counted the call, it stays counted.
        """
        with self._shared.lock:
            if isinstance(self._state, Allowance):
                self._state.give_back()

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
            self._estimates = _crowd_estimates(rule, self._state)

    def close(self) -> None:
        """Do nothing: the share is returned automatically once the limit sees no more calls."""
