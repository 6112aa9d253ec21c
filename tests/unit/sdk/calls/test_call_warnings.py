"""The SDK warns when users share a counter, and when a lane serves calls that are not in it."""

from __future__ import annotations

import pytest
from support.call_cores import Ruled, instance

from ssgovern.sdk.rules.language.request import PlainRequest


@pytest.mark.parametrize(
    ("fields", "headers", "advice"),
    [
        ("by: ip", {"x-forwarded-for": "192.0.2.1"}, "`proxies`"),
        ("by: ip", {"x-forwarded-for": "192.0.2.1, [::ffff:10.0.0.1]:80"}, ""),
        ("by: ip", {}, ""),
        ("by: 'header:x-user'", {}, "without header:x-user"),
        ("by: 'header:x-user'", {"x-user": "ann", "x-forwarded-for": "192.0.2.1"}, ""),
        ("by: 'header:x-user', match: {headers: {x-user: '*'}}", {}, ""),
        ("name: all", {}, ""),
    ],
)
def test_a_shared_counter_is_named_once(fields: str, headers: dict[str, str], advice: str) -> None:
    """The warning comes when the limit rejects a request for it."""
    ruled = Ruled(limit=f"{{rate: 1/h, {fields}}}")
    for _ in range(4):
        ruled.guard.admit(PlainRequest(ip="10.0.0.1", headers=headers), {}).end(200)
    warnings = [line for line in ruled.log if "one counter" in line]
    assert [advice in warning for warning in warnings] == ([True] if advice else [])


@pytest.mark.parametrize(
    ("rules", "result", "count"),
    [
        ({}, "g", 1),
        ({"route": "{to: {lane: gray}}"}, "g", 0),
        ({"route": "{to: {lane: '!*'}, otherwise: fail}"}, "!route", 0),
    ],
)
def test_a_lane_that_stands_in_is_named(rules: dict[str, str], result: str, count: int) -> None:
    """A route can allow or forbid it."""
    ruled = Ruled(["a", instance("g", lane="gray")], 0, **rules)
    assert (ruled.shares(20), ruled.log) == ({"a": 1.0}, [])
    for _ in range(2):
        ruled.list([instance("g", lane="gray")])
        assert ruled.call() == result
    assert sum("members of lane gray" in line for line in ruled.log) == count


def test_a_retry_that_reaches_a_lane_is_named() -> None:
    """The ordinary instance is still listed, but refuses connections."""
    ruled = Ruled(["a", instance("g", lane="gray")])
    assert ruled.call({"a": "connect"}) == "ag"
    assert "members of lane gray" in ruled.log[-1]
