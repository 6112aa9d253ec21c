"""Shared limits between a real node and real clients."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.waiting import until

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.rules.quota.metrics import families
from ssgovern.errors import InvalidArgumentError, LimitExceededError, PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.limiters import shared_limits
from ssgovern.sdk.calls.limiters.limiting import Ticket
from ssgovern.sdk.calls.limiters.shared_limits import SharedLimiter, SharedLimits
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.rules import limits as rule_limits
from ssgovern.sdk.rules.language.model import LimitRule, Rate
from ssgovern.server.api.native import capabilities
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import quota_pb2 as pb

ORDERS = ServiceKey("default", "default", "orders")
SERVICE = key_to_wire(ORDERS)
TAKE: dict[str, Any] = {"service": SERVICE, "counter": b"k", "calls_per_s": 1.0, "burst": 1.0}


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait for the node however loaded the machine is."""
    for name in ("_ASK_S", "_SILENT_S", "_REQUEST_S"):
        monkeypatch.setattr(shared_limits, name, 60.0)


@asynccontextmanager
async def limiter(registry: ssgovern.Registry, **fields: Any) -> AsyncIterator[SharedLimiter]:
    shared = SharedLimits(registry, ORDERS, "callee")
    try:
        yield shared.limiter(LimitRule(shared=True, **fields))
    finally:
        await shared.close()


async def passes(found: SharedLimiter, key: str = "") -> bool:
    decision = await asyncio.to_thread(found.take, key, 0.0)
    if isinstance(decision, Ticket):
        await until(lambda: decision.is_settled)
        return decision.granted
    return decision is None


def test_a_client_that_asks_is_never_parked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A parked socket is read later than a call waits for its decision."""

    async def body(served: Served) -> None:
        server, parked = served.node.server, []
        async with limiter(served.registry, rate=Rate(3, 86_400.0)) as found:
            assert await passes(found)
        monkeypatch.setattr(server.parking, "maybe_park", parked.append)
        (asking,) = (connection for connection in server._connections if not connection.may_park)
        for _ in range(limits.PARKED_AFTER_READS_MAX):
            server.count_idle_read(asking)
        assert asking not in parked

    with_protocols(tmp_path, "", body)


def test_clients_share_the_counter_of_each_key(tmp_path: Path) -> None:
    """Calls from any thread count together, rules can change, and the metrics show it."""

    async def body(served: Served) -> None:
        fields: dict[str, Any] = {"rate": Rate(3, 86_400.0), "by": ("header:x-user",)}
        async with (
            limiter(served.registry, **fields) as one,
            limiter(served.registry, **fields) as other,
        ):
            outcomes = [
                await passes(shared_limiter, "ann")
                for shared_limiter in (one, other, one, other, one)
            ]
            assert outcomes == [True, True, True, False, False]
            assert await passes(other, "bob\ud800" * 10_000)
            quota = served.node.server.services["rules"]
            samples = {
                (sample.name, *sample.labels.values()): sample.value
                for family in families(quota)
                for sample in family.samples
            }
            assert samples["ssgovern_quota_counters",] == 2
            assert samples["ssgovern_quota_answers_total", "admitted"] == 4
            assert samples["ssgovern_quota_answers_total", "rejected"] == 1, "one was not asked"
            one.configure(LimitRule(shared=True, burst=4, **fields))
            assert [await passes(one, "ann") for _ in range(2)] == [True, False]
            one.configure(LimitRule(shared=True, rate=Rate(0, 1.0)))
            assert not await passes(one)
            one.configure(LimitRule(shared=True, rate=Rate(1000, 1.0)))
            assert await passes(one)
            await until(lambda: quota.answers["share"] > 0)
        async with limiter(served.registry, rate=Rate(20, 1.0), burst=1, wait_s=30.0) as paced:
            assert [await passes(paced) for _ in range(3)] == [True] * 3

    with_protocols(tmp_path, "", body)


def test_a_grant_counts_the_holders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two clients that report the same limit are two holders."""
    monkeypatch.setattr(rule_limits, "QUOTA_LEASE_MS", 600_000)

    async def body(served: Served) -> None:
        request = pb.SharesRequest(service=SERVICE, reports=[pb.ShareReport(limit=b"l")])
        await served.registry.capability("rules").ask("share-at-callee", request, pb.SharesResponse)
        async with ssgovern.connect(served.registry.connection.address) as other:
            ask = other.capability("rules").ask
            (grant,) = (await ask("share-at-callee", request, pb.SharesResponse)).grants
        assert grant.holders == 2

    with_protocols(tmp_path, "", body)


def test_requests_need_rights_and_valid_numbers(tmp_path: Path) -> None:
    """A caller cannot use up the callee's limit, and nonsense is rejected by name."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_role("web", [("default", "orders", ["read"])])
        token = (await access.create_token(roles=["web"])).token
        async with ssgovern.connect(served.registry.connection.address, token=token) as caller:
            ask = caller.capability("rules").ask
            assert (await ask("take-at-caller", pb.TakeRequest(**TAKE), pb.TakeResponse)).admitted
            with pytest.raises(PermissionDeniedError, match="register"):
                await ask("take-at-callee", pb.TakeRequest(**TAKE), pb.TakeResponse)
            other = pb.SharesRequest(service=key_to_wire(ORDERS._replace(service="payments")))
            with pytest.raises(PermissionDeniedError):
                await ask("share-at-caller", other, pb.SharesResponse)
        ask = served.registry.capability("rules").ask
        assert (await ask("take-at-callee", pb.TakeRequest(**TAKE), pb.TakeResponse)).admitted
        wrong: list[tuple[str, object]] = [("counter", b""), ("counter", bytes(33))]
        for name in ("calls_per_s", "burst", "wait_s", "used", "asked"):
            wrong += [(name, value) for value in (math.nan, math.inf, -1.0)]
        for name, value in [*wrong, ("calls_per_s", 0.0)]:
            with pytest.raises(InvalidArgumentError, match=name):
                await ask("take-at-callee", pb.TakeRequest(**TAKE | {name: value}), pb.TakeResponse)
        reports = [pb.ShareReport(limit=b"l")] * (rule_limits.QUOTA_REPORTS_MAX + 1)
        with pytest.raises(LimitExceededError):
            await ask(
                "share-at-callee",
                pb.SharesRequest(service=SERVICE, reports=reports),
                pb.SharesResponse,
            )

    with_protocols(tmp_path, "", body, GUARDED)


def test_a_node_without_the_operations_leaves_clients_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Each rule follows its `alone`, after one request and one warning."""
    asked: list[None] = []
    monkeypatch.setattr(capabilities, "_operations", lambda: asked.append(None) or {})
    monkeypatch.setattr(shared_limits, "_REJECTED_S", 600.0)

    async def body(served: Served) -> None:
        for rate in (Rate(3, 86_400.0), Rate(1000, 1.0)):
            for alone, expected in (
                ("open", 5),
                ("closed", 0),
                ("last-share", min(rate.calls - 1, 5)),
            ):
                asked.clear()
                caplog.clear()
                async with limiter(served.registry, rate=rate, alone=alone) as found:
                    await passes(found)
                    await until(lambda: "no primary shares" in caplog.text)
                    assert sum([await passes(found) for _ in range(5)]) == expected
                assert (len(asked), caplog.text.count("no primary shares")) == (1, 1)

    with_protocols(tmp_path, "", body)
