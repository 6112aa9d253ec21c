"""Callers in processes of their own, and a callee whose instance is replaced while they call."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path

from ssgovern import blocking
from ssgovern.model import shard_of
from support.waiting import wait_until

WAIT_S = 120.0
_IN_FLIGHT_S = 2.0


class _Instance(ThreadingHTTPServer):
    status, calls = 200, 0


class _Handler(BaseHTTPRequestHandler):
    server: _Instance

    def do_GET(self) -> None:
        self.server.calls += 1
        self.send_response_only(self.server.status)
        self.send_header("content-length", "0")
        self.end_headers()


class HomeSite:
    """`registry` registers the callees' instances. `stack` ends everything that this starts."""

    def __init__(self, registry: blocking.Registry, servers: Sequence[str], stack: ExitStack):
        self.registry, self._servers, self._stack = registry, ",".join(servers), stack
        self._instances: dict[str, _Instance] = {}
        self._names = (f"svc-{number}" for number in count())

    def names(self, *, led_by: int = 0, not_at: int = 0) -> Iterator[str]:
        """Yield unused names with a certain primary, or that a certain node does not hold."""
        rows = {shard.shard: shard for shard in self.registry.cluster_status(shards=True).shards}
        for name in self._names:
            row = rows[shard_of("default", "default", name)]
            if led_by in (0, row.primary) and not_at not in row.holders:
                yield name

    def replace(self, service: str) -> int:
        """Start an instance and drain the last one, which then fails every call that it gets.

        Return the number of subscribers that have confirmed the drain.
        """
        old, new = self._instances.get(service), _Instance(("127.0.0.1", 0), _Handler)
        thread = threading.Thread(target=self._stack.enter_context(new).serve_forever)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(new.shutdown)
        self.registry.register(service, host="127.0.0.1", port=new.server_port)
        self._instances[service] = new
        if old is None:
            return 0
        release = self.registry.drain(service, f"127.0.0.1:{old.server_port}", deregister=True)
        assert release.complete, release
        time.sleep(_IN_FLIGHT_S)
        old.status = 418
        wait_until(lambda: new.calls > 5, seconds=WAIT_S)
        assert release.gone is not None
        return release.gone.subscribers

    def nodes_of_subscribers(self, service: str, wanted: int = 0) -> list[int]:
        """Return the node of each subscriber, once there are as many as wanted."""

        def nodes() -> list[int]:
            return [
                subscriber.node_id for subscriber in self.registry.subscribers(service).subscribers
            ]

        wait_until(lambda: wanted in (0, len(nodes())), nodes, WAIT_S)
        return nodes()

    def start_caller(self, own: str, callee: str, source: Path | None = None) -> Caller:
        """Start a caller with today's SDK, or with the one in `source`."""
        env = {**os.environ, "SS_GOVERN_SERVER": self._servers}
        env |= {} if source is None else {"PYTHONPATH": str(source)}
        command = [sys.executable, "-P", Path(__file__).with_name("home_caller.py"), own, callee]
        process = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return Caller(process)


class Caller:
    """A running `home_caller.py`."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def stop(self) -> dict[str, int]:
        """Return how many calls had each status or error."""
        return dict(json.loads(self._process.communicate(timeout=WAIT_S)[0]))
