"""The caller's state for one name: its instances, compiled rules and counters.

This module does no I/O. The code that subscribes to the service passes in instances and rules, and
hooks start calls.

Invariant: once `set_instances` or `set_rules` returns, every choice of an instance obeys the
change. A drain relies on this: right after passing in a list, the client tells the node that it has
applied that list.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Sequence
from dataclasses import replace
from math import inf
from ssl import SSLContext
from typing import Protocol
from weakref import WeakValueDictionary

from ssgovern.model import Instance
from ssgovern.model.instance import for_http
from ssgovern.sdk.calls import plans
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.circuit_breakers import BreakerGroup, Circuit, SlidingCount
from ssgovern.sdk.calls.context import CURRENT, CallOutcome
from ssgovern.sdk.calls.limiters.limited_request import LOG_EVERY_S, GovernedFacts
from ssgovern.sdk.calls.limiters.limiting import RateLimiter
from ssgovern.sdk.calls.names import NameForm, parse_name
from ssgovern.sdk.calls.outside import for_outside, has_own
from ssgovern.sdk.calls.plans import CallPlan, Destination
from ssgovern.sdk.calls.records.counts import ABANDONED, CALLER_SIDE, NO_ANSWER, STATUS_CLASSES
from ssgovern.sdk.calls.refusal import CallRefusal, refusal_by
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.selection.balancing import Upstream, ZonedPool
from ssgovern.sdk.calls.selection.routing import LaneMap, Selection
from ssgovern.sdk.calls.warnings import standing_in
from ssgovern.sdk.rules.language.matching import Predicate
from ssgovern.sdk.rules.language.model import NO_RULES, BreakerRule, RuleSet, key_names

RETRY_WINDOW_S = 10.0
_SELECTIONS_MAX = 1024
_ACCEPTED = frozenset(range(100, 500)) - {429}


class AddressListener(Protocol):
    """Holds resources for each instance, such as connections."""

    def on_addresses(self, target: CallTarget, addresses: Container[str]) -> None:
        """Release the resources of all addresses not listed. Called on the registry's loop."""


