"""Applies the limits to one request, in the same way at the caller and at the callee.

Invariant: what a request took from its limits (tokens of a rate, places in a bulkhead) is returned
exactly once, whether the request is rejected by a later rule, is cancelled while it waits, or ends.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from dataclasses import replace
from math import ceil, inf
from typing import Protocol

from ssgovern.sdk.calls.limiters.limiting import Ticket
from ssgovern.sdk.calls.plans import LimitPlan
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.warnings import shared_counter
from ssgovern.sdk.rules.language.matching import always
from ssgovern.sdk.rules.language.request import RequestFacts

LOG_EVERY_S = 60.0
_EXAMINED_EVERY = 11


class GovernedFacts(RequestFacts, Protocol):
    """The properties of a request that rules can match.

    The core fills in the attributes below: `keys` only if a limit needs them.
    """

    lane: str
    caller: str
    caller_labels: Mapping[str, str]
    keys: Mapping[str, str]


class LimitedRequest:
    """One request on its way through the limits; the base of `GovernedCall` and `Admission`.

    For speed, it has no `__init__`: the subclasses initialize these slots.
    """

    __slots__ = (
        "_admitted_s",
        "_awaited",
        "_deadline_s",
        "_facts",
        "_limits",
        "_runtime",
        "_taken",
        "refusal",
        "ticket",
    )

    refusal: CallRefusal | None
    """Set if the request must not go on."""
    ticket: Ticket | None
    """Set while the request must wait; see `waiting.py`."""
    _runtime: GovernorRuntime
    _facts: GovernedFacts
    _deadline_s: float
    _admitted_s: float
    _limits: Iterator[LimitPlan] | None
    """The limits that the request has yet to pass."""
    _taken: list[tuple[LimitPlan, str]]
    _awaited: tuple[LimitPlan, str] | None
    """The limit for which the request is waiting, with its key; None if it waits for no limit."""

    def resume(self) -> None:
        """Go on after the wait for `ticket`. Afterwards there may be another ticket."""
        with self._runtime.lock:
            if self.ticket is None:
                return
            awaited = self._awaited
            if self._end_wait() or awaited is None:
                if awaited is not None:
                    self._runtime.counts.passed[awaited[0].counted_as] += 1
                self._proceed(self._runtime.clock())
            else:
                self._reject(awaited[0], 0.0)

    def _proceed(self, now_s: float) -> None:
        """Continue with a request that has waited and was then admitted."""
        raise NotImplementedError

    def _pass_limits(self, ahead: Iterator[LimitPlan], now_s: float) -> bool:
        """Take the request through the limits in `ahead`; return True if all of them admit it.

        Otherwise set `ticket` if the request must wait, or `refusal` if it is rejected.
        """
        facts = self._facts
        for limit in ahead:
            if limit.matches is always or limit.matches(facts):
                key = "" if limit.key_of is None else limit.key_of(facts)
                decision = limit.limiter.take(key, now_s)
                if decision is None:
                    self._taken.append((limit, key))
                    self._runtime.counts.passed[limit.counted_as] += 1
                    continue
                self._hold_up(limit, key, decision, now_s)
                return False
        self._admitted_s = now_s
        return True

    def _hold_up(self, limit: LimitPlan, key: str, decision: Ticket | float, now_s: float) -> None:
        """Queue or reject the request, according to the limit's decision."""
        if isinstance(decision, Ticket):
            self._wait_for(decision, (limit, key), now_s)
        else:
            self._reject(limit, decision)

    def _wait_for(
        self, ticket: Ticket, awaited: tuple[LimitPlan, str] | None, now_s: float
    ) -> None:
        ticket.wait_s = max(0.0, min(ticket.wait_s, self._deadline_s - now_s))
        self.ticket, self._awaited = ticket, awaited

    def _end_wait(self) -> bool:
        """End the request's wait for a limit, and return whether it was admitted."""
        ticket, self.ticket = self.ticket, None
        assert ticket is not None, "only a request with a ticket waits"
        granted = ticket.granted
        if self._awaited is not None:
            limit, key = self._awaited
            if granted:
                self._taken.append(self._awaited)
            elif limit.bulkhead is not None:
                limit.bulkhead.withdraw(key, ticket)
        return granted

    def _reject(self, limit: LimitPlan, retry_after_s: float) -> None:
        limit.rejected += 1
        self._runtime.counts.refused[limit.counted_as] += 1
        refusal, answer = limit.refusal, limit.rule.answer
        if (now_s := self._runtime.clock()) - limit.logged_s >= LOG_EVERY_S:
            limit.logged_s = now_s
            text = f"{refusal.service}: limit {refusal.rule} rejects calls, {limit.rejected} so far"
            self._runtime.log(logging.WARNING, text)
        # Rejections must stay cheap in a flood, so only some are examined.
        if limit.rule.by and not limit.has_warned and limit.rejected % _EXAMINED_EVERY == 1:
            runtime = self._runtime
            if text := shared_counter(
                limit.rule, self._facts, has_no_proxies=runtime.has_no_proxies
            ):
                limit.has_warned = True
                runtime.log(logging.WARNING, f"{refusal.service}: {text}")
        if 0.0 < retry_after_s < inf and "retry-after" not in dict(answer.headers):
            headers = (*answer.headers, ("retry-after", str(ceil(retry_after_s))))
            refusal = refusal._replace(answer=replace(answer, headers=headers))
        self._refuse(refusal)

    def _refuse(self, refusal: CallRefusal) -> None:
        self.refusal = refusal
        self._refund()

    def _refund(self) -> None:
        """Give back what the request took from its limits, because it will not be made."""
        if self.ticket is not None:
            self._end_wait()
        while self._taken:
            limit, key = self._taken.pop()
            limit.limiter.refund(key)

    def _release(self, now_s: float) -> None:
        """Free the places of a request that has ended."""
        for limit, key in self._taken:
            if limit.bulkhead is not None:
                limit.bulkhead.release(key, now_s, now_s - self._admitted_s)
        self._taken.clear()
