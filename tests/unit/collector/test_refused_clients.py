"""Real clients at the wrong port: both they and the port's log name the reason."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import httpx
import pytest
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as over_grpc
from opentelemetry.exporter.otlp.proto.http import trace_exporter as over_http
from opentelemetry.sdk.trace.export import SpanExportResult
from support.certificates import Papers
from support.nacos_clients import nacos_port, with_nacos
from support.waiting import until

from ssgovern.collector.backpressure import Backpressure
from ssgovern.collector.grpc_port import OtlpGrpcPort
from ssgovern.server.api.http.port.server import HttpServer


def at_grpc_port(use: Callable[[str], None], tls: Any = None) -> None:
    async def run() -> None:
        unused: Any = SimpleNamespace(senders={}, backpressure=Backpressure())
        port = OtlpGrpcPort(unused, unused)
        number = await port.start("127.0.0.1", 0, tls)
        try:
            await asyncio.to_thread(use, f"127.0.0.1:{number}")
            await until(lambda: not port.connections)
        finally:
            await port.stop()

    asyncio.run(run())


def at_http_port(use: Callable[[str], None]) -> None:
    async def app(_scope: object, _receive: object, _send: object) -> None:
        pytest.fail("no request reaches the application")

    async def run() -> None:
        server = HttpServer(app, lambda: 0)
        _, number = await server.start("127.0.0.1", 0)
        try:
            await asyncio.to_thread(use, f"127.0.0.1:{number}")
            await until(lambda: not len(server))
        finally:
            await server.stop()

    asyncio.run(run())


def export(exporter: Any) -> None:
    assert [exporter.export([]) for _ in range(2)] == [SpanExportResult.FAILURE] * 2
    exporter.shutdown()


def logged(caplog: pytest.LogCaptureFixture, by: str) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.name.startswith(by)]


def refusal_of(address: str, **options: Any) -> str:
    with grpc.insecure_channel(address) as channel:
        method: Any = channel.unary_unary("/a.B/C")
        call = method.future(b"x" * 100_000, timeout=60, **options)
        return f"{call.code().name}: {call.details()}"


def test_otlp_over_http_at_the_grpc_port(caplog: pytest.LogCaptureFixture) -> None:
    """The exporter does not retry, and logs the reason. The collector logs it once."""
    at_grpc_port(lambda at: export(over_http.OTLPSpanExporter(f"http://{at}/v1/traces")))
    assert "speaks only gRPC" in logged(caplog, "opentelemetry")[0]
    [line] = logged(caplog, "ssgovern")
    assert "such as 127.0.0.1: this port speaks only gRPC" in line


def test_otlp_over_grpc_at_the_http_port(caplog: pytest.LogCaptureFixture) -> None:
    """The call fails with a status that is not retried."""

    def use(address: str) -> None:
        export(over_grpc.OTLPSpanExporter(address, insecure=True))
        assert refusal_of(address).startswith("UNIMPLEMENTED: this port speaks HTTP/1.1")

    at_http_port(use)
    assert "need the port for gRPC" in logged(caplog, "opentelemetry")[0]
    [line] = logged(caplog, "ssgovern")
    assert "gRPC and HTTP/2 need the port for gRPC" in line


@pytest.mark.parametrize("at_port", [at_grpc_port, at_http_port])
def test_tls_at_a_plain_port(at_port: Any, caplog: pytest.LogCaptureFixture) -> None:
    """No text can reach such a client, so the log has it."""

    def use(address: str) -> None:
        with pytest.raises(httpx.ConnectError, match="SSL"):
            httpx.post(f"https://{address}/v1/traces", trust_env=False, verify=False)

    at_port(use)
    [line] = logged(caplog, "ssgovern")
    assert "the client uses TLS, and this port does not" in line


def test_plain_clients_at_a_port_with_tls(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Each gets the reason in its own protocol."""

    def use(address: str) -> None:
        assert refusal_of(address) == "UNIMPLEMENTED: this port speaks TLS: use https://"
        assert "speaks TLS" in httpx.post(f"http://{address}/", trust_env=False).text

    at_grpc_port(use, SimpleNamespace(material=SimpleNamespace(http2=Papers(tmp_path).listening())))
    [line] = logged(caplog, "ssgovern")
    assert "it does not speak TLS, and this port does" in line


def test_large_headers_are_named(caplog: pytest.LogCaptureFixture) -> None:
    """The connection cannot go on, because its table of headers is no longer known."""

    def use(address: str) -> None:
        assert "headers exceed" in refusal_of(address, metadata=[("a", "~" * 9_000)])

    at_grpc_port(use)
    [line] = logged(caplog, "ssgovern")
    assert "headers exceed 8192 bytes" in line


def test_http_at_the_grpc_port_of_nacos(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The answer points to the other port."""
    port = nacos_port()

    async def body(_served: object) -> None:
        async with httpx.AsyncClient(trust_env=False) as http:
            response = await http.get(f"http://127.0.0.1:{port + 1000}/nacos/")
        assert (response.status_code, "Nacos's HTTP port" in response.text) == (400, True)

    with_nacos(tmp_path, body, {"nacos.port": str(port)})
    assert sum("Nacos port for gRPC refuses" in message for message in caplog.messages) == 1
