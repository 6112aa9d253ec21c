"""Notices that a node posts for the evaluator, and the address that links lead to."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from support.web import Site

from ssgovern.capabilities.telemetry.alarms import bodies, message_context
from ssgovern.capabilities.telemetry.alarms.ledger import Notice
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.capabilities.telemetry.child import console_url
from ssgovern.server.node.config.keys import with_all_sections


def test_a_posted_notice_is_listed_once_while_it_is_recent() -> None:
    """Posting may be repeated, and a notice waits for a collector only for a limited time."""
    site = Site()
    node: Any = site.telemetry, site.cluster_client
    now_ms = site.runtime.wall_ms()

    async def listed() -> list[Notice]:
        for id_, age_ms in (("a", 120_000), ("a", 120_000), ("b", 0), ("old", 3_600_000)):
            fields: Any = {"kind": "rollouts", "namespace": "prod", "title": ("x", "y")}
            notice = Notice(id=id_, time_ms=now_ms - age_ms, **fields)
            await AlarmOperations(node[0], node[1], None).notify(notice)
        wanted = bodies.NoticesRequest(kinds=["rollouts"], since_ms=now_ms)
        return await message_context.notices(node[0], node[1], wanted)

    assert [notice.id for notice in asyncio.run(listed())] == ["a", "b"]


@pytest.mark.parametrize(
    ("http", "wanted"),
    [
        ({"port": 0}, ""),
        ({"port": 80, "public_url": "https://govern.example"}, "https://govern.example"),
        ({"port": 7421, "host": "::1"}, "http://[::1]:7421"),
        ({"port": 7421, "host": "::"}, "http://node.example:7421"),
    ],
)
def test_links_lead_where_browsers_reach_the_console(http: dict[str, object], wanted: str) -> None:
    """The public URL is preferred, and an address that stands for all interfaces is never used."""
    given = {"http": http, "listen": {"advertise": "node.example:7420", "insecure": True}}
    assert console_url(with_all_sections().model_validate(given), is_secure=False) == wanted
