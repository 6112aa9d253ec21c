"""Programs that use Nacos over HTTP, Eureka or Consul, at the pace of the usual Java clients.

Each keeps one connection, and uses the next address after a failure. A failed heartbeat is not
repeated before the next one is due.
"""

import asyncio
import base64
import json
import random
from collections.abc import Sequence
from contextlib import closing
from typing import cast

import httptools

from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.plan import CompanyProgram
from benchmarks.harness.load import LoadError
from benchmarks.protocols.protocol_cases import http_request

_RETRY_S = 5.0
_TIMEOUT_S = {"nacos": 3.0, "eureka": 8.0, "consul": 10.0}


class HttpExchange(asyncio.Protocol):
    """One connection, with one request at a time."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self._parser = httptools.HttpResponseParser(self)
        self._body: list[bytes] = []
        self._done = asyncio.Event()
        self._status = 0

    async def exchange(self, request: bytes) -> tuple[int, bytes]:
        """Return the status and the body of the response. The status is 0 if there is none."""
        self._done.clear()
        self._status = 0
        if not self.transport.is_closing():
            self.transport.write(request)
            await self._done.wait()
        body, self._body = b"".join(self._body), []
        return self._status, body

    async def send(self, request: bytes) -> bytes:
        """Return the body of a successful response. Raises LoadError."""
        status, body = await self.exchange(request)
        if status not in (200, 204):
            raise LoadError(f"status {status}: {body[:200]!r}")
        return body

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._done.set()

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, body: bytes) -> None:
        self._body.append(body)

    def on_message_complete(self) -> None:
        self._status = self._parser.get_status_code()
        self._done.set()


class _HttpClient:
    def __init__(self, fleet: Fleet, program: CompanyProgram, port: str, headers: str = "") -> None:
        self._fleet = fleet
        self._program = program
        self._port = port
        self._headers = f"\r\n{headers}".encode()
        self._turn = program.number
        self._exchange: HttpExchange | None = None

    def close(self) -> None:
        if self._exchange is not None:
            self._exchange.transport.abort()
            self._exchange = None

    async def maybe_send(self, request: bytes) -> bytes | None:
        """Return the body of a successful response, or None."""
        fleet = self._fleet
        await fleet.until_turn()
        try:
            async with asyncio.timeout(_TIMEOUT_S[self._port]):
                if self._exchange is None or self._exchange.transport.is_closing():
                    port = fleet.port(self._port, self._turn)
                    self._exchange = await fleet.dial(self._program, port, HttpExchange)
                return await self._exchange.send(request.replace(b"\r\n", self._headers, 1))
        except FAILURES as error:
            fleet.count_failure("requests", error)
            self._turn += 1
            self.close()
            return None

    async def insist(self, request: bytes) -> bytes:
        """Repeat a request until it succeeds."""
        while (body := await self.maybe_send(request)) is None:
            await asyncio.sleep(random.uniform(0.5, 1.0) * _RETRY_S)
        return body

    async def run(self, first: Sequence[bytes], repeated: Sequence[bytes], period_s: float) -> None:
        """Send the first requests, and then the others in every period, until cancelled."""
        self._fleet.pollers.append(self)
        self._fleet.unserved.add(self)
        with closing(self):
            for request in first:
                await self.insist(request)
            while True:
                if None not in [await self.maybe_send(message) for message in repeated]:
                    self._fleet.unserved.discard(self)
                await asyncio.sleep(period_s)


async def log_in(fleet: Fleet, program: CompanyProgram) -> None:
    """Log a program in at the Nacos port, with its team's password."""
    query = f"username={program.service.team}&password={fleet.installation.password}"
    with closing(_HttpClient(fleet, program, "nacos")) as client:
        body = await client.insist(http_request("POST", f"/nacos/v1/auth/users/login?{query}"))
    fleet.tickets[program.number] = json.loads(body)["accessToken"]


async def nacos_http(fleet: Fleet, program: CompanyProgram) -> None:
    """Register, read the callees, and send a heartbeat every 5 s."""
    path, service = "/nacos/v1/ns/instance", program.service
    query = f"accessToken={fleet.tickets[program.number]}&namespaceId={service.namespace}"
    own = f"{query}&serviceName={service.name}&ip={program.host}&port=8080"
    first = [
        http_request("GET", f"{path}/list?{query}&serviceName={callee.name}")
        for callee in program.callees
    ]
    first.append(http_request("POST", f"{path}?{own}"))
    beat = http_request("PUT", f"{path}/beat?{own}")
    await _HttpClient(fleet, program, "nacos").run(first, [beat], 5.0)


async def eureka(fleet: Fleet, program: CompanyProgram) -> None:
    """Read the registry and register; then renew and read the delta every 30 s."""
    name, host = program.service.name, program.host
    secret = f"{program.service.team}:{fleet.installation.password}".encode()
    headers = f"authorization: Basic {base64.b64encode(secret).decode()}\r\n"
    headers += "accept: application/json\r\naccept-encoding: gzip\r\n"
    instance = {
        **dict.fromkeys(("instanceId", "hostName", "ipAddr"), host),
        "app": name.upper(),
        "vipAddress": name,
        "status": "UP",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {"name": "MyOwn"},
    }
    apps = "/eureka/apps"
    first = (
        http_request("GET", apps),
        http_request("POST", f"{apps}/{name.upper()}", {"instance": instance}),
    )
    repeated = (
        http_request("PUT", f"{apps}/{name.upper()}/{host}"),
        http_request("GET", f"{apps}/delta"),
    )
    await _HttpClient(fleet, program, "eureka", headers).run(first, repeated, 30.0)


async def consul(fleet: Fleet, program: CompanyProgram) -> None:
    """Read the callees and register; then pass a TTL check of 30 s every 10 s."""
    service = {"ID": program.host, "Name": program.service.name, "Address": program.host}
    body = {**service, "Port": 8080, "Check": {"TTL": "30s", "Status": "passing"}}
    first = [http_request("GET", f"/v1/health/service/{callee.name}") for callee in program.callees]
    first.append(http_request("PUT", "/v1/agent/service/register", body))
    passed = http_request("PUT", f"/v1/agent/check/pass/service:{program.host}")
    headers = f"x-consul-token: {fleet.installation.program_token}\r\n"
    await _HttpClient(fleet, program, "consul", headers).run(first, [passed], 10.0)
