"""A client's estimates of a shared limit's counters, which are kept at the shard's primary.

The estimates serve a small limit, and are based on the primary's last answers. They have three
uses. While a counter is certainly used up, the client rejects calls without asking the primary. If
the primary does not answer, the client decides alone. If the primary has lost a counter, the
estimate restores it.

Pure, and not thread-safe.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from dataclasses import dataclass

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule
from ssgovern.capabilities.rules.quota.allowance import (
    ADMITTED,
    BURST_S,
    CLOSED,
    COLD_PART,
    CallVerdict,
)
from ssgovern.capabilities.rules.quota.asking import ASKED_DEMAND_PER_S_MAX
from ssgovern.capabilities.rules.quota.bucket import Bucket
from ssgovern.capabilities.rules.quota.counters import Reading
from ssgovern.capabilities.rules.quota.seconds import EXCESS
from ssgovern.capabilities.rules.quota.shares import COLD_S

_FULL_S = 1.0
"""How long a counter is assumed to stay used up, if other clients are using it too."""
_FULL_PART = 0.9


@dataclass(slots=True)
class Estimate:
    """One counter as a client sees it."""

    at_s: float
    used: float = 0.0
    """A lower bound on the counter's value at the primary: other clients may have added to it."""
    used_alone: float = 0.0
    """The estimated value of the counter while this client decides without the primary.

    It is `used` plus the calls admitted locally since the primary's last answer. Each such call
    counts as `1 / share` calls, because the other clients admit calls too.
    """
    asked: float = 0.0
    asked_here: float = 0.0
    share: float = 1.0
    """The fraction of the counter's recent requests that came from this client."""
    taken: int = 0
    """The calls that this client has admitted since its last request to the primary."""
    primary: int | None = None
    """The primary that received that request."""
    unanswered: int = 0
    """The calls that this client admits by itself unless the primary answers them in time."""
    rejected: float = 0.0
    """The calls that this client has rejected since its last request, fading like `asked`."""
    node: int = 0
    """The node that last reported the counter's state.

    It is reset to 0 when the client admits or rejects a call without asking a node.
    """
    full_until_s: float = 0.0
    """Until this time, the counter is probably still used up by other clients' calls."""
    is_recorded: bool = False
    """Whether clients record the counter's admitted calls at the shard's other nodes."""

    def on_decided_alone(self, verdict: CallVerdict) -> None:
        """Record a call that no node has counted."""
        self.taken += verdict.admitted
        self.node = 0

    def pop_taken(self, primary: int) -> int:
        """Return the admitted calls that `primary` must add to its counter.

        A new primary adds none, because it has them from records or from the clients' estimates.
        """
        taken = self.taken if self.primary in (None, primary) else 0
        self.taken, self.primary = 0, primary
        return taken


