"""Runs a collector as the child of a node, and starts it again when it ends.

The child reads its instructions from standard input and stops at the end of that input, so it ends
with the node even after `kill -9`. Invariant: nothing that happens to the child stops the node.
"""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from importlib.util import find_spec

from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import parse_address
from ssgovern.server.node.lifecycle import RunContext

log = logging.getLogger("ssgovern.telemetry")

NOT_INSTALLED = "the collector needs more packages: pip install '.[telemetry]' in a checkout"

_PROGRAM = (
    "import os, sys; os.nice(5); sys.path[:] = sys.argv[1:]; "
    "from ssgovern.collector.as_child import main; main()"
)
"""The child's program. It lowers its own priority, so that the node runs first when both need the
same core.
"""
_POLL_S = 0.25
_STOP_S = 5.0
_PAUSE_S_MIN, _PAUSE_S_MAX = 0.5, 60.0

_Context = RunContext[TelemetryService, TelemetrySettings]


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
    host = next((each for each in hosts if not is_any(each)), socket.gethostname())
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
    service.has_child = is_wanted(config) and is_installed()
    async with AsyncExitStack() as stack:
        loop = asyncio.get_running_loop()
        if service.has_child:
            task = loop.create_task(_supervise(context, address), name="collector")
            stack.push_async_callback(cancelled, task)
        elif context.settings.start == "always":
            log.error(NOT_INSTALLED)
        if context.settings.receivers_file:
            # Imported lazily, so that other nodes load neither the senders nor `doctor`'s checks.
            from ssgovern.capabilities.telemetry.alarms.findings.announcing import FindingAnnouncer

            announcer = FindingAnnouncer(context)
            service.sender, service.notice_facts = announcer.sender, announcer.facts
            task = loop.create_task(announcer.run(), name="notices")
            stack.push_async_callback(cancelled, task)
        yield


async def _supervise(context: _Context, address: tuple[str, int]) -> None:
    loop = asyncio.get_running_loop()
    pause_s = _PAUSE_S_MIN
    while True:
        started_s = loop.time()
        try:
            why = await _run_once(context, address)
        except OSError as error:
            why = f"could not be started: {error}"
        if loop.time() - started_s > _PAUSE_S_MAX:
            pause_s = _PAUSE_S_MIN
        log.warning("the collector %s; starting it again in %g s", why, pause_s)
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


async def _run_once(context: _Context, address: tuple[str, int]) -> str:
    """Run the child until it ends; return why it did."""
    nodes = context.access.nodes
    assert nodes is not None, "`open_access` gives them to every node"
    keys = nodes.keys()
    # Use Popen, because starting a process through the event loop would copy the node's memory. The
    # child gets its own session, so that Ctrl-C reaches only the node, which then stops the child.
    child = subprocess.Popen(
        [sys.executable, "-P", "-c", _PROGRAM, *sys.path],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        bufsize=0,
        start_new_session=True,
    )
    assert child.stdin is not None, "it was started with a pipe"
    try:
        child.stdin.write(_instructions(context.config, address, keys))
        while child.poll() is None:
            if nodes.keys() != keys:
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


def _instructions(config: ServerConfig, address: tuple[str, int], keys: Sequence[bytes]) -> bytes:
    sections = {"node", "listen", "tls", "log", "data_dir", "telemetry"}
    instructions = {
        "config": config.model_dump(include=sections, exclude_unset=True),
        "address": address,
        "advertised": config.advertised(address[1]),
        "is_clustered": config.is_clustered,
        "keys": [key.hex() for key in keys],
    }
    return json.dumps(instructions).encode() + b"\n"
