"""Sends one question to one collector over HTTP. Used by nodes and by other collectors."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import httpx

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.errors import (
    DeadlineExceededError,
    OverloadedError,
    SsGovernError,
    UnavailableError,
    error_from_wire,
)
from ssgovern.model import instance_id
from ssgovern.sdk.telemetry.limits import TELEMETRY_CONNECT_MS
from ssgovern.transport.causes import first_cause
from ssgovern.transport.tls import Trust
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress

QUERY_PATH = "/ssg/v1/query"
"""A query to this path is answered with the data of all collectors."""
PARTIAL_PATH = "/ssg/v1/part"
"""A query to this path is answered from one collector's own store."""
NODE_REPORT_PATH = "/ssg/v1/node-report"
"""A node sends a `TelemetryReport` here on behalf of any service, and gets a `TelemetryReceipt`."""
TEST_RECEIVER_PATH = "/ssg/v1/test-receiver"
"""A request to this path sends a test message to the alarm receiver named in its body."""
CHANGE_RECEIVER_PATH = "/ssg/v1/change-receiver"
"""A request to this path stores or removes the alarm receiver in its body."""
BACKUP_PATH = "/ssg/v1/backup"
"""A request to this path gets a piece of a copy of one of `BACKUP_FILES`."""
BACKUP_FILES = ("counts.duckdb", "metrics.duckdb")
_UNUSED_CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
"""Without a context, httpx builds a new one for every transport, even for plain HTTP."""


class AnswerBytes:
    """Limits the total size of the collectors' answers that this process holds in memory."""

    def __init__(self) -> None:
        self._used = 0

    @contextmanager
    def share(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that reserves bytes, which stay reserved until the block ends.

        The function raises OverloadedError if there is not enough room.
        """
        reserved = 0

        def reserve(size_bytes: int) -> None:
            nonlocal reserved
            if self._used + size_bytes > telemetry_limits.TELEMETRY_ANSWERS_BYTES_MAX:
                raise OverloadedError("too many large answers are being read: try again")
            self._used += size_bytes
            reserved += size_bytes

        try:
            yield reserve
        finally:
            self._used -= reserved


async def post(
    collector: CollectorAddress,
    trust: Trust | None,
    path: str,
    key: str,
    body: bytes,
    timeout_ms: int,
    reserve: Callable[[int], None],
) -> bytes:
    """Send a POST request to a collector and return the body of the response.

    Before the body is read, `reserve` is called with its size. Raises the collector's error,
    UnavailableError, DeadlineExceededError or OverloadedError.
    """
    address = instance_id(collector.host, collector.port)
    context, name = trust or (_UNUSED_CONTEXT, None)
    connect_s = TELEMETRY_CONNECT_MS / 1000.0
    try:
        request = httpx.Request(
            "POST",
            httpx.URL(
                scheme="https" if trust else "http", host=collector.host, port=collector.port
            ).join(path),
            headers={"authorization": f"Bearer {key}", "content-type": "application/json"},
            content=body,
            extensions={"sni_hostname": name, "timeout": {"connect": connect_s}},
        )
        # A bare transport uses no proxy, follows no redirect and logs no request.
        async with (
            httpx.AsyncHTTPTransport(verify=context) as transport,
            asyncio.timeout(connect_s + timeout_ms / 1000.0),
        ):
            response = await transport.handle_async_request(request)
            size = response.headers.get("content-length", "")
            is_plain = size.isdecimal() and "content-encoding" not in response.headers
            if not is_plain or int(size) > telemetry_limits.TELEMETRY_ANSWER_BYTES_MAX:
                raise UnavailableError(f"{address} does not answer like a collector")
            reserve(int(size))
            answer = await response.aread()
    except TimeoutError:
        raise DeadlineExceededError(f"the collector at {address} did not answer in time") from None
    except (httpx.ConnectError, httpx.ConnectTimeout, httpx.InvalidURL, ValueError) as error:
        why = str(first_cause(error)) or "no answer in time"
        raise UnavailableError(f"cannot connect to the collector at {address}: {why}") from None
    except httpx.TransportError, OSError:
        raise UnavailableError(f"the collector at {address} closed the connection") from None
    if response.status_code != 200:
        raise _error_of(answer, address)
    return answer


def _error_of(problem: bytes, address: str) -> SsGovernError:
    try:
        found = json.loads(problem[: limits.HTTP_BODY_BYTES_MAX])
        fields = {str(name): str(value) for name, value in found["fields"].items()}
        return error_from_wire(int(found["code"]), 0, str(found["detail"]), fields)
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return UnavailableError(f"{address} does not answer like a collector")
