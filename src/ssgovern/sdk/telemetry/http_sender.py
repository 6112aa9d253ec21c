"""Sends reports to a collector over HTTP, from the reporter's thread.

Connecting is separate from sending, so that the caller can tell the failures apart: if connecting
fails, the report has certainly not arrived.
"""

from __future__ import annotations

import http.client
import socket
import zlib
from dataclasses import dataclass, field

from ssgovern.errors import PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import instance_id
from ssgovern.sdk.telemetry import limits
from ssgovern.sdk.telemetry.collectors import PROTOBUF, REPORT_PATH
from ssgovern.sdk.telemetry.timed_http import posted
from ssgovern.transport.tls import Trust
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import telemetry_pb2 as pb
from ssgovern.wire.pb.otlp_views_pb2 import RpcStatusView

_EXCHANGE_S = 5.0
_ANSWER_BYTES_MAX = 4_096
_GZIP = 31


@dataclass(frozen=True, slots=True)
class CollectorEndpoint:
    """The address, trust and token with which this client reaches one collector."""

    id: str
    host: str
    port: int
    trust: Trust | None
    token: str = field(repr=False)

    def __str__(self) -> str:
        return f"the collector at {instance_id(self.host, self.port)}"


def connect(endpoint: CollectorEndpoint) -> socket.socket:
    """Return a connection for one report. Raises UnavailableError."""
    try:
        timeout_s = limits.TELEMETRY_CONNECT_MS / 1000.0
        connection = socket.create_connection((endpoint.host, endpoint.port), timeout_s)
        if endpoint.trust is not None:
            context, name = endpoint.trust
            with connection:
                return context.wrap_socket(connection, server_hostname=name)
    except (OSError, ValueError) as error:
        raise UnavailableError(f"cannot connect to {endpoint}: {error}") from None
    return connection


def post(
    connection: socket.socket, endpoint: CollectorEndpoint, report: pb.TelemetryReport
) -> None:
    """Send a report to a collector, and wait until the collector has stored it.

    Raises UnavailableError if the report may or may not be stored, and PermissionDeniedError if the
    collector rejects it permanently.
    """
    headers = {"host": "collector", "content-type": PROTOBUF, "content-encoding": "gzip"}
    if endpoint.token:
        headers["authorization"] = f"Bearer {endpoint.token}"
    body = zlib.compress(report.SerializeToString(), 1, _GZIP)
    try:
        with posted(connection, REPORT_PATH, body, headers, _EXCHANGE_S) as response:
            status, answer = response.status, response.read(_ANSWER_BYTES_MAX)
    except (OSError, http.client.HTTPException) as error:
        raise UnavailableError(f"{endpoint} did not answer: {error}") from None
    if status == 200:
        return
    try:
        why = decode(RpcStatusView, answer).message
    except SsGovernError:
        why = ""
    if 400 <= status < 500 and status not in (408, 429):
        raise PermissionDeniedError(f"{endpoint} rejects them: {why or status}")
    raise UnavailableError(f"{endpoint} cannot store reports now: {why or status}")
