"""A client's estimates of the counters that the primary keeps, based on its last answers.

They have three uses. While a counter is certainly used up, the client rejects calls without a
request. If the primary does not answer, the client decides alone. If the primary has lost a
counter, the estimate restores it.

Pure, and not thread-safe.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import LimitRule
from ssgovern.sdk.rules.quota.bucket import (
    ADMITTED,
    CLOSED,
    Bucket,
    CallDecision,
    CounterState,
)


@dataclass(slots=True)
class CounterEstimate:
    """One counter as a client sees it."""

    at_s: float
    used: float = 0.0
    """A lower bound on the counter's value at the primary: other clients may have added to it."""
    used_alone: float = 0.0
    """`used`, plus the calls that this client has admitted alone since the primary's last answer.

    Each such call counts as `1 / share` calls, because the other clients admit calls too.
    """
    asked: float = 0.0
    asked_here: float = 0.0
    share: float = 1.0
    """The fraction of the counter's recent requests that came from this client."""
    taken: int = 0
    """The calls that this client has admitted without a request, since its last request."""


class CounterEstimates:
    """A client's estimates for the most recently used counters of one rule."""

    def __init__(self, rule: LimitRule) -> None:
        self._known: OrderedDict[bytes, CounterEstimate] = OrderedDict()
        self.configure(rule)

    def configure(self, rule: LimitRule) -> None:
        """Follow a new version of the rule. The counts stay."""
        self._alone, self.bucket = rule.alone, Bucket.of(rule)
        for estimate in self._known.values():
            estimate.used = min(estimate.used, self.bucket.capacity)
            estimate.used_alone = min(estimate.used_alone, self.bucket.capacity)

    def of(self, counter: bytes, now_s: float) -> CounterEstimate:
        """Return a counter's estimate, brought up to date."""
        estimate = self._known.get(counter)
        if estimate is None:
            if len(self._known) >= limits.QUOTA_CLIENT_KEYS_MAX:
                self._known.popitem(last=False)
            estimate = self._known[counter] = CounterEstimate(now_s)
        self._known.move_to_end(counter)
        if (seconds := now_s - estimate.at_s) > 0.0:
            estimate.at_s = now_s
            estimate.used = self.bucket.drained(estimate.used, seconds)
            estimate.used_alone = self.bucket.drained(estimate.used_alone, seconds)
            estimate.asked = self.bucket.faded(estimate.asked, seconds)
            estimate.asked_here = self.bucket.faded(estimate.asked_here, seconds)
        return estimate

    def certain_rejection(self, estimate: CounterEstimate) -> CallDecision | None:
        """Return a rejection if the primary would certainly reject the call, and else None."""
        return None if self.bucket.has_room(estimate.used) else self._rejection(estimate.used)

    def take_alone(self, estimate: CounterEstimate) -> CallDecision:
        """Decide a call without the primary, in the way that the rule's `alone` field says."""
        if self._alone != "last-share":
            return ADMITTED if self._alone == "open" else CLOSED
        # Every client sees the same room. When this call arrives, half of the other clients have on
        # average used it already.
        others = min((1.0 / estimate.share - 1.0) / 2.0, self.bucket.capacity - 1.0)
        before = estimate.used_alone + others
        if not self.bucket.has_room(before):
            return self._rejection(before)
        estimate.used_alone += 1.0 / estimate.share
        return CallDecision(admitted=True, delay_s=self.bucket.delay_s(before + 1.0))

    def on_answer(
        self, counter: bytes, state: CounterState, now_s: float, *, is_late: bool = False
    ) -> None:
        """Record the primary's answer. `is_late` means that the call was decided without it."""
        estimate = self.of(counter, now_s)
        if not is_late:
            # A slow primary counts calls that its clients have rejected. If they adopted that
            # count, they would never find room for a call.
            estimate.used = estimate.used_alone = state.used
        estimate.asked = max(state.asked, 1.0)
        # Compute the share from the earlier requests only. The current request is always this
        # client's own, so counting it would make every client overestimate its share.
        earlier = estimate.asked - 1.0
        estimate.share = min(1.0, max(estimate.asked_here, 0.5) / earlier) if earlier > 0.5 else 1.0
        estimate.asked_here += 1.0

    def _rejection(self, used: float) -> CallDecision:
        return CallDecision(admitted=False, delay_s=self.bucket.delay_s(used + 1.0))
