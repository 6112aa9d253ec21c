"""Nacos cases: registrations over gRPC.

The client sends pre-encoded HTTP/2 frames and reads only frame headers and result codes, so the
figures measure the node and not a gRPC library. Every registration adds an instance.
"""

import asyncio
import json
import socket
import sys
import time
from collections.abc import Mapping
from contextlib import suppress

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.cpu import scheduled_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.ours import OurServer
from benchmarks.harness.report import Figure, Result
from ssgovern.protocols.nacos.grpc.payload import write_payload
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET
from ssgovern.transport import http2
from ssgovern.transport.hpack import literal

_CONNECTIONS = 64
_SERVICES = 160
_DEPTHS = (16, 1)
"""Requests in flight per connection. The comparisons with other servers use 16."""
_WANTED = 3_000
_HEAD_BYTES = 9
_SPRING = {"preserved.register.source": "SPRING_CLOUD", "version": "1.4.2"}


def _call(stream: int, path: bytes, type_: str, body: object, flags: int) -> bytes:
    headers = {
        b":method": b"POST",
        b":scheme": b"http",
        b":authority": HOST.encode(),
        b":path": path,
        b"content-type": b"application/grpc",
        b"te": b"trailers",
        b"user-agent": b"grpc-java-netty/1.64.2",
    }
    block = b"".join(literal(*entry) for entry in headers.items())
    message = write_payload(type_, json.dumps(body).encode())
    head = http2.frame(http2.HEADERS, http2.END_HEADERS, stream, block)
    return head + http2.frame(http2.DATA, flags, stream, message)


def _greeting() -> bytes:
    setup = {"clientVersion": "Nacos-Java-Client:v2.5.1", "labels": {"module": "naming"}}
    return (
        http2.PREFACE
        + http2.frame(http2.SETTINGS, 0, 0, b"")
        + http2.frame(http2.WINDOW, 0, 0, (1 << 30).to_bytes(4))
        + _call(1, b"/BiRequestStream/requestBiStream", "ConnectionSetupRequest", setup, 0)
    )


def registration(client: int, service: int, metadata: Mapping[str, str] = _SPRING) -> bytes:
    """Return a connection's request number `service`, which adds an instance to that service."""
    instance = {
        "ip": f"10.1.0.{client + 1}",
        "port": 8080,
        "weight": 1.0,
        "healthy": True,
        "enabled": True,
        "ephemeral": True,
        "clusterName": "DEFAULT",
        "metadata": metadata,
    }
    body = {
        "namespace": "public",
        "groupName": "DEFAULT_GROUP",
        "serviceName": f"orders-{service}",
        "type": "registerInstance",
        "instance": instance,
    }
    return _call(3 + 2 * service, b"/Request/request", "InstanceRequest", body, http2.END_STREAM)


async def _register(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, requests: list[bytes], depth: int
) -> None:
    writer.write(b"".join(requests[:depth]))
    answered = 0
    while answered < len(requests):
        head = await reader.readexactly(_HEAD_BYTES)
        payload = await reader.readexactly(int.from_bytes(head[:3]))
        if head[3] == http2.DATA and b'"resultCode":200' not in payload:
            raise LoadError(f"a Nacos registration failed: {payload!r}")
        if head[3] == http2.HEADERS and head[4] & http2.END_STREAM:
            if depth + answered < len(requests):
                writer.write(requests[depth + answered])
            answered += 1


def port_pair() -> int:
    """Return a free port for Nacos, whose gRPC port is free too."""
    while True:
        port = free_port()
        with socket.socket() as probe, suppress(OSError, OverflowError):
            probe.bind((HOST, port + GRPC_PORT_OFFSET))
            return port


async def registration_rates(
    bench: Bench, number: int, requests: list[list[bytes]], depth: int
) -> tuple[float, float]:
    """Return the registrations per second of the clock and of the node's CPU time."""
    place = bench.place(f"nacos-{depth}-{number}")
    port, nacos_port = free_port(), port_pair()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--listen-port", str(port)]
    argv += ["--data-dir", str(place.directory / "data"), "--http-port", str(free_port())]
    async with running([*argv, "--nacos-port", str(nacos_port)], place) as process:
        server = OurServer(process, port)
        await process.until_serving(server.open)
        streams: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

        async def connect() -> None:
            streams.append(await asyncio.open_connection(HOST, nacos_port + GRPC_PORT_OFFSET))
            streams[-1][1].write(_greeting())

        await process.until_serving(connect)
        while len(streams) < len(requests):
            await connect()
        cpu_s, begun_s = scheduled_s(server.pid), time.perf_counter()
        async with asyncio.TaskGroup() as tasks:
            for stream, request in zip(streams, requests, strict=True):
                tasks.create_task(_register(*stream, request, depth))
        spent_s, used_s = time.perf_counter() - begun_s, scheduled_s(server.pid) - cpu_s
        for _, writer in streams:
            writer.close()
    count = sum(map(len, requests))
    return count / spent_s, count / used_s


async def nacos(bench: Bench) -> list[Result]:
    """64 connections to a fresh node, each registering an instance in every service."""
    services = range(_SERVICES // 8 if bench.quick else _SERVICES)
    requests = [[registration(n, service) for service in services] for n in range(_CONNECTIONS)]
    results = []
    for depth in _DEPTHS:
        rounds = [
            await registration_rates(bench, number, requests, depth)
            for number in range(bench.rounds)
        ]
        what = f"Nacos gRPC registrations, {_CONNECTIONS} connections, {depth} in flight each"
        for column, title in enumerate((what, f"{what}, for each second of the node's core")):
            rates = sorted(result[column] for result in rounds)
            rate = rates[len(rates) // 2]
            figure = Figure(rate, "/s", rates[0], rates[-1])
            wanted = f"≥ {_WANTED:,} /s"
            results.append(Result(title, {OURS: figure}, wanted=wanted, met=rate >= _WANTED))
    return results


CASES = [Case("nacos", nacos)]
