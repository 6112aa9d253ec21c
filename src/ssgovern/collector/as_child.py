"""The main program of a collector that a node has started; see `child`."""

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
from typing import Any

from ssgovern.capabilities.telemetry.answers import CollectorState
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.errors import SsGovernError
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any
from ssgovern.runtime.process import allow_connections, loop_factory
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.connecting.credentials import ChallengeResponder
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.node.config.keys import ServerConfig, with_all_sections
from ssgovern.server.node.config.topology import parse_address
from ssgovern.server.node.logs import set_up_logs
from ssgovern.server.node.tls.ports import NodeTls
from ssgovern.server.service.node_tokens import NodeTokens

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
        set_up_logs(config.log.model_copy(update={"dir": str(Path(config.log.dir, "telemetry"))}))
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
    # Imported last, so that a node that stops at once does not wait for DuckDB to load.
    from ssgovern.collector.process import Collector, CollectorPlan

    runtime = RealRuntime()
    host, port = instructions["address"]
    tls = NodeTls(config.tls, runtime.wall_ms) if config.tls.cert else None
    if tls is not None:
        tls.set_here(port, (host, *config.listen.hosts))
    keys = [bytes.fromhex(each) for each in instructions["keys"]]
    tokens = NodeTokens(config.node.id, lambda: keys, runtime.random_bytes)
    registry = connect(
        instance_id(("::1" if ":" in host else "127.0.0.1") if is_any(host) else host, port),
        namespace=COLLECTORS.namespace,
        client_name="ss-govern telemetry",
        tls=tls or False,
        token=ChallengeResponder(tokens.answer, tokens.older),
    )
    plan = CollectorPlan(
        _settings(config, parse_address(instructions["advertised"]).host),
        config.listen.insecure,
        config.node.id,
        # In a cluster, the collector's registration is persistent, so that other nodes can tell
        # that the collector is down. A single node knows that anyway, because the collector is its
        # child.
        ephemeral=not instructions["is_clustered"],
    )
    task = asyncio.current_task()
    assert task is not None, "a coroutine runs in a task"
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    await Collector(plan, registry, runtime, tls).run(_log_ready)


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
