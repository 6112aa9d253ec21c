"""Governs the requests of an ASGI application: applies limits, sets the request context, and counts
the requests.

This is plain ASGI middleware, so the application runs in the server's own task. A request ends with
the last byte of its response, and its deadline with the head. Background tasks still have the
request's lane and trace, but they no longer count against concurrency limits.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from ssgovern.sdk.calls.context import (
    CARRIED_RAW,
    CURRENT,
    note_raised,
)
from ssgovern.sdk.calls.guard import Admission, ServiceGuard
from ssgovern.sdk.calls.limiters.waiting import wait
from ssgovern.sdk.calls.records.counts import FAILURE_MARK, FAILURE_MARK_HEADER
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.hooks import cors
from ssgovern.sdk.hooks.facts import LazyFacts, raw_header
from ssgovern.sdk.hooks.forwarded import TrustedProxies
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy
from ssgovern.sdk.hooks.routes import asgi_route
from ssgovern.sdk.hooks.served_service import ServedService

type Scope = MutableMapping[str, Any]
type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]
type Application = Callable[[Scope, Receive, Send], Awaitable[None]]

_BODIES = frozenset(
    {
        "http.response.body",
        "http.response.pathsend",
        "http.response.zerocopysend",
        "websocket.http.response.body",
    }
)
_DISCONNECTS = ("ClientDisconnect", "ClientDisconnected")
"""The errors by which Starlette and servers report that the caller has left."""
_HANDSHAKES = {"websocket.accept": 101, "websocket.close": 403}
_MARK = FAILURE_MARK_HEADER.encode(), FAILURE_MARK.encode()
_INTERNAL_ERROR = 1011
"""The code with which a server closes a WebSocket because of its own fault."""


class _AsgiRequest(LazyFacts):
    """One incoming request. It provides the properties that rules match on, and watches the
    response to learn its status and when it ends.
    """

    admission: Admission

    def __init__(self, scope: Scope, send: Send, proxies: TrustedProxies | None) -> None:
        self._proxies = proxies
        self._scope = scope
        self._send = send
        self.status = 0
        self.is_ended = False
        self._root_path = root_path = scope.get("root_path", "")
        self.method = scope.get("method", "GET")
        self.path = path = scope["path"]
        if root_path and path.startswith(f"{root_path}/"):
            # Strip `root_path`, the prefix under a proxy: callers and their rules do not see it.
            self.path = path.removeprefix(root_path)

    @property
    def ip(self) -> str:  # type: ignore[override]
        client = self._scope.get("client")
        peer: str = client[0] if client else ""
        if self._proxies is None:
            return peer
        return self._proxies.client(peer, self.header("x-forwarded-for"))

    def header(self, name: str, /) -> str | None:
        return raw_header(self._scope["headers"], name)

    def query_string(self) -> str:
        return str(self._scope.get("query_string", b""), "utf-8", "replace")

    async def send(self, message: Message) -> None:
        kind = message["type"]
        if kind in _BODIES:
            if not message.get("more_body"):
                # Count the request as ended before sending the last bytes, because the caller may
                # start its next request as soon as it has them.
                self.end(self.status)
        elif "status" in message:
            self.status = message["status"]
            # The caller's time-out applies only until the head arrives.
            self.admission.context.end_deadline()
            if self.admission.context.marks:
                message = {**message, "headers": [*message.get("headers", ()), _MARK]}
        elif kind in _HANDSHAKES:
            self.end(_HANDSHAKES[kind])
        await self._send(message)

    def end(self, status: int) -> None:
        if not self.is_ended:
            self.is_ended = True
            self.admission.end(status, asgi_route(self._scope, self._root_path))


class _AsgiSocket(_AsgiRequest):
    """One WebSocket. Its handshake is a call, and a later fault of the server is a second one."""

    def __init__(
        self, scope: Scope, receive: Receive, send: Send, proxies: TrustedProxies | None
    ) -> None:
        super().__init__(scope, send, proxies)
        self._receive = receive
        self._is_open = False

    async def receive(self) -> Message:
        message = await self._receive()
        self._is_open &= message["type"] != "websocket.disconnect"
        return message

    async def send(self, message: Message) -> None:
        if message["type"] == "websocket.close" and message.get("code") == _INTERNAL_ERROR:
            self.end(500)
        self._is_open |= message["type"] == "websocket.accept"
        try:
            await super().send(message)
        except Exception:
            # The client has left. Each server reports that with errors of its own.
            self._is_open = False
            raise

    def end(self, status: int) -> None:
        if status == 500 and self._is_open:
            self._is_open = False
            self.admission.fail_late(asgi_route(self._scope, self._root_path))
        super().end(status)


def _trusted(
    guard: ServiceGuard, request: _AsgiRequest, claims: HeaderTrustPolicy, scope: Scope
) -> dict[str, str]:
    """Return the headers of the request's context, and remove the others from `scope`."""
    carried: dict[str, str] = {}
    for raw_name, raw_value in scope.get("headers", ()):
        if raw_name in CARRIED_RAW:
            name, value = CARRIED_RAW[raw_name], raw_value.decode("latin-1")
            carried[name] = f"{carried[name]},{value}" if name in carried else value
    if not carried or claims.is_member(guard, carried):
        return carried
    peer = client[0] if (client := scope.get("client")) else ""
    trusted = claims.trusted(carried, peer, request.header, scope.get("http_version", ""))
    if trusted is not carried:
        # OpenTelemetry, or a handler that forwards its headers, would pass a claim on.
        scope["headers"] = [
            *(header for header in scope["headers"] if header[0] not in CARRIED_RAW),
            *((name.encode(), value.encode("latin-1")) for name, value in trusted.items()),
        ]
    return trusted


