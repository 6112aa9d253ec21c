"""Registrations that skip the gateway."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from foreign import Served, with_protocols

from ssgovern import limits
from ssgovern.api.foreign.shortcut import Shortcut
from ssgovern.errors import DeadlineExceededError
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import model_pb2

KEY = ServiceKey("default", "default", "orders")
SECRET, TTL_MS = b"s" * 16, 30_000


def instance(host: str = "10.0.0.1") -> model_pb2.Instance:
    return model_pb2.Instance(id="a", host=host, port=1, weight=1)


def test_a_registration_reports_its_change_or_is_left_to_the_gateway(tmp_path: Path) -> None:
    """A repeat has no revision, a change has the old instance, and a rejection leaves no lease."""

    async def body(served: Served) -> None:
        shortcut, leases = Shortcut(served.node.server), served.node.server.registry.leases
        assert await shortcut.register(KEY, instance("0.0.0.0"), SECRET, TTL_MS) is None
        assert len(leases) == 0
        first, before = await shortcut.register(KEY, instance(), SECRET, TTL_MS)
        assert (first > 0, before, len(leases)) == (True, b"", 1)
        assert (await shortcut.register(KEY, instance(), SECRET, TTL_MS))[0] == 0
        later, before = await shortcut.register(KEY, instance("10.0.0.2"), SECRET, TTL_MS)
        assert later > first
        assert model_pb2.Instance.FromString(before).host == "10.0.0.1"

    with_protocols(tmp_path, "", body)


def test_every_uncommitted_registration_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Registrations that share the timer each wait their own time, also behind a cancelled one."""

    async def body(served: Served) -> None:
        shortcut, loop = Shortcut(served.node.server), asyncio.get_running_loop()
        monkeypatch.setattr(limits, "HTTP_FORWARD_MS", 50)
        monkeypatch.setattr(served.node.server.registry, "register_one", lambda *_: None)

        async def waited_s() -> float:
            began_s = loop.time()
            with pytest.raises(DeadlineExceededError):
                await shortcut.register(KEY, instance(), b"", 0)
            return loop.time() - began_s

        waits = []
        for _ in range(3):
            waits.append(asyncio.create_task(waited_s()))
            await asyncio.sleep(0.01)
        waits.pop(0).cancel()
        assert min(await asyncio.gather(*waits)) > 0.045

    with_protocols(tmp_path, "", body)
