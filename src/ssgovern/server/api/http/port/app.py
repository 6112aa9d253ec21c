"""The ASGI application of a node's HTTP port: routing, checks, error responses and logging.

Every failure becomes problem+json. A bug is logged and answered with 500, and the node keeps
running, because nothing here touches its state.

Invariants: each segment of the raw path is decoded exactly once, so a name may contain a slash and
`..` is an ordinary name; no response has CORS headers, and cross-origin writes are rejected.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, lru_cache, partial
from urllib.parse import unquote

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    OutcomeUnknownError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model.hosts import folded, is_loopback
from ssgovern.server.api.http import request as reading
from ssgovern.server.api.http.answers import Answer, Stream, Upgrade
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.bodies import Health, Problem
from ssgovern.server.api.http.cancellation import ListenerLeft, Listeners
from ssgovern.server.api.http.console.extensions import form_bytes_max
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.openapi import openapi_document
from ssgovern.server.api.http.operation import Operation
from ssgovern.server.api.http.operations import DOCUMENT_PATH, OPERATIONS
from ssgovern.server.api.http.port.auth import (
    LOGIN_PATH,
    LOGOUT_PATH,
    SIGN_ON_PATH,
    Gate,
    log_in_address,
)
from ssgovern.server.api.http.port.proxies import ProxySettings, is_of_browser, may_be_of_anybody
from ssgovern.server.api.http.port.routing import Routes
from ssgovern.server.api.http.port.subrequests import keep_caller_only, subrequest
from ssgovern.server.api.http.problems import PROBLEM_MEDIA_TYPE, STATUSES, RefusedError, refusal
from ssgovern.server.api.http.reference import REFERENCE_PATH, reference_page, reference_policy
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.server.api.http.sse import failure, not_now
from ssgovern.server.api.http.websocket import Session, WebSocket
from ssgovern.server.service.guards import forwarding

log = logging.getLogger("ssgovern.http")

type Headers = dict[str, str]
type Page = Callable[[Headers], Awaitable[tuple[int, Headers, bytes]]]
"""The handler of a read-only route that is not an API operation, such as `/metrics`."""

_ON_EVERY_ANSWER = {
    b"x-content-type-options": b"nosniff",
    b"content-security-policy": b"default-src 'none'; frame-ancestors 'none'",
    b"referrer-policy": b"same-origin",
}
"""Default headers, which a response may override."""
_NO_STORE = {"cache-control": "no-store"}
_REVALIDATE = {"cache-control": "no-cache"}
_JSON = {"content-type": reading.JSON_MEDIA_TYPE}
_READING = ("GET", "HEAD")
_SMALL_BYTES = limits.HTTP_BODY_BYTES_MAX
_EVENTS = {
    "content-type": reading.EVENTS_MEDIA_TYPE,
    **_NO_STORE,
    # Stops nginx from buffering the events.
    "x-accel-buffering": "no",
}


class HttpApp:
    """The ASGI application. `hosts` are the accepted Host names; None accepts any.

    Checking the Host header prevents DNS rebinding, an attack that lets any web page read from a
    node without access control. If other machines can reach the node (`reached`), Host is checked
    only for browsers, and only while access control is off.

    `pages` is the console, which handles the paths that match no route here. `outside` holds the
    proxy settings.
    """

    def __init__(
        self,
        backend: Backend,
        hosts: tuple[str, ...] | None = None,
        pages: ASGIApp | None = None,
        gate: Gate | None = None,
        outside: ProxySettings | None = None,
        *,
        reached: bool = False,
    ) -> None:
        self._reached = reached
        self._backend = backend
        self._outside = outside or ProxySettings()
        self._hosts = None if hosts is None else (*hosts, self._outside.host)
        self._pages = pages
        self._gate = gate
        self.context = ApiContext(backend, None if gate is None else gate.access)
        self._listeners = Listeners()
        self._websockets: dict[WebSocket, Callable[[], None]] = {}
        """The open ones, each with the check of its caller."""
        if gate is not None:
            gate.listeners += self._listeners.recheck, self._recheck_websockets
        self.answers = dict.fromkeys((2, 3, 4, 5), 0)
        """Response counts, by the first digit of the status code."""
        self._routes: Routes[Operation | Page] = Routes()
        self._routes.add("GET", "/healthz/live", self._live)
        self._routes.add("GET", "/healthz/ready", self._ready)
        self._routes.add("GET", "/metrics", self._metrics)
        self._routes.add("GET", DOCUMENT_PATH, self._openapi)
        self._routes.add("GET", REFERENCE_PATH, self._docs)
        for operation in OPERATIONS:
            self._routes.add(operation.method, operation.path, operation)

    def body_bytes_max(self, method: str, raw_path: str) -> int:
        """Return the body size limit of a route."""
        found = self._routes.find(raw_path)
        target = None if found is None else found.by_method.get(method)
        if isinstance(target, Operation):
            return target.body_bytes_max
        return form_bytes_max(raw_path)

    def stop(self) -> None:
        """End all streams and long polls."""
        self.context.stop()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        assert scope["type"] == "http", "websockets and lifespan are disabled"
        began_s = asyncio.get_running_loop().time()
        status = 0

        async def sending(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
                self.answers[status // 100] += 1
            await send(message)

        headers = reading.headers_of(scope["headers"])
        if scope["client"] is not None and "x-forwarded-for" in headers:
            scope["client"] = self._outside.client(scope["client"], headers["x-forwarded-for"])
        raw_path = scope["raw_path"].decode("ascii")
        failure: SsGovernError | None = None
        try:
            await self._answer(scope, raw_path, headers, receive, sending)
        except RefusedError as refused:
            failure = refused.error
            await _refuse(
                refused.error, sending, refused.status, refused.headers, detail=refused.detail
            )
        except SsGovernError as error:
            failure = error
            # Retries on an open connection would bypass the admission queue.
            is_paced = scope.get("extensions", {}).get(reading.PACED_EXTENSION)
            closes = is_paced and STATUSES[error.code] == 503
            await _refuse(error, sending, headers={"connection": "close"} if closes else None)
        except ListenerLeft:
            log.debug("%s %.200s: the client disconnected", scope["method"], raw_path)
        except Exception:
            # The outermost handler: a bug fails one request, not the node.
            log.exception("%s %.200s failed", scope["method"], raw_path)
            failure = OutcomeUnknownError("internal error; see the node's log")
            if status:
                raise
            await _send(sending, 500, {"content-type": PROBLEM_MEDIA_TYPE}, _OUR_FAULT)
        except asyncio.CancelledError:
            failure = OutcomeUnknownError("the request was interrupted")
            raise
        finally:
            is_read = scope["method"] in _READING and reading.PERMITS not in scope
            if self._gate is not None and (failure is not None or not is_read):
                self._gate.note(scope, raw_path, status, failure)
        if log.isEnabledFor(logging.DEBUG):
            spent_ms = (asyncio.get_running_loop().time() - began_s) * 1000.0
            client = scope["client"] or ("?", 0)
            log.debug(
                "%s %s %.200s %d in %.1f ms", client[0], scope["method"], raw_path, status, spent_ms
            )

    async def _answer(
        self, scope: Scope, raw_path: str, headers: Headers, receive: Receive, send: Send
    ) -> None:
        self._check_host(headers)
        gate = self._gate
        if gate is not None and (
            raw_path in (LOGIN_PATH, LOGOUT_PATH) or raw_path.startswith(SIGN_ON_PATH)
        ):
            if scope["method"] not in _READING:
                self._outside.check_origin(headers)
            if raw_path == LOGOUT_PATH:
                with suppress(UnauthenticatedError, UnavailableError):
                    gate.authenticate(scope, headers)
            origin = str((scope["client"] or ("?", 0))[0])
            query = scope["query_string"]
            reply = await gate.serve(raw_path, scope["method"], headers, origin, receive, query)
            await _send(send, *reply)
            return
        found = self._routes.find(raw_path)
        if found is None:
            if self._pages is None or raw_path.startswith("/api/"):
                raise NotFoundError(f"no such path; see {DOCUMENT_PATH}")
            if gate is not None and gate.sends_to_login(scope["method"], raw_path, headers):
                address = log_in_address(raw_path, scope["query_string"])
                await _send(send, 303, {"location": address, **_NO_STORE}, b"")
                return
            await self._pages(scope, receive, send)
            return
        method = scope["method"]
        target = found.by_method.get("GET" if method == "HEAD" else method)
        if target is None:
            allowed = ", ".join(found.by_method)
            if "GET" in found.by_method:
                allowed += ", HEAD"
            error = UnsupportedTypeError(f"{method} is not allowed here: use {allowed}")
            raise RefusedError(error, 405, headers={"allow": allowed})
        if not isinstance(target, Operation):
            if gate is not None and target == self._metrics:
                gate.check_metrics(headers)
            status, response_headers, body = await target(headers)
            await _send(send, status, response_headers, body)
            return
        if not (target.streams and method == "GET" and _wants_events(headers)):
            await self._operate(target, found.names, headers, scope, receive, send)
            return
        try:
            await self._operate(target, found.names, headers, scope, receive, send)
        except SsGovernError as error:
            # This handles only errors that occur before the event stream has begun. Later errors
            # are sent as part of the stream.
            if STATUSES[error.code] < 500:
                raise
            await _send(send, 200, _EVENTS, not_now(error))

    async def _operate(
        self,
        target: Operation,
        names: Mapping[str, str],
        headers: Headers,
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        """Answer a request for an operation of the open API."""
        method, gate = scope["method"], self._gate
        if method not in _READING:
            named = target.guards[0].operation if target.guards else target.id
            scope[reading.OPERATION] = named, unquote("/".join(names.values()))
        # Authenticate before parsing anything else.
        principal = None if gate is None else gate.authenticate(scope, headers)
        if method not in _READING:
            self._outside.check_origin(headers)
            if gate is not None:
                gate.check_csrf(headers)
        query = reading.query_of(target.query, scope["query_string"].decode("latin-1"))
        request = ApiRequest(
            path=reading.names_of(names),
            query=query,
            headers=headers,
            scope=scope,
        )
        is_small = int(headers.get("content-length", target.body_bytes_max)) <= _SMALL_BYTES
        if gate is not None and target.body_bytes_max > _SMALL_BYTES and not is_small:
            # A caller that its guard is sure to refuse must not make the node read a large body.
            gate.check(principal, target, request)
        if target.body is not None:
            request.body = await reading.body_of(
                target.body, receive, headers, target.body_bytes_max
            )
            scope[reading.WANTED] = reading.wanted_of(request.body)
        if gate is not None and not target.guards:
            gate.check(principal, target, request)

        def check() -> None:
            """Raise if the caller is no longer authenticated or authorised."""
            if gate is not None:
                gate.check(gate.who(request.headers), target, request)

        if query.waits:
            async with self._listeners.listening(check, scope):
                answer = await target.handle(self.context, request)
        elif method in _READING:
            answer = await target.handle(self.context, request)
        else:
            with forwarding(is_guarded=not target.guards):
                answer = await target.handle(self.context, request)
        if isinstance(answer, Stream):
            await self._stream(answer, scope, send, check)
        elif isinstance(answer, Upgrade):
            self._upgrade(answer, request, check)
        else:
            await _send_document(send, target, answer, headers)

    async def _stream(
        self, stream: Stream, scope: Scope, send: Send, check: Callable[[], None]
    ) -> None:
        """Send events until the stream ends, or the client disconnects or loses permission."""
        if scope["method"] == "HEAD":
            await stream.events.aclose()
            await _send(send, 200, _EVENTS, b"")
            return
        await send(_start(200, _EVENTS))
        last = b""
        try:
            async with self._listeners.listening(check, scope):
                async for event in stream.events:
                    check()
                    await send({"type": "http.response.body", "body": event, "more_body": True})
        except SsGovernError as error:
            last = failure(error)
        finally:
            await stream.events.aclose()
        await send({"type": "http.response.body", "body": last, "more_body": False})

    def _upgrade(self, upgrade: Upgrade, request: ApiRequest, check: Callable[[], None]) -> None:
        """Begin a WebSocket, which lasts until the client disconnects or loses permission."""
        # A browser lets any page open a WebSocket, and sends the user's cookie with it.
        self._outside.check_origin(request.headers)
        socket: WebSocket = request.scope["extensions"][reading.UPGRADE_EXTENSION]()
        keep_caller_only(request)
        self._websockets[socket], socket.on_lost = check, self._websockets.pop
        forward, audit = partial(subrequest, self, request), partial(self._audit, request.scope)
        socket.start(upgrade.accept(Session(socket, check, forward, audit)))

    def _audit(self, scope: Scope) -> None:
        if self._gate is not None:
            self._gate.note(scope, scope["raw_path"].decode("ascii"), 200, None)

    def _recheck_websockets(self) -> None:
        for socket, check in list(self._websockets.items()):
            try:
                check()
            except SsGovernError as error:
                socket.close(error)

    def _check_host(self, headers: Mapping[str, str]) -> None:
        named = headers.get("host")
        if self._hosts is None or named is None:
            return
        name = folded(_without_port(named))
        if name in self._hosts or is_loopback(name):
            return
        if self._reached and not (
            self._is_open() and is_of_browser(headers) and may_be_of_anybody(name)
        ):
            return
        raise InvalidArgumentError(
            f"the request is for {named[:100]!r}; without access control this node answers browsers"
            " by its own names only. Set http.public_url to what browsers open"
            if self._reached
            else f"the request is for {named[:100]!r}; this node listens on loopback and answers "
            "to its own names only. Behind a proxy, set http.public_url to what browsers open, "
            "and let the proxy pass the Host header on",
            field="host",
        )

    def _is_open(self) -> bool:
        return self._gate is None or not self._gate.access.enforced

    # --- health and metrics ----------------------------------------------------------------

    async def _live(self, _headers: Headers) -> tuple[int, Headers, bytes]:
        """Report liveness unconditionally, even during a long recovery."""
        return _health("")

    async def _ready(self, headers: Headers) -> tuple[int, Headers, bytes]:
        why = self._backend.not_ready()
        # A header instead of a path, so that the same probe works with earlier releases.
        if not why and "ssg-in-sync" in headers and not self._backend.has_caught_up():
            why = "its copies are not in sync yet, or DNS may still give clients its old address"
        if not why and "ssg-all-live" in headers:
            nodes = self._backend.cluster_status(shards=False).nodes
            why = "" if all(node.live for node in nodes) else "another node is down"
        return _health(why)

    async def _metrics(self, headers: Headers) -> tuple[int, Headers, bytes]:
        body, media_type = self._backend.metrics(headers.get("accept", ""))
        return 200, {**_NO_STORE, "content-type": media_type}, body

    async def _openapi(self, _headers: Headers) -> tuple[int, Headers, bytes]:
        return 200, {**_REVALIDATE, **_JSON}, _openapi_json()

    async def _docs(self, _headers: Headers) -> tuple[int, Headers, bytes]:
        response_headers = {"content-type": "text/html; charset=utf-8"}
        return (
            200,
            {**_REVALIDATE, **response_headers, "content-security-policy": reference_policy()},
            _reference_html(),
        )


@cache
def _reference_html() -> bytes:
    return reference_page(OPERATIONS)


@cache
def _openapi_json() -> bytes:
    """Return the OpenAPI document. Made at its first use, because generating it is slow."""
    return json.dumps(openapi_document(OPERATIONS)).encode()


def _wants_events(headers: Mapping[str, str]) -> bool:
    return reading.EVENTS_MEDIA_TYPE in headers.get("accept", "")


# --- sending ------------------------------------------------------------------------------


def _start(status: int, headers: Mapping[str, str]) -> Message:
    encoded = _ON_EVERY_ANSWER.copy()
    for name, value in headers.items():
        encoded[name.encode()] = value.encode("latin-1")
    return {"type": "http.response.start", "status": status, "headers": list(encoded.items())}


async def _send(send: Send, status: int, headers: Mapping[str, str], body: bytes) -> None:
    sized = headers if status in (204, 304) else {**headers, "content-length": str(len(body))}
    await send(_start(status, sized))
    await send({"type": "http.response.body", "body": body, "more_body": False})


async def _send_document(
    send: Send, operation: Operation, answer: Answer, headers: Mapping[str, str]
) -> None:
    media = {"content-type": answer.media_type} if answer.media_type else _JSON
    response_headers = {**media, **_NO_STORE}
    if answer.tag:
        tag = f'"{answer.tag}"'
        response_headers = {**media, **_REVALIDATE, "etag": tag}
        unchanged = operation.method == "GET" and reading.names_tag(
            headers.get("if-none-match", ""), tag
        )
        if answer.status == 304 or unchanged:
            await _send(send, 304, {**_REVALIDATE, "etag": tag}, b"")
            return
    body = answer.body if isinstance(answer.body, bytes) else answer.body.model_dump_json().encode()
    await _send(send, answer.status, response_headers, body)


async def _refuse(
    error: SsGovernError,
    send: Send,
    status: int = 0,
    headers: Mapping[str, str] | None = None,
    detail: str = "",
) -> None:
    problem, response_headers = refusal(error, status, detail)
    body = problem.model_dump_json().encode()
    await _send(send, problem.status, {**response_headers, **(headers or {})}, body)


_OUR_FAULT = (
    Problem(
        type="urn:ss-govern:error:internal",
        title="internal",
        status=500,
        detail="internal error; see the node's log",
        code=0,
        retry="never",
        fields={},
    )
    .model_dump_json()
    .encode()
)


@lru_cache(maxsize=4)
def _health(why_not: str) -> tuple[int, Headers, bytes]:
    health = Health(status="not ready" if why_not else "ok", detail=why_not)
    return 503 if why_not else 200, {**_NO_STORE, **_JSON}, health.model_dump_json().encode()


def _without_port(named: str) -> str:
    if named.startswith("["):
        return named[1:].partition("]")[0]
    return named.partition(":")[0]
