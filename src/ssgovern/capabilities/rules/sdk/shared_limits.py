"""Rate limits that all processes share: the client's requests to the primary of the service.

A limit of `DIVIDED_PER_S` or more without `by` is divided: each client gets a share, and its calls
do not wait for a node. Any other limit is called small: the client asks the primary about each
call, and waits at most `QUOTA_ASK_MS` for the answer. A divided limit of up to `ASKED_PER_S_MAX` is
also decided by the primary, call by call, while it has too many clients; the shares then decide
only when no primary answers. The decisions are in `quota/`.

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
from hashlib import blake2b
from math import ceil, inf
from typing import TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule
from ssgovern.capabilities.rules.quota.allowance import ADMITTED, Allowance, CallVerdict
from ssgovern.capabilities.rules.quota.counters import Reading
from ssgovern.capabilities.rules.quota.estimates import Estimates
from ssgovern.capabilities.rules.quota.shares import GrantedShare
from ssgovern.capabilities.rules.sdk.limiting import RateLimiter, Ticket
from ssgovern.client.base import RegistryBase
from ssgovern.client.capability import CapabilityClient
from ssgovern.errors import ClosedError, Retry, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import quota_pb2

_logger = logging.getLogger("ssgovern.rules")

M = TypeVar("M", bound=Message)

DIVIDED_PER_S = 100.0
"""Below this rate, there are too few calls between two reports to divide them."""
ASKED_PER_S_MAX = 1000.0
"""Above this rate, a request for each call would cost the primary too much."""
_ASK_S = limits.QUOTA_ASK_MS / 1000.0
_REQUEST_S = 0.5
_HURRIED_S = 0.025
"""The pause between reports while shares are moving between clients."""
_SILENT_S = 0.1
"""After this long without an answer from the primary, calls stop waiting for it."""
_REJECTED_S = 5.0
"""The pause after an error that a retry does not cure, such as a missing right or operation."""


def _kind_of(rule: LimitRule) -> type[Allowance | Estimates | RateLimiter]:
    """Return how a limit is shared. This depends only on the rule, so all clients agree."""
    assert rule.rate is not None, "only rate limits are shared"
    calls, per_s = rule.rate
    if not calls:
        return RateLimiter
    return Estimates if rule.by or calls < DIVIDED_PER_S * per_s else Allowance


class _Crowd:
    """The state that a divided limit needs in order to ask the primary about each call.

    The limit may do so only while it has too many clients to be divided exactly.
    """

    def __init__(self, rule: LimitRule, allowance: Allowance) -> None:
        self._allowance = allowance
        self.estimates = Estimates(rule, is_divided=True)
        self.by_share = ADMITTED
        """The verdict that the local share gave for the current call."""
        self.taken = 0
        """The calls that the share has admitted since the last request."""

    def claim(self, request: quota_pb2.TakeRequest, *, is_sent: bool) -> None:
        """Add this client's use of its share to a request.

        The primary's counter then starts from that state instead of from zero.
        """
        share = self._allowance.overload_share
        request.used, request.share = (0.0, 1.0) if share is None else (request.burst, share)
        if not self._allowance.is_cold:
            request.cold_s = 0.0
        if is_sent:
            request.taken, self.taken = min(self.taken, ceil(request.calls_per_s)), 0
        else:
            self.taken += self.by_share.admitted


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
        self._unanswered = 0
        self._awaited_since_s: float | None = None
        """When the current wait for the primary began; None if it has answered every request.

        An answer restarts the wait. A failed request moves this time into the past, so that the
        primary is treated as not responding.
        """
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

        # Calls may outlive the registry's loop. The rule's `alone` setting then applies.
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
                _logger.warning("shared limits of %s follow 'alone': %s", self.service, error)
            self._fault = error.message
            return None
        if self._fault:
            _logger.info("the limits of %s are shared again", self.service)
        self._fault = ""
        return response

    # --- divided limits --------------------------------------------------------------------

    def activate(self, name: bytes, allowance: Allowance) -> None:
        """Report an allowance's demand until it is idle. The caller holds the lock."""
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
        """Exchange demands for shares; return whether the next report is urgent."""
        request = quota_pb2.SharesRequest(service=key_to_wire(self.service))
        with self.lock:
            sent_s = self.now_s()
            for name, allowance in batch:
                demand, held, leaves = allowance.report(sent_s)
                request.reports.add(limit=name, demand=demand, held=held, leaves=leaves)
        response = await self._request("share", request, quota_pb2.SharesResponse)
        grants = [] if response is None else response.grants[:]
        with self.lock:
            now_s = self.now_s()
            for index, (_, allowance) in enumerate(batch):
                grant = grants[index] if index < len(grants) else None
                if grant is not None and request.reports[index].leaves:
                    allowance.on_left()
                elif grant is not None and grant.holders:
                    share = GrantedShare(*(getattr(grant, name) for name in GrantedShare._fields))
                    allowance.on_grant(share, sent_s, now_s)
                else:
                    allowance.on_failure(is_final=now_s < self._paused_until_s)
            return bool(grants) and any(each.is_hurried or each.is_new for _, each in batch)

    # --- small limits ----------------------------------------------------------------------

    def ask(
        self, estimates: Estimates, counter: bytes, crowd: _Crowd | None = None
    ) -> CallVerdict | Ticket:
        """Decide on one call under a small limit. The caller holds the lock."""
        now_s = self.now_s()
        estimate, bucket = estimates.of(counter, now_s), estimates.bucket
        since_s = self._awaited_since_s
        is_silent = since_s is not None and now_s - since_s >= _SILENT_S
        may_send = now_s >= self._paused_until_s and self._unanswered < (
            1 if is_silent else limits.QUOTA_CLIENT_REQUESTS_MAX
        )
        if not is_silent and (rejection := estimates.certain_rejection(estimate)):
            return rejection
        request = quota_pb2.TakeRequest(
            service=key_to_wire(self.service),
            counter=counter,
            calls_per_s=bucket.calls_per_s,
            burst=bucket.burst,
            wait_s=bucket.wait_s,
            used=estimate.used_alone if estimate.asked else 0.0,
            asked=estimate.asked,
            share=estimate.share,
            cold_calls=bucket.cold_calls,
            cold_s=bucket.cold_s,
        )
        alone = estimates.take_alone(estimate) if crowd is None else crowd.by_share
        if crowd is not None:
            crowd.claim(request, is_sent=may_send)
        if not may_send:
            return alone
        # While the primary does not respond, send one request at a time and let no call wait.
        ticket = None if is_silent else Ticket(_ASK_S + bucket.wait_s, alone.admitted)
        self._unanswered += 1
        if since_s is None:
            self._awaited_since_s = now_s
        self._start(lambda: self._take(estimates, request, ticket, alone))
        return alone if ticket is None else ticket

    async def _take(
        self,
        estimates: Estimates,
        request: quota_pb2.TakeRequest,
        ticket: Ticket | None,
        alone: CallVerdict,
    ) -> None:
        # The ticket's time-out includes the rule's `wait`, so it is too long for the primary's
        # answer. Limit the wait for that answer with a separate timer.
        timer = None
        if ticket is not None and request.wait_s:
            timer = self._loop.call_later(_ASK_S, self._settle, ticket, alone)
        response = await self._request("take", request, quota_pb2.TakeResponse)
        with self.lock:
            now_s, verdict = self.now_s(), alone
            self._unanswered -= 1
            if response is None:
                self._awaited_since_s = now_s - _SILENT_S
            else:
                self._awaited_since_s = now_s if self._unanswered else None
                estimates.on_answer(request.counter, Reading(response.used, response.asked), now_s)
                verdict = CallVerdict(response.admitted, estimates.bucket.delay_s(response.used))
        if timer is not None:
            timer.cancel()
        if ticket is not None and (timer is None or now_s < timer.when()):
            self._settle(ticket, verdict)

    def _settle(self, ticket: Ticket, verdict: CallVerdict) -> None:
        if verdict.admitted and verdict.delay_s:
            ticket.granted = True
            self._loop.call_later(verdict.delay_s, ticket.settle, verdict.admitted)
        else:
            ticket.settle(verdict.admitted)


