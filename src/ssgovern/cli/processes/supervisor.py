"""Starts a machine's nodes, restarts those that die, and stops them in order.

The supervisor holds no cluster state and handles no requests. Invariants: no node outlives the
supervisor; a configuration error during the first start stops all nodes instead of causing a
restart; the first process stops last, because it may be the controller, which the other nodes need
in order to hand over their shards.
"""

from __future__ import annotations

import logging
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import Any

from ssgovern.cli.exits import EXIT_INTERRUPTED, EXIT_OK
from ssgovern.cli.processes import child
from ssgovern.errors import ConfigError
from ssgovern.runtime.backoff import Backoff
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.processes import LEFT
from ssgovern.server.node.node import NodeReady
from ssgovern.server.node.shards.recovery import StartProgress

log = logging.getLogger("ssgovern.supervisor")

_FIRST_DELAY_S = 0.5
_DELAY_S_MAX = 10.0
_STEADY_S = 30.0
"""A node that dies after running at least this long is restarted at once.

If it keeps dying sooner, the delay before each restart doubles, up to `_DELAY_S_MAX`.
"""


class NodeProcessHandle:
    """One node's process, across its restarts."""

    def __init__(self, number: int, config: ServerConfig) -> None:
        self.number = number
        self.config = config
        self.ready: NodeReady | None = None
        self.ending: child.NodeFailed | child.NodeLeft | None = None
        self.channel: Connection[Any, Any] | None = None
        """The connection to the process; None unless the process is running."""
        self.start_at_s: float | None = 0.0
        """When to start the process; None while it runs, and if it must stay down."""
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None
        self._started_s = 0.0
        self._backoff: Backoff | None = None

    def __str__(self) -> str:
        return f"node {self.config.node.id} (process {self.number})"

    def start(self, failpoints: str) -> None:
        """Start the process, or plan another attempt if the system cannot start one now."""
        self.ending, self.start_at_s, self._started_s = None, None, time.monotonic()
        try:
            self._spawn(failpoints)
        except OSError as error:
            self.kill()
            self._close()
            delay_s = self.schedule_restart()
            log.error("cannot start %s: %s; trying again in %g s", self, error, delay_s)

    def _spawn(self, failpoints: str) -> None:
        self._socket, theirs = socket.socketpair()
        program = f"import {child.__name__} as node; node.run_with_descriptor()"
        with theirs:
            # -P keeps modules in the working directory from shadowing ours. A new session keeps the
            # terminal's Ctrl-C from reaching the process.
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", program, str(theirs.fileno()), str(self)],
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        self.channel = Connection(self._socket.dup().detach())
        self.channel.send((child.values_of(self.config), failpoints))
        log.info("started %s", self, extra={"pid": self._process.pid})

    def stop(self) -> None:
        """Ask the node to stop cleanly, and cancel a pending restart. Idempotent."""
        self.start_at_s = None
        if self._socket is not None:
            self._socket.shutdown(socket.SHUT_WR)
            self._socket.close()
            self._socket = None

    def kill(self) -> None:
        """End the process immediately."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def reap(self) -> int:
        """Wait for the process, which has closed its channel; return its exit code."""
        assert self._process is not None, f"{self} was started"
        self._close()
        return self._process.wait()

    def _close(self) -> None:
        for end in (self.channel, self._socket):
            if end is not None:
                end.close()
        self.channel = self._socket = None

    def schedule_restart(self) -> float:
        """Plan the next start; return the delay in seconds."""
        now_s = time.monotonic()
        if self._backoff is None or now_s - self._started_s >= _STEADY_S:
            self._backoff, delay_s = Backoff(first_s=_FIRST_DELAY_S, most_s=_DELAY_S_MAX), 0.0
        else:
            delay_s = self._backoff.next_pause_s()
        self.start_at_s = now_s + delay_s
        return delay_s


class ProcessSupervisor:
    """Runs the nodes until SIGTERM or SIGINT, or until all have left the cluster."""

    def __init__(
        self,
        configs: Mapping[int, ServerConfig],
        *,
        failpoints: str,
        on_progress: Callable[[StartProgress], None],
        on_ready: Callable[[list[NodeReady]], None],
    ) -> None:
        """Set up the nodes. `on_ready` is called once, after each of them has become ready."""
        self._nodes = [NodeProcessHandle(number, config) for number, config in configs.items()]
        self._failpoints = failpoints
        self._on_progress = on_progress
        self._on_ready = on_ready
        self._was_ready = False
        self._signals = 0
        self._failure: ConfigError | None = None

    def run(self) -> int:
        """Supervise the nodes until they have stopped, and return the exit code.

        Raises ConfigError if a node's configuration prevents the start.
        """
        woken, waker = socket.socketpair()
        waker.setblocking(False)  # noqa: FBT003 - the standard library's signature
        signal.set_wakeup_fd(waker.fileno())
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_signal)
        try:
            while self._signals < 2 and self._step(woken):
                pass
        finally:
            signal.set_wakeup_fd(-1)
            woken.close()
            waker.close()
            for node in self._nodes:
                node.kill()
        if self._failure is not None:
            raise self._failure
        return EXIT_OK if self._signals < 2 else EXIT_INTERRUPTED

    def _on_signal(self, *_: object) -> None:
        self._signals += 1

    @property
    def _is_stopping(self) -> bool:
        return self._signals > 0 or self._failure is not None

    def _step(self, woken: socket.socket) -> bool:
        """Start or stop nodes, then wait for one event; return whether any node is left."""
        if self._is_stopping:
            self._stop_next()
        for node in self._nodes:
            if node.start_at_s is not None and node.start_at_s <= time.monotonic():
                node.start(self._failpoints)
        running = {node.channel: node for node in self._nodes if node.channel is not None}
        due_s = [node.start_at_s for node in self._nodes if node.start_at_s is not None]
        if not running and not due_s:
            return False
        readable = wait([woken, *running], min(due_s) - time.monotonic() if due_s else None)
        if woken in readable:
            woken.recv(64)
        for channel, node in running.items():
            if channel in readable:
                self._receive(node, channel)
        return True

    def _stop_next(self) -> None:
        first, *others = self._nodes
        first.start_at_s = None
        for node in others:
            node.stop()
        if all(node.channel is None for node in others):
            first.stop()

    def _receive(self, node: NodeProcessHandle, channel: Connection[Any, Any]) -> None:
        try:
            message = channel.recv()
        except EOFError, OSError:
            self._on_exit(node, node.reap())
            return
        if isinstance(message, NodeReady):
            node.ready = message
            self._maybe_announce()
        elif not isinstance(message, StartProgress):
            node.ending = message
        elif not self._was_ready and node is next(n for n in self._nodes if n.ready is None):
            self._on_progress(message)

    def _maybe_announce(self) -> None:
        wanted = [node for node in self._nodes if not isinstance(node.ending, child.NodeLeft)]
        ready = [node.ready for node in wanted if node.ready is not None]
        if ready and len(ready) == len(wanted) and not self._was_ready:
            self._was_ready = True
            self._on_ready(ready)

    def _on_exit(self, node: NodeProcessHandle, code: int) -> None:
        ending = node.ending
        if isinstance(ending, child.NodeLeft):
            log.warning("%s has left the cluster and is not restarted", node)
            if node.number:
                Path(node.config.data_dir).rename(node.config.data_dir + LEFT)
            self._maybe_announce()
        elif ending is not None and ending.is_configuration and not self._was_ready:
            self._failure = self._failure or ConfigError(f"{node}: {ending.message}")
        else:
            how = f"was killed by signal {-code}" if code < 0 else f"exited with {code}"
            how = how if ending is None else f"failed: {ending.message}"
            if not self._is_stopping:
                log.error("%s %s; restarting it in %g s", node, how, node.schedule_restart())
            elif code:
                log.error("%s %s", node, how)
