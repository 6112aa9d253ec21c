"""The main program of a collector that a node or another collector has started; see `child`."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ssgovern.capabilities.telemetry.answers import CollectorState
from ssgovern.capabilities.telemetry.settings import TelemetrySettings, process_directory
from ssgovern.errors import SsGovernError
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any
from ssgovern.runtime.process import allow_connections, loop_factory
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.connections.credentials import ChallengeResponder, read_token
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.node.config.keys import ServerConfig, with_all_sections
from ssgovern.server.node.config.topology import parse_address
from ssgovern.server.node.logs import set_up_logs
from ssgovern.server.node.tls.ports import NodeTls
from ssgovern.server.service.node_tokens import NodeTokens

if TYPE_CHECKING:
    from ssgovern.collector.process import Collector

log = logging.getLogger("ssgovern.telemetry")

_STOP_S = 3


def main() -> None:
    """Run until standard input ends or SIGTERM arrives."""
    line = sys.stdin.buffer.readline()
    if not line:
        return
    threading.Thread(target=_stop_with_node, name="node watcher", daemon=True).start()
    instructions = json.loads(line)
    config = with_all_sections().model_validate(instructions["config"])
    allow_connections()
    _raise_oom_score()
    try:
        # Use a separate log directory, because two processes cannot rotate the same log files.
        logs = process_directory(Path(config.log.dir, "telemetry"), instructions.get("number", 1))
        set_up_logs(config.log.model_copy(update={"dir": str(logs)}))
        with (
            asyncio.Runner(loop_factory=loop_factory()) as runner,
            suppress(asyncio.CancelledError),
        ):
            runner.run(_run(config, instructions))
    except SsGovernError as error:
        log.error("the collector cannot run: %s", error)
        sys.exit(1)


def _raise_oom_score() -> None:
    """Ask Linux to kill this process rather than the node when memory runs out."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


def _stop_with_node() -> None:
    os.read(sys.stdin.fileno(), 1)
    # Set an alarm signal that kills this process if it takes too long to stop. That is safe,
    # because acknowledged requests are already on disk.
    signal.alarm(_STOP_S)
    os.kill(os.getpid(), signal.SIGTERM)


async def _run(config: ServerConfig, instructions: dict[str, Any]) -> None:
    collector = collector_of(config, instructions)
    task = asyncio.current_task()
    assert task is not None, "a coroutine runs in a task"
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    await collector.run(_log_ready)


def collector_of(config: ServerConfig, instructions: dict[str, Any]) -> Collector:
    """Return the collector of a command, whose instructions name a `server`, or of a node."""
    # Imported last, so that a node that stops at once does not wait for DuckDB to load.
    from ssgovern.collector.process import Collector, CollectorPlan

    runtime, settings = RealRuntime(), config.section("telemetry")
    # A node's collector shares its files, and must reject the certificates that the node rejects.
    own = parse_address(instructions["advertised"]).host if instructions.get("is_clustered") else ""
    tls = NodeTls(config.tls, runtime.wall_ms, own) if config.tls.cert else None
    token: str | ChallengeResponder | None
    if "server" in instructions:
        server, file = instructions["server"], instructions["token_file"]
        token = read_token(file) if file else None
    else:
        host, port = instructions["address"]
        settings = _settings(config, parse_address(instructions["advertised"]).host)
        if tls is not None:
            tls.set_here(port, (host, *config.listen.hosts), *settings.process_ports)
        keys = [bytes.fromhex(key) for key in instructions["keys"]]
        tokens = NodeTokens(config.node.id, lambda: keys, runtime.random_bytes)
        loopback = "::1" if ":" in host else "127.0.0.1"
        server = instance_id(loopback if is_any(host) else host, port)
        token = ChallengeResponder(tokens.answer)
    # A persistent registration shows that a collector is down. A single node knows that anyway of
    # its own child, but not of further processes.
    ephemeral = not instructions.get("is_clustered", True) and "number" not in instructions
    node_id, name = 0 if "server" in instructions else config.node.id, "ss-govern telemetry"
    registry = connect(
        server, namespace=COLLECTORS.namespace, client_name=name, tls=tls or False, token=token
    )
    plan = CollectorPlan(settings, instructions, config.listen.insecure, node_id, ephemeral)
    return Collector(plan, registry, runtime, tls)


def _settings(config: ServerConfig, node_host: str) -> TelemetrySettings:
    """Return the telemetry settings. Missing hosts and a missing directory follow the node's."""
    settings: TelemetrySettings = config.section("telemetry")
    is_like_node = not settings.host and not is_any(node_host)
    filled = {
        "host": settings.host or config.listen.host,
        "advertise": settings.advertise or (node_host if is_like_node else ""),
        "dir": settings.dir or str(Path(config.data_dir, "telemetry")),
    }
    return settings.model_copy(update=filled)


def _log_ready(state: CollectorState) -> None:
    log.info("collecting", extra={"otlp_http": state.http_address, "otlp_grpc": state.grpc_address})
