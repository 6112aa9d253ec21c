"""A client's part of a divided limit: admits calls from its share, and measures the demand.

Pure, and not thread-safe. No call waits for the primary.

Until a client receives its first share, it assumes that the limit is split equally among the
clients that it last knew of. If demand turns out to exceed the limit (the limit is *contended*),
the calls admitted on that assumption are deducted from the first share.

During the first second in which a limit is used (a *cold start*), a client has no burst: it admits
only as many calls as its shares allow in one second.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule
from ssgovern.capabilities.rules.quota.asking import ASKED_PER_S_MAX, AskingVote, is_crowded
from ssgovern.capabilities.rules.quota.demand import DemandMeter, weight_of
from ssgovern.capabilities.rules.quota.seconds import ShareSeconds
from ssgovern.capabilities.rules.quota.shares import COLD_S, DEMAND_MAX, WHOLE, GrantedShare, Usage

BURST_S = 0.2
"""The default burst of a limit is the number of calls that its rate allows in this time.

The burst absorbs random variation in the calls between two reports.
"""
_SPARE_CALLS = 3.0
"""Added to every client's burst, because calls come in clusters even at a low rate."""
COLD_PART = 0.9
"""The fraction of the limit that is admitted during a cold start.

The rest is a reserve for the calls that clients admit before they receive their first shares.
"""
_HEADROOM_CALLS, _HEADROOM_MAX = 2.0, 0.015
"""Under overload, clients aim below the limit, because only 2 % more is allowed but 5 % less.

The headroom is about the random variation of a second: `_HEADROOM_CALLS` times the square root of
the number of clients. It is at most the fraction `_HEADROOM_MAX` of the limit.
"""
_BOOST_MAX = 0.2
_BOOST_S = 0.5
"""In this time, the boost grows by the part of the limit that all clients leave unused."""
_BOOST_UNUSED_MAX = 0.05
"""More than this part is unused only while shares follow a jump, which needs no boost."""
_BOOST_LASTS_S = 10.0
"""Longer than a failover. After that, the boost may no longer fit the demand."""
_IDLE_S = 1.0
_JOINING_S = 0.2
_PEAK_S = 0.5


class CallVerdict(NamedTuple):
    """Whether a call is admitted, and how long it waits before it starts or should be retried."""

    admitted: bool
    delay_s: float = 0.0


ADMITTED = CallVerdict(admitted=True)
CLOSED = CallVerdict(admitted=False, delay_s=limits.QUOTA_LEASE_MS / 1000.0)


class Demand(NamedTuple):
    """A client's periodic report to the primary about one limit.

    `ShareReport` in quota.proto describes the fields.
    """

    demand: int
    held: int
    leaves: bool
    usage: Usage


