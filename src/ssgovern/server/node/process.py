"""The process around a node: event loop, signals, garbage collection.

Process-wide concerns are kept here, so that `Node` runs unchanged in the simulator.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
from collections.abc import Callable

from ssgovern.runtime import Runtime
from ssgovern.runtime.process import allow_connections, loop_factory, resident_bytes
from ssgovern.runtime.real import RealRuntime, precise_s
from ssgovern.server.node.bootstrap import NodeBootstrap, with_id
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.health.redaction import RecentWarnings
from ssgovern.server.node.node import Node, NodeReady, OpenPort, OpenProtocols
from ssgovern.server.node.shards.recovery import StartProgress

log = logging.getLogger("ssgovern.node")


def run(
    config: ServerConfig,
    *,
    failpoints: str = "",
    on_progress: Callable[[StartProgress], None] | None = None,
    on_ready: Callable[[NodeReady], None] | None = None,
    lifeline: int | None = None,
    reread: Callable[[], ServerConfig] | None = None,
) -> bool:
    """Run a node in this process until SIGTERM or SIGINT; a second signal stops at once.

    The node also stops when the descriptor `lifeline` becomes readable. Returns whether the node
    stopped because it has left its cluster. `reread` loads the configuration as a restart would.

    Raises SsGovernError if the node cannot start or its disk failed. The caller sets up logging.
    """
    descriptors = allow_connections()
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(
            _run_node(config, failpoints, on_progress, on_ready, descriptors, lifeline, reread)
        )


async def _run_node(
    config: ServerConfig,
    failpoints: str,
    on_progress: Callable[[StartProgress], None] | None,
    on_ready: Callable[[NodeReady], None] | None,
    descriptors_max: int,
    lifeline: int | None,
    reread: Callable[[], ServerConfig] | None,
) -> bool:
    def ready(what: NodeReady) -> None:
        # Let the garbage collector scan only its young generations. A full collection would stall
        # the event loop for a second per million instances. It is also not needed: the long-lived
        # objects form no cycles, so reference counting frees them.
        gc.freeze()
        gc.set_threshold(20_000, 50, 1_000_000)
        gc.enable()
        if on_ready is not None:
            on_ready(what)

    runtime, warnings = RealRuntime(failpoints=failpoints), RecentWarnings()
    logging.getLogger().addHandler(warnings)

    def new_node(own: ServerConfig) -> Node:
        node = Node(
            own,
            runtime,
            on_progress=on_progress,
            on_ready=ready,
            resident_bytes=resident_bytes,
            clock=precise_s,
            descriptors_max=descriptors_max,
            open_http=open_http,
            serve_protocols=serve_protocols,
            may_start_processes=True,
            has_real_sockets=True,
            is_supervised=lifeline is not None,
        )
        node.process_sources.warnings = warnings.lines
        if reread is not None:
            node.process_sources.reread = lambda: with_id(reread(), own.node.id)
        gc.disable()
        return node

    bootstrap = NodeBootstrap(config, runtime, on_progress)
    # Suppress the SDK's log messages while the node seeks its peers or stops. Failed connections
    # are then no reason for a warning.
    logging.getLogger("ssgovern.client").addFilter(
        lambda _: bootstrap.node is not None and not bootstrap.node.is_stopping
    )
    loop = asyncio.get_running_loop()
    signals = 0

    def on_signal() -> None:
        nonlocal signals
        signals += 1
        if signals > 1:
            log.warning("second signal: stopping at once")
            os._exit(130)
        bootstrap.stop()

    def on_lifeline(descriptor: int) -> None:
        loop.remove_reader(descriptor)
        bootstrap.stop()

    if lifeline is not None:
        loop.add_reader(lifeline, on_lifeline, lifeline)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)
    try:
        await bootstrap.run(new_node)
    except BaseExceptionGroup as failures:
        raise _first(failures) from failures
    node = bootstrap.node
    return node is not None and node.cluster is not None and node.cluster.has_left


async def open_http(node: Node, config: ServerConfig, runtime: Runtime) -> OpenPort:
    """Open a node's HTTP port.

    The import is deferred, so that a node without this port does not load the HTTP and metrics
    libraries.
    """
    from ssgovern.server.node import http

    return await http.open_http(node, config, runtime)


def serve_protocols(node: Node, config: ServerConfig, runtime: Runtime) -> OpenProtocols:
    """Serve the protocols of other registries.

    The import is deferred, so that a node that serves none of them does not load their code.
    """
    from ssgovern.server.node import protocols

    return protocols.serving(node, config, runtime)


def _first(failures: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the failure that came first; the others are its consequences."""
    first = failures.exceptions[0]
    return _first(first) if isinstance(first, BaseExceptionGroup) else first
