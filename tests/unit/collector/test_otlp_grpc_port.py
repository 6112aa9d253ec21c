"""The port for OTLP over gRPC, with grpcio as its client and the real stores behind it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from support.telemetry import NOW_MS, Stores, span, spans_of

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.collector.grpc_port import OtlpGrpcPort
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.runtime.tasks import cancelled
from ssgovern.wire.pb import telemetry_pb2 as pb

EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
GOOD: Any = {"metadata": [("authorization", "Bearer good")], "timeout": 60}
REFUSAL = "令牌 is 100% unknown" * 20


def serve(directory: Path, use: Callable[[Any], None]) -> tuple[int, list[str]]:
    """Pass a channel to `use`; return the number of stored spans, and the tokens asked about."""
    asked: list[str] = []

    async def ask(operation: str, request: Any, *_: Any, **__: Any) -> Any:
        if operation == "admit":
            return pb.AdmitCollectorResponse(is_access_controlled=True)
        asked.append(request.token)
        await asyncio.sleep(0.05)
        every: Any = dict.fromkeys(("namespace", "group", "service"), "*")
        refusal = "" if request.token == "good" else REFUSAL
        return pb.SenderRightsResponse(refusal=refusal, services=[every])

    async def run(intake: Intake) -> None:
        nodes: Any = SimpleNamespace(capability=lambda _name: SimpleNamespace(ask=ask))
        port = OtlpGrpcPort(intake, CollectorMembership(nodes))
        await port.membership.admit(pb.CollectorAddress())
        writing, number = asyncio.create_task(intake.run()), await port.start("127.0.0.1", 0, None)
        options = [("grpc.enable_http_proxy", 0)]
        try:
            with grpc.insecure_channel(f"127.0.0.1:{number}", options) as channel:
                await asyncio.to_thread(use, channel)
            assert (intake.queued_bytes, intake._requests, port.tasks) == (0, 0, {})
        finally:
            await port.stop()
            await cancelled(writing)

    with closing(Stores(directory)) as stores, ThreadPoolExecutor(1) as thread:
        asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
    return stores.writer.stored["spans"], asked


def test_calls_of_any_size_and_compression_are_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Calls that arrive together with a new token cause one question to a node."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_RIGHTS_MS", 600_000)

    def use(channel: Any) -> None:
        sent = [
            channel.unary_unary(EXPORT).future(
                spans_of("a", *(span(2, {"k": "x" * 8_000}) for _ in range(count))),
                compression=compression,
                **GOOD,
            )
            for compression in grpc.Compression
            for count in (0, 1, 300)
        ]
        assert {call.result() for call in sent} == {b""}

    assert serve(tmp_path, use) == (903, ["good"])


def test_a_balancer_needs_no_token(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """AWS's balancer expects UNIMPLEMENTED. Other refusals are logged, once for each kind."""

    def use(channel: Any) -> None:
        check = channel.unary_unary("/grpc.health.v1.Health/Check").future
        assert check(b"").result() == b"\x08\x02", "it is admitted, but not registered"
        assert check(b"\n\x05other").code().name == "NOT_FOUND"
        assert "exceeds 256 bytes" in check(bytes(300)).details()
        for path in "/AWS.ALB/healthcheck", "/grpc.health.v1.Health/Watch":
            assert channel.unary_unary(path).future(b"").code().name == "UNIMPLEMENTED"
        assert not caplog.records
        for _ in range(3):
            assert channel.unary_unary(EXPORT).future(b"").code().name == "UNAUTHENTICATED"
        [line] = caplog.messages
        assert "such as 127.0.0.1: access control is on and no token was sent" in line

    assert serve(tmp_path, use) == (0, [])


def test_a_bad_call_gets_its_status_and_spares_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a full queue and a stalled call get the status after which senders retry."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_BODY_BYTES_MAX", 3 << 20)
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_QUEUE_BYTES_MAX", 2 << 20)

    def check(call: Any, code: str, reason: str) -> None:
        assert call.code().name == code
        assert reason in call.details()

    def use(channel: Any) -> None:
        export, unknown = channel.unary_unary(EXPORT).future, [("authorization", "Bearer old")]
        check(export(bytes(2 << 20), metadata=unknown), "UNAUTHENTICATED", REFUSAL)
        check(export(b"junk", **GOOD), "INVALID_ARGUMENT", "not a valid")
        check(export(bytes(4 << 20), **GOOD), "RESOURCE_EXHAUSTED", "smaller batches")
        check(export(bytes(2 << 20), **GOOD), "UNAVAILABLE", "queue is full")
        check(channel.unary_unary("/a/b").future(b"", **GOOD), "UNIMPLEMENTED", "only OTLP")
        check(
            channel.stream_unary(EXPORT).future(iter(()), **GOOD), "INVALID_ARGUMENT", "no message"
        )
        export(spans_of("a", span()), **GOOD).result()
        monkeypatch.setattr(limits, "HTTP_REQUEST_MS", 20)
        messages = SimpleQueue[None]()
        stalled = channel.stream_unary(EXPORT).future(iter(messages.get, None), **GOOD)
        check(stalled, "UNAVAILABLE", "in time")
        messages.put(None)

    assert serve(tmp_path, use)[0] == 1
