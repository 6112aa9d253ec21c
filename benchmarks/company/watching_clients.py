"""Programs that only follow their configuration, with one long poll each. They register nothing.

One kind uses the plain HTTP API. The other is a client of Spring Cloud Config, with the starter's
watch.
"""

import asyncio
import base64
import json
import random
from collections.abc import Callable
from contextlib import closing

from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.plan import COMMON_ITEM, CompanyProgram
from benchmarks.company.starter_requests import ConnectionPool
from benchmarks.harness.load import LoadError
from benchmarks.protocols.protocol_cases import http_request
from ssgovern.protocols.spring_config.routes import WATCH_PROPERTY

_WAIT_S = 30
_RETRY_S = 2.0
_NOT_MODIFIED = 304


class _Watcher:
    """After a failure, it tries the next node, and is not served until it has read again."""

    def __init__(self, fleet: Fleet, program: CompanyProgram, port: str, login: str) -> None:
        self._fleet, self._port, self._turn = fleet, port, program.number
        self._pool = ConnectionPool(fleet, program)
        self._header = f"\r\nauthorization: {login}\r\n".encode()
        self._number = program.number

    async def run(self, read: bytes, watch_of: Callable[[bytes], bytes]) -> None:
        """Read, and wait for a change, until cancelled. `watch_of` gets the body that was read."""
        fleet, known = self._fleet, b""
        fleet.unserved.add(self)
        with closing(self._pool):
            while True:
                try:
                    watch = watch_of(await self._send(read))
                    fleet.items_read += watch != known
                    known = watch
                    fleet.unserved.discard(self)
                    fleet.subscribed.add(self._number)
                    while await self._send(watch) in (b"", b'{"changed":false}'):
                        pass
                except FAILURES as error:
                    fleet.count_failure("requests", error)
                    fleet.unserved.add(self)
                    self._turn += 1
                    await asyncio.sleep(random.uniform(0.5, 1.0) * _RETRY_S)

    async def _send(self, request: bytes) -> bytes:
        port, request = (
            self._fleet.port(self._port, self._turn),
            request.replace(b"\r\n", self._header, 1),
        )
        status, body = await self._pool.exchange(port, request, _WAIT_S)
        if status not in (200, _NOT_MODIFIED):
            raise LoadError(f"status {status}: {body[:200]!r}")
        return body


async def http_watch(fleet: Fleet, program: CompanyProgram) -> None:
    """Follow the common item with the HTTP API. All programs share one token."""
    path = f"/api/v1/namespaces/{program.service.namespace}/config/default/{COMMON_ITEM}"

    def watch_of(item: bytes) -> bytes:
        return http_request("GET", f"{path}?after={json.loads(item)['version']}&wait={_WAIT_S}s")

    watcher = _Watcher(fleet, program, "http", f"Bearer {fleet.installation.program_token}")
    await watcher.run(http_request("GET", path), watch_of)


async def spring_config(fleet: Fleet, program: CompanyProgram) -> None:
    """Follow the environment of the common item and the service's own."""
    service = program.service
    base, names = f"/ns/{service.namespace}", f"{COMMON_ITEM.removesuffix('.yaml')},{service.name}"

    def watch_of(environment: bytes) -> bytes:
        sources = (source["source"] for source in json.loads(environment)["propertySources"])
        loaded = [
            json.loads(source[WATCH_PROPERTY]) for source in sources if WATCH_PROPERTY in source
        ]
        state = {"name": f"{service.name} ({program.host})", "loaded": loaded, "applied": loaded}
        return http_request("POST", f"{base}/ss-govern/watch", state)

    secret = base64.b64encode(f"{service.team}:{fleet.installation.password}".encode()).decode()
    watcher = _Watcher(fleet, program, "spring-config", f"Basic {secret}")
    await watcher.run(http_request("GET", f"{base}/{names}/default"), watch_of)
