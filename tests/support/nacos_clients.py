"""A Nacos client made of grpcio and raw HTTP, which shares no code with the server."""

from __future__ import annotations

import asyncio
import gc
import json
import socket
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import grpc
import httpx

from support.foreign import Served, with_protocols
from support.ports import free_port

JAVA, PYTHON = "Nacos-Java-Client:v3.0.3", "Nacos-Python-Client:v3.2.0"


def nacos_port() -> int:
    """Return a free port whose gRPC port is free too."""
    while True:
        port = free_port()
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port + 1000))
            return port


def with_nacos(
    tmp_path: Path,
    body: Callable[[Served], Coroutine[Any, Any, None]],
    settings: Mapping[str, str] | None = None,
) -> None:
    """Run `body` with a node that serves Nacos clients."""
    with_protocols(tmp_path, "nacos", body, {"nacos.port": str(nacos_port()), **(settings or {})})
    _release_grpc()


def run_clients(main: Coroutine[Any, Any, None]) -> None:
    """Like `asyncio.run`, for a coroutine that uses gRPC."""
    asyncio.run(main)
    _release_grpc()


def _release_grpc() -> None:
    """Stop grpcio's thread, which runs for as long as a reference cycle holds a call."""
    if any("_poll_wrapper" in thread.name for thread in threading.enumerate()):
        gc.collect()


async def hosts(http: httpx.AsyncClient, service: str, **more: str) -> list[dict[str, Any]]:
    """Return a service's instances, as the HTTP port lists them."""
    response = await http.get("/nacos/v1/ns/instance/list", params={"serviceName": service, **more})
    assert response.status_code == 200, response.text
    return list(parsed(response.content)["hosts"])


async def until_ports(http: httpx.AsyncClient, service: str, ports: list[int]) -> None:
    """Wait until exactly these ports are listed."""
    async with asyncio.timeout(60):
        while sorted(host["port"] for host in await hosts(http, service)) != ports:
            await asyncio.sleep(0.02)


def parsed(text: bytes) -> Any:
    """Parse JSON, which must not contain null."""

    def without_null(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        assert all(value is not None for _, value in pairs), text
        return dict(pairs)

    return json.loads(text, object_pairs_hook=without_null)


def _field(number: int, value: bytes) -> bytes:
    size, length = len(value), b""
    while size > 0x7F:
        size, length = size >> 7, length + bytes([size & 0x7F | 0x80])
    return bytes([number << 3 | 2]) + length + bytes([size]) + value


def _fields(message: bytes) -> dict[int, bytes]:
    found, at = {}, 0
    while at < len(message):
        number, size, shift = message[at] >> 3, 0, 0
        while True:
            at += 1
            size, shift = size | (message[at] & 0x7F) << shift, shift + 7
            if message[at] < 0x80:
                break
        found[number], at = message[at + 1 : at + 1 + size], at + 1 + size
    return found


def payload(
    type_: str, body: object, token: str = "", client_ip: str = "", token_as: str = "accessToken"
) -> bytes:
    """Encode a Nacos payload."""
    header = _field(7, _field(1, token_as.encode()) + _field(2, token.encode()))
    metadata = _field(3, type_.encode()) + header + _field(8, client_ip.encode())
    return _field(2, metadata) + _field(3, _field(2, json.dumps(body).encode()))


def _opened(message: bytes) -> dict[str, Any]:
    fields = _fields(message)
    return {"@type": _fields(fields[2])[3].decode(), **parsed(_fields(fields[3])[2])}


class NacosClient:
    """One gRPC connection. Responses and pushes have their type under `@type`."""

    def __init__(self, channel: grpc.aio.Channel, token: str) -> None:
        self.channel = channel
        self.token = token
        self.stream: Any = None

    async def send(self, message: bytes) -> dict[str, Any]:
        call: Any = self.channel.unary_unary("/Request/request")
        return _opened(await call(message, wait_for_ready=True, timeout=60))

    async def ask(self, type_: str, **body: object) -> dict[str, Any]:
        return await self.send(payload(type_, body, self.token))

    async def ok(self, type_: str, **body: object) -> dict[str, Any]:
        response = await self.ask(type_, **body)
        assert (response["resultCode"], response["errorCode"]) == (200, 0), response
        return response

    async def set_up(self, client_ip: str = "", **body: object) -> None:
        await self.ok("ServerCheckRequest")
        self.stream = self.channel.stream_stream("/BiRequestStream/requestBiStream")()
        await self.stream.write(payload("ConnectionSetupRequest", body, client_ip=client_ip))
        await self.ok("HealthCheckRequest")

    async def register(self, service: str, port: int, **more: object) -> None:
        instance = {"ip": "127.0.0.2", "port": port, **more}
        await self.ok(
            "InstanceRequest", serviceName=service, type="registerInstance", instance=instance
        )

    async def deregister(self, service: str, port: int) -> None:
        instance = {"ip": "127.0.0.2", "port": port}
        await self.ok(
            "InstanceRequest", serviceName=service, type="deregisterInstance", instance=instance
        )

    async def pushed(self, *, acknowledge: bool = True) -> dict[str, Any]:
        """Return the next push. Raises AioRpcError if the server ends the stream."""
        message = await self.stream.read()
        assert isinstance(message, bytes), "the stream must never end cleanly"
        push = _opened(message)
        if acknowledge:
            await self.acknowledge(push)
        return push

    async def acknowledge(self, push: Mapping[str, Any]) -> None:
        body = {"resultCode": 200, "requestId": push["requestId"]}
        await self.stream.write(payload("NotifySubscriberResponse", body))

    async def until_pushed(self, ports: list[int]) -> dict[str, Any]:
        """Wait for a push with exactly these ports; return its ServiceInfo."""
        while True:
            info: dict[str, Any] = (await self.pushed())["serviceInfo"]
            if sorted(host["port"] for host in info["hosts"]) == ports:
                return info


@asynccontextmanager
async def connected(
    http_port: int,
    version: str | None = JAVA,
    *,
    token: str = "",
    credentials: grpc.ChannelCredentials | None = None,
    client_ip: str = "",
    agent: str = "test",
    **setup: object,
) -> AsyncIterator[NacosClient]:
    """Connect, and set the connection up unless `version` is None. Leaving says no goodbye."""
    target = f"127.0.0.1:{http_port + 1000}"
    options = [
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
        ("grpc.primary_user_agent", agent),
    ]
    channel = (
        grpc.aio.insecure_channel(target, options)
        if credentials is None
        else grpc.aio.secure_channel(target, credentials, options)
    )
    async with channel:
        client = NacosClient(channel, token)
        if version is not None:
            await client.set_up(client_ip, clientVersion=version, **setup)
        yield client
