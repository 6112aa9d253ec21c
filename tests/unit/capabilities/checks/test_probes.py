"""Single probes against real servers on loopback."""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.certificates import node_certificate
from support.ports import free_port

from ssgovern.capabilities.checks.probes import NameLookups, probe
from ssgovern.model.health import CheckState, HealthCheck
from ssgovern.server.node.tls.certificates import write_pem
from ssgovern.server.service.health import TargetPolicy
from ssgovern.transport.http_probe import read_status
from ssgovern.wire.codec import check_to_wire

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


async def result_of(check: HealthCheck) -> tuple[CheckState, str]:
    message = check_to_wire(check)
    message.origin = "127.0.0.1"
    lookups = NameLookups()
    result = await probe(message, TargetPolicy(), lookups.resolve)
    lookups.close()
    assert result is not None
    return CheckState(result.state), result.output


def against(
    handler: Handler, make: Callable[[str], HealthCheck], **server: Any
) -> tuple[CheckState, str]:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            await handler(reader, writer)
        writer.transport.abort()
        served.set()

    async def main() -> tuple[CheckState, str]:
        async with await asyncio.start_server(serve, "127.0.0.1", 0, **server) as listening:
            result = await result_of(make(f"localhost:{listening.sockets[0].getsockname()[1]}"))
            if result[1].startswith("TLS"):
                # The handler never runs; wait for the server's task that failed the handshake.
                while len(asyncio.all_tasks()) > 1:
                    await asyncio.sleep(0.01)
            else:
                await asyncio.wait_for(served.wait(), 30.0)
            return result

    served = asyncio.Event()
    return asyncio.run(main())


def answering(response: bytes) -> Handler:
    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        await writer.drain()

    return handler


@pytest.mark.parametrize(
    ("response", "state", "output"),
    [
        (b"HTTP/1.1 204 PRIVATE\r\n\r\n", CheckState.PASSING, "HTTP 204"),
        (b"HTTP/1.1 103 Hints\r\na: b\r\n\r\nHTTP/1.1 200\r\n\r\n", CheckState.PASSING, "HTTP 200"),
        (b"HTTP/1.0 429 PRIVATE\r\n\r\nPRIVATE", CheckState.WARNING, "HTTP 429"),
        (b"HTTP/1.1 500 PRIVATE\r\n\r\nPRIVATE", CheckState.CRITICAL, "HTTP 500"),
        (
            b"HTTP/1.1 302 Found\r\nLocation: /ok\r\n\r\n",
            CheckState.CRITICAL,
            "HTTP 302: redirects are not followed",
        ),
        (b"SSH-2.0-PRIVATE\r\n", CheckState.CRITICAL, "the response is not HTTP"),
        (b"x" * 20_000, CheckState.CRITICAL, "the response is not HTTP"),
    ],
    ids=lambda value: repr(value)[:16],
)
def test_only_the_status_of_a_response_counts(
    response: bytes, state: CheckState, output: str
) -> None:
    """The status decides the state, and no text of the response reaches the output."""
    found = against(answering(response), lambda at: HealthCheck.http(f"http://{at}/"))
    assert found == (state, output)


def test_an_endless_body_and_a_silent_server_end_the_probe() -> None:
    """A probe reads a bounded part of a body, and waits no longer than its timeout."""

    async def endless(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        while not writer.is_closing():
            writer.write(b"x" * 65_536)
            await writer.drain()
            await asyncio.sleep(0)

    async def silent(reader: asyncio.StreamReader, _: asyncio.StreamWriter) -> None:
        await reader.read()

    assert against(endless, lambda at: HealthCheck.http(f"http://{at}"))[1] == "HTTP 200"
    found = against(silent, lambda at: HealthCheck.http(f"http://{at}", timeout=0.3))
    assert found == (CheckState.CRITICAL, "no answer within 0.3 s")


def test_a_request_has_the_method_headers_and_body_of_its_check() -> None:
    """A check's Host header replaces the default one."""
    requests = []

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"{}"))
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")

    against(
        handler,
        lambda at: HealthCheck.http(
            f"http://{at}/a", method="PUT", headers={"host": "x"}, body="{}"
        ),
    )
    assert b"".join(requests) == (
        b"PUT /a HTTP/1.1\r\nUser-Agent: ss-govern check\r\nAccept: */*\r\nhost: x\r\n"
        b"Connection: close\r\nContent-Length: 2\r\n\r\n{}"
    )


