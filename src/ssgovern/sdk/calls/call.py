"""One governed call at the caller, from applying the rules to its last attempt.

This module does no I/O: a hook sends the attempts and reports their outcomes. A call passes these
steps in order: lane, switch, limits, breakers, route, load balancing.

Invariants: a call is retried only if repeating it is safe, and its attempts end by its deadline.
After `end`, the call has been counted once, holds no place in a bulkhead and no permit to probe a
breaker, and no longer counts as load on an instance.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from math import floor, inf
from typing import Literal, Protocol

from ssgovern.model.instance import version_of
from ssgovern.sdk.calls import context as contexts
from ssgovern.sdk.calls.circuit_breakers import (
    NO_PERMIT,
    PROBE_PATIENCE_S,
    BreakerGroup,
    Circuit,
    SlidingCount,
)
from ssgovern.sdk.calls.context import CURRENT, TraceParent
from ssgovern.sdk.calls.limiters.keys import keys_of
from ssgovern.sdk.calls.limiters.limited_request import GovernedFacts, LimitedRequest
from ssgovern.sdk.calls.limiters.limiting import Ticket
from ssgovern.sdk.calls.membership import MEMBER_HEADER, member_key
from ssgovern.sdk.calls.names import NameForm
from ssgovern.sdk.calls.plans import (
    ANYWHERE,
    CallPlan,
    Destination,
    EntrancePlan,
    LimitPlan,
    RoutePlan,
    lane_entered,
)
from ssgovern.sdk.calls.records.counts import (
    ABANDONED,
    CALLER_SIDE,
    CLOSED_STATUS,
    LIMITED,
    NO_ANSWER,
    REFUSED,
    RETRIED_SIDE,
    STATUS_CLASSES,
    SWITCHED,
    SeriesKey,
    marked,
    template_of,
)
from ssgovern.sdk.calls.records.spans import RELATED_CALLS_MAX, span_of_call
from ssgovern.sdk.calls.refusal import CallRefusal, refusal_by
from ssgovern.sdk.calls.retry_after import retry_after_s
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.selection.balancing import REFUSAL_MEMORY, Upstream, ZonedPool
from ssgovern.sdk.calls.selection.routing import LaneMap, Selection
from ssgovern.sdk.rules.language.matching import Predicate, always
from ssgovern.sdk.rules.language.model import ConnectionPolicy

AttemptError = Literal["connect", "refused", "reset", "timeout"]
"""The ways in which an attempt can fail without a response.

`connect` means that no connection was made, and `refused` that the server declined the stream
without processing it. After `reset` and `timeout`, the request may have been processed.
"""

RETRIES_MIN = 10
"""A retry budget allows at least this many retries per window, unless the budget is zero.

It must exceed the five failures that eject an instance and the probe that follows them, or a caller
with little traffic would lose calls to one instance that hangs.
"""
FAIR_ATTEMPT_S = 0.25
"""An attempt that had less time than this is not blamed on the instance if it times out.

This applies only if the time-out was caused by a deadline inherited from an incoming request.
"""
HUNG_S_MIN = 0.05
"""An attempt that is cancelled sooner than this is never blamed on the instance."""
RETRY_AFTER_S_MAX = 5.0
"""The longest `Retry-After` that a call without a time-out waits for."""
REST_S_MAX = 60.0
"""The longest that a `Retry-After` keeps calls away from an instance."""
_TIMER_SLACK_S = 0.01
"""Libraries round time-outs, so one may fire this much before the deadline."""
_OPENTELEMETRY = "opentelemetry.trace"
_REFUSAL_CLASSES = {"switch": SWITCHED, "limit": LIMITED}
_TIMEOUT_MS_MAX = 999_999_999
_ROUNDING_MS = 0.01
"""Added before rounding down, so that floating-point error does not turn 800 ms into 799."""


class CalledService(Protocol):
    """The part of `CallTarget` that a call reads."""

    name: str
    form: NameForm
    is_outside: bool
    usual_s: float
    runtime: GovernorRuntime
    entrances: tuple[EntrancePlan, ...]
    switches: Sequence[tuple[Predicate, CallRefusal]]
    limits: tuple[LimitPlan, ...]
    breaker_levels: list[list[BreakerGroup]]
    ejections: list[BreakerGroup]
    default_ejection: BreakerGroup
    routes: list[RoutePlan]
    calls: list[CallPlan]
    default_call: CallPlan
    sent_labels: tuple[str, ...]
    key_names: tuple[str, ...]
    retries: SlidingCount
    plain_statuses: frozenset[int]
    selections: dict[tuple[str, bool, Destination, CallPlan, BreakerGroup], Selection]

    def lanes_for(self, facts: GovernedFacts) -> LaneMap:
        """Return the instances that speak a call's protocol."""

    def select(
        self,
        facts: GovernedFacts,
        destination: Destination,
        plan: CallPlan,
        group: BreakerGroup,
        now_s: float,
    ) -> Selection:
        """Return the instances from which calls with this lane and destination may choose."""

    def maybe_warn_of_lanes(
        self, lane: str, destination: Destination, chosen: Sequence[Upstream], now_s: float
    ) -> None:
        """Warn if members of another lane were chosen."""

    def back_off(self, upstream: Upstream, until_s: float) -> None:
        """Prefer other instances until this time."""

    def with_fallback(self, refusal: CallRefusal, facts: GovernedFacts) -> CallRefusal:
        """Give a call that found no instance the fallback or answer of a breaker."""

    def pool_of(self, upstreams: Sequence[Upstream], plan: CallPlan, now_s: float) -> ZonedPool:
        """Group the given instances into a pool that the balancer can choose from."""


