"""A collector's HTTP port: OTLP, the SDK's reports, and queries from nodes and collectors.

Invariants: a sender is authenticated before its body is read; web pages cannot use the port; a bug
fails one request, not the collector.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping

from google.protobuf.json_format import MessageToJson
from starlette.types import Receive, Scope, Send

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.exchange import (
    BACKUP_PATH,
    CHANGE_RECEIVER_PATH,
    NODE_REPORT_PATH,
    PARTIAL_PATH,
    QUERY_PATH,
    TEST_RECEIVER_PATH,
)
from ssgovern.collector.federation import Federation
from ssgovern.collector.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.responses import (
    NAMESPACE_HEADER,
    encoded_response,
    response_of,
    statuses_of,
    token_in,
)
from ssgovern.errors import (
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.telemetry.collectors import PROTOBUF, REPORT_PATH
from ssgovern.server.api.foreign.http import JSON, Response, json_bytes, text_response
from ssgovern.server.api.http.cancellation import ListenerLeft
from ssgovern.server.api.http.port.proxies import is_of_browser
from ssgovern.server.api.http.problems import PROBLEM_MEDIA_TYPE, problem_of
from ssgovern.server.api.http.request import headers_of
from ssgovern.transport.refused_clients import RefusalLog
from ssgovern.wire.pb.otlp_views_pb2 import RpcStatusView

log = logging.getLogger("ssgovern.telemetry")

_SIGNALS: dict[str, Signal] = {
    "/v1/traces": "traces",
    "/v1/logs": "logs",
    "/v1/metrics": "metrics",
    REPORT_PATH: "report",
}
_PATHS = (
    "this is a telemetry collector: POST OTLP to /v1/traces, /v1/logs or /v1/metrics. "
    "Queries and the console are on a node's HTTP port"
)
_QUESTION_BYTES_MAX = 1 << 20


def body_bytes_max(_method: str, path: str) -> int:
    """Return the size limit of a request's body."""
    return (
        _QUESTION_BYTES_MAX
        if path in (QUERY_PATH, PARTIAL_PATH, TEST_RECEIVER_PATH, CHANGE_RECEIVER_PATH, BACKUP_PATH)
        else limits.TELEMETRY_BODY_BYTES_MAX
    )


class CollectorApp:
    """The ASGI application."""

    def __init__(
        self,
        intake: Intake,
        membership: CollectorMembership,
        federation: Federation,
        test_receiver: Callable[[bytes], Awaitable[bytes]],
        change_receiver: Callable[[bytes], Awaitable[bytes]],
        backup: Callable[[bytes], Awaitable[bytes]],
    ) -> None:
        self._intake = intake
        self._membership = membership
        self._refusals = RefusalLog("the port for OTLP over HTTP")
        self._queries: dict[str, Callable[[bytes], Awaitable[bytes]]] = {
            QUERY_PATH: federation.answer_json,
            PARTIAL_PATH: federation.partial_json,
            TEST_RECEIVER_PATH: test_receiver,
            CHANGE_RECEIVER_PATH: change_receiver,
            NODE_REPORT_PATH: self._store_for_node,
            BACKUP_PATH: backup,
        }
        self.is_shared = False

    async def _store_for_node(self, body: bytes) -> bytes:
        with self._intake.room("report") as reserve:
            reserve(len(body))
            stored = await self._intake.store(TelemetryDelivery("report", body))
        return response_of("report", stored).SerializeToString()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        headers = headers_of(scope["headers"])
        # Remove extra slashes, because senders are often configured with an endpoint that ends in a
        # slash.
        if (path := scope["path"]) not in _SIGNALS:
            path = "/" + "/".join(filter(None, path.split("/")))
        try:
            sender = (scope.get("client") or ("",))[0]
            response = await self._answer(scope["method"], path, headers, receive, sender)
        except ListenerLeft:
            return
        except SsGovernError as error:
            if scope["method"] == "POST" and path not in self._queries:
                self._refusals.note(sender, error.message, error.code)
            response = _problem(error) if path in self._queries else _status(error, headers)
        except Exception:
            log.exception("%s %.200s failed", scope["method"], path)
            response = text_response("internal error; see the collector's log", 500)
        pairs = [
            (b"content-type", response.media_type.encode()),
            (b"content-length", b"%d" % len(response.body)),
        ]
        if response.status == 503:
            pairs.append((b"retry-after", b"1"))
        await send({"type": "http.response.start", "status": response.status, "headers": pairs})
        await send({"type": "http.response.body", "body": response.body})

    async def _answer(
        self, method: str, path: str, headers: Mapping[str, str], receive: Receive, sender: str
    ) -> Response:
        if path == "/healthz/ready":
            if self._membership.is_ready:
                return text_response("ready")
            return text_response("the nodes have not admitted this collector: see its log", 503)
        if method != "POST" or not (path in _SIGNALS or path in self._queries):
            raise NotFoundError(_PATHS)
        if self.is_shared and path.startswith("/ssg/"):
            raise UnavailableError("several processes share this port: use the port of one")
        if is_of_browser(headers):
            raise PermissionDeniedError("this port is for programs, not for web pages")
        token = token_in(headers.get("authorization", ""))
        if path in self._queries:
            self._membership.check_query_key(token, always=path == CHANGE_RECEIVER_PATH)
            return Response(200, await self._queries[path](await _body(receive)), JSON)
        signal, media_type = _SIGNALS[path], _type(headers)
        is_json = media_type == JSON
        encoding = headers.get("content-encoding", "identity").strip().lower()
        if encoding not in ("", "identity", "gzip", "deflate"):
            raise UnsupportedTypeError(f"the encoding {encoding[:40]!r} is not supported: use gzip")
        if (is_json and signal == "report") or not (is_json or "protobuf" in media_type):
            raise UnsupportedTypeError(f"send the content type {PROTOBUF}, or {JSON} for OTLP")
        writable = await self._membership.writable(token)
        with self._intake.room(signal) as reserve:
            delivery = TelemetryDelivery(
                signal,
                await _body(receive, reserve),
                headers.get(NAMESPACE_HEADER) or DEFAULT_NAMESPACE,
                writable,
                is_json=is_json,
                is_compressed=encoding in ("gzip", "deflate"),
                sender=sender,
            )
            stored = await self._intake.store(delivery)
        if is_json:
            return Response(
                200, MessageToJson(response_of(signal, stored), indent=None).encode(), JSON
            )
        return Response(200, encoded_response(signal, stored), PROTOBUF)


def _type(headers: Mapping[str, str]) -> str:
    return headers.get("content-type", "").partition(";")[0].strip().lower()


async def _body(receive: Receive, reserve: Callable[[int], None] | None = None) -> bytes:
    """Read the body. The server has limited its size."""
    pieces = []
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise ListenerLeft
        pieces.append(message.get("body", b""))
        if reserve is not None:
            reserve(len(pieces[-1]))
        if not message.get("more_body"):
            return b"".join(pieces)


def _problem(error: SsGovernError) -> Response:
    problem = problem_of(error)
    return Response(problem.status, problem.model_dump_json().encode(), PROBLEM_MEDIA_TYPE)


def _status(error: SsGovernError, headers: Mapping[str, str]) -> Response:
    """Return an error as OTLP wants it: a `google.rpc.Status` in the request's encoding."""
    status, code = statuses_of(error)
    if "protobuf" in _type(headers):
        encoded = RpcStatusView(code=code, message=error.message).SerializeToString()
        return Response(status, encoded, PROTOBUF)
    return Response(status, json_bytes({"code": code, "message": error.message}), JSON)
