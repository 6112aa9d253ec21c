"""Counts the calls between services in histograms of their durations, and passes on spans.

Cell `b` of a histogram counts the calls that took from 2^(b/16) to 2^((b+1)/16) seconds. An OTLP
exponential histogram of scale 4 has the same cells.

Invariants: every call is counted exactly once, sampled or not. The number of series is bounded;
calls that would need a further series are counted under `OTHER`.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable
from math import floor, inf, log2
from threading import RLock
from typing import NamedTuple

from ssgovern.sdk.rules import limits

CALLER_SIDE = 1
"""A call as its caller saw it, with all its attempts."""
CALLEE_SIDE = 2
RETRIED_SIDE = 3
"""An attempt that failed and was retried. A call's last attempt counts under `CALLER_SIDE`."""

NO_ANSWER = 0
REFUSED = 6
SWITCHED = 7
ABANDONED = 8
LIMITED = 9
"""Extra status classes. The ordinary classes, 1 to 5, stand for the HTTP statuses 1xx to 5xx.

`NO_ANSWER` means an error or a time-out, and `ABANDONED` that the caller left before the answer
began. `SWITCHED` means that a switch answered the call, and `LIMITED` that a limit of the caller
refused it. `REFUSED` means that another rule refused or answered it.
"""
MARKED = 10
"""Added to the class of a response below 500 that its service has marked as failed."""
FAILURE_MARK_HEADER = "ssg-failed"
FAILURE_MARK = "2"
"""The header's value. A service of 0.9.0 sends 1, and may also mark its callers' mistakes."""
MARKING_PREFIX = f"{FAILURE_MARK}:"
"""Begins the field `marking` in the reports of a process that sends `FAILURE_MARK`."""
OWN_MARKS, OLD_MARKS = "own-marks", "old-marks"
"""The signs of a report in which a process counts failures that it has marked itself. A process of
0.9.0 gets the second, because it may also mark its callers' mistakes.
"""
CLOSED_STATUS = 499
"""The status of a gRPC stream that its caller has closed."""
NOT_MODIFIED = 304
STATUS_CLASSES = {status: status // 100 for status in range(100, 600)} | {NOT_MODIFIED: 2}
"""A 304 is a success, so it counts with the 2xx. The class 3 holds only redirects."""

OTHER = "{other}"
TASK_METHOD = "TASK"
"""The method under which a queue's task is counted. Its route is the task's name."""
CELLS_PER_DOUBLING = 16
SHORTEST_S = 1e-6
SLOW_FACTOR = 5.0
"""A call is slow if it takes this many times its series' p99, as measured at the last `drain`."""
SLOW_CALLS_MIN = 100
"""A series needs this many calls to have a p99. With fewer, "slow" means `SLOW_DEFAULT_S`."""
SLOW_DEFAULT_S = 1.0
ATTEMPT_SERIES_MAX = 1_000
"""The most histograms of attempts that name their instance; further ones name only its version."""

_METHOD_CHARS_MAX = 16
_TEMPLATES_MAX = 4096
# A segment of a URL path counts as an id if it has a digit, unless it is a word with a short
# number, such as `v2` or `oauth2`.
_without_ids = re.compile(r"/(?![A-Za-z]+[0-9]{1,2}(?:/|\Z))[^/0-9]*+[0-9][^/]*").sub
_templates: dict[str, str] = {}

SeriesKey = tuple[str, str, str, str, int, str, str, int]
"""Identifies a series of calls. It consists of all fields of `CallSeries` except `cells`."""

AttemptKey = tuple[str, str, str, str, int]
"""Caller, callee, the called instance's id and version, and the status class."""

RuleKey = tuple[str, str, bool]
"""The called service, a rule's id, and whether the rule is applied at the caller."""


class CallSeries(NamedTuple):
    """The calls of one kind since the counts were last collected with `drain`.

    `version` is the version of the called instance.
    """

    caller: str
    callee: str
    route: str
    method: str
    status_class: int
    lane: str
    version: str
    side: int
    cells: dict[int, int]

    @property
    def calls(self) -> int:
        """The number of calls."""
        return sum(self.cells.values())


class CallSpan(NamedTuple):
    """The span of one call, with its ids in hexadecimal.

    `kept` is the reason why it is reported: `sampled`, `error`, `slow` or `related`.
    """

    trace_id: str
    span_id: str
    parent_id: str
    side: int
    caller: str
    callee: str
    route: str
    method: str
    lane: str
    version: str
    address: str
    """The address of the other party to the call, if it is known."""
    status: int
    """0 if there was no answer."""
    error: str
    """Why the call failed, or "" if there was no error.

    One of `connect`, `refused`, `reset`, `timeout` and `cancelled`, the kind of a rule's refusal,
    or for a marked failure `marked` or the class of its exception.
    """
    rule: str
    attempts: int
    started_s: float
    """Unix time."""
    duration_s: float
    kept: str
    transaction: str = ""
    is_marked: bool = False
    statements: int = 0
    """A request's calls to databases, including those that have no span."""


class CallCounts:
    """The histograms of one governor."""

    __slots__ = (
        "_attempts", "_per_callee", "_series", "_slow_s", "lock", "passed", "refused",
        "sample_share", "span_sink",
    )  # fmt: skip
    source = "sdk"
    """The name under which telemetry shows these counts of rules."""

    def __init__(self) -> None:
        self.lock = RLock()
        self.sample_share = 0.01
        """The share of new traces that are sampled."""
        self.span_sink: Callable[[CallSpan], None] | None = None
        """Receives sampled, failed and slow calls, in the thread of the call. It must not block."""
        self.passed: defaultdict[RuleKey, int] = defaultdict(int)
        self.refused: defaultdict[RuleKey, int] = defaultdict(int)
        """The calls that each limit, breaker and switch has decided. Hold `lock` to count one."""
        self._series: dict[SeriesKey, dict[int, int]] = {}
        self._attempts: dict[AttemptKey, dict[int, int]] = {}
        self._per_callee: dict[str, int] = {}
        self._slow_s: dict[SeriesKey, float] = {}

    def __repr__(self) -> str:
        return f"<CallCounts series={len(self._series)}>"

    @property
    def is_empty(self) -> bool:
        """Whether no call has been counted since the last drain."""
        return not self._series

    def add(self, key: SeriesKey, duration_s: float) -> None:
        """Count one call. The caller holds `lock`."""
        cells = self._series.get(key) or self._new_series(key)
        cell = floor(log2(duration_s if duration_s > SHORTEST_S else SHORTEST_S) * 16.0)
        cells[cell] = cells.get(cell, 0) + 1

    def add_attempt(self, key: AttemptKey, duration_s: float) -> None:
        """Count one attempt against the instance that received it. The caller holds `lock`."""
        cells = self._attempts.get(key)
        if cells is None:
            if len(self._attempts) >= ATTEMPT_SERIES_MAX:
                is_full = len(self._attempts) >= 2 * ATTEMPT_SERIES_MAX
                key = (OTHER, OTHER, OTHER, "", key[4]) if is_full else (*key[:2], OTHER, *key[3:])
            cells = self._attempts.setdefault(key, {})
        cell = floor(log2(duration_s if duration_s > SHORTEST_S else SHORTEST_S) * 16.0)
        cells[cell] = cells.get(cell, 0) + 1

    def drain_attempts(self) -> dict[AttemptKey, dict[int, int]]:
        """Return the attempts since they were last drained, and start again from zero."""
        with self.lock:
            attempts, self._attempts = self._attempts, {}
        return attempts

    def drain_rules(self) -> dict[RuleKey, tuple[int, int]]:
        """Return the calls that each rule has passed and refused, and start again from zero."""
        with self.lock:
            passed, refused = self.passed, self.refused
            self.passed, self.refused = defaultdict(int), defaultdict(int)
        return {key: (passed[key], refused[key]) for key in passed | refused}

    def why_kept(self, key: SeriesKey, duration_s: float, is_sampled: bool) -> str:
        """Return the reason for reporting a call's span, or "" if the span is not reported."""
        if is_sampled:
            return "sampled"
        if key[4] in (NO_ANSWER, ABANDONED, 5) or key[4] > MARKED:
            return "error"
        return "slow" if duration_s > self._slow_s.get(key, SLOW_DEFAULT_S) else ""

    def drain(self) -> list[CallSeries]:
        """Return the counts since the last drain, and start again from zero."""
        with self.lock:
            series, self._series, self._per_callee = self._series, {}, {}
        self._slow_s = {
            key: SLOW_FACTOR * quantile_s(cells, 0.99)
            for key, cells in series.items()
            if sum(cells.values()) >= SLOW_CALLS_MIN
        }
        return [CallSeries(*key, cells) for key, cells in series.items()]

    def restart_in_child(self) -> None:
        """Forget the parent's counts and lock after a fork."""
        self.lock = RLock()
        self._series, self._attempts, self._per_callee = {}, {}, {}
        self.drain_rules()

    def _new_series(self, key: SeriesKey) -> dict[int, int]:
        caller, callee, route, method = key[:4]
        if len(route) > limits.ROUTE_CHARS_MAX or len(method) > _METHOD_CHARS_MAX:
            route, method = route[: limits.ROUTE_CHARS_MAX], method[:_METHOD_CHARS_MAX]
            key = (caller, callee, route, method, *key[4:])
            if key in self._series:
                return self._series[key]
        known = self._per_callee.get(callee, 0)
        if len(self._series) >= limits.CALL_SERIES_MAX:
            key = (OTHER, callee if known else OTHER, OTHER, OTHER, key[4], "", "", key[7])
        elif known >= limits.CALL_SERIES_PER_CALLEE_MAX:
            key = (OTHER, callee, OTHER, OTHER, key[4], "", "", key[7])
        else:
            self._per_callee[callee] = known + 1
        return self._series.setdefault(key, {})


def marked(status_class: int) -> int:
    """Return the class of a marked response. Other outcomes keep their class."""
    return status_class + MARKED if 1 <= status_class <= 4 else status_class


def quantile_s(cells: dict[int, int], share: float) -> float:
    """Return a quantile of a histogram, exact to 2.2 %; infinity if it is empty."""
    left = share * sum(cells.values())
    for cell in sorted(cells):
        left -= cells[cell]
        if left <= 0:
            return float(2.0 ** ((cell + 0.5) / CELLS_PER_DOUBLING))
    return inf


def template_of(path: str) -> str:
    """Guess a path's route if none is declared. For example, `/orders/17` gives `/orders/{id}`."""
    template = _templates.get(path)
    if template is None:
        if len(_templates) >= _TEMPLATES_MAX:
            _templates.clear()
        path = path[: limits.ROUTE_CHARS_MAX]
        # In most paths, the id is a number in the last segment. Replace that number by 0, so that
        # these paths share one cache entry and the regular expression need not run for each.
        parent, _, last = path.rpartition("/")
        shape = f"{parent}/0" if last.isdigit() else path
        template = _templates.get(shape) or _without_ids("/{id}", shape)
        _templates[path] = _templates[shape] = template
    return template
