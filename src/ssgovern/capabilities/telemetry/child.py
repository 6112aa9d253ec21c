"""Runs a collector as the child of a node or of another collector, and restarts it when it ends.

The child reads its instructions from standard input and stops at the end of that input, so it ends
with its parent even after `kill -9`. Invariant: nothing that happens to it stops the parent.
"""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from importlib.util import find_spec
from typing import Any

from ssgovern.capabilities.telemetry.departures import remove_departed
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any
from ssgovern.runtime.backoff import Backoff
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import parse_address
from ssgovern.server.node.lifecycle import RunContext

log = logging.getLogger("ssgovern.telemetry")

NOT_INSTALLED = "the collector needs more packages: pip install '.[telemetry]' in a checkout"

_PROGRAM = (
    "import os, sys; os.nice(int(sys.argv[1])); sys.path[:] = sys.argv[2:]; "
    "from ssgovern.collector.as_child import main; main()"
)
_POLL_S = 0.25
_STOP_S = 5.0
_PAUSE_S_MIN, _PAUSE_S_MAX = 0.5, 60.0

_Context = RunContext[TelemetryService, TelemetrySettings]
Instructions = dict[str, Any]


def is_installed() -> bool:
    """Whether the packages of the extra `telemetry` are there. Imports none of them."""
    try:
        return all(map(find_spec, ("duckdb", "opentelemetry.proto")))
    except ModuleNotFoundError:
        return False


def is_wanted(config: ServerConfig) -> bool:
    """Whether a node should run a collector.

    With `start = "auto"`, a node runs one only if it has no seeds (addresses of other nodes to
    contact). A machine with several node `processes` thus runs at most one collector, because all
    its nodes except the first have seeds.
    """
    start: str = config.section("telemetry").start
    return start == "always" or (start == "auto" and not config.seeds)


def console_url(config: ServerConfig, *, is_secure: bool) -> str:
    """Return the address at which people most likely reach a node's console, or "" without one."""
    http = config.http
    if http.public_url or not http.port:
        return http.public_url
    hosts = (*http.hosts, parse_address(config.advertised(http.port)).host)
    host = next((address for address in hosts if not is_any(address)), socket.gethostname())
    return f"{'https' if is_secure else 'http'}://{instance_id(host, http.port)}"


@asynccontextmanager
async def run(context: _Context) -> AsyncIterator[None]:
    """Attach the service to its node; run a collector and send notices if the settings say so."""
    service, config = context.service, context.config
    service.access, service.runtime = context.access, context.runtime
    service.node_id, service.tls = config.node.id, context.tls
    if not context.may_start_processes:
        yield
        return
    address = await context.joined()
    service.console_url = console_url(config, is_secure=context.tls is not None)
    if config.is_clustered:
        service.has_left = context.health.has_left
        context.start(remove_departed(service.registry, service.has_left), "departures")
    service.has_child = is_wanted(config) and is_installed()
    async with AsyncExitStack() as stack:
        loop = asyncio.get_running_loop()
        if service.has_child:
            nodes = context.access.nodes
            assert nodes is not None, "`open_access` gives them to every node"
            node = {"address": address, "advertised": config.advertised(address[1])}
            given = instructions_for(config, is_clustered=config.is_clustered, **node)
            # The collector has a lower priority, so that the node runs first on a shared core.
            supervising = supervise(lambda: given | {"keys": [*map(bytes.hex, nodes.keys())]}, 5)
            task = loop.create_task(supervising, name="collector")
            stack.push_async_callback(cancelled, task)
        elif context.settings.start == "always":
            log.error(NOT_INSTALLED)
        if context.settings.receivers_file:
            # Imported lazily, so that other nodes load neither the senders nor `doctor`'s checks.
            from ssgovern.capabilities.telemetry.alarms.findings.notifier import FindingAnnouncer

            announcer = FindingAnnouncer(context)
            service.sender, service.notice_facts = announcer.sender, announcer.facts
            task = loop.create_task(announcer.run(), name="notices")
            stack.push_async_callback(cancelled, task)
        yield


async def supervise(instructions: Callable[[], Instructions], niceness: int = 0) -> None:
    """Keep a collector running until cancelled. It is restarted when its instructions change."""
    loop = asyncio.get_running_loop()
    backoff = Backoff(first_s=_PAUSE_S_MIN, most_s=_PAUSE_S_MAX)
    while True:
        started_s = loop.time()
        try:
            why = await _run_once(instructions, niceness)
        except OSError as error:
            why = f"could not be started: {error}"
        if loop.time() - started_s > _PAUSE_S_MAX:
            backoff.reset()
        pause_s = backoff.next_pause_s()
        log.warning("the collector %s; starting it again in %g s", why, pause_s)
        await asyncio.sleep(pause_s)


async def _run_once(instructions: Callable[[], Instructions], niceness: int) -> str:
    """Run the child until it ends; return why it did."""
    given = instructions()
    # Use Popen, because starting a process through the event loop would copy the node's memory. The
    # child gets its own session, so that Ctrl-C reaches only the node, which then stops the child.
    child = subprocess.Popen(
        [sys.executable, "-P", "-c", _PROGRAM, str(niceness), *sys.path],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        bufsize=0,
        start_new_session=True,
    )
    assert child.stdin is not None, "it was started with a pipe"
    try:
        child.stdin.write(json.dumps(given).encode() + b"\n")
        while child.poll() is None:
            if instructions() != given:
                return "needs the new cluster secret"
            await asyncio.sleep(_POLL_S)
        return f"ended with status {child.returncode}"
    finally:
        child.stdin.close()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_STOP_S):
                    while child.poll() is None:
                        await asyncio.sleep(_POLL_S / 10)
        finally:
            child.kill()
            child.poll()


def instructions_for(config: ServerConfig, **more: object) -> Instructions:
    """Return the instructions for `as_child.collector_of`."""
    sections = {"node", "listen", "tls", "log", "data_dir", "telemetry"}
    return {"config": config.model_dump(include=sections, exclude_unset=True), **more}
