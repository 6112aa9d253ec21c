"""Programs and their topics leave nothing for the garbage collector, which a node hardly runs."""

from __future__ import annotations

import gc
from collections import Counter
from pathlib import Path

import httpx
import pytest
from support.foreign import Served, with_protocols
from support.pollers import API, Poller
from support.ports import free_port
from support.waiting import until

from ssgovern.capabilities.polling import polled_topics, programs
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.shared_copy import SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.configuration.item_follower import ItemFollower
from ssgovern.server.api.topics import cache

_KINDS = Poll, programs.Program, PollingSubscriber, SharedCopy, RuleFeed, ItemFollower, TopicView


def _objects() -> Counter[type]:
    every = Counter(map(type, gc.get_objects()))
    return Counter({kind: count for kind, count in every.items() if issubclass(kind, _KINDS)})


def test_a_program_that_has_left_is_freed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reference counting alone frees its record, and the copies that only it has followed."""
    monkeypatch.setattr(polled_topics, "_UNUSED_S", 0.0)
    monkeypatch.setattr(cache, "_SWEEP_S", 0.01)
    monkeypatch.setattr(programs, "_SWEEP_S", 0.01)
    port, program = free_port(), Poller("web", 1, "orders", items=("web.yaml",))
    url = f"http://127.0.0.1:{port}{API}/following/default/all?wait=30s"

    async def body(served: Served) -> None:
        await served.registry.register("orders", host="h", port=1)
        gc.collect()
        gc.disable()
        earlier = _objects()
        async with httpx.AsyncClient(trust_env=False, verify=False, timeout=60) as http:
            for serial, state in enumerate((program.state(), {}), start=1):
                asked = {"id": program.id, "serial": serial, "state": state}
                (await http.post(url, json=asked)).raise_for_status()
        await until(lambda: not served.node.push.subscriptions.count)
        await until(lambda: not _objects() - earlier)

    try:
        with_protocols(tmp_path, "", body, {"http.port": str(port), "telemetry.start": "never"})
    finally:
        gc.enable()
