"""Limits count by values that the application supplies, and enforcers that cannot say so."""

from __future__ import annotations

import enum
import inspect
from collections.abc import Iterator
from typing import Any

import pytest
from support.call_cores import Ruled, text_of

import ssgovern
from ssgovern.capabilities.polling.services.rendering import service_body
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.sdk.calls.limiters import keys
from ssgovern.sdk.hooks.blocks import GuardedBlock
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.enforcers import reports
from ssgovern.sdk.rules.enforcers.sdk import KEYS, features_of
from ssgovern.sdk.rules.language.model import RuleSet

_BY_TENANT = "{by: 'key:tenant', rate: 1/h}"


class Plan(enum.IntEnum):
    GOLD = 1


@pytest.fixture(autouse=True)
def _no_keys(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(keys, "_functions", {})
    yield
    keys._warn_once.cache_clear()


def passes(ruled: Ruled, user: str) -> bool:
    return ruled.admit(user).refusal is None


def test_each_value_has_a_counter_and_the_others_share_one(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """A failing function fails no request, and its message is not logged."""
    tenants = {"a1": "a", "a2": "a", "b1": "b"}
    ssgovern.limit_key("tenant")(lambda request: tenants[request.header("x-user") or ""])
    ruled = Ruled(limit=_BY_TENANT)
    users = ("a1", "a2", "b1", "forged-1", "forged-2")
    assert [passes(ruled, user) for user in users] == [True, False, True, True, False]
    assert ("KeyError" in caplog.text, "forged" in caplog.text) == (True, False)


def test_a_rule_applies_once_its_key_is_registered() -> None:
    """Until then it stops nobody."""
    ruled = Ruled(limit=_BY_TENANT)
    assert [passes(ruled, "a"), passes(ruled, "a")] == [True, True]
    ssgovern.limit_key("tenant")(lambda _: "a")
    assert [passes(ruled, "a"), passes(ruled, "a")] == [True, False]


def test_a_caller_counts_by_the_key_too() -> None:
    """The function receives the outgoing call."""
    ssgovern.limit_key("tenant")(lambda request: request.path)
    ruled = Ruled(limit="{at: caller, by: 'key:tenant', rate: 1/h}")
    assert [ruled.begin(path=path).refusal is None for path in ("/a", "/b", "/a")] == [
        True,
        True,
        False,
    ]


def test_the_counters_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A flood of other values does not reset the counter of one that keeps calling."""
    monkeypatch.setattr(limits, "LIMIT_KEYS_MAX", 5)
    ssgovern.limit_key("tenant")(lambda request: request.header("x-user"))
    ruled = Ruled(limit=_BY_TENANT)
    assert passes(ruled, "greedy")
    assert all(passes(ruled, str(number)) and not passes(ruled, "greedy") for number in range(50))
    assert repr(ruled.guard.limits[0].limiter).endswith("keys=5>")


def test_arguments_have_names_and_positions() -> None:
    """`self` has no position, a default counts, and an object without a stable text is no key."""

    def method(
        self: object, user: int, plan: Plan, paid: bool = True, *, more: Any = None
    ) -> None: ...

    parameters = list(inspect.signature(method).parameters.values())
    block = GuardedBlock("", {}, parameters, (object(), 7), {"plan": Plan.GOLD, "more": object()})
    assert keys.keys_of(block, ["0", "1", "user", "paid", "more"]) == {
        "0": "7",
        "1": "GOLD",
        "user": "7",
        "paid": "true",
    }


def test_a_coroutine_function_is_rejected() -> None:
    """Its result would be no value, so all requests would share one counter."""

    async def tenant(_: object) -> None: ...

    with pytest.raises(TypeError, match="async def"):
        ssgovern.limit_key("tenant")(tenant)


@pytest.mark.parametrize(
    ("kind", "rules"),
    [
        ("route", "{match: {not: {keys: {a: b}}}, to: {version: v1}}"),
        ("route", "{sticky: 'key:a', split: [{to: {version: v1}, weight: 1}]}"),
        ("lane", "name: a, enter: [{at: web, match: {keys: {a: b}}}]"),
    ],
)
def test_only_limits_have_keys(kind: str, rules: str) -> None:
    """Elsewhere, no enforcer would ask the application."""
    with pytest.raises(ssgovern.InvalidArgumentError, match=r"only a limit|cookie:NAME"):
        check_text(text_of(kind, rules))


@pytest.mark.parametrize("rule", [_BY_TENANT, "{match: {any: [{keys: {a: b}}]}, rate: 1/h}"])
def test_other_enforcers_skip_the_rule(rule: str) -> None:
    """Envoy has a gap, and an older starter lacks the feature and does not receive the rule."""
    document = check_text(text_of("limit", rule)).document
    assert [gap.skips_rule for gap in reports.gaps_of(document.rules[0], "gateway")] == [True]
    assert features_of(document) - {*reports.reported_by_poller(["full"])} == {KEYS}
    rules = RuleSet.of([document], 0.0)
    for features, count in ((["full"], 0), (["full", KEYS], 1)):
        assert len(service_body("orders", rules, features=features).rules.limits) == count
