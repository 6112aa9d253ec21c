"""Keeps shared limits whole while their primary runs 0.8.0 or older, during an upgrade.

Such a primary takes all programs of this node for one holder. So the node reports the demand of all
of them, as if they were alike, and divides the share that it gets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ssgovern.sdk.rules.limits import QUOTA_LEASE_MS
from ssgovern.sdk.rules.quota.bucket import DEMAND_MAX, WHOLE
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb.quota_pb2 import SharesRequest, SharesResponse


class JointShares:
    """The programs that hold a part of each share. It is empty unless some primary is older."""

    def __init__(self) -> None:
        self._holders: dict[object, dict[bytes, float]] = {}
        """For each limit, when each program last reported."""

    async def ask(
        self,
        side: str,
        request: SharesRequest,
        send: Callable[[SharesRequest], Awaitable[SharesResponse]],
    ) -> SharesResponse:
        """Send one program's reports, and return its own shares."""
        names = [(key_from_wire(request.service), side, each.limit) for each in request.reports]
        for name, report in zip(names, request.reports, strict=True):
            times = len(self._holders.get(name, ())) or 1
            report.demand = min(report.demand * times, DEMAND_MAX)
            report.held = min(report.held * times, WHOLE)
        response = await send(request)
        for name, grant in zip(names, response.grants, strict=True):
            if response.is_by_holder:
                self._holders.pop(name, None)
                continue
            holders = self._holders.setdefault(name, {})
            holders[request.holder] = asyncio.get_running_loop().time()
            grant.share, grant.due = grant.share // len(holders), grant.due // len(holders)
        return response

    def sweep(self, now_s: float) -> None:
        """Forget the programs that have stopped reporting."""
        before_s = now_s - QUOTA_LEASE_MS / 1000.0
        self._holders = {
            name: recent
            for name, holders in self._holders.items()
            if (recent := {each: at_s for each, at_s in holders.items() if at_s > before_s})
        }
