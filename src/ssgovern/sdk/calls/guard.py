"""The callee's side: reads the context of a request, applies limits, and counts the outcome.

No I/O: middleware calls `admit` before the handler and `end` after the response.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from ssgovern.sdk.calls.context import (
    NO_LABELS,
    CallContext,
    CallerIdentity,
    opentelemetry_parent,
    read_caller,
    read_labels,
)
from ssgovern.sdk.calls.limiters.keys import keys_of
from ssgovern.sdk.calls.limiters.limited_request import GovernedFacts, LimitedRequest
from ssgovern.sdk.calls.limiters.limiting import RateLimiter, Ticket
from ssgovern.sdk.calls.plans import (
    EntrancePlan,
    LimitPlan,
    SharedLimiters,
    lane_entered,
    plan_entrances,
    plan_limits,
)
from ssgovern.sdk.calls.records.counts import (
    ABANDONED,
    CALLEE_SIDE,
    MARKED,
    OTHER,
    REFUSED,
    STATUS_CLASSES,
    CallSpan,
    SeriesKey,
    marked,
    template_of,
)
from ssgovern.sdk.calls.records.spans import RELATED, span_of_call
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.rules.language.model import NO_RULES, CannedAnswer, RuleSet, key_names

_TOO_LATE = CannedAnswer(status=504)


class ServiceGuard:
    """Admits the requests of one service that this process serves."""

    __slots__ = (
        "entrances",
        "identity",
        "key_names",
        "limits",
        "name",
        "rules",
        "runtime",
        "version",
        "watches_lag",
    )

    def __init__(self, identity: CallerIdentity, runtime: GovernorRuntime) -> None:
        self.name = identity.name
        self.runtime = runtime
        self.rules = NO_RULES
        self.limits: tuple[LimitPlan, ...] = ()
        self.key_names: tuple[str, ...] = ()
        self.entrances: tuple[EntrancePlan, ...] = ()
        self.watches_lag = False
        self.identify(identity)

    def __repr__(self) -> str:
        return f"<ServiceGuard {self.name} limits={len(self.limits)}>"

    def identify(self, identity: CallerIdentity) -> None:
        """Set the labels of this instance."""
        self.identity = identity
        self.version = identity.labels.get("version", "")

    def set_rules(self, rules: RuleSet, shared: SharedLimiters = RateLimiter) -> None:
        """Obey these rules from the next request on."""
        own = [rule for rule in rules.limits if rule.at == "callee"]
        entrances = tuple(
            entrance for entrance in plan_entrances(rules.lanes) if entrance.at(self.name)
        )
        with self.runtime.lock:
            self.limits = plan_limits(self.name, own, self.limits, self.runtime, shared)
            self.rules, self.entrances, self.key_names = rules, entrances, key_names(own)
            self.watches_lag = any(rule.adaptive and rule.adaptive.loop_lag_s for rule in own)

    def admit(self, facts: GovernedFacts, carried: Mapping[str, str]) -> Admission:
        """Start handling an incoming request.

        `carried` holds those headers of the request whose names are listed in `context.CARRIED`.
        """
        return Admission(self, facts, carried)


class Admission(LimitedRequest):
    """Tracks one incoming request from its admission to its end.

    If `ticket` is set, the request is queued for a limit and the middleware must wait. If `refusal`
    is set, the middleware rejects the request. In every case it must call `end`.
    """

    __slots__ = ("_guard", "_is_ended", "_started_s", "context", "has_other_span")

    def __init__(
        self,
        guard: ServiceGuard,
        facts: GovernedFacts,
        carried: Mapping[str, str],
        is_free: bool = False,
    ) -> None:
        """No limit applies to a request that `is_free`."""
        self._guard = guard
        self._runtime = runtime = guard.runtime
        self._facts = facts
        self._started_s = now_s = runtime.clock()
        self._is_ended = False
        self.has_other_span = False
        """Whether the middleware found an OpenTelemetry span for this request.

        If so, no second span is recorded for the request. That decision is made when the request
        ends. The OpenTelemetry span is gone by then, so this flag remembers it.
        """
        self._taken = []
        self.ticket = self.refusal = None

        rng = runtime.rng
        self.context = context = CallContext(guard.identity, carried, now_s, rng.getrandbits(192))
        if "traceparent" not in carried:
            context.is_sampled = rng.random() < runtime.counts.sample_share
        facts.caller = read_caller(carried["ssg-caller"]) if "ssg-caller" in carried else ""
        facts.caller_labels = (
            read_labels(carried["ssg-labels"]) if "ssg-labels" in carried else NO_LABELS
        )
        facts.lane = context.lane
        if guard.entrances and not context.lane:
            facts.lane = context.lane = lane_entered(guard.entrances, guard.name, facts, rng.random)

        if guard.limits and not is_free:
            if guard.key_names:
                facts.keys = keys_of(facts, guard.key_names)
            self._deadline_s = context.deadline[0] if context.deadline else inf
            lock = runtime.lock
            try:
                lock.acquire()
                self._limits = iter(guard.limits)
                if self._pass_limits(self._limits, now_s) and guard.watches_lag and self._taken:
                    self._yield_once(now_s)
            finally:
                lock.release()

    def __repr__(self) -> str:
        return f"<Admission {self._guard.name} refusal={self.refusal} ticket={self.ticket}>"

    def end(self, status: int, route: str = "") -> None:
        """End the request and count it. Status 0 means that it was cancelled unanswered.

        Calling this method again does nothing.
        """
        runtime, guard, facts = self._runtime, self._guard, self._facts
        now_s = runtime.clock()
        if not route:
            # Do not count unknown paths by name: scanners send arbitrary ones.
            route = OTHER if status == 404 else facts.rpc or template_of(facts.path)
        outcome = STATUS_CLASSES.get(status, ABANDONED) if self.refusal is None else REFUSED
        key = (
            facts.caller,
            guard.name,
            route,
            facts.method,
            marked(outcome) if self.context.marks else outcome,
            facts.lane,
            guard.version,
            CALLEE_SIDE,
        )
        counts = runtime.counts
        lock = runtime.lock
        try:
            lock.acquire()
            if self._is_ended:
                return
            self._is_ended = True
            if self.ticket is not None:
                self._refund()
            elif self._taken:
                self._release(now_s)
            counts.add(key, now_s - self._started_s)
        finally:
            lock.release()
        self.context.end_deadline()
        if counts.span_sink is not None:
            self._maybe_send_span(key, status, now_s - self._started_s)

    def fail_late(self, route: str) -> None:
        """Count a failed call for a connection, such as a WebSocket, whose handshake has ended.

        The call has no duration, because the life of a connection is no latency.
        """
        guard, facts, runtime = self._guard, self._facts, self._runtime
        route = route or template_of(facts.path)
        key = (facts.caller, guard.name, route, facts.method, 5, facts.lane, guard.version)
        with runtime.lock:
            runtime.counts.add((*key, CALLEE_SIDE), 0.0)
        if runtime.counts.span_sink is not None:
            self._maybe_send_span((*key, CALLEE_SIDE), 500, runtime.clock() - self._started_s)

    def _yield_once(self, now_s: float) -> None:
        """Let the loop admit its other ready requests before this one's handler runs.

        Otherwise handlers that never await would run one at a time. They would then never reach a
        concurrency limit, however many requests were queued in the loop.
        """
        ticket = Ticket(0.0, granted=True)
        ticket.settle(granted=True)
        self._limits = None
        self._wait_for(ticket, None, now_s)

    def _proceed(self, now_s: float) -> None:
        if now_s >= self._deadline_s:
            self._refuse(CallRefusal("deadline", self._guard.name, answer=_TOO_LATE))
        elif self._limits is not None:
            self._pass_limits(self._limits, now_s)

    def _maybe_send_span(self, key: SeriesKey, status: int, duration_s: float) -> None:
        counts, context, refusal = self._runtime.counts, self.context, self.refusal
        kept = counts.why_kept(key, duration_s, context.is_sampled)
        statements = context.statements[0] if context.statements else None
        is_needed = (context.calls and context.calls[0][0]) or (
            statements and statements.notable_spans
        )
        if not kept and not is_needed:
            return
        sink = counts.span_sink
        if sink is None or self.has_other_span or opentelemetry_parent() is not None:
            return
        own = context.span()
        wall_ahead_s = self._runtime.wall_s() - self._runtime.clock()
        for call in tuple(context.calls):
            if not call[0]:
                sink(span_of_call(call, own.span_id, wall_ahead_s))
        if statements:
            statements.send_held()
        span = CallSpan(
            trace_id=own.trace_id,
            span_id=own.span_id,
            parent_id=own.parent_id,
            side=CALLEE_SIDE,
            caller=key[0],
            callee=key[1],
            route=key[2],
            method=key[3],
            lane=key[5],
            version=key[6],
            address=self._facts.ip,
            status=status,
            error=next(iter(context.marks), "") if refusal is None else refusal.kind,
            rule="" if refusal is None else refusal.rule,
            attempts=context.attempt,
            started_s=self._started_s + wall_ahead_s,
            duration_s=duration_s,
            kept=kept or RELATED,
            transaction=context.began or context.xid,
            is_marked=key[4] > MARKED,
            statements=statements.count if statements else 0,
        )
        sink(span)