class GovernedCall(LimitedRequest):
    """The state of one outgoing call. A hook drives it as follows.

    If `ticket` is set, the call has to wait. If `refusal` is set, the hook stops. Otherwise the
    hook sends the request to `upstream` and reports the outcome. In every case it must call `end`.
    """

    __slots__ = (
        "_advertised_timeout_s",
        "_attempt_s",
        "_circuit",
        "_context",
        "_destination",
        "_ejection",
        "_error",
        "_failure_mark",
        "_has_rare_headers",
        "_idempotent",
        "_identity",
        "_inherited",
        "_is_ended",
        "_is_in_flight",
        "_is_traced_elsewhere",
        "_own_deadline_s",
        "_parent",
        "_permit",
        "_permits",
        "_plan",
        "_replayable",
        "_retry_after_s",
        "_route_label",
        "_routes",
        "_stalled",
        "_started_s",
        "_status",
        "_streaming_from",
        "_target",
        "_traceparent",
        "_tried",
        "_unanswered_class",
        "_version",
        "mirror",
        "timeout_s",
        "upstream",
    )

    upstream: Upstream
    """The instance that the present attempt goes to.

    It is not set while the call is waiting (`ticket`), or if the call was refused (`refusal`).
    """
    timeout_s: float | None
    """The time that the present attempt may take."""
    _advertised_timeout_s: float | None
    """The time that the callee is told: `timeout_s` before `detach_inherited_deadline`."""
    _own_deadline_s: float
    """The deadline by rules and arguments. `_deadline_s` includes that of the served request."""
    mirror: Upstream | None
    """The instance that gets a copy of the first attempt."""
    _circuit: Circuit | None
    """The breaker of the attempt's instance. It is kept until the attempt has an outcome."""
    _permit: int
    _permits: tuple[tuple[Circuit, int], ...]
    """The service-level and method-level breakers, each with the permit that it gave this call.

    They are kept until the call has an outcome.
    """
    _stalled: RoutePlan | None
    """While the call waits out an injected delay, the route that injected it; otherwise None."""
    _streaming_from: Upstream | None
    """The instance whose answer is still arriving after `streams`."""
    _tried: tuple[str, ...]
    """The instances of earlier attempts."""
    _parent: TraceParent | None
    """The parent span set by the application. If there is one, the call creates no span."""

    def __init__(
        self,
        target: CalledService,
        facts: GovernedFacts,
        route: str,
        timeout_s: float | None,
        idempotent: bool | None,
        replayable: bool,
    ) -> None:
        self._target = target
        self._runtime = runtime = target.runtime
        self._facts = facts
        self._route_label = route or facts.rpc or template_of(facts.path)
        self._idempotent = idempotent
        self._replayable = replayable
        self._taken = []
        self._tried = self._permits = ()
        self._status = 0
        self._unanswered_class = NO_ANSWER
        self._retry_after_s = 0.0
        self._error = self._version = self._traceparent = ""
        self._is_ended = self._is_in_flight = self._has_rare_headers = False
        self._is_traced_elsewhere, self._failure_mark = False, ""
        self.ticket = self.refusal = self.mirror = self.timeout_s = self._advertised_timeout_s = (
            None
        )
        self._circuit = self._stalled = self._streaming_from = None

        self._context = context = CURRENT.get()
        # A block of code under `ssgovern.guard` ignores the request's deadline, because it may
        # commit work that is already done.
        self._inherited = None if target.form == "block" else context.deadline
        identity = context.identity
        if identity is None or not identity.name:
            identity = runtime.identity
        self._identity = identity
        facts.caller = identity.name
        facts.caller_labels = identity.labels
        facts.lane = context.lane
        if target.key_names:
            facts.keys = keys_of(facts, target.key_names)
        lock = runtime.lock
        try:
            lock.acquire()
            self._started_s = self._admitted_s = now_s = runtime.clock()
            if target.entrances and not context.lane:
                random = runtime.rng.random if context.identity is None else None
                facts.lane = lane_entered(target.entrances, identity.name, facts, random)
            for plan in target.calls:
                if plan.matches is always or plan.matches(facts):
                    break
            else:
                plan = target.default_call
            self._plan = plan
            if timeout_s is None or plan.timeout_s < timeout_s:
                timeout_s = plan.timeout_s
            self._deadline_s = self._own_deadline_s = now_s + timeout_s
            for matches, refusal in target.switches:
                if matches(facts):
                    self.refusal = refusal
                    return
            self._limits = iter(target.limits) if target.limits else None
            self._proceed(now_s)
        finally:
            lock.release()

    def __repr__(self) -> str:
        return f"<GovernedCall {self._target.name} attempt={self.attempt} refusal={self.refusal}>"

    @property
    def attempt(self) -> int:
        """The number of the present attempt, from 1."""
        return len(self._tried) + 1

    @property
    def connections(self) -> ConnectionPolicy:
        """The settings of the pool of connections to one instance."""
        return self._plan.connections

    @property
    def has_rule_timeout(self) -> bool:
        """Whether a rule sets a time-out. If so, that time-out replaces the library's default."""
        return self._plan.timeout_s < inf or self._plan.attempt_timeout_s < inf

    @property
    def has_fallen_back(self) -> bool:
        """After `failed`: whether a fallback answers, so that the attempt's error is not raised."""
        return self.refusal is not None

    # --- the deadline of the request that is being served ----------------------------------

    def detach_inherited_deadline(self) -> float | None:
        """Leave the served request's deadline out of the present attempt's `timeout_s`.

        That deadline ends with the request's response, but a library's time-out cannot be taken
        back. Return the seconds until the deadline, or None if the attempt ends before it anyway.
        After that time the hook ends the attempt if `inherits_deadline` still holds.
        """
        if self._deadline_s == self._own_deadline_s:
            return None
        left_s = self._deadline_s - self._attempt_s
        own_s = min(self._own_deadline_s - self._attempt_s, self._plan.attempt_timeout_s)
        if own_s <= left_s:
            return None
        self.timeout_s = None if own_s == inf else own_s
        return left_s

    @property
    def inherits_deadline(self) -> bool:
        """Whether the request that is being served has a deadline, and no response yet."""
        return bool(self._inherited)

    @property
    def serving_thread(self) -> int:
        """The thread that received the request whose deadline the call inherits."""
        return self._context.thread

    def _update_deadline(self) -> None:
        self._deadline_s = min((self._own_deadline_s, *(self._inherited or ())))

    # --- before an attempt -----------------------------------------------------------------

    def _proceed(self, now_s: float) -> None:
        target, facts = self._target, self._facts
        if self._inherited is not None:
            self._update_deadline()
        if now_s >= self._deadline_s:
            if self._stalled is not None:
                self._settle_breakers(0, "timeout", now_s)
            self._refuse(CallRefusal("deadline", target.name))
            return
        route = self._stalled
        if route is None:
            # Apply the limits that were in force when the call started, even if the rules have
            # changed since.
            if self._limits is not None and not self._pass_limits(self._limits, now_s):
                return
            if target.breaker_levels and not self._pass_breakers(now_s):
                return
            self._routes = routes = target.routes
            for route in routes:
                if route.matches is always or route.matches(facts):
                    if route.rule.fault is not None and self._maybe_inject(route, now_s):
                        return
                    break
            else:
                route = None
        elif route.fault_refusal is not None:
            self._answer_with_fault(route.fault_refusal, now_s)
            return
        elif self._routes is not target.routes:
            route = self._present_route()

        for group in target.ejections:
            if group.matches(facts):
                break
        else:
            group = target.default_ejection
        self._ejection = group
        self._destination = (
            ANYWHERE if route is None else route.only or route.side(facts, self._runtime.rng.random)
        )
        retries = target.retries
        if now_s >= retries.slice_ends_s:
            retries.advance(now_s)
        retries.calls += 1
        key = facts.lane, not facts.rpc, self._destination, self._plan, group
        selection = target.selections.get(key)
        if selection is None or now_s >= selection.fresh_until_s:
            selection = target.select(facts, self._destination, self._plan, group, now_s)
        if now_s < group.next_probe_s or not self._maybe_probe(selection, now_s):
            if isinstance(selection.pool, CallRefusal):
                self._refuse(self._without_instance(selection.pool))
                return
            self._start_attempt(selection.pool.pick(facts), NO_PERMIT, now_s)
        if group is not target.default_ejection:
            self._runtime.counts.passed[target.name, group.rule.id, True] += 1
        if route is not None and route.mirror is not None:
            self._maybe_mirror(route, route.mirror, now_s)

    def _without_instance(self, refusal: CallRefusal) -> CallRefusal:
        is_final = refusal.kind in ("breaker", "deadline")
        return refusal if is_final else self._target.with_fallback(refusal, self._facts)

    def _present_route(self) -> RoutePlan | None:
        """Return the route that matches this call under the current rules.

        The rules may have changed since the call began, and an outdated route must not be applied
        to new instances.
        """
        self._routes = routes = self._target.routes
        return next((route for route in routes if route.matches(self._facts)), None)

    def _pass_breakers(self, now_s: float) -> bool:
        facts = self._facts
        for groups in self._target.breaker_levels:
            for group in groups:
                if group.matches is always or group.matches(facts):
                    break
            else:
                continue
            rule = group.rule
            key = ""
            if rule.level == "method":
                # A guessed route keeps names such as /users/ann apart, and none would ever fail
                # often enough.
                key = f"{facts.method} {facts.rpc or group.pattern_of(facts) or self._route_label}"
            circuit = group.circuits.get(key) or group.add(key)
            permit = circuit.permit
            if not permit and not rule.probe.http:
                permit = circuit.admit_probe(now_s, self._patience_s(now_s))
            if not permit:
                name = self._target.name
                self._refuse(refusal_by("breaker", name, rule, rule.answer, rule.fallback))
                return False
            self._permits += ((circuit, permit),)
            self._runtime.counts.passed[self._target.name, rule.id, True] += 1
        return True

    def _patience_s(self, now_s: float) -> float:
        # This call is a breaker's probe; return how long the breaker waits for its outcome. That is
        # slightly longer than the call's time-out, so that a probe that times out is still counted
        # as failed.
        return PROBE_PATIENCE_S if self._deadline_s == inf else self._deadline_s - now_s + 1.0

    def _maybe_inject(self, route: RoutePlan, now_s: float) -> bool:
        fault = route.rule.fault
        if fault is None or self._runtime.rng.random() >= fault.share:
            return False
        if fault.delay_s:
            self._stalled = route
            self._wait_for(Ticket(fault.delay_s, granted=True), None, now_s)
        elif route.fault_refusal is not None:
            self._answer_with_fault(route.fault_refusal, now_s)
        return self.ticket is not None or self.refusal is not None

    def _answer_with_fault(self, refusal: CallRefusal, now_s: float) -> None:
        # Treat an injected fault like a real answer from the service, so that users can test their
        # breakers and limits with it.
        self._settle_breakers(refusal.status, "", now_s)
        self.refusal = refusal

    def _maybe_probe(self, selection: Selection, now_s: float) -> bool:
        """Send the call to an ejected instance if one is due for a probe."""
        ejected = selection.ejected
        if selection.owner_of is not None:
            ejected = [selection.owner_of(self._facts)]
        for upstream in ejected:
            circuit = self._ejection.opened.get(upstream.id)
            if circuit and (permit := circuit.admit_probe(now_s, self._patience_s(now_s))):
                self._start_attempt(upstream, permit, now_s)
                return True
        return False

    def _maybe_mirror(self, route: RoutePlan, destination: Destination, now_s: float) -> None:
        assert route.rule.mirror is not None, "the destination comes from the rule's mirror"
        if self._replayable and self._runtime.rng.random() < route.rule.mirror.share:
            facts = self._facts
            pool = self._target.select(facts, destination, self._plan, self._ejection, now_s).pool
            if not isinstance(pool, CallRefusal):
                self.mirror = pool.pick(facts)

    def _start_attempt(self, upstream: Upstream, probe_permit: int, now_s: float) -> None:
        self.upstream = upstream
        upstream.in_flight += 1
        self._is_in_flight = True
        self._version = version_of(upstream.instance)
        self._attempt_s = now_s
        circuit = self._ejection.circuits.get(upstream.id)
        if circuit is None:
            circuit = self._ejection.add(upstream.id)
        self._permit = probe_permit or circuit.permit
        # An ejected instance is used only as a last resort. Such an attempt has no permit, so the
        # breaker ignores its outcome.
        self._circuit = circuit if self._permit else None
        left_s = self._deadline_s - now_s
        if self._plan.attempt_timeout_s < left_s:
            left_s = self._plan.attempt_timeout_s
        self.timeout_s = self._advertised_timeout_s = None if left_s == inf else left_s

    # --- headers ---------------------------------------------------------------------------

    def headers(self) -> list[tuple[str, str]]:
        """Return the headers of the present attempt, which replace any of the same name.

        An outside host gets none, because they name the company's services and lanes.
        """
        if self.upstream.is_outside:
            return []
        headers = [("traceparent", self._traceparent or self._start_trace())]
        if self._identity.name:
            headers.append(self._identity.header)
        if key := member_key(self._runtime.cluster_id(), self._target.name):
            headers.append((MEMBER_HEADER, key))
        if self._advertised_timeout_s is not None:
            left_ms = floor(self._advertised_timeout_s * 1000.0 + _ROUNDING_MS)
            headers.append(("ssg-timeout", str(max(1, min(left_ms, _TIMEOUT_MS_MAX)))))
        if self._has_rare_headers:
            headers += self._rare_headers()
        return headers

    def mirror_headers(self) -> list[tuple[str, str]]:
        """Return the headers for the copy of this request that is sent to `mirror`."""
        # A copy that joined the transaction would be committed with it.
        headers = (header for header in self.headers() if header[0] not in contexts.XID_HEADERS)
        return [*headers, ("ssg-mirror", "1")]

    def traced_elsewhere(self) -> None:
        """Report that instrumentation below the hook records the attempts, so no span is due."""
        self._is_traced_elsewhere = True

    def _rare_headers(self) -> list[tuple[str, str]]:
        context, lane = self._context, self._facts.lane
        headers = []
        parent = self._parent or (context.span() if context.identity else None)
        if parent is not None and parent.tracestate:
            headers.append(("tracestate", parent.tracestate))
        if lane or context.baggage:
            own = self._facts.header("baggage")
            headers.append(("baggage", contexts.join_baggage(lane, context.baggage, own)))
        if lane:
            headers.append(("service-lane", lane))
        if context.xid:
            headers += ((name, context.xid) for name in contexts.XID_HEADERS)
        if self._tried or context.attempt > 1:
            # Services further down the chain see this header and limit their own retries, so that
            # the retries of a chain add up instead of multiplying.
            headers.append(("ssg-attempt", str(max(self.attempt, context.attempt))))
        names = self._target.sent_labels
        if names and (labels := contexts.write_labels(self._identity.labels, names)):
            headers.append(("ssg-labels", labels))
        return headers

    def _start_trace(self) -> str:
        context, runtime = self._context, self._runtime
        own = self._facts.header("traceparent")
        # A handler that forwards all its request's headers does not mean to name a parent.
        parent = contexts.explicit_parent(own) if own and not context.came_with(own) else None
        if parent is None and _OPENTELEMETRY in sys.modules:
            parent = contexts.opentelemetry_parent()
        self._parent = parent
        if parent is not None:
            self._has_rare_headers = True
            traceparent = parent.header(parent.span_id)
        elif context.identity is not None:
            served = context.span()
            if context.baggage or served.tracestate or context.attempt > 1:
                self._has_rare_headers = True
            span_id = runtime.rng.getrandbits(64).to_bytes(8).hex()
            traceparent = served.header(span_id)
        else:
            rng = runtime.rng
            # 16 bytes for the trace, a dash, and 8 bytes for the span.
            ids = rng.getrandbits(192).to_bytes(24).hex("-", -16)
            traceparent = f"00-{ids}-{'01' if rng.random() < runtime.counts.sample_share else '00'}"
        if self._facts.lane or self._target.sent_labels or context.xid:
            self._has_rare_headers = True
        self._traceparent = traceparent
        return traceparent

    # --- after an attempt ------------------------------------------------------------------

    def answered(
        self, status: int, retry_after: str | None = None, *, mark: str = ""
    ) -> float | None:
        """Report a response: its status, and its headers `Retry-After` and `ssg-failed`.

        Return the seconds to wait before calling `retry`, or None if the call is not retried.
        """
        target, runtime = self._target, self._runtime
        if status < 500 and status != 429:
            # These are estimates, so a race between threads does no harm.
            target.usual_s += (runtime.clock() - self._attempt_s - target.usual_s) / 8.0
            if self.upstream.distrust > 0:
                self.upstream.distrust -= 1
        self._failure_mark = mark
        if status in target.plain_statuses and not mark:
            # Breakers and retries ignore this status, so skip the lock and let `end` record it.
            self._status = status
            return None
        if retry_after:
            self._retry_after_s = retry_after_s(retry_after, runtime.wall_s())
        return self._on_outcome(status, "")

    def cancelled(self) -> None:
        """Report that the caller stopped waiting for the present attempt.

        Callers bound their calls with `asyncio.timeout` and the like, so an attempt that had
        already taken clearly longer than usual counts as timed out.
        """
        self._unanswered_class = ABANDONED
        usual_s = self._target.usual_s
        took_s = self._runtime.clock() - self._attempt_s
        if took_s >= max(HUNG_S_MIN, usual_s + min(usual_s, FAIR_ATTEMPT_S)):
            self._replayable = False
            self._on_outcome(0, "timeout")

    def streams(self) -> None:
        """Report that the answer has begun, and that the call lasts until its end."""
        with self._runtime.lock:
            if not self._is_ended:
                self._streaming_from = self.upstream
                self.upstream.streams += 1
        if self._status:
            self._report_outcome()

    def closed(self) -> None:
        """Report that the caller closed a stream that has no status yet, which is no failure."""
        self._unanswered_class = STATUS_CLASSES[CLOSED_STATUS]

    def failed(self, error: AttemptError) -> float | None:
        """Report an attempt that got no response. The result is the same as for `answered`.

        If called after the final response, it reports that reading the body failed, which is never
        retried.
        """
        return self._on_outcome(0, error)

    def retry(self) -> None:
        """Start the next attempt, on another instance if there is one.

        If no attempt can be made, set `refusal` instead.
        """
        target, facts = self._target, self._facts
        with self._runtime.lock:
            if self._is_ended:
                return
            now_s = self._runtime.clock()
            self._update_deadline()
            found = self._retry_candidates(now_s)
            if now_s >= self._deadline_s:
                found = CallRefusal("deadline", target.name)
            if isinstance(found, CallRefusal):
                self._settle_breakers(self._status, self._error, now_s)
                self.refusal = self._without_instance(found)
                return
            self._status, self._error, self.mirror = 0, "", None
            self._retry_after_s, self._failure_mark = 0.0, ""
            self._start_attempt(
                target.pool_of(found, self._plan, now_s).pick(facts), NO_PERMIT, now_s
            )

    def end(self) -> None:
        """Free the call's bulkhead places and count it.

        A call without a reported outcome counts as cancelled.
        """
        runtime = self._runtime
        lock = runtime.lock
        try:
            lock.acquire()
            if self._is_ended:
                return
            self._is_ended = True
            now_s = runtime.clock()
            if self._streaming_from is not None:
                self._streaming_from.streams -= 1
            if self._is_in_flight:
                self._count_attempt(now_s)
            if self._status and self._is_in_flight:
                self._is_in_flight = False
                self.upstream.in_flight -= 1
                if self._circuit is not None:
                    self._circuit.record_success(self._permit, now_s)
                for circuit, permit in self._permits:
                    circuit.record_success(permit, now_s)
                outcome_class = STATUS_CLASSES.get(self._status, NO_ANSWER)
            else:
                outcome_class = self._end_unanswered(now_s)
            for limit, counter in self._taken:
                if limit.bulkhead is not None:
                    limit.bulkhead.release(counter, now_s, now_s - self._admitted_s)
            key = self._series(outcome_class, CALLER_SIDE)
            runtime.counts.add(key, now_s - self._started_s)
        finally:
            lock.release()
        if runtime.counts.span_sink is not None and not self._is_traced_elsewhere:
            self._maybe_send_span(key, now_s - self._started_s)
        if self._context.xid and (self._status or outcome_class != STATUS_CLASSES[CLOSED_STATUS]):
            self._report_outcome()

    def _report_outcome(self) -> None:
        report, target, facts = self._context.on_call_outcome, self._target, self._facts
        if report is not None and not target.is_outside:
            error = self._error if self.refusal is None else "unsent"
            call = target.name, facts.method, self._route_label
            report(contexts.CallOutcome(*call, self._status, error, bool(self._failure_mark)))

    def _end_unanswered(self, now_s: float) -> int:
        """End a call that was refused, failed or was cancelled; return its status class."""
        if self.ticket is not None:
            self._refund()
        if self._is_in_flight:
            self._is_in_flight = False
            self.upstream.in_flight -= 1
        if (circuit := self._circuit) is not None:
            # A cancellation counts against the callee only if the call was already too slow.
            if now_s - self._attempt_s > circuit.group.slow_s:
                circuit.record(self._permit, failed=True, now_s=now_s)
            circuit.abandon(self._permit)
            self._settle_breakers(0, "cancelled", now_s)
        for circuit, permit in self._permits:
            circuit.abandon(permit)
        if self.refusal is None:
            return self._unanswered_class
        if self.refusal.kind in ("deadline", "empty"):
            return NO_ANSWER
        if self.refusal.kind in ("switch", "breaker"):
            self._runtime.counts.refused[self._target.name, self.refusal.rule, True] += 1
        return _REFUSAL_CLASSES.get(self.refusal.kind, REFUSED)

    def _on_outcome(self, status: int, error: str) -> float | None:
        with self._runtime.lock:
            is_final, is_answered = self._error or not self._is_in_flight, self._status
            self._status, self._error = status, error
            if is_final:
                return None
            now_s = self._runtime.clock()
            self._update_deadline()
            self.upstream.has_timed_out = error == "timeout"
            if status >= 500 or status == 429 or error not in ("", "timeout"):
                self.upstream.distrust = REFUSAL_MEMORY
            if status == 503 and self._retry_after_s:
                self._target.back_off(self.upstream, now_s + min(self._retry_after_s, REST_S_MAX))
            circuit, self._circuit = self._circuit, None
            if circuit is not None:
                group = circuit.group
                failed = group.is_failure(status, error, self._failure_mark)
                took_s = now_s - self._attempt_s
                if took_s < FAIR_ATTEMPT_S and self._is_cut_short(error, now_s):
                    circuit.abandon(self._permit)
                else:
                    circuit.record(self._permit, failed or took_s > group.slow_s, now_s)
            is_named = self._failure_mark and "marked" in self._plan.retry.on
            if not is_answered and (error or is_named or status in self._plan.retry_statuses):
                pause_s = self._maybe_plan_retry(now_s)
                if pause_s is not None:
                    return pause_s
            self._settle_breakers(status, error, now_s)
            if error == "connect" and not is_answered and not self.upstream.is_outside:
                self._maybe_fall_back(now_s)
            return None

    def _maybe_fall_back(self, now_s: float) -> None:
        """Treat a call that could not connect as one without instances, if all others fail too.

        Crashed instances may stay listed, and `never-more-than` keeps some from being ejected. A
        breaker of the service or method opens by itself, so it is awaited unless the registry also
        knows that no instance is healthy.
        """
        target, group = self._target, self._ejection
        if self.upstream.instance.healthy and not (group.rule.fallback or group.rule.answer):
            return
        pool = target.select(self._facts, self._destination, self._plan, group, now_s).pool
        for upstream in () if isinstance(pool, CallRefusal) else pool.upstreams:
            circuit = group.circuits.get(upstream.id)
            is_failing = upstream is self.upstream or (circuit is not None and circuit.is_failing)
            if upstream.instance.healthy and not is_failing:
                return
        refusal = target.with_fallback(CallRefusal("empty", target.name), self._facts)
        if refusal.fallback or refusal.answer:
            self.refusal = refusal

    def _settle_breakers(self, status: int, error: str, now_s: float) -> None:
        """Give the outcome of the whole call to the breakers of the service and the method."""
        permits, self._permits = self._permits, ()
        is_cut_short = self._is_cut_short(error, now_s)
        for circuit, permit in permits:
            group = circuit.group
            if now_s - self._admitted_s > group.slow_s:
                circuit.record(permit, failed=True, now_s=now_s)
            elif is_cut_short or error == "cancelled":
                circuit.abandon(permit)
            else:
                failed = group.is_failure(status, error, self._failure_mark)
                circuit.record(permit, failed, now_s)

    def _is_cut_short(self, error: str, now_s: float) -> bool:
        """Return whether the error came from a deadline inherited from the request being served.

        Such an error is not the callee's fault. If it counted, one impatient caller further up the
        chain could open a breaker for all other callers.
        """
        return (
            error in ("timeout", "connect")
            and now_s >= self._deadline_s - _TIMER_SLACK_S
            and self._deadline_s in (self._inherited or ())
        )

    def _maybe_plan_retry(self, now_s: float) -> float | None:
        policy, error = self._plan.retry, self._error
        if self.attempt >= policy.attempts or (error and error not in policy.on):
            return None
        if error != "connect" and not self._replayable:
            return None
        is_safe = self._idempotent
        if is_safe is None:
            is_safe = self._facts.method in policy.methods
        if self._context.xid or any(map(self._facts.header, contexts.XID_HEADERS)):
            # The callee may have joined the transaction. A repeat would add a second branch, and
            # the commit would confirm both.
            is_safe = False
        if not is_safe and error not in ("connect", "refused"):
            return None
        if error == "timeout" and self._plan.attempt_timeout_s == inf:
            # Do not retry. Attempts have no time-out of their own here, so the time-out that
            # expired was either that of the whole call, or one that the application set.
            return None

        if error == "connect" and now_s < self._deadline_s and self._has_untried(now_s):
            # The request never reached the service, so a retry adds no load. It needs no pause and
            # does not use the retry budget.
            pause_s = 0.0
        else:
            jitter = self._runtime.rng.uniform(0.5, 1.5)
            pause_s = policy.backoff_s * 2.0 ** len(self._tried) * jitter
            asked_s = self._asked_pause_s(now_s)
            if asked_s > RETRY_AFTER_S_MAX and self._deadline_s == inf:
                return None
            pause_s = max(pause_s, asked_s)
            if self._context.attempt > 1 or now_s + pause_s >= self._deadline_s:
                return None
            calls, retries = self._target.retries.totals(now_s)
            if not policy.budget or retries + 1 > max(RETRIES_MIN, policy.budget * calls):
                return None
            self._target.retries.hits += 1

        key = self._series(STATUS_CLASSES.get(self._status, NO_ANSWER), RETRIED_SIDE)
        self._runtime.counts.add(key, now_s - self._attempt_s)
        self._count_attempt(now_s)
        self._tried += (self.upstream.id,)
        self._has_rare_headers = True
        self._is_in_flight = False
        self.upstream.in_flight -= 1
        return pause_s

    def _asked_pause_s(self, now_s: float) -> float:
        """Return the pause that `Retry-After` demands before a retry.

        A 503 speaks for one instance, so another one may be tried at once. Other statuses, such as
        429, speak of the caller.
        """
        if self._status != 503 or not self._retry_after_s:
            return self._retry_after_s
        found = self._retry_candidates(now_s, (*self._tried, self.upstream.id))
        if isinstance(found, CallRefusal) or self.upstream in found:
            return self._retry_after_s
        return min(upstream.rests_until_s for upstream in found) - now_s

    def _has_untried(self, now_s: float) -> bool:
        tried = (*self._tried, self.upstream.id)
        found = self._retry_candidates(now_s, tried)
        return not isinstance(found, CallRefusal) and found[0].id not in tried

    def _retry_candidates(
        self, now_s: float, tried: tuple[str, ...] = ()
    ) -> Sequence[Upstream] | CallRefusal:
        """Return the instances for a retry, preferring those of the route that were not tried yet.

        Instances outside the route are used only if all of the route's instances have been tried
        and the last attempt got no response.
        """
        target, lane, group = self._target, self._facts.lane, self._ejection
        tried = tried or self._tried
        if self._routes is not target.routes:
            route, random = self._present_route(), self._runtime.rng.random
            self._destination = (
                ANYWHERE if route is None else route.only or route.side(self._facts, random)
            )
        pool = target.select(self._facts, self._destination, self._plan, group, now_s).pool
        if isinstance(pool, CallRefusal):
            return pool
        others = [upstream for upstream in pool.upstreams if upstream.id not in tried]
        if not others and self._error:
            lanes = target.lanes_for(self._facts)
            wider = lanes.candidates(lane, self._destination, {*tried, *group.opened})
            if not isinstance(wider, CallRefusal):
                others = [upstream for upstream in wider if upstream.id not in tried]
                target.maybe_warn_of_lanes(lane, self._destination, others, now_s)
        found = others or pool.upstreams
        return [upstream for upstream in found if upstream.rests_until_s <= now_s] or found

    # --- counts and spans ------------------------------------------------------------------

    def _series(self, outcome_class: int, side: int) -> SeriesKey:
        facts = self._facts
        return (
            facts.caller,
            self._target.name,
            self._route_label,
            facts.method,
            marked(outcome_class) if self._failure_mark else outcome_class,
            facts.lane,
            self._version,
            side,
        )

    def _count_attempt(self, now_s: float) -> None:
        outcome_class = STATUS_CLASSES.get(self._status, self._unanswered_class)
        if self._failure_mark:
            outcome_class = marked(outcome_class)
        key = self._facts.caller, self._target.name, self.upstream.id, self._version, outcome_class
        self._runtime.counts.add_attempt(key, now_s - self._attempt_s)

    def _maybe_send_span(self, key: SeriesKey, duration_s: float) -> None:
        runtime, context = self._runtime, self._context
        traceparent = self._traceparent or self._start_trace()
        kept = runtime.counts.why_kept(key, duration_s, traceparent[-1] in "13")
        if self._parent is not None or (not kept and context.identity is None):
            return
        ended = (
            kept,
            key,
            traceparent,
            getattr(self, "upstream", None),
            self._status or (CLOSED_STATUS if key[4] == STATUS_CLASSES[CLOSED_STATUS] else 0),
            self._error,
            self.refusal,
            len(self._tried),
            self._started_s,
            duration_s,
        )
        calls = context.calls
        if not kept:
            if len(calls) < RELATED_CALLS_MAX:
                calls.append(ended)
        elif (sink := runtime.counts.span_sink) is not None:
            parent_id = context.span().span_id if context.identity else ""
            if parent_id and not (calls and calls[0][0]):
                calls.insert(0, ended)
            sink(span_of_call(ended, parent_id, runtime.wall_s() - runtime.clock()))
