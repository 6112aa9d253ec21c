"""Decides when checks are probed or expire, and which results are worth a log entry.

Pure. The inputs are committed checks, reports, probe results and the time. The outputs are the
probes to start and the changes to write to the log. Nothing here is stored: a new primary rebuilds
it from the shard's state.

Invariants: a check has at most one probe running; a TTL check never expires before its time to
live has passed since its last report; the heap holds a bounded number of stale items.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import NamedTuple

from ssgovern.capabilities.checks import limits
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.core.registry.silence import ClientOrigin, Silence, late_after_ms
from ssgovern.model import ServiceKey, ShardId, shard_of
from ssgovern.wire.pb import model_pb2

_CRITICAL = model_pb2.CHECK_STATE_CRITICAL
_JITTER = 0.1
_FIRST_PROBE_MS = 1_000
"""A new check is first probed within this time.

The time is short because the check usually counts as critical until it has been probed.
"""
_EXPIRY_RETRY_MS = 1_000

InstancePlace = tuple[ServiceKey, str]


class CheckResult(NamedTuple):
    """A state and its reason."""

    state: model_pb2.CheckState
    output: str


class CheckChange(NamedTuple):
    """A check result to write to the log.

    `revision` identifies the check definition that produced the result. It is 0 for a result that a
    client reported.
    """

    key: ServiceKey
    instance_id: str
    check_id: str
    revision: int
    result: CheckResult


class TimedCheck:
    """One check of one registration."""

    __slots__ = (
        "check",
        "due_ms",
        "failures",
        "is_dropped",
        "late_after_ms",
        "output_ms",
        "passes",
        "place",
        "queued_ms",
        "timed_out_ms",
        "via_node",
    )

    def __init__(self, place: InstancePlace, check: model_pb2.Check) -> None:
        self.place = place
        self.check = check
        """The check's definition, together with its last committed result."""
        self.due_ms = 0.0
        self.queued_ms: float | None = None
        """The due time under which this check is filed in the heap.

        It is None while the check's probe is waiting to start, or is running.
        """
        self.failures = self.passes = 0
        self.output_ms = float("-inf")
        """The time at which this check's token bucket will be full again.

        The bucket limits how often a result is logged when only the check's output has changed.
        """
        self.is_dropped = False
        self.late_after_ms = late_after_ms(check.interval_ms)
        """The time after a report at which the client of a TTL check has missed the next one."""
        self.timed_out_ms: float | None = None
        """Since when all probes of this check have timed out."""
        self.via_node = 0
        """The node that received the last report from the client; 0 if that is not known."""

    def __repr__(self) -> str:
        return f"<TimedCheck {self.place[0]} {self.place[1]} {self.check.id} due={self.due_ms}>"

    def silence(self, now_ms: float) -> Silence:
        """Return how long the client of a TTL check has been silent."""
        ttl_ms = self.check.interval_ms + limits.CHECK_TTL_SLACK_MS
        return Silence(now_ms - self.due_ms + ttl_ms, self.late_after_ms, ttl_ms)

    def change(self, result: CheckResult) -> CheckChange:
        """Return a change that records this result.

        The change has no effect if the check is redefined before the change is applied.
        """
        return CheckChange(*self.place, self.check.id, self.check.revision, result)