class CallTarget:
    """One service, outside host or guarded block that this process calls."""

    __slots__ = (
        "__weakref__",
        "_has_list",
        "_http_lanes",
        "_is_listed",
        "_published",
        "_shared",
        "_warned_s",
        "breaker_levels",
        "breakers",
        "calls",
        "default_call",
        "default_ejection",
        "ejections",
        "entrances",
        "form",
        "instances",
        "is_outside",
        "is_passthrough",
        "key_names",
        "lanes",
        "limits",
        "listeners",
        "name",
        "on_opened",
        "plain_statuses",
        "probe_tls",
        "retries",
        "routes",
        "rules",
        "runtime",
        "selections",
        "sent_labels",
        "switches",
        "upstreams",
        "usual_s",
    )

    def __init__(self, name: str, runtime: GovernorRuntime, form: NameForm = "label") -> None:
        self.name = name
        self.runtime = runtime
        self.form = form
        self.is_passthrough = True
        """Whether calls pass untouched, because the name has neither instances nor rules."""
        self.is_outside = False
        """Whether calls go to the host that they name, and not to an instance."""
        self.usual_s = 0.125
        """A moving average of the time until an attempt is answered, starting from a guess."""
        self.instances: tuple[Instance, ...] = ()
        self.upstreams: dict[str, Upstream] = {}
        self.probe_tls: SSLContext | None = None
        """The TLS settings for `probe.http` requests. A hook sets them if its calls use TLS."""
        self.on_opened: Callable[[Circuit], None] | None = None
        """Called when a circuit is open and its rule asks for HTTP probes (`probe.http`).

        The lock is held during the call.
        """
        self.listeners: WeakValueDictionary[int, AddressListener] = WeakValueDictionary()
        self.retries = SlidingCount(RETRY_WINDOW_S)
        self.limits: tuple[plans.LimitPlan, ...] = ()
        self.breakers: dict[tuple[str, str], BreakerGroup] = {}
        self.selections: dict[tuple[str, bool, Destination, CallPlan, BreakerGroup], Selection] = {}
        self._warned_s = -inf
        self._has_list = self._is_listed = False
        self.set_rules(NO_RULES)

    def __repr__(self) -> str:
        state = "external" if self.is_passthrough else f"instances={len(self.instances)}"
        return f"<CallTarget {self.name} {state}>"

    # --- for hooks -------------------------------------------------------------------------

    def begin(
        self,
        facts: GovernedFacts,
        route: str = "",
        timeout_s: float | None = None,
        idempotent: bool | None = None,
        replayable: bool = True,
    ) -> GovernedCall:
        """Start a call.

        `route` is the path's template, if it is known. `timeout_s` is the application's own time
        limit. `idempotent` says whether the call is safe to repeat; if it is None, the retry
        policy's list of HTTP methods decides. If the body cannot be sent twice (`replayable` is
        false), the call is retried only if no connection was made.
        """
        return GovernedCall(self, facts, route, timeout_s, idempotent, replayable)

    def count_external(self, method: str, status: int | None, duration_s: float) -> None:
        """Count a call to an external host. Status 0 means no answer, and None a cancellation.

        A bare name may be a service that has been down since this process started, so the
        transaction around the call learns its outcome.
        """
        runtime, context = self.runtime, CURRENT.get()
        caller = (context.identity or runtime.identity).name
        key = (
            caller,
            self.name,
            "",
            method,
            ABANDONED if status is None else STATUS_CLASSES.get(status, NO_ANSWER),
            context.lane,
            "",
            CALLER_SIDE,
        )
        with runtime.lock:
            runtime.counts.add(key, duration_s)
        report = context.on_call_outcome
        if report is not None and self.form == "label" and parse_name(self.name).service:
            error = "no response" if status == 0 else ""
            report(CallOutcome(self.name, method, "", status or 0, error, is_marked=False))

    # --- for the follower ------------------------------------------------------------------

    def set_instances(self, instances: tuple[Instance, ...]) -> None:
        """Use this list from the next attempt on."""
        runtime = self.runtime
        now_s, wall_s = runtime.clock(), runtime.wall_s()
        with runtime.lock:
            if instances:
                self.note_listed()
            self._has_list, had_list = True, self._has_list
            if self.is_outside:
                return
            upstreams = {}
            for instance in instances:
                upstream = self.upstreams.get(instance.id)
                if upstream is None or upstream.address != instance.address:
                    # Warm-up depends on an instance's age. For the first list that this process
                    # receives, the age counts from the instance's registration. An instance that
                    # appears in a later list starts at age 0.
                    age_s = 0.0 if had_list else wall_s - instance.registered_at_ms / 1000.0
                    upstream = Upstream(instance, now_s - max(0.0, age_s))
                elif upstream.instance is not instance:
                    if not upstream.instance.available:
                        upstream.since_s = now_s
                    upstream.update(instance)
                upstreams[instance.id] = upstream
            self.upstreams, self.instances = upstreams, instances
            self._on_changed()
        self.announce({instance.address for instance in instances})

    def note_listed(self) -> None:
        """Note that the registry lists instances under this name, which it stays from now on."""
        with self.runtime.lock:
            if not self._is_listed:
                self._is_listed = True
                self.set_rules(self._published, self._shared)

    def announce(self, addresses: Container[str]) -> None:
        """Tell the listeners which addresses may still be called."""
        # `valuerefs()` returns a copy, so other threads can safely add listeners during this loop.
        for reference in self.listeners.valuerefs():
            if (listener := reference()) is not None:
                listener.on_addresses(self, addresses)

    def set_rules(self, rules: RuleSet, shared: plans.SharedLimiters = RateLimiter) -> None:
        """Obey these rules from the next call on."""
        name, runtime = self.name, self.runtime
        with runtime.lock:
            self._published, self._shared = rules, shared
            self._classify(has_own(rules))
            if self.is_outside:
                rules = for_outside(rules)
            if self.form == "block" and rules.calls:
                text = f"{name}: a guarded block is never cut or repeated: `call` rules are ignored"
                runtime.log(logging.WARNING, text)
                rules = replace(rules, calls=())
            self.rules = rules
            self.entrances = plans.plan_entrances(rules.lanes)
            self.switches: Sequence[tuple[Predicate, CallRefusal]] = [
                plans.plan_switch(name, rule) for rule in rules.switches
            ]
            self.routes = [plans.RoutePlan(name, rule) for rule in rules.routes]
            self.calls = [CallPlan(rule) for rule in rules.calls]
            self.default_call = CallPlan(
                plans.DEFAULT_OUTSIDE_CALL if self.is_outside else plans.DEFAULT_CALL
            )
            self.sent_labels = plans.labels_read_by_callee(rules.limits)
            own = [rule for rule in rules.limits if rule.at == "caller"]
            self.limits = plans.plan_limits(name, own, self.limits, runtime, shared)
            self.key_names = key_names(own)
            self._set_breakers((*rules.breakers, plans.DEFAULT_EJECTION))
            self._on_changed()

    def _classify(self, has_rules: bool) -> None:
        """Apply the table of `NameForm`."""
        was_outside = self.is_outside
        match self.form:
            case "label":
                self.is_passthrough &= not (self._is_listed or has_rules)
            case "dotted":
                self.is_outside = not self._is_listed
                self.is_passthrough = not (self._is_listed or has_rules)
            case "with-port":
                self.is_outside, self.is_passthrough = True, self._is_listed or not has_rules
            case "block":
                self.is_outside, self.is_passthrough = True, False
        if self.is_outside != was_outside:
            itself = Upstream(Instance("", self.name, 0), -inf, is_outside=True)
            itself.address = self.name
            self.upstreams = {itself.id: itself} if self.is_outside else {}

    def _set_breakers(self, rules: Sequence[BreakerRule]) -> None:
        before, self.breakers = self.breakers, {}
        for rule in rules:
            group = before.get((rule.id, rule.level)) or BreakerGroup(rule, self._on_transition)
            group.configure(rule)
            self.breakers[rule.id, rule.level] = group
            for circuit in group.opened.values():
                self._maybe_probe(circuit)
        service, method, instance = (
            [group for group in self.breakers.values() if group.rule.level == level]
            for level in ("service", "method", "instance")
        )
        self.breaker_levels = [groups for groups in (service, method) if groups]
        *self.ejections, self.default_ejection = instance

    def _on_changed(self) -> None:
        self.lanes = self._http_lanes = LaneMap(
            self.name, self.upstreams.values(), self.rules.lanes
        )
        if not self.is_outside and len(web := for_http(self.instances)) < len(self.instances):
            upstreams = (self.upstreams[instance.id] for instance in web)
            self._http_lanes = LaneMap(self.name, upstreams, self.rules.lanes)
        available = [instance.id for instance in self.instances if instance.available]
        baseline = [upstream.id for upstream in self.lanes.baseline]
        for group in (*self.ejections, self.default_ejection):
            group.keep_only(available, baseline, self.runtime.clock())
        self.selections.clear()
        self._find_plain_statuses()

    def _find_plain_statuses(self) -> None:
        """Compute `plain_statuses`, the HTTP statuses that no breaker or retry rule reacts to.

        A call's `answered` method takes a fast path for these statuses. The set is empty while a
        circuit is open or a breaker counts slow calls.
        """
        groups = self.breakers.values()
        if any(group.opened or group.slow_s < inf for group in groups):
            self.plain_statuses: frozenset[int] = frozenset()
            return
        retried = [plan.retry_statuses for plan in (*self.calls, self.default_call)]
        self.plain_statuses = _ACCEPTED.difference(*retried, *(group.statuses for group in groups))

    def _on_transition(self, circuit: Circuit, reason: str) -> None:
        self._find_plain_statuses()
        rule = circuit.group.rule
        if rule.level == "instance":
            self.selections.clear()
            subject, opened, closed = f"instance {circuit.key}", "is ejected", "is back"
        else:
            subject = f"breaker of {circuit.key or 'the service'}"
            opened, closed = "is open", "is closed"
        level = logging.INFO if circuit.permit else logging.WARNING
        state = closed if circuit.permit else f"{opened} for {circuit.open_for_s:g} s"
        self.runtime.log(level, f"{self.name}: {subject} {state}: {reason} (rule {rule.id})")
        self._maybe_probe(circuit)

    def _maybe_probe(self, circuit: Circuit) -> None:
        if not circuit.permit and circuit.group.rule.probe.http and self.on_opened is not None:
            self.on_opened(circuit)

    # --- for calls, under the lock ---------------------------------------------------------

    def select(
        self,
        facts: GovernedFacts,
        destination: Destination,
        plan: CallPlan,
        group: BreakerGroup,
        now_s: float,
    ) -> Selection:
        """Return the instances for one kind of call, from the cache if possible."""
        # Lane names come from request headers and are unbounded, so all unknown lanes share one
        # cache entry.
        lane = facts.lane if facts.lane in self.lanes.members else ""
        key = lane, not facts.rpc, destination, plan, group
        selection = self.selections.get(key)
        if selection is None or now_s >= selection.fresh_until_s:
            if len(self.selections) >= _SELECTIONS_MAX:
                self.selections.clear()
            selection = self.selections[key] = self._build(facts, destination, plan, group, now_s)
        return selection

    def lanes_for(self, facts: GovernedFacts) -> LaneMap:
        """Return the instances that speak a call's protocol. gRPC can call Dubbo's Triple port."""
        return self.lanes if facts.rpc else self._http_lanes

    def maybe_warn_of_lanes(
        self, lane: str, destination: Destination, chosen: Sequence[Upstream], now_s: float
    ) -> None:
        """Warn if members of another lane were chosen, at most once in `LOG_EVERY_S`."""
        is_due = now_s - self._warned_s >= LOG_EVERY_S
        if is_due and (lanes := self.lanes.stand_ins(lane, destination, chosen)):
            self._warned_s = now_s
            self.runtime.log(logging.WARNING, standing_in(self.name, lanes))

    def back_off(self, upstream: Upstream, until_s: float) -> None:
        """Prefer other instances until this time."""
        upstream.rests_until_s = until_s
        self.selections.clear()

    def with_fallback(self, refusal: CallRefusal, facts: GovernedFacts) -> CallRefusal:
        """Give a call that found no instance the fallback or answer of its first such breaker."""
        for groups in (*self.breaker_levels, self.ejections):
            rule = next((group.rule for group in groups if group.matches(facts)), None)
            if rule is not None and (rule.fallback or rule.answer):
                return refusal._replace(answer=rule.answer, fallback=rule.fallback)
        return refusal

    def pool_of(self, upstreams: Sequence[Upstream], plan: CallPlan, now_s: float) -> ZonedPool:
        """Build the pool that balances calls over the given instances."""
        return ZonedPool(
            upstreams,
            plan.balance,
            zone=self.runtime.zone,
            spill_calls=plan.balance.spill_at * plan.connections.max,
            now_s=now_s,
            rng=self.runtime.rng,
        )

    def _build(
        self,
        facts: GovernedFacts,
        destination: Destination,
        plan: CallPlan,
        group: BreakerGroup,
        now_s: float,
    ) -> Selection:
        lane, lanes = facts.lane, self.lanes_for(facts)
        found = lanes.candidates(lane, destination, group.opened)
        wanted = lanes.candidates(lane, destination, ()) if group.opened else []
        ejected = [u for u in wanted if u.id in group.opened] if isinstance(wanted, list) else []
        owner_of = None
        if ejected and isinstance(wanted, list) and plan.balance.by == "hash":
            owner_of = self.pool_of(wanted, plan, now_s).pick
        rule = group.rule
        is_exhausted = isinstance(found, CallRefusal) or found[0].id in group.opened
        if ejected and is_exhausted and (rule.fallback or rule.answer):
            found = refusal_by("breaker", self.name, rule, rule.answer, rule.fallback)
        if isinstance(found, CallRefusal):
            return Selection(found, ejected, owner_of, inf)
        self.maybe_warn_of_lanes(lane, destination, found, now_s)
        resting_s = [upstream.rests_until_s for upstream in found if upstream.rests_until_s > now_s]
        if len(resting_s) * 2 <= len(found):
            # With more at rest, the few others would be overloaded in turn.
            found = [upstream for upstream in found if upstream.rests_until_s <= now_s]
        pool = self.pool_of(found, plan, now_s)
        return Selection(pool, ejected, owner_of, min([pool.fresh_until_s, *resting_s]))
