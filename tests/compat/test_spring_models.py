"""The reference company's model of the starter sends what the real starter sends."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from harness.pages import INSTALLED
from harness.recording_balancer import Exchange, RecordingBalancer, recording
from harness.spring_programs import START_S, Program, needs_spring
from support.ports import free_port

from benchmarks.company.events import CLIENTS
from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import Company, CompanyProgram, CompanyService
from benchmarks.company.real_starters import JAR
from benchmarks.company.servers import Installation, ServerProcess, our_collector, our_nodes
from benchmarks.harness.contender import HOST, Place

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_CALLEE = CompanyService(10)
_PROGRAM = CompanyProgram(0, CompanyService(0), (_CALLEE,))
_AT_REST_HEARTBEATS = 30


def _route(exchange: Exchange) -> str:
    """Return a request's method and URL, without the instance's address and name."""
    return f"{exchange.method} {re.sub(r'[0-9.]+%3A[0-9]+|(?<=&name=).*', '…', exchange.url)}"


def _fields(value: object, path: str) -> Iterator[str]:
    """Yield the path and the type of each value in a body, and the features themselves."""
    if isinstance(value, dict):
        for name, element in value.items():
            yield from _fields(element, f"{path}.{name}")
    elif isinstance(value, list):
        for element in value:
            yield from _fields(element, f"{path}[]")
    elif path.endswith(".features[]"):
        yield f"{path} {str(value).partition(':')[0]}"
    else:
        yield f"{path} {'int' if isinstance(value, float) else type(value).__name__}"


def _sent(exchanges: list[Exchange]) -> set[str]:
    return {
        name
        for exchange in exchanges
        for name in (_route(exchange), *_fields(exchange.request, f"{_route(exchange)} "))
    }


async def _until(is_done: Callable[[], bool]) -> None:
    async with asyncio.timeout(START_S):
        while not is_done():
            await asyncio.sleep(0.2)


async def _rest(balancer: RecordingBalancer) -> None:
    wanted = balancer.heartbeats + _AT_REST_HEARTBEATS
    await _until(lambda: balancer.heartbeats >= wanted)


def _real_starter(installation: Installation, balancer: RecordingBalancer) -> Program:
    settings = {
        "server.port": (own_port := free_port()),
        "spring.application.name": _PROGRAM.service.name,
        "spring.config.import": ",".join(f"ssgovern:{item}" for item in _PROGRAM.items),
        "cart.stock": _CALLEE.name,
        "ssgovern.server": balancer.address,
        "ssgovern.token": installation.team_tokens[_PROGRAM.service.team],
    }
    command = ["java", "-XX:TieredStopAtLevel=1", f"-Duser.home={installation.directory}"]
    command += ["-jar", str(INSTALLED / JAR), *(f"--{k}={v}" for k, v in settings.items())]
    return Program(
        command, own_port, installation.directory / "jvm.log", {"PATH": os.environ["PATH"]}
    )


async def _record(place: Place, web_port: int) -> list[tuple[list[Exchange], int]]:
    """Return the exchanges of a real application and a modelled one, and their pings at rest."""
    async with (
        our_nodes(place, 1, ["--telemetry-start=never"]) as installation,
        our_collector(installation, place),
        installation.connect() as registry,
    ):
        await installation.add_users(Company(0.01))
        await installation.add_team_tokens()
        for item in (*_PROGRAM.items, "cart.properties"):
            await registry.configuration.publish(item, "cart.title: cart")
        await registry.register(_CALLEE.name, host=HOST, port=web_port)
        node = installation.servers[0].ports["http"]
        with recording(node) as real, recording(node) as modelled:
            jvm = _real_starter(installation, real)
            proxy = ServerProcess([], place, {"http": modelled.server_address[1]})
            fleet = Fleet(replace(installation, servers=[proxy]))
            fleet.sizes[_CALLEE.name] = 1
            model = asyncio.create_task(CLIENTS["starter"](fleet, _PROGRAM))
            try:
                await asyncio.to_thread(jvm.registered)
                async with httpx.AsyncClient(trust_env=False, timeout=START_S) as web:
                    (await web.get(f"http://{HOST}:{jvm.port}/")).raise_for_status()
                await registry.configuration.publish(_PROGRAM.items[0], "cart.title: basket")
                await _rest(real)
                await registry.register(_CALLEE.name, host=HOST, port=free_port())
                await _rest(real)
                before = [
                    (len(balancer.exchanges), balancer.pings) for balancer in (real, modelled)
                ]
                await _rest(real)
                after = [(len(balancer.exchanges), balancer.pings) for balancer in (real, modelled)]
                assert [count for count, _ in after] == [count for count, _ in before], "only pings"
                assert (fleet.unserved, fleet.failures, fleet.losses) == (set(), {}, {})
            finally:
                jvm.process.kill()
                jvm.process.wait()
                model.cancel()
                with suppress(asyncio.CancelledError):
                    await model
    return [
        (balancer.exchanges, end[1] - start[1])
        for balancer, start, end in zip((real, modelled), before, after, strict=True)
    ]


def test_the_model_sends_the_requests_of_the_starter(tmp_path: Path, web_port: int) -> None:
    """Both use the same routes and fields, and at rest only heartbeats in the same rhythm."""
    cores = sorted(os.sched_getaffinity(0))
    (real, real_pings), (modelled, pings) = asyncio.run(
        _record(Place(tmp_path, cores, cores), web_port)
    )
    assert _sent(modelled) == _sent(real)
    assert any(".applied_ago_ms" in field for field in _sent(real)), "a push was confirmed"
    assert abs(pings - real_pings) <= 2
    assert real_pings < _AT_REST_HEARTBEATS, "some heartbeats need no response"
