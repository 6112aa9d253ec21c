"""Decides which queries a node ignores with `dns.silent_when_cut_off` (ADR 96). Pure.

A resolver tries its next server after a timeout, and repeats the query here if none answers.
SERVFAIL would be faster, but dnspython never returns to a server that has sent it.
"""

from __future__ import annotations

from collections import OrderedDict

from ssgovern import limits
from ssgovern.protocols.dns.messages import DnsQuery
from ssgovern.server.service.serving_status import ServingStatus

_RETRY_S_MAX = 30.0
"""After this time, an equal id is a coincidence."""


class Silence:
    """The queries that one port has ignored, and the addresses that have repeated one."""

    def __init__(self, serving_status: ServingStatus) -> None:
        self._serving_status = serving_status
        self._until_s: OrderedDict[int, float] = OrderedDict()
        """By the hash of a query or an address, until when it is answered; oldest first."""

    def ignores(self, query: DnsQuery, address: str) -> bool:
        """Return whether to leave a query unanswered, and remember it."""
        serving_status, until_s = self._serving_status, self._until_s
        # The form of the query keeps a call of dig from changing the answers for its whole machine.
        client = hash((serving_status.since_s, address, query.flags, query.udp_bytes))
        now_s = serving_status.now_s()
        if now_s < until_s.get(client, 0.0):
            return False
        attempt = hash((client, query.id, query.question))
        is_repeated = now_s < until_s.pop(attempt, 0.0)
        if is_repeated:
            pause_ms = max(serving_status.unfit_s * 1000.0, limits.EVICTION_PAUSE_MS_MIN)
            until_s[client] = now_s + min(pause_ms, limits.EVICTION_PAUSE_MS_MAX) / 1000.0
        else:
            until_s[attempt] = now_s + _RETRY_S_MAX
        if len(until_s) > limits.EVICTIONS_KEPT:
            until_s.popitem(last=False)
        return not is_repeated
