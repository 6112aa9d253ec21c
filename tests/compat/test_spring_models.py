"""The reference company's models of the starter send what the real starters send."""

from __future__ import annotations

import asyncio
import os
import re
from collections import Counter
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
from benchmarks.company.real_starters import JARS
from benchmarks.company.servers import Installation, ServerProcess, our_collector, our_nodes
from benchmarks.harness.contender import HOST, Place

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_CALLEE = CompanyService(10)
_PROGRAM = CompanyProgram(0, CompanyService(0), (_CALLEE,))
_POLLS = "all", "default"


def _route(exchange: Exchange) -> str:
    """Return a request's method and URL, without the instance's address."""
    return f"{exchange.method} {re.sub(r'[0-9.]+%3A[0-9]+', 'ADDRESS', exchange.url)}"


def _fields(value: object, path: str) -> Iterator[str]:
    """Yield the path and the type of each value in a body, and the features themselves."""
    if isinstance(value, dict):
        for name, each in value.items():
            yield from _fields(each, f"{path}.{name}")
    elif isinstance(value, list):
        for each in value:
            yield from _fields(each, f"{path}[]")
    elif path.endswith(".features[]"):
        yield f"{path} {str(value).partition(':')[0]}"
    else:
        yield f"{path} {'int' if isinstance(value, float) else type(value).__name__}"


def _sent(exchanges: list[Exchange]) -> set[str]:
    return {
        each
        for one in exchanges
        for each in (_route(one), *_fields(one.request, f"{_route(one)} "))
    }


def _at_rest(balancer: RecordingBalancer) -> list[Exchange]:
    """Return the requests of the last six polls of services, which take 30 s."""
    exchanges = [*balancer.exchanges]
    polls = [at for at, each in enumerate(exchanges) if each.route in _POLLS]
    return exchanges[polls[-7] : polls[-1]]


def _polls(balancer: RecordingBalancer) -> int:
    return sum(len(balancer.of(each)) for each in _POLLS)


async def _until(is_done: Callable[[], bool]) -> None:
    async with asyncio.timeout(START_S):
        while not is_done():
            await asyncio.sleep(0.2)


def _real_starter(port: str, installation: Installation, balancer: RecordingBalancer) -> Program:
    settings = {
        "server.port": (own_port := free_port()),
        "spring.application.name": _PROGRAM.service.name,
        "spring.config.import": ",".join(f"ssgovern:{each}" for each in _PROGRAM.items),
        "cart.stock": _CALLEE.name,
        "ssgovern.server": balancer.address,
        "ssgovern.token": installation.team_tokens[_PROGRAM.service.team],
    }
    command = ["java", "-XX:TieredStopAtLevel=1", f"-Duser.home={installation.directory}"]
    command += ["-jar", str(INSTALLED / JARS[port]), *(f"--{k}={v}" for k, v in settings.items())]
    return Program(
        command, own_port, installation.directory / "jvm.log", {"PATH": os.environ["PATH"]}
    )


async def _record(port: str, place: Place, web_port: int) -> list[RecordingBalancer]:
    """Run a real application and a modelled one until both have been at rest for a while."""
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
            jvm = _real_starter(port, installation, real)
            proxy = ServerProcess([], place, {"http": modelled.server_address[1]})
            fleet = Fleet(replace(installation, servers=[proxy]))
            fleet.sizes[_CALLEE.name] = 1
            model = asyncio.create_task(CLIENTS[port](fleet, _PROGRAM))
            try:
                await asyncio.to_thread(jvm.registered)
                async with httpx.AsyncClient(trust_env=False, timeout=START_S) as web:
                    (await web.get(f"http://{HOST}:{jvm.port}/")).raise_for_status()
                polled = [(each, _polls(each)) for each in (real, modelled)]
                await _until(lambda: all(_polls(each) >= before + 13 for each, before in polled))
                assert (fleet.unserved, fleet.failures, fleet.losses) == (set(), {}, {})
            finally:
                jvm.process.kill()
                jvm.process.wait()
                model.cancel()
                with suppress(asyncio.CancelledError):
                    await model
    return [real, modelled]


@pytest.mark.parametrize("port", JARS)
def test_a_model_sends_the_requests_of_its_starter(
    port: str, tmp_path: Path, web_port: int, measured: list[str]
) -> None:
    """Both use the same routes and fields, at their start and at rest, and in the same rhythm."""
    cores = sorted(os.sched_getaffinity(0))
    real, modelled = asyncio.run(_record(port, Place(tmp_path, cores, cores), web_port))
    assert _sent(modelled.exchanges) == _sent(real.exchanges)
    assert _sent(_at_rest(modelled)) == _sent(_at_rest(real))
    ours, theirs = (Counter(map(_route, _at_rest(each))) for each in (modelled, real))
    # Where a period begins decides whether it has one more request of a kind.
    assert all(abs(ours[route] - count) <= 1 for route, count in theirs.items()), (ours, theirs)
    assert port != "starter" or len(theirs) == 1, "at rest, it only polls"
    for name, each in ("real", real), ("modelled", modelled):
        rest = _at_rest(each)
        measured.append(
            f"{port}, {name}: {len(rest)} requests on {len({e.connection for e in rest})} "
            "connections at rest"
        )