class CheckScheduler:
    """Schedules the health checks of the shards that one node leads.

    The argument `random` is a function that returns numbers from 0 to 1.
    """

    def __init__(self, random: Callable[[], float], hold: ExpiryHold | None = None) -> None:
        self._random = random
        self._hold = hold or ExpiryHold()
        self.describe: Callable[[TimedCheck], ClientOrigin | None] = lambda _: None
        """Returns where the client of a check runs."""
        self._shards: dict[ShardId, dict[InstancePlace, dict[str, TimedCheck]]] = {}
        self._count = 0
        self._heap: list[tuple[float, int, TimedCheck]] = []
        self._order = count()
        self._ready: dict[str, deque[TimedCheck]] = {}
        """The probes that are due, in one queue for each origin.

        A check's *origin* is the client address that registered it. The origins take turns, so that
        one origin's slow targets cannot delay the probes of the others.
        """
        self._running: Counter[str] = Counter()

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<CheckScheduler checks={self._count} running={self._running.total()}>"

    @property
    def shards(self) -> list[ShardId]:
        """The shards that have checks."""
        return list(self._shards)

    @property
    def waiting(self) -> int:
        """The number of probes that are due and not started."""
        return sum(map(len, self._ready.values()))

    def count_states(self) -> Counter[int]:
        """Count the checks by their committed state."""
        return Counter(timed.check.state for timed in self._all())

    def awaiting_reports(self) -> list[TimedCheck]:
        """Return the TTL checks that would expire without a report."""
        return [
            timed
            for timed in self._all()
            if timed.check.kind == model_pb2.CHECK_KIND_TTL and timed.check.state != _CRITICAL
        ]

    def _all(self) -> Iterator[TimedCheck]:
        for instances in self._shards.values():
            for checks in instances.values():
                yield from checks.values()

    # --- committed checks ------------------------------------------------------------------

    def follow(
        self,
        place: InstancePlace,
        checks: Sequence[model_pb2.Check],
        now_ms: float,
        *,
        inherited: bool = False,
    ) -> None:
        """Set an instance's checks. `inherited` means that another primary may have run them."""
        shard = shard_of(*place[0])
        instances = self._shards.setdefault(shard, {})
        before = instances.pop(place, {})
        self._count += len(checks) - len(before)
        for check in checks:
            timed = before.get(check.id)
            if timed is not None and timed.check.revision == check.revision:
                del before[check.id]
                timed.check = check
            else:
                timed = TimedCheck(place, check)
                self._set_due(timed, now_ms + self._first_wait_ms(check, inherited))
            instances.setdefault(place, {})[check.id] = timed
        for timed in before.values():
            timed.is_dropped = True
        if not instances:
            del self._shards[shard]

    def drop_shard(self, shard: ShardId) -> None:
        """Forget a shard's checks. Results of their running probes are ignored."""
        for checks in self._shards.pop(shard, {}).values():
            self._count -= len(checks)
            for timed in checks.values():
                timed.is_dropped = True

    def _first_wait_ms(self, check: model_pb2.Check, inherited: bool) -> float:
        interval_ms = check.interval_ms
        if check.kind == model_pb2.CHECK_KIND_TTL:
            grace_ms = limits.CHECK_FAILOVER_GRACE_MS if inherited else 0
            return max(interval_ms, grace_ms) + limits.CHECK_TTL_SLACK_MS
        # Every probe sets an output, so a check that is critical and has no output was never
        # probed.
        is_new = not inherited or (check.state == _CRITICAL and not check.output)
        return self._random() * (_FIRST_PROBE_MS if is_new else interval_ms)

    def _set_due(self, timed: TimedCheck, due_ms: float) -> None:
        timed.due_ms = due_ms
        self._queue(timed, due_ms)

    def _queue(self, timed: TimedCheck, due_ms: float) -> None:
        # Postponing a check needs no new heap item. When `tick` pops the old item too early, it
        # pushes the check again with the new time.
        if timed.queued_ms is None or due_ms < timed.queued_ms:
            timed.queued_ms = due_ms
            heapq.heappush(self._heap, (due_ms, next(self._order), timed))
        if len(self._heap) > 2 * self._count + 64:
            self._heap = [item for item in self._heap if _is_valid(item[0], item[2])]
            heapq.heapify(self._heap)

    # --- time ------------------------------------------------------------------------------

    def tick(self, now_ms: float) -> list[CheckChange]:
        """Queue the probes that are due, and return the changes of TTL checks that expired."""
        expired = []
        for _ in range(limits.CHECKS_PER_TICK_MAX):
            if not self._heap or self._heap[0][0] > now_ms:
                break
            queued_ms, _, timed = heapq.heappop(self._heap)
            if not _is_valid(queued_ms, timed):
                continue
            timed.queued_ms = None
            check = timed.check
            if timed.due_ms > now_ms:
                self._set_due(timed, timed.due_ms)
            elif check.kind != model_pb2.CHECK_KIND_TTL:
                self._ready.setdefault(check.origin, deque()).append(timed)
            elif check.state == _CRITICAL:
                self._set_due(timed, now_ms + check.interval_ms)
            elif self._is_held(timed, now_ms - timed.due_ms):
                self._queue(timed, now_ms + _EXPIRY_RETRY_MS)
            else:
                output = f"TTL expired: no report within {check.interval_ms / 1000:g} s"
                expired.append(timed.change(CheckResult(_CRITICAL, output)))
                # Writing this result to the log may fail. Schedule the check again, so that it
                # keeps expiring until the result has been committed.
                self._set_due(timed, now_ms + _EXPIRY_RETRY_MS)
        return expired

    def _is_held(self, timed: TimedCheck, overdue_ms: float) -> bool:
        hold, ttl_ms = self._hold, timed.check.interval_ms
        return hold.postpones(overdue_ms, ttl_ms) or hold.silence.delays(
            timed, self.describe(timed), overdue_ms, ttl_ms
        )

    def take_probes(self) -> list[TimedCheck]:
        """Return the probes to start now. Call `on_probed` for each when it ends."""
        started: list[TimedCheck] = []
        room = limits.CHECK_PROBES_MAX - self._running.total()
        origins = deque(self._ready if room else ())
        while origins and len(started) < room:
            origin = origins.popleft()
            if self._running[origin] >= limits.CHECK_PROBES_PER_ORIGIN_MAX:
                continue
            queue = self._ready.pop(origin)
            timed = queue.popleft()
            if not timed.is_dropped:
                self._running[origin] += 1
                started.append(timed)
            if queue:
                self._ready[origin] = queue
                origins.append(origin)
        return started

    # --- results ---------------------------------------------------------------------------

    def on_probed(
        self, timed: TimedCheck, result: CheckResult | None, now_ms: float
    ) -> CheckChange | None:
        """Record the end of a probe; return the change to write to the log, if there is one.

        `result` is None if the probe was inconclusive.
        """
        check = timed.check
        self._running[check.origin] -= 1
        if not self._running[check.origin]:
            del self._running[check.origin]
        if timed.is_dropped:
            return None
        self._set_due(timed, now_ms + check.interval_ms * (1.0 + _JITTER * self._random()))
        if result is None:
            return None
        if result.state == _CRITICAL:
            timed.failures, timed.passes = timed.failures + 1, 0
            is_confirmed = timed.failures >= check.failures_before_critical
        else:
            timed.failures, timed.passes = 0, timed.passes + 1
            is_confirmed = timed.passes >= check.passes_before_passing
        if result.state != check.state and not is_confirmed:
            return None
        return timed.change(result) if _is_worth_logging(timed, result, now_ms) else None

    def excuses(self, timed: TimedCheck, now_ms: float, *, has_timed_out: bool) -> bool:
        """Whether to discard a probe's result, because it has timed out in a mass silence."""
        if not has_timed_out or timed.check.state == _CRITICAL:
            timed.timed_out_ms = None
            return False
        if timed.timed_out_ms is None:
            timed.timed_out_ms = now_ms
        return self._hold.silence.delays(
            timed, self.describe(timed), now_ms - timed.timed_out_ms, 0
        )

    def on_report(
        self,
        place: InstancePlace,
        check: model_pb2.Check,
        result: CheckResult,
        now_ms: float,
        via_node: int = 0,
    ) -> bool:
        """Handle a report for a committed TTL check, and restart the check's timer.

        Return whether the reported result must be written to the log.
        """
        timed = self._shards.get(shard_of(*place[0]), {}).get(place, {}).get(check.id)
        if timed is None:
            # This node has only just become the shard's primary, and has yet to start its timers.
            return result.state != check.state
        interval_ms = max(timed.silence(now_ms).silent_ms, check.interval_ms / 3)
        timed.late_after_ms, timed.via_node = (
            late_after_ms(check.interval_ms, interval_ms),
            via_node,
        )
        self._set_due(timed, now_ms + check.interval_ms + limits.CHECK_TTL_SLACK_MS)
        return _is_worth_logging(timed, result, now_ms)