class Allowance:
    """One client's token bucket for one limit."""

    def __init__(self, rule: LimitRule) -> None:
        self.is_active = False
        """Whether the client must report on this limit.

        A call sets the flag. The last report of a client that has become idle clears it.
        """
        self._held: int | None = None
        self._holders = 1
        self._peak = 0.0
        """The client's highest recent share.

        The token bucket is sized for this share, so that it stays large enough for calls that come
        in batches.
        """
        self._extra = 0.0
        """How many tokens the bucket may hold beyond its usual capacity.

        The primary sometimes grants a client extra calls on top of its share. The capacity is
        raised by the recent grants, so that their tokens fit into the bucket.
        """
        self._due = 0.0
        self._advance_until_s = 0.0
        """Until this time, the client may use its fair share before the primary has granted it.

        This happens after a jump in the client's demand, so that it need not wait for the grant.
        """
        self._tokens = 0.0
        self._borrowed = 0
        self._filled_s = self._reported_s = self._called_s = self._trusted_until_s = 0.0
        self._asked = self._admitted = 0
        self._earned = 0.0
        """How many calls this client could have admitted since the last report, given its share."""
        self._meter = DemandMeter()
        self._is_cut_off = self._is_contended = False
        self._granted_s = self._boost = 0.0
        """`_boost` is the fraction by which the client of a crowded limit exceeds its share.

        It makes up for the tokens that all clients lose by chance, and unlike extra calls, it lasts
        through a failover.
        """
        self._vote = AskingVote()
        self._seconds: ShareSeconds | None = None
        """Set under steady overload, if the limit promises a range for each second."""
        self._cold_until_s = self._cold_calls = 0.0
        """`_cold_calls` is how many more calls this client may admit during a cold start.

        It is the number of calls that the client's shares have allowed so far, minus the number
        that it has admitted.
        """
        self.configure(rule)

    def __repr__(self) -> str:
        return f"<Allowance share={self.share:.1%} tokens={self._tokens:.1f}>"

    def configure(self, rule: LimitRule) -> None:
        """Follow a new version of the rule. The share stays."""
        assert rule.rate is not None, "only rate limits are shared"
        self._rule = rule
        self._is_plain = rule.burst is None and not rule.wait_s
        self._calls_per_s = rule.rate.calls / rule.rate.per_s
        self._burst = rule.burst or self._calls_per_s * BURST_S
        self._tokens = min(self._tokens, self._capacity)
        self._forget_seconds()

    @property
    def is_hurried(self) -> bool:
        """Whether to report early, because this client holds much less than its fair share."""
        return self.share < 0.75 * self._due

    @property
    def is_cold(self) -> bool:
        """Whether the limit was still in its cold start at the last report."""
        return self._reported_s < self._cold_until_s

    @property
    def is_new(self) -> bool:
        """Whether a cold start has just begun, so that further clients are probably joining."""
        return self._cold_until_s - self._reported_s > COLD_S - _JOINING_S

    @property
    def is_crowded(self) -> bool:
        """Whether the client holds a share of a limit whose rate per client is very low."""
        return self._held is not None and is_crowded(self._calls_per_s, self._holders)

    @property
    def is_asking(self) -> bool:
        """Whether a node should decide each call, with the share only as a fallback."""
        is_always = self.is_crowded and self._calls_per_s <= ASKED_PER_S_MAX
        return is_always or self._vote.asks

    @property
    def is_overloaded(self) -> bool:
        """Whether demand exceeds the limit and the cold start is over."""
        return self._is_contended and not self.is_cold

    @property
    def share(self) -> float:
        """This client's part of the limit."""
        return 1.0 / self._holders if self._held is None else self._held / WHOLE

    @property
    def _headroom(self) -> float:
        calls = _HEADROOM_CALLS * math.sqrt(self._holders)
        return min(_HEADROOM_MAX, calls / self._calls_per_s)

    @property
    def _capacity(self) -> float:
        part = self.share if self._held is None else max(self.share, self._peak, self._due)
        # Halve the default burst under steady overload. Otherwise tokens could be saved in one
        # second and spent in the next, and that second would exceed the limit.
        is_halved = self._is_contended and self._meter.is_steady and self._rule.burst is None
        return _SPARE_CALLS + self._extra + self._burst * part * (0.5 if is_halved else 1.0)

    # --- calls -----------------------------------------------------------------------------

    def take(self, now_s: float) -> CallVerdict:
        """Decide on one call."""
        if not self.is_active:
            self._wake(now_s)
        self._asked += 1
        self._called_s = now_s
        if now_s >= self._trusted_until_s and self._rule.alone != "last-share":
            return ADMITTED if self._rule.alone == "open" else CLOSED
        calls_per_s = self._fill(now_s)
        if self._cold_until_s and self._held is not None:
            self._keep_cold_start(now_s)
        verdict, seconds = ADMITTED, self._seconds
        if seconds is not None:
            seconds.advance(now_s)
            if seconds.is_full:
                return CallVerdict(admitted=False, delay_s=seconds.ends_s - now_s)
        if self._tokens < 1.0 and not (seconds and seconds.is_behind(self._meter.per_s, now_s)):
            if not calls_per_s:
                return CallVerdict(admitted=False, delay_s=limits.QUOTA_REPORT_MS / 1000.0)
            delay_s = (1.0 - self._tokens) / calls_per_s
            if delay_s > self._rule.wait_s:
                return CallVerdict(admitted=False, delay_s=min(delay_s, CLOSED.delay_s))
            verdict = CallVerdict(admitted=True, delay_s=delay_s)
        self._tokens -= 1.0
        self._cold_calls -= 1.0
        self._borrowed += 1
        self._admitted += 1
        if seconds is not None:
            seconds.admitted += 1
        return verdict

    def _keep_cold_start(self, now_s: float) -> None:
        left_s = self._cold_until_s - now_s
        if left_s <= 0.0:
            self._cold_until_s = 0.0
            return
        coming = left_s * self._calls_per_s * max(self.share, self._due) * COLD_PART
        self._tokens = min(self._tokens, max(0.0, self._cold_calls + coming))

    def give_back(self) -> None:
        """Undo an admission, because another rule rejected the call."""
        self._tokens = min(self._tokens + 1.0, self._capacity)
        self._borrowed = max(0, self._borrowed - 1)
        self._cold_calls += 1.0
        self._asked = max(0, self._asked - 1)
        self._admitted = max(0, self._admitted - 1)
        if self._seconds is not None:
            self._seconds.admitted -= 1

    def _wake(self, now_s: float) -> None:
        self.is_active = True
        self._filled_s = self._reported_s = now_s
        self._asked = self._admitted = self._borrowed = 0
        self._earned = 0.0
        self._cold_until_s, self._cold_calls = now_s + COLD_S, 0.0
        self._meter = DemandMeter()
        self._tokens = self._capacity
        if not self._is_cut_off:
            self._trusted_until_s = now_s + limits.QUOTA_LEASE_MS / 1000.0

    def _fill(self, now_s: float) -> float:
        calls_per_s = self._calls_per_s * self.share
        if self._is_contended and self._is_plain:
            calls_per_s *= 1.0 - self._headroom
        if now_s > self._filled_s:
            earned = (now_s - self._filled_s) * calls_per_s
            if self._held is not None:
                self._cold_calls += earned * COLD_PART
                self._earned += earned
            if now_s < self._granted_s + _BOOST_LASTS_S:
                earned *= 1.0 + self._boost
            if (advance_s := min(now_s, self._advance_until_s) - self._filled_s) > 0.0:
                earned += advance_s * self._calls_per_s * (self._due - self.share)
            self._tokens = min(self._tokens + earned, self._capacity)
            self._filled_s = now_s
        return calls_per_s

    # --- the primary -----------------------------------------------------------------------

    def report(self, now_s: float) -> Demand:
        """Return the next report for the primary.

        Afterwards, call `on_left`, `on_grant` or `on_failure`, depending on the outcome.
        """
        if now_s - self._called_s >= _IDLE_S:
            self.is_active = False
            return Demand(0, 0, leaves=True, usage=Usage())
        self._fill(now_s)
        usage = Usage()
        seconds = now_s - self._reported_s
        if not self._meter.per_s:
            # Measure over at least one report interval. Otherwise a single call just after a pause
            # would look like a high rate.
            seconds = max(seconds, limits.QUOTA_REPORT_MS / 1000.0)
        if seconds > 0.0:
            self._meter.add(self._asked, seconds)
            self._peak -= self._peak * weight_of(seconds, _PEAK_S)
            self._extra -= self._extra * weight_of(seconds, _PEAK_S)
            call_us = 1e6 / self._calls_per_s
            unused, rejected = self._earned - self._admitted, self._asked - self._admitted
            if self._seconds is not None and self._meter.is_steady:
                # Extra calls would only make this client's seconds less even.
                unused = rejected = 0
            usage = Usage(round(unused * call_us), round(rejected * call_us))
            self._asked, self._admitted, self._earned, self._reported_s = 0, 0, 0.0, now_s
        demand = math.ceil(WHOLE * self._meter.per_s / self._calls_per_s)
        usage = usage._replace(asks=self._vote.wants, votes=True)
        return Demand(min(demand, DEMAND_MAX), self._held or 0, leaves=False, usage=usage)

    def on_grant(self, grant: GrantedShare, sent_s: float, now_s: float, left_s: float) -> None:
        """Start to use a share that the primary has granted.

        The share is valid for a limited time, its lease. The client measures that time from
        `sent_s`, the moment it sent its report. The lease therefore ends on the client before it
        ends on the primary. `left_s` is the rest of the wall clock's current second.
        """
        self._fill(now_s)
        if self._held is None and grant.contended:
            self._tokens = -min(self._borrowed, self._capacity)
        if self._held is None and (self._rule.burst is not None or not grant.cold):
            self._cold_until_s = 0.0
        self._held = min(grant.share, WHOLE)
        # A recovering primary does not know all clients yet, so do not lower the count of clients.
        self._holders = max(self._holders if grant.recovering else 1, grant.holders)
        self._is_contended = grant.contended
        self._due = min(grant.due, WHOLE) / WHOLE
        self._vote.on_grant(grant, self._calls_per_s, self._meter.per_s)
        self._follow_boost(grant, now_s - self._granted_s)
        self._granted_s = now_s
        self._follow_seconds(now_s, left_s)
        self._peak = max(self.share, self._peak)
        extra = grant.extra_us / 1e6 * self._calls_per_s
        self._extra = max(self._extra, min(extra, _SPARE_CALLS))
        self._tokens = min(self._tokens + extra, self._capacity)
        is_advanced = self.is_hurried and not self._meter.is_steady
        self._advance_until_s = now_s + limits.QUOTA_REPORT_MS / 1000.0 if is_advanced else 0.0
        self._trusted_until_s = sent_s + limits.QUOTA_LEASE_MS / 1000.0
        self._is_cut_off = False

    def _follow_boost(self, grant: GrantedShare, seconds: float) -> None:
        if grant.contended and self.is_crowded:
            seconds = min(seconds, limits.QUOTA_REPORT_MS / 1000.0)
            step = min(grant.unused / WHOLE, _BOOST_UNUSED_MAX) * seconds / _BOOST_S
            self._boost = max(0.0, min(self._boost + step, _BOOST_MAX))
        elif not grant.recovering:
            self._boost = 0.0

    def _follow_seconds(self, now_s: float, left_s: float) -> None:
        if not (self._is_plain and self._is_contended and self._meter.is_steady) or self.is_crowded:
            self._forget_seconds()
            return
        if self._seconds is None or not self._seconds.agrees_with(now_s + left_s):
            self._seconds = ShareSeconds(now_s + left_s)
        self._seconds.on_share(self.share, self._calls_per_s, self._holders, now_s)

    def _forget_seconds(self) -> None:
        if self._seconds is not None:
            # Forgive the calls ahead of the pace, which a lower rate would take long to repay.
            self._seconds, self._tokens = None, max(0.0, self._tokens)

    def on_left(self) -> None:
        """Forget the share, which the primary has freed."""
        self._held = self._seconds = None
        self._vote, self._boost = AskingVote(), 0.0
        self._peak = self._due = self._advance_until_s = 0.0
        self._is_cut_off = self._is_contended = False

    def on_failure(self, *, is_final: bool) -> None:
        """Handle a report that failed. The client keeps its last share.

        If the primary rejects reports (`is_final`), the lease on that share ends at once.
        """
        self._is_cut_off = True
        if is_final:
            self._trusted_until_s = 0.0