def test_tls_is_verified_unless_the_check_skips_that(tmp_path: Path) -> None:
    """A certificate of an unknown CA fails the check, except with `tls_skip_verify`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    write_pem(node_certificate(), tmp_path / "cert", tmp_path / "key")
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    handler = answering(b"HTTP/1.1 200 OK\r\n\r\n")
    state, output = against(handler, lambda at: HealthCheck.http(f"https://{at}"), ssl=context)
    assert (state, output) == (
        CheckState.CRITICAL,
        "TLS: the certificate is not trusted for this host",
    )
    found = against(
        handler, lambda at: HealthCheck.http(f"https://{at}", tls_skip_verify=True), ssl=context
    )
    assert found == (CheckState.PASSING, "HTTP 200")


def test_a_closed_port_is_critical() -> None:
    """A TCP check of a port that nobody listens on fails."""
    address = f"127.0.0.1:{free_port()}"
    found = asyncio.run(result_of(HealthCheck.tcp(address)))
    assert found == (CheckState.CRITICAL, "Connection refused")


def test_a_grpc_check_asks_the_health_service() -> None:
    """Only SERVING passes; an error shows its code without its text."""

    async def check(request: bytes, context: Any) -> bytes:
        if request.endswith(b"other"):
            await context.abort(grpc.StatusCode.NOT_FOUND, "PRIVATE")
        return b"\x08\x02" if request == b"\x0a\x02db" else b"\x08\x01"

    async def main() -> list[tuple[CheckState, str]]:
        methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
        server = grpc.aio.server(
            handlers=[grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)]
        )
        at = f"localhost:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        found = [await result_of(HealthCheck.grpc(at + name)) for name in ("", "/db", "/other")]
        await server.stop(None)
        return [*found, await result_of(HealthCheck.grpc(at))]

    found = asyncio.run(main())
    # The library's polling thread ends with its last object.
    gc.collect()
    assert found == [
        (CheckState.PASSING, "gRPC SERVING"),
        (CheckState.CRITICAL, "gRPC NOT_SERVING"),
        (CheckState.CRITICAL, "gRPC error NOT_FOUND"),
        (CheckState.CRITICAL, "the connection failed"),
    ]


@settings(max_examples=100)
@given(st.lists(st.sampled_from([b"HTTP/1.1 ", b"100", b"200", b" ", b"\r\n"]) | st.binary()))
def test_any_response_gives_a_final_status_or_none(parts: list[bytes]) -> None:
    """Reading a status never raises."""

    async def main() -> int:
        reader = asyncio.StreamReader(limit=32)
        reader.feed_data(b"".join(parts))
        reader.feed_eof()
        return await read_status(reader)

    assert asyncio.run(main()) in (0, *range(200, 600))


def test_slow_lookups_of_other_names_fail_no_check(monkeypatch: pytest.MonkeyPatch) -> None:
    """A probe whose lookup gets no thread proves nothing; one whose own lookup hangs fails."""
    released = threading.Event()

    def hanging(*_: object) -> list[object]:
        released.wait(60.0)
        return []

    async def main() -> list[object]:
        lookups, check = NameLookups(), check_to_wire(HealthCheck.tcp("slow:1", timeout=1.5))
        try:
            probes = (probe(check, TargetPolicy(), lookups.resolve) for _ in range(100))
            return [result and result.output for result in await asyncio.gather(*probes)]
        finally:
            released.set()
            lookups.close()

    monkeypatch.setattr(socket, "getaddrinfo", hanging)
    outputs = asyncio.run(main())
    assert (outputs[0], outputs[-1]) == ("no answer within 1.5 s", None)


def test_a_stored_target_that_no_longer_parses_is_critical() -> None:
    """Older versions of Python accept this URL, so a node that ran on one may have stored it."""
    state, output = asyncio.run(result_of(HealthCheck.http("http://[127.0.0.1]:1/")))
    assert state is CheckState.CRITICAL
    assert output.startswith("not probed: the target")