class Estimates:
    """A client's estimates for the most recently used counters of one rule."""

    def __init__(self, rule: LimitRule, *, is_divided: bool = False) -> None:
        """Start with no estimates.

        `is_divided` is True for a limit that is normally divided among its clients in shares. Such
        a limit uses a counter at the primary only while it has many clients.
        """
        self._is_divided = is_divided
        self._known: OrderedDict[bytes, Estimate] = OrderedDict()
        self.configure(rule)

    def configure(self, rule: LimitRule) -> None:
        """Follow a new version of the rule. The counts stay."""
        assert rule.rate is not None, "only rate limits are shared"
        self.alone = rule.alone
        calls, per_s = rule.rate
        rate = calls / per_s
        self._may_record = rate <= ASKED_DEMAND_PER_S_MAX and rule.alone == "last-share"
        if rule.burst is not None:
            self.bucket = Bucket(rate, rule.burst, rule.wait_s)
        elif self._is_divided:
            self.bucket = Bucket(
                rate, rate * BURST_S, rule.wait_s, rate * COLD_S * COLD_PART, COLD_S
            )
        elif rule.wait_s:
            self.bucket = Bucket(rate, calls, rule.wait_s)
        else:
            self.bucket = Bucket(rate, calls, 0.0, calls, min(per_s, COLD_S))
        # A low rate that is stated per minute or longer promises nothing about single seconds.
        if self.bucket.cold_s and (rate * EXCESS >= 1.0 or per_s <= 1.0):
            ceiling = max(math.ceil(rate), int(rate + rate * EXCESS))
            if ceiling <= limits.QUOTA_CEILING_CALLS_MAX:
                self.bucket = self.bucket._replace(ceiling=ceiling)
        for each in self._known.values():
            each.used = min(each.used, self.bucket.capacity)
            each.used_alone = min(each.used_alone, self.bucket.capacity)

    def of(self, counter: bytes, now_s: float) -> Estimate:
        """Return a counter's estimate, brought up to date."""
        estimate = self._known.get(counter)
        if estimate is None:
            if len(self._known) >= limits.QUOTA_CLIENT_KEYS_MAX:
                self._known.popitem(last=False)
            estimate = self._known[counter] = Estimate(now_s)
        self._known.move_to_end(counter)
        if (seconds := now_s - estimate.at_s) > 0.0:
            estimate.at_s = now_s
            estimate.used = self.bucket.drained(estimate.used, seconds)
            estimate.used_alone = self.bucket.drained(estimate.used_alone, seconds)
            estimate.asked = self.bucket.faded(estimate.asked, seconds)
            estimate.asked_here = self.bucket.faded(estimate.asked_here, seconds)
            estimate.rejected = self.bucket.faded(estimate.rejected, seconds)
        return estimate

    def certain_rejection(self, estimate: Estimate) -> CallVerdict | None:
        """Return a rejection if the primary would certainly reject the call, and else None."""
        if self.bucket.has_room(estimate.used):
            return None
        estimate.rejected += 1.0
        return self._rejection(estimate.used)

    def take_alone(self, estimate: Estimate) -> CallVerdict:
        """Decide a call without the primary, in the way that the rule's `alone` field says.

        The primary's next answer overwrites the local count.
        """
        if self.alone != "last-share":
            return ADMITTED if self.alone == "open" else CLOSED
        # All clients are deciding without the primary, so admit this call only if there is room for
        # one call from every client. Otherwise they would all see room for one last call, and all
        # admit one at the same moment.
        before = estimate.used_alone + min(1.0 / estimate.share, self.bucket.burst) - 1.0
        if not self.bucket.has_room(before):
            return self._rejection(before)
        estimate.used_alone += 1.0 / estimate.share
        return CallVerdict(admitted=True, delay_s=self.bucket.delay_s(before + 1.0))

    def on_answer(
        self, counter: bytes, reading: Reading, now_s: float, node: int = 0, rejected: float = 0.0
    ) -> None:
        """Record a node's answer, whose `asked` includes `rejected` calls of this client."""
        estimate = self.of(counter, now_s)
        estimate.node = node
        is_queued = reading.used > self.bucket.burst
        estimate.is_recorded = self._may_record and (reading.overloaded or is_queued)
        estimate.used = estimate.used_alone = reading.used
        estimate.asked = max(reading.asked, 1.0)
        # Compute the share from the earlier requests only. The current request is always this
        # client's own, so counting it would make every client overestimate its share.
        earlier = estimate.asked - 1.0 - rejected
        estimate.share = min(1.0, max(estimate.asked_here, 0.5) / earlier) if earlier > 0.5 else 1.0
        estimate.asked_here += 1.0 + rejected
        is_full = estimate.share < _FULL_PART and reading.used > _FULL_PART * self.bucket.capacity
        estimate.full_until_s = now_s + _FULL_S if is_full else 0.0

    def _rejection(self, used: float) -> CallVerdict:
        return CallVerdict(admitted=False, delay_s=self.bucket.delay_s(used + 1.0))
