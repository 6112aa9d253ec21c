"""The node's side of shared limits: validates clients' requests, and answers them for the shards
that the node leads.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Literal

from ssgovern.capabilities.rules.quota.counters import CounterTable
from ssgovern.capabilities.rules.quota.shares import NO_GRANT, ShareTable
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.quota.bucket import Bucket, CounterState
from ssgovern.server.service import validation
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import model_pb2, quota_pb2

LimitSide = Literal["callee", "caller"]
"""The side of a call on which a limit is enforced. The two sides require different access rights,
so a node keeps their counters separate.
"""

_DIGEST_BYTES_MAX = 32
_NUMBER_MAX = 1e15


class QuotaService:
    """The shares and counters of one node. Methods raise `SsGovernError`s."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self.shares = ShareTable()
        self.counters = CounterTable()
        self.answers: Counter[str] = Counter()
        """The number of answers by outcome, for the metrics."""

    def __repr__(self) -> str:
        return f"<QuotaService {self.shares!r} {self.counters!r}>"

    def share(
        self, side: LimitSide, session: bytes, request: quota_pb2.SharesRequest, now_s: float
    ) -> quota_pb2.SharesResponse:
        """Answer a client's reports with its new shares."""
        if len(request.reports) > limits.QUOTA_REPORTS_MAX:
            most = limits.QUOTA_REPORTS_MAX
            raise LimitExceededError(f"report at most {most} limits at once", limit=most)
        key = self._checked_key(request.service)
        reports = request.reports[:]
        for report in reports:
            _check_digest("limit", report.limit)
        took_over_s = self._took_over_s(key)
        response = quota_pb2.SharesResponse()
        for report in reports:
            limit = key, side, report.limit
            if report.leaves:
                self.shares.on_leave(limit, session)
                grant = NO_GRANT
            else:
                grant = self.shares.on_report(
                    limit, session, report.demand, report.held, now_s, took_over_s
                )
                self.answers["share" if grant.holders else "no-room"] += 1
            response.grants.add(**grant._asdict())
        return response

    def take(
        self, side: LimitSide, request: quota_pb2.TakeRequest, now_s: float
    ) -> quota_pb2.TakeResponse:
        """Decide on one call."""
        key = self._checked_key(request.service)
        _check_digest("counter", request.counter)
        bucket = Bucket(
            _number("calls_per_s", request.calls_per_s, 1.0 / _NUMBER_MAX),
            _number("burst", request.burst, 1.0),
            _number("wait_s", request.wait_s, 0.0),
        )
        estimate = CounterState(
            _number("used", request.used, 0.0), _number("asked", request.asked, 0.0)
        )
        admitted, state = self.counters.on_take(
            (key, side), request.counter, bucket, estimate, now_s, was_alone=request.taken > 0
        )
        self.answers["admitted" if admitted else "rejected"] += 1
        return quota_pb2.TakeResponse(admitted=admitted, used=state.used, asked=state.asked)

    def _checked_key(self, service: model_pb2.ServiceKey) -> ServiceKey:
        """Return the key of a service, or raise unless this node is the primary of its shard."""
        key = validation.service_key(service)
        self._registry.placement.check_read(shard_of(*key), replica_too=False)
        return key

    def _took_over_s(self, key: ServiceKey) -> float | None:
        state = self._registry.state_of(key)
        primary_since_ms = self._registry.primary_since_ms.get(state.shard)
        # In a shard's first epoch there was no earlier primary, so no client holds old shares.
        return (
            None
            if primary_since_ms is None or state.position.epoch <= 1
            else primary_since_ms / 1000.0
        )


def _check_digest(field: str, digest: bytes) -> None:
    if not 0 < len(digest) <= _DIGEST_BYTES_MAX:
        raise InvalidArgumentError(f"{field} must have 1 to {_DIGEST_BYTES_MAX} bytes", field=field)


def _number(field: str, value: float, least: float) -> float:
    if math.isnan(value) or not least <= value <= _NUMBER_MAX:
        raise InvalidArgumentError(
            f"{field} must be between {least:g} and {_NUMBER_MAX:g}", field=field
        )
    return value
