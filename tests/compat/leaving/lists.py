"""The reference company behind a balancer, and subscribers that watch each server's own lists.

All of them run on one event loop, in a thread of its own.
"""

from __future__ import annotations

import asyncio
import json
import threading
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Mapping
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from benchmarks.company import grpc_clients
from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.plan import Company
from benchmarks.company.servers import Installation, ServerProcess
from benchmarks.harness.contender import Place
from benchmarks.peers.nacos import NacosConnection

_ARRIVALS_PER_S = 20
"""A Nacos that is short of CPU does not recover from the retries after a faster start."""


class Service(NamedTuple):
    namespace: str
    group: str
    name: str


def run_in_background(stack: ExitStack) -> Callable[[Coroutine[Any, Any, None]], Future[None]]:
    """Return a function that runs a coroutine until it is cancelled, or the stack is closed."""
    runner = stack.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop))
    loop, stop = runner.get_loop(), asyncio.Event()

    async def run() -> None:
        await stop.wait()
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=1)
        # The transports close in later iterations.
        await asyncio.sleep(0.5)

    thread = threading.Thread(target=loop.run_until_complete, args=(run(),))
    thread.start()
    stack.callback(thread.join)
    stack.callback(loop.call_soon_threadsafe, stop.set)
    return partial(asyncio.run_coroutine_threadsafe, loop=loop)


class BalancedCompany:
    """The company's programs, which know only the balancer at 127.0.0.1."""

    def __init__(self, company: Company, tokens: Mapping[str, str], port: int = 8848) -> None:
        """`tokens` are those of each team's user. A login for each program would take minutes."""
        self._programs = company.programs
        balancer = ServerProcess((), Place(Path(), [], []), {"nacos": port})
        self.fleet = Fleet(Installation(Path(), [balancer]))
        self.fleet.tickets = {
            program.number: tokens[program.service.team] for program in self._programs
        }
        self.fleet.unserved.add(self)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for program in self._programs:
                tasks.create_task(grpc_clients.nacos_grpc(self.fleet, program))
                await asyncio.sleep(1 / _ARRIVALS_PER_S)
            self.fleet.unserved.discard(self)


class ListWatch:
    """Subscribes at one server, past the balancer, and notes the instances that its lists omit."""

    def __init__(
        self, host: str, token: str, services: Iterable[Service], port: int = 8848
    ) -> None:
        self._grpc_port = port + 1000
        self._host, self._token, self._services = host, token, list(services)
        self.listed: dict[Service, set[str]] = {}
        """The addresses that callers get: those that are healthy and enabled."""
        self.running: Mapping[Service, set[str]] = {}
        self.left: set[tuple[str, str]] = set()
        """The running instances that a list has omitted, each with its service's name."""

    def missing(self) -> list[tuple[str, str]]:
        """Return the running instances that are not listed now."""
        return [
            (service.name, address)
            for service, addresses in self.running.items()
            for address in addresses - self.listed.get(service, set())
        ]

    async def run(self) -> None:
        """Follow the lists until cancelled."""
        by_namespace = defaultdict(list)
        for service in self._services:
            by_namespace[service.namespace].append(service)
        async with asyncio.TaskGroup() as tasks:
            for services in by_namespace.values():
                tasks.create_task(self._follow(services))

    async def _follow(self, services: list[Service]) -> None:
        by_name = {(service.group.encode(), service.name.encode()): service for service in services}

        def on_push(type_: bytes, message: bytes) -> None:
            if type_ == b"NotifySubscriber":
                text = message[message.index(b'"serviceInfo":') + len(b'"serviceInfo":') :]
                pushed = json.JSONDecoder().raw_decode(text.decode(errors="replace"))[0]
                name = pushed["name"].rpartition("@@")[2].encode()
                self._on_list(by_name[pushed["groupName"].encode(), name], message)

        make = partial(NacosConnection, on_push, self._token.encode())
        while True:
            # A node may move its clients to another node, but this one must stay.
            with suppress(*FAILURES):
                _, connection = await asyncio.get_running_loop().create_connection(
                    make, self._host, self._grpc_port
                )
                with closing(connection):
                    await connection.check()
                    await connection.set_up(b"naming", b"watch")
                    for service in services:
                        members = '"namespace":"{}","groupName":"{}","serviceName":"{}"'.format(
                            *service
                        )
                        members += ',"module":"naming","subscribe":true,"clusters":""'
                        await connection.call(b"SubscribeServiceRequest", members.encode())
                    await connection.must_move.wait()
            await asyncio.sleep(0.1)

    def _on_list(self, service: Service, message: bytes) -> None:
        hosts = grpc_clients.hosts_in(message)
        listed = {
            f"{host['ip']}:{host['port']}" for host in hosts if host["healthy"] and host["enabled"]
        }
        self.listed[service] = listed
        self.left |= {
            (service.name, instance) for instance in self.running.get(service, set()) - listed
        }
