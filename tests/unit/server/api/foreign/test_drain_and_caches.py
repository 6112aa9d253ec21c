"""A drain outlasts the lists that other registries' clients cache, at every interface."""

from __future__ import annotations

import asyncio
from pathlib import Path

import httpx
import pytest
from support.foreign import Served, with_protocols
from support.ports import free_port

from ssgovern.cli.options import Target
from ssgovern.cli.services.drain import drain
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.registrations.stop_pause import GRACE_PERIOD

_LONG_S = 20.0, 33.0, 70.0
"""The pauses of these tests. Nothing else in a node sleeps for these times."""


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses that were taken. They are recorded instead of slept."""
    taken, sleep = [], asyncio.sleep

    async def skipping(seconds: float) -> None:
        if seconds in _LONG_S:
            taken.append(seconds)
        await sleep(0 if seconds in _LONG_S else seconds)

    monkeypatch.setattr(asyncio, "sleep", skipping)
    return taken


async def _drain(served: Served, port: int, interface: str, name: str, grace_s: int | None) -> None:
    headers = {"x-ss-govern-console": "1"}
    url = f"http://127.0.0.1:{port}"
    async with httpx.AsyncClient(
        base_url=url, headers=headers, trust_env=False, timeout=60
    ) as http:
        if interface == "sdk":
            assert await served.registry.drain("pay", name, any_owner=True, grace=grace_s)
        elif interface == "command":
            target = Target(served.registry.connection.address, "default", None, 5.0, False, False)
            assert await drain.callback.__wrapped__(target, "pay", name, False, grace_s, 30.0) == 0
        elif interface == "http":
            body = {} if grace_s is None else {"grace_ms": 1000 * grace_s}
            path = f"/api/v1/namespaces/default/services/default/pay/instances/{name}/drain"
            assert (await http.post(path, json=body)).json()["applied"]
        else:
            response = await http.post(f"/do/services/default/default/pay/{name}/drain")
            told = response.json()["told"]
            assert told.startswith(f"{name} is drained")
            assert ("has waited for their default cache time" in told) == (name == "b")


@pytest.mark.parametrize("interface", ["sdk", "command", "http", "console"])
def test_a_drain_pauses_only_for_caches(
    tmp_path: Path, interface: str, pauses: list[float], capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression: it succeeded at once, and a Eureka caller then lost half of its calls."""
    port = free_port()

    async def body(served: Served) -> None:
        for name in "abc":
            await served.registry.register("pay", host="10.0.0.1", port=ord(name), instance_id=name)
        await _drain(served, port, interface, "a", None)
        assert pauses == []
        await served.http["eureka"].get("/eureka/apps")
        await _drain(served, port, interface, "b", None)
        assert pauses == [70.0]
        assert "cannot confirm" not in capsys.readouterr().err
        if interface != "console":
            await _drain(served, port, interface, "c", 33)
            assert pauses == [70.0, 33.0]
            assert ("cannot confirm" in capsys.readouterr().err) == (interface == "command")

    with_protocols(tmp_path, "eureka", body, {"http.port": str(port)})


def test_a_program_that_drains_itself_outlives_the_pause(
    tmp_path: Path, pauses: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It keeps the last 10 s of its grace period for its cleanup."""
    monkeypatch.setenv(GRACE_PERIOD, "30")

    async def body(served: Served) -> None:
        own = await served.registry.register("pay", host="10.0.0.1", port=80)
        await served.http["eureka"].get("/eureka/apps")
        assert (await own.drain()).removed
        assert pauses == [20.0]

    with_protocols(tmp_path, "eureka", body)


@pytest.mark.parametrize("interface", ["owner", "sdk", "command", "http", "console"])
def test_a_drain_counts_the_time_for_which_the_instance_was_disabled(
    tmp_path: Path, interface: str, pauses: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: a stop after an operator's drain paused for the whole time again."""
    port, wall_ms, skipped_ms = free_port(), RealRuntime.wall_ms, [0]
    began_ms = wall_ms(RealRuntime())
    monkeypatch.setattr(RealRuntime, "wall_ms", lambda _: began_ms + skipped_ms[0])

    async def body(served: Served) -> None:
        own = await served.registry.register("pay", host="10.0.0.1", port=80, instance_id="b")
        await served.http["eureka"].get("/eureka/apps")
        for is_enabled, then_ms in ((False, 5_000), (True, 5_000), (False, 37_000)):
            await served.registry.update("pay", "b", enabled=is_enabled, any_owner=True)
            skipped_ms[0] += then_ms
        if interface == "owner":
            assert await own.drain()
        else:
            await _drain(served, port, interface, "b", None)
        assert pauses == [33.0]

    with_protocols(tmp_path, "eureka", body, {"http.port": str(port)})
