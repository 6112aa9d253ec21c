"""Owns what runs for one proxy: its xDS servers with their steering, and its Envoy.

Invariant: leaving the block ends Envoy, unless a bug or an upgrade is the reason. Envoy then goes
on serving, as it does when the agent is killed.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AsyncExitStack
from types import TracebackType
from typing import Any, Self

from ssgovern.errors import ConfigError, SsGovernError
from ssgovern.gateway.agent.proxy_driver import Layout, ProxyDriver
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.body_lengths import body_length_handler
from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.model import ProxyIdentity
from ssgovern.gateway.envoy.directory import AgentDirectory
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor
from ssgovern.gateway.rate_limit_service import SharedLimitService
from ssgovern.gateway.reporting.reporter import ProxyReporter
from ssgovern.gateway.xds.resources import ResourceKind
from ssgovern.gateway.xds.server import AdsServer
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.names import parse_name
from ssgovern.sdk.calls.records.state import ServedInstance
from ssgovern.sdk.telemetry.reporter import flush_reports_soon


class _Warnings(logging.Handler):
    """Shows why rules or credentials are missing, which their followers only log."""

    def __init__(self, announce: Callable[[str], object]) -> None:
        super().__init__(logging.WARNING)
        self._announce = announce

    def emit(self, record: logging.LogRecord) -> None:
        self._announce(record.getMessage())


class Agent:
    """Use with `async with`, while the client is open and the directory is held."""

    def __init__(self, context: AgentContext, directory: AgentDirectory) -> None:
        self.context = context
        self.stack = AsyncExitStack()
        """Closed after the agent's tasks have been cancelled."""
        self.envoy: EnvoySupervisor | None = None
        self.leaves_envoy = False
        """Whether Envoy is to keep running for the next agent."""
        self.on_c_core: Callable[[], object] = lambda: None
        """As in `AdsServer`. Set it before `steer`."""
        self._directory = directory
        self._envoy_server: AdsServer | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._failure: BaseException | None = None
        self._failed = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Agent {self.context.key} {self.envoy}>"

    async def __aenter__(self) -> Self:
        warnings = _Warnings(self.context.announce)
        for logger in map(logging.getLogger, ("ssgovern.rules", "ssgovern.gateway")):
            logger.addHandler(warnings)
            self.stack.callback(logger.removeHandler, warnings)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        async with self.stack:
            for task in self._tasks:
                if not task.done():
                    await cancelled(task)
            if self.envoy is not None and (error is None or isinstance(error, SsGovernError)):
                await flush_reports_soon()
                if not self.leaves_envoy:
                    await self.envoy.stop()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a task until the agent ends."""
        self._tasks.append(asyncio.create_task(work))
        self._tasks[-1].add_done_callback(self._on_ended)

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            if not isinstance(error, SsGovernError):
                self.context.announce(
                    f"the proxy is no longer steered, because of a bug: {error!r}"
                )
            self._failure = self._failure or error
            self._failed.set()

    async def wait_failed(self) -> None:
        """Raise the error of the first task that fails."""
        await self._failed.wait()
        assert self._failure is not None, "it is set before the event"
        raise self._failure

    async def start_envoy(self, envoy: EnvoySupervisor, ports: Iterable[tuple[str, int]]) -> None:
        """Start or adopt Envoy, which is to listen at `ports`. Raises ConfigError."""
        await envoy.stop_if_drained()
        if envoy.pid is None:
            for host, port in ports:
                _check_free(host, port)
        envoy.start()
        self.envoy = envoy
        self.spawn(envoy.keep_running())

    async def steer(
        self, proxy: ProxyIdentity, layout: Layout, place: ServedInstance | None = None
    ) -> ProxyDriver:
        """Begin to serve and steer a proxy. Start Envoy first, unless the proxy is gRPC.

        Envoy's calls are reported as those of the instance at `place`.
        """
        limits = SharedLimitService(self.context.registry)
        self.stack.push_async_callback(limits.close)
        if proxy.kind == "grpc":
            server, envoy = AdsServer(self._directory.grpc_socket, is_envoy=False), None
        else:
            server = self._envoy_server = AdsServer(self._directory.envoy_socket)
            envoy = self.envoy
        steering = ProxyDriver(
            self.context,
            RuleCompiler(proxy),
            server,
            layout,
            limits,
            is_adopted=lambda: envoy is not None and envoy.is_adopted,
        )
        if proxy.kind == "grpc":
            server.on_wanted = lambda name: _follow_if_valid(steering, self.context, name)
            server.on_c_core = self.on_c_core
        handlers = [limits.handler(), body_length_handler()]
        if envoy is not None:
            admin = self._directory.admin_socket
            reporter = ProxyReporter(self.context, admin, steering, place or ServedInstance())
            handlers += reporter.handlers()
            await reporter.begin(envoy)
            self.spawn(reporter.run(envoy))
        await self.stack.enter_async_context(server.serving(handlers))
        self.spawn(steering.run())
        return steering

    async def wait_serving(self) -> None:
        """Wait until Envoy, if there is one, has our configuration. Raises ConfigError."""
        if self.envoy is None or (server := self._envoy_server) is None:
            return
        await server.wait_confirmed()
        for key, reason in server.rejections().items():
            if key.kind is ResourceKind.LISTENER:
                raise ConfigError(f"Envoy cannot listen: {reason}")
        await self.envoy.wait_ready()


def _follow_if_valid(steering: ProxyDriver, context: AgentContext, name: str) -> None:
    if parse_name(name).service == name:
        steering.follow(name)
    else:
        context.announce(f"the program dials xds:///{name:.200}: write a service's name, no port")


def _check_free(host: str, port: int) -> None:
    # Envoy sets SO_REUSEPORT, and so would share a port with another Envoy without a word.
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        raise ConfigError(f"cannot listen at {host}:{port}: {reason}; choose another") from None
