"""Circuit breakers, and the sliding window that they share with the retry budget.

Pure: time is passed in, and the owner holds a lock. Every admitted call gets a permit, and its
outcome counts only while that permit is valid. Invariants: a half-open circuit admits exactly
`probe.calls` calls and closes only when all succeeded; a call from before the circuit opened can
neither close nor reopen it; a probe that never ends is eventually replaced; new settings keep the
counts.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from math import inf

from ssgovern.sdk.calls.records.counts import FAILURE_MARK
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.matching import compile_match, compile_matched_pattern
from ssgovern.sdk.rules.language.model import BreakerRule

SLICES = 10
PROBE_PATIENCE_S = 30.0
"""How long to wait for the outcome of a probe that has no time-out."""
NO_PERMIT = 0


class SlidingCount:
    """Counts the calls of the last `within_s` seconds, and the hits among them.

    For a breaker, a hit is a failed call. For the retry budget, it is a retry.

    To count a call, first call `advance` if `slice_ends_s` has passed, then increment `calls` and
    perhaps `hits`. Callers inline these steps for speed, because every governed call performs
    them several times.
    """

    __slots__ = ("_past", "_slice_starts_s", "calls", "hits", "slice_ends_s", "within_s")

    def __init__(self, within_s: float) -> None:
        self.within_s = within_s
        self.calls = self.hits = 0
        """The number of calls, and of hits, in the current time slice of the window."""
        self._slice_starts_s = self.slice_ends_s = -inf
        self._past: deque[tuple[float, int, int]] = deque(maxlen=SLICES)

    def totals(self, now_s: float) -> tuple[int, int]:
        """Return the number of calls in the window, and of hits."""
        if now_s >= self.slice_ends_s:
            self.advance(now_s)
        calls, hits = self.calls, self.hits
        for starts_s, slice_calls, slice_hits in self._past:
            if starts_s > now_s - self.within_s:
                calls += slice_calls
                hits += slice_hits
        return calls, hits

    def advance(self, now_s: float) -> None:
        """Start the next slice."""
        self._past.append((self._slice_starts_s, self.calls, self.hits))
        self.calls = self.hits = 0
        self._slice_starts_s, self.slice_ends_s = now_s, now_s + self.within_s / SLICES


class Circuit:
    """The state of a breaker for one instance, method or service."""

    __slots__ = (
        "_closed_at_s",
        "_in_a_row",
        "_issued",
        "_openings",
        "_passed",
        "_probes",
        "group",
        "key",
        "opened_at_s",
        "permit",
        "window",
    )

    def __init__(self, group: BreakerGroup, key: str) -> None:
        self.group = group
        self.key = key
        self.window = SlidingCount(group.rule.open_when.within_s)
        self._issued = 1
        self.permit = 1
        """The number that an admitted call receives, and hands back with its outcome. It is the
        same for all calls while the circuit stays closed, and `NO_PERMIT` while it is not closed.
        """
        self.opened_at_s = self._closed_at_s = -inf
        self._in_a_row = self._openings = self._passed = 0
        self._probes: dict[int, float] = {}
        """The permits of probes in flight, with the time at which each expires."""

    def __repr__(self) -> str:
        return f"<Circuit {self.key!r} {'closed' if self.permit else 'open'}>"

    @property
    def open_for_s(self) -> float:
        """How long the circuit stays open this time. The duration doubles each time it
        opens again.
        """
        rule = self.group.rule
        doubled_s = rule.open_for_s * 2.0 ** min(self._openings - 1, 32)
        return max(rule.open_for_s, min(rule.longest_s, doubled_s))

    @property
    def probe_at_s(self) -> float:
        """The time from which an open circuit is half-open, which means that it admits probes."""
        return self.opened_at_s + self.open_for_s

    @property
    def is_failing(self) -> bool:
        """Whether the circuit is open, or its last call failed."""
        return not self.permit or self._in_a_row > 0

    def admit_probe(self, now_s: float, patience_s: float) -> int:
        """Return a permit for one probe of a circuit that is not closed, or `NO_PERMIT`."""
        if now_s < self.probe_at_s:
            return NO_PERMIT
        self._probes = {permit: at_s for permit, at_s in self._probes.items() if at_s > now_s}
        # Allow at least one probe: `probe.calls` may have been lowered below the number of probes
        # that already passed, and only a probe can close the circuit.
        if len(self._probes) >= max(1, self.group.rule.probe.calls - self._passed):
            return NO_PERMIT
        self._issued += 1
        self._probes[self._issued] = now_s + patience_s
        return self._issued

    def record(self, permit: int, failed: bool, now_s: float) -> None:
        """Count the outcome of an admitted call."""
        if not failed:
            self.record_success(permit, now_s)
        elif permit == self.permit:
            window = self.window
            if now_s >= window.slice_ends_s:
                window.advance(now_s)
            window.calls += 1
            window.hits += 1
            self._in_a_row += 1
            if (reason := self._why_open(now_s)) and self.group.may_open(self.key):
                if now_s - self._closed_at_s > self.group.rule.longest_s:
                    self._openings = 0
                self._open(now_s, reason)
        elif self._probes.pop(permit, None) is not None:
            self._open(now_s, "a probe failed")

    def record_success(self, permit: int, now_s: float) -> None:
        """Count an admitted call that succeeded."""
        if permit == self.permit:
            window = self.window
            if now_s >= window.slice_ends_s:
                window.advance(now_s)
            window.calls += 1
            self._in_a_row = 0
        elif self._probes.pop(permit, None) is not None:
            self._passed += 1
            if self._passed >= self.group.rule.probe.calls:
                self.close(now_s, "its probes succeeded")

    def abandon(self, permit: int) -> None:
        """Release the permit of a call that ended without an outcome."""
        self._probes.pop(permit, None)

    def close(self, now_s: float, reason: str) -> None:
        """Close the circuit: admit all calls again, and reset the counts of calls and failures."""
        self._issued += 1
        self.permit = self._issued
        self._closed_at_s = now_s
        self._probes = {}
        self._in_a_row = 0
        self.window = SlidingCount(self.window.within_s)
        self.group.on_transition(self, reason)

    def _why_open(self, now_s: float) -> str:
        when = self.group.rule.open_when
        if when.in_a_row is not None and self._in_a_row >= when.in_a_row:
            return f"{self._in_a_row} calls in a row failed"
        if when.ratio is not None:
            calls, failures = self.window.totals(now_s)
            if calls >= when.of_at_least and failures / calls >= when.ratio:
                return f"{failures} of {calls} calls failed"
        return ""

    def _open(self, now_s: float, reason: str) -> None:
        self.permit = NO_PERMIT
        self.opened_at_s = now_s
        self._openings += 1
        self._passed = 0
        self._probes = {}
        self.group.on_transition(self, reason)


class BreakerGroup:
    """The circuits of one rule: one per instance, one per method, or one for the service."""

    __slots__ = (
        "_baseline",
        "_notify",
        "circuits",
        "errors",
        "matches",
        "next_probe_s",
        "opened",
        "pattern_of",
        "population",
        "rule",
        "slow_s",
        "statuses",
    )

    def __init__(self, rule: BreakerRule, notify: Callable[[Circuit, str], None]) -> None:
        self._notify = notify
        self.circuits: dict[str, Circuit] = {}
        self.opened: dict[str, Circuit] = {}
        """The circuits (breaker states) that are not closed: they reject all calls, or admit only
        probes.
        """
        self.population = 0
        """The number of available instances, for a breaker of level `instance`."""
        self._baseline: frozenset[str] = frozenset()
        """The available instances that are in no lane."""
        self.configure(rule)

    def __repr__(self) -> str:
        return f"<BreakerGroup {self.rule.id} open={list(self.opened)}>"

    def is_failure(self, status: int, error: str, mark: str) -> bool:
        """Whether an outcome counts against the callee. `error` is empty for a response."""
        if error:
            return error in self.errors
        if mark and self.rule.failure.marked:
            return True
        return status in self.statuses or (
            mark == FAILURE_MARK and self.rule.failure.is_marked_by_default
        )

    def configure(self, rule: BreakerRule) -> None:
        """Apply new settings. Circuits keep their counts and their state."""
        self.rule = rule
        self.matches = compile_match(rule.match)
        self.pattern_of = compile_matched_pattern(rule.match)
        self.statuses = statuses_of(rule.failure.status)
        # A `refused` error means that the instance refused to open a stream. Treat it like a
        # failure to connect: it counts as a failure if `connect` errors do.
        errors = rule.failure.errors
        self.errors = frozenset((*errors, "refused") if "connect" in errors else errors)
        self.slow_s = inf if rule.failure.slower_than_s is None else rule.failure.slower_than_s
        for circuit in self.circuits.values():
            circuit.window.within_s = rule.open_when.within_s
        self._plan_probes()

    def add(self, key: str) -> Circuit:
        """Create the circuit of a key."""
        if self.rule.level == "method" and len(self.circuits) >= limits.METHOD_BREAKERS_MAX:
            # There are too many circuits, so discard all but the most recently opened ones. Keep at
            # most half of the limit, so that this clean-up is rarely needed.
            kept = list(self.opened.items())[-limits.METHOD_BREAKERS_MAX // 2 :]
            self.circuits, self.opened = dict(kept), dict(kept)
        circuit = self.circuits[key] = Circuit(self, key)
        return circuit

    def keep_only(self, keys: Iterable[str], baseline: Iterable[str], now_s: float) -> None:
        """Drop the circuits of instances that are not in `keys`. Then close circuits if more are
        open than the rule's `never-more-than` allows.

        That share also holds within `baseline`, the instances in no lane. Otherwise a lane's
        members would count as spare capacity, and receive the calls of ordinary users.
        """
        available = dict.fromkeys(keys)
        self.population = len(available)
        self._baseline = frozenset(key for key in baseline if key in available)
        self.circuits = {k: c for k, c in self.circuits.items() if k in available}
        self.opened = {k: c for k, c in self.opened.items() if k in available}
        for circuit in self._opened_in_baseline()[self._opened_max(len(self._baseline)) :]:
            circuit.close(now_s, "too few other instances are left")
        for circuit in list(self.opened.values())[self._opened_max(self.population) :]:
            circuit.close(now_s, "too few other instances are left")
        self._plan_probes()

    def may_open(self, key: str) -> bool:
        """Whether the circuit of this key may open, beside those that are open."""
        if self.rule.level != "instance":
            return True
        return len(self.opened) < self._opened_max(self.population) and (
            key not in self._baseline
            or len(self._opened_in_baseline()) < self._opened_max(len(self._baseline))
        )

    def on_transition(self, circuit: Circuit, reason: str) -> None:
        """Note that a circuit opened or closed."""
        if self.circuits.get(circuit.key) is not circuit:
            # The circuit has been dropped, and a late outcome changed its state. Ignore that.
            return
        if circuit.permit:
            del self.opened[circuit.key]
        else:
            self.opened[circuit.key] = circuit
        self._plan_probes()
        self._notify(circuit, reason)

    def _opened_in_baseline(self) -> list[Circuit]:
        return [circuit for key, circuit in self.opened.items() if key in self._baseline]

    def _opened_max(self, instances: int) -> int:
        return int(instances * self.rule.never_more_than + 1e-9)

    def _plan_probes(self) -> None:
        by_calls = () if self.rule.probe.http else self.opened.values()
        self.next_probe_s = min((circuit.probe_at_s for circuit in by_calls), default=inf)


def statuses_of(names: Iterable[str]) -> frozenset[int]:
    """Expand statuses (`503`) and classes (`5xx`); other names are skipped."""
    statuses: list[int] = []
    for name in names:
        if name.isdecimal():
            statuses.append(int(name))
        elif name[1:] == "xx":
            statuses += range(int(name[0]) * 100, int(name[0]) * 100 + 100)
    return frozenset(statuses)
