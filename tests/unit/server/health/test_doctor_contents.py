"""`doctor`'s checks of site links, rollouts, transactions and gateways, on canned answers."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace as Canned
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from support.health_reports import DAY_MS, NOW_MS

from ssgovern.bridges.sites import doctor as sites
from ssgovern.bridges.sites.status import LinkReport
from ssgovern.capabilities.rollouts import doctor as rollouts
from ssgovern.capabilities.rollouts.view import RolloutList
from ssgovern.capabilities.rules import doctor as rules
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.capabilities.transactions import doctor as transactions
from ssgovern.cli.doctor.visit import DoctorCheck, DoctorVisit
from ssgovern.errors import UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules.language.items import DocumentName


def said(check: DoctorCheck, registry: Mock) -> list[str]:
    async def run() -> list[str]:
        registry.namespace = "prod"
        visit = DoctorVisit([registry], Mock(), {}, NOW_MS)
        return [
            f"{finding.level} {finding.check}: {finding.detail}" async for finding in check(visit)
        ]

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("age_ms", "problems", "expected"),
    [(0, "", []), (DAY_MS, "", ["warning site-link: "]), (0, "no", ["warning site-link: no"])],
)
def test_site_links(age_ms: int, problems: str, expected: list[str]) -> None:
    """A link is named if it is stale, or reports a problem."""
    report = LinkReport("link", in_step_ms=NOW_MS - age_ms, problems=problems)
    registry = AsyncMock()
    registry.services.return_value = [Canned(service="site-west")]
    registry.get.return_value = [report.to_instance()]
    assert said(sites.check, registry) == expected


@pytest.mark.parametrize(
    ("fields", "levels"),
    [
        ({}, []),
        ({"problem": "cannot publish"}, ["warning"]),
        ({"since_ms": NOW_MS - DAY_MS, "waits_for": "calls"}, ["warning"]),
        ({"since_ms": NOW_MS - DAY_MS, "is_on_hold": True}, ["advice"]),
        ({"since_ms": NOW_MS - DAY_MS, "waits_for": "time"}, []),
        ({"since_ms": NOW_MS - DAY_MS, "waits_for": "time", "is_on_hold": True}, ["advice"]),
    ],
)
def test_rollouts(fields: dict[str, Any], levels: list[str]) -> None:
    """A long wait for a person is only advice, and one that the plan asks for is nothing."""
    assert [line.split()[0] for line in said(rollouts.check, with_rollout(fields))] == levels


@pytest.mark.parametrize("by", ["shares", "weights"])
def test_callers_that_ignore_a_rollout(by: str) -> None:
    """The clients of other registries' ports are named, unless the rollout sets weights."""
    registry = with_rollout({"plan": {"to": "2", "by": by}, "warnings": [{"kind": "callers"}]})
    subscribers = [
        Canned(client_name="shop (Eureka)", address="10.0.0.7", port="eureka"),
        Canned(client_name="cart", address="10.0.0.8", port=""),
    ]
    registry.subscribers = AsyncMock(return_value=Canned(subscribers=subscribers))
    named = ["advice rollout-ignored: shop (Eureka) at 10.0.0.7"]
    assert said(rollouts.check, registry) == (named if by == "shares" else [])


def test_the_query_for_verdicts_has_no_needless_field() -> None:
    """The new `doctor` runs before an upgrade, when the nodes reject fields that they lack."""
    registry = with_rollout({})
    said(rollouts.check, registry)
    _, request, _ = registry.capability.return_value.ask.call_args.args
    assert set(json.loads(request.query_json)) == {"namespace", "since", "points"}


def with_rollout(fields: dict[str, Any]) -> Mock:
    rollout = {"namespace": "prod", "group": "default", "service": "pay", "number": 1} | {
        "plan": {"to": "2"},
        "state": "judging",
        "started_ms": 1,
        "since_ms": NOW_MS,
    }
    body = RolloutList.model_validate({"rollouts": [rollout | fields]}).model_dump_json()
    registry = Mock()
    answers = Canned(body_json=body), UnavailableError("no collector runs")
    registry.capability.return_value.ask = AsyncMock(side_effect=answers)
    return registry


@pytest.mark.parametrize("stuck", [0, 1])
def test_transactions(stuck: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Stuck ones are named with their problem."""
    operator = AsyncMock()
    listed = [Canned(id="t1", problem="refused")] * stuck
    operator.ids_used.return_value = 0.0
    operator.unfinished.return_value = Canned(stuck=stuck, transactions=listed)
    monkeypatch.setattr(transactions, "TransactionOperator", lambda _: operator)
    assert said(transactions.check, Mock()) == ["warning transactions-stuck: t1: refused"] * stuck


@pytest.mark.parametrize(
    ("kind", "rejections", "expected"),
    [
        ("entry", [""], []),
        ("route", [], []),
        ("entry", [], ["warning gateway-missing: "]),
        ("entry", ["", "no key"], ["warning rule-rejected: no key"]),
    ],
)
def test_gateways(
    kind: str, rejections: list[str], expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only entries need a follower, and every follower must obey."""
    listed = [Canned(name=DocumentName("pay", kind), document=None, is_of_rollout=True)]
    monkeypatch.setattr(RuleStore, "listed", AsyncMock(return_value=listed))
    monkeypatch.setattr(RuleStore, "read", AsyncMock(return_value=listed))
    registry = Mock()
    registry.services = AsyncMock(return_value=[])
    registry.configuration.groups = AsyncMock(return_value=["default"])
    followers = Canned(
        subscribers=[Canned(rejection=rejection, features=()) for rejection in rejections]
    )
    registry.configuration.followers = AsyncMock(return_value=followers)
    assert said(rules.check, registry) == expected


def test_concurrent_checks_share_one_reading_of_the_instances() -> None:
    """Otherwise each check would send a request for every service."""
    keys = [ServiceKey("prod", "default", name) for name in ("orders", "stock")]
    registry = AsyncMock(namespace="prod", _deadline=Mock())
    registry.services.return_value = [Canned(key=key) for key in keys]
    registry._session.call.return_value = Canned(instances=["an instance"])

    async def run() -> list[Any]:
        visit = DoctorVisit([registry], Mock(), {}, NOW_MS)
        return await asyncio.gather(*(visit.instances(registry) for _ in range(3)))

    assert asyncio.run(run()) == [{key: ["an instance"] for key in keys}] * 3
    assert registry._session.call.await_count == len(keys)