async def serve(
    served: ServedService, app: Application, scope: Scope, receive: Receive, send: Send
) -> None:
    """Serve an HTTP request or a websocket, of which only the handshake is limited."""
    request: _AsgiRequest
    if scope["type"] == "websocket":
        request = socket = _AsgiSocket(scope, receive, send, served.proxies)
        receive = socket.receive
    else:
        request = _AsgiRequest(scope, send, served.proxies)
    guard = await served.governor.load_guard(served.name, group=served.group)
    is_free = request.method == "OPTIONS" and cors.is_free(app, request)
    carried = _trusted(guard, request, served.claims, scope)
    request.admission = admission = Admission(guard, request, carried, is_free)
    admission.has_other_span = served.has_other_spans
    token = CURRENT.set(admission.context)
    try:
        if admission.ticket is not None:
            await wait(admission)
        if admission.refusal is None:
            await app(scope, receive, request.send)
        else:
            await _refuse(admission.refusal, app, request, scope, receive)
    except Exception as error:
        note_raised(error)
        request.end(request.status if type(error).__name__ in _DISCONNECTS else 500)
        raise
    finally:
        if not request.is_ended:
            # The caller left, or the server cancelled the request.
            request.end(request.status)
        CURRENT.reset(token)


async def _refuse(
    refusal: CallRefusal, app: Application, request: _AsgiRequest, scope: Scope, receive: Receive
) -> None:
    answer, send = refusal.answer, request.send
    assert answer is not None, "a callee's refusal always has an answer"
    prefix = "http"
    if scope["type"] == "websocket":
        await receive()
        if "websocket.http.response" not in (scope.get("extensions") or {}):
            await send({"type": "websocket.close"})
            return
        prefix = "websocket.http"
    granted = await cors.of_asgi_refusal(app, request, scope) if prefix == "http" else []
    headers = [
        (name.encode(), value.encode()) for name, value in cors.joined(answer.headers, granted)
    ]
    headers.append((b"content-length", b"%d" % len(answer.body)))
    await send({"type": f"{prefix}.response.start", "status": answer.status, "headers": headers})
    await send({"type": f"{prefix}.response.body", "body": answer.body})