def _crowd_of(rule: LimitRule, state: object) -> _Crowd | None:
    assert rule.rate is not None, "only rate limits are shared"
    calls, per_s = rule.rate
    if isinstance(state, Allowance) and calls <= ASKED_PER_S_MAX * per_s:
        return _Crowd(rule, state)
    return None


class SharedLimiter:
    """One shared limit; implements `limiting.Limiter`."""

    def __init__(self, shared: SharedLimits, rule: LimitRule) -> None:
        self._shared = shared
        self._name = blake2b(rule.id.encode(errors="replace"), digest_size=16).digest()
        self._state = _kind_of(rule)(rule)
        self._crowd = _crowd_of(rule, self._state)

    def __repr__(self) -> str:
        return f"<SharedLimiter {self._state!r}>"

    def take(self, key: str, now_s: float, /) -> Ticket | float | None:
        """Return None to admit, a ticket to wait, or the seconds after which to try again."""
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
        # Count every call against the local share too, so that the share can take over from the
        # primary's counter at any moment.
        verdict, crowd = allowance.take(self._shared.now_s()), self._crowd
        if crowd is None:
            return verdict
        if not (allowance.is_crowded and allowance.may_ask):
            crowd.taken += verdict.admitted
            return verdict
        crowd.by_share = verdict
        return self._shared.ask(crowd.estimates, self._name, crowd)

    def give_back(self, _key: str, /) -> None:
        """Undo an admission. A call that the primary has counted stays counted."""
        with self._shared.lock:
            if isinstance(self._state, Allowance):
                self._state.give_back()

    def configure(self, rule: LimitRule, /) -> None:
        """Apply new settings. The counts stay, unless `_kind_of` the rule has changed."""
        with self._shared.lock:
            kind = _kind_of(rule)
            if isinstance(self._state, kind):
                self._state.configure(rule)
            else:
                self._state = kind(rule)
            self._crowd = _crowd_of(rule, self._state)

    def close(self) -> None:
        """Do nothing: the share is returned automatically once the limit sees no more calls."""
