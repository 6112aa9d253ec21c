"""Probes instances over HTTP (`probe.http`), and measures the lag of event loops.

Rules need these two measurements in addition to the results of calls.
"""

from __future__ import annotations

import asyncio
import threading
from ssl import SSLContext
from urllib.parse import quote

from ssgovern.model.instance import for_http
from ssgovern.sdk.calls.circuit_breakers import Circuit
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.transport.http_probe import LINE_BYTES_MAX, status_of

PROBE_TIMEOUT_S = 2.0
LAG_TICK_S = 0.02
LAG_IDLE_S = 10.0
"""The timer that measures lag stops if no limit has read it for this long."""


async def probe_until_closed(target: CallTarget, circuit: Circuit) -> None:
    """Probe an open circuit until `probe.calls` probes in a row succeed.

    Probing starts after the circuit's pause. A probe is a GET of the path that the rule names.
    """
    runtime, group = target.runtime, circuit.group

    def is_wanted() -> bool:
        return (
            group in target.breakers.values()
            and group.opened.get(circuit.key) is circuit
            and bool(group.rule.probe.http)
        )

    passed = 0
    while True:
        with runtime.lock:
            if not is_wanted():
                return
            probe, left_s = group.rule.probe, circuit.probe_at_s - runtime.clock()
            upstream = _probed(target, circuit)
        if left_s > 0.0:
            # Sleep in short steps, because a new version of the rule may shorten the pause.
            await asyncio.sleep(min(left_s, probe.every_s))
            continue
        is_well = upstream is not None and await _responds(
            upstream, target.name, probe.http, target.probe_tls
        )
        passed = passed + 1 if is_well else 0
        with runtime.lock:
            if passed >= probe.calls and is_wanted():
                circuit.close(runtime.clock(), f"GET {probe.http} succeeded")
                return
        await asyncio.sleep(probe.every_s)


def _probed(target: CallTarget, circuit: Circuit) -> Upstream | None:
    if circuit.group.rule.level == "instance":
        return target.upstreams.get(circuit.key)
    web = for_http([upstream.instance for upstream in target.upstreams.values()])
    available = [target.upstreams[instance.id] for instance in web if instance.available]
    return target.runtime.rng.choice(available) if available else None


async def _responds(upstream: Upstream, service: str, path: str, tls: SSLContext | None) -> bool:
    headers = {"Host": quote(service), "User-Agent": "ssgovern-probe"}
    deadline = asyncio.get_running_loop().time() + PROBE_TIMEOUT_S
    try:
        async with asyncio.timeout_at(deadline):
            stream = await asyncio.open_connection(
                upstream.host,
                upstream.port,
                ssl=tls,
                server_hostname=service if tls else None,
                limit=LINE_BYTES_MAX,
            )
        status = await status_of(stream, quote(path, safe="/?&=%:@+,"), headers, deadline=deadline)
        return 200 <= status < 400
    except OSError, UnicodeError:
        # `OSError` covers time-outs and TLS errors. `UnicodeError` means that the host name cannot
        # be encoded for DNS.
        return False


class LoopLag(threading.local):
    """Measures an event loop's lag, which is how late a timer fires.

    Each thread has its own measurement, of its own loop.
    """

    _loop: asyncio.AbstractEventLoop | None = None
    _due_s = _read_s = _worst_s = 0.0

    def read(self) -> float:
        """Return the worst lag since the last reading; 0 in a thread without a loop."""
        loop = asyncio._get_running_loop()
        if loop is None:
            return 0.0
        self._read_s = loop.time()
        if loop is not self._loop:
            self._loop, self._due_s, self._worst_s = loop, self._read_s, 0.0
            self._tick(loop)
        # Include the lag of an overdue timer that has not fired yet: a busy loop may not run it for
        # a long time.
        worst_s, self._worst_s = max(self._worst_s, self._read_s - self._due_s), 0.0
        return worst_s

    def _tick(self, loop: asyncio.AbstractEventLoop) -> None:
        now_s = loop.time()
        if loop is not self._loop or now_s - self._read_s > LAG_IDLE_S:
            self._loop = None
            return
        self._worst_s = max(self._worst_s, now_s - self._due_s)
        self._due_s = now_s + LAG_TICK_S
        loop.call_at(self._due_s, self._tick, loop)