def _is_valid(queued_ms: float, timed: TimedCheck) -> bool:
    return not timed.is_dropped and timed.queued_ms == queued_ms


def _is_worth_logging(timed: TimedCheck, result: CheckResult, now_ms: float) -> bool:
    """Whether a result needs a log entry.

    A result that changes the check's state always does. A result that changes only the output is
    rate-limited: it is logged only if the check has a token left, and this call uses up that token.
    """
    if result.state != timed.check.state:
        return True
    full_ms = max(timed.output_ms, now_ms) + limits.CHECK_OUTPUT_EVERY_MS
    burst_ms = limits.CHECK_OUTPUT_BURST * limits.CHECK_OUTPUT_EVERY_MS
    if result.output == timed.check.output or full_ms - now_ms > burst_ms:
        return False
    timed.output_ms = full_ms
    return True


class StallFreeClock:
    """A clock that stops while the event loop stalls.

    The node reads no reports or responses during a stall, so that time must not count against
    checks.
    """

    def __init__(self, step_ms_max: float) -> None:
        self._step_ms_max = step_ms_max
        self._ticked_ms = 0.0
        self._stalled_ms = 0.0

    def stalled_ms(self, real_ms: float) -> float:
        """Return the total length of the event loop's stalls, which this clock does not count."""
        return self._stalled_ms + max(0.0, real_ms - self._ticked_ms - self._step_ms_max)

    def now_ms(self, real_ms: float) -> float:
        """Return this clock's time, which advances at most `step_ms_max` between two ticks."""
        return real_ms - self.stalled_ms(real_ms)

    def tick(self, real_ms: float) -> float:
        """Record that the event loop is running; return how long it stalled since the last tick."""
        before_ms, self._stalled_ms = self._stalled_ms, self.stalled_ms(real_ms)
        self._ticked_ms = real_ms
        return self._stalled_ms - before_ms
