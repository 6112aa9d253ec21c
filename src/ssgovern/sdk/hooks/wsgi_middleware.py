"""Governs the requests of a WSGI application: applies limits, sets the request context, and counts
the requests.

A request ends when the server closes the response body. The request context is set only while the
application's code runs, because the server uses the same thread for other requests.
"""

from __future__ import annotations

import http.client
import sys
from collections.abc import Iterable, Iterator
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from ssgovern.sdk.calls.context import CARRIED, CURRENT, opentelemetry_parent
from ssgovern.sdk.calls.guard import Admission, ServiceGuard
from ssgovern.sdk.calls.limiters.waiting import wait_blocking
from ssgovern.sdk.calls.records.counts import FAILURE_MARK, FAILURE_MARK_HEADER
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.hooks import cors
from ssgovern.sdk.hooks.facts import LazyFacts, header_text
from ssgovern.sdk.hooks.forwarded import TrustedProxies
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy
from ssgovern.sdk.hooks.routes import wsgi_route


def _variable(header: str) -> str:
    name = header.upper().replace("-", "_")
    return name if name in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{name}"


_CARRIED = [(name, _variable(name)) for name in sorted(CARRIED)]


class _WsgiRequest(LazyFacts):
    """One incoming request. It provides the properties that rules match on, and watches the
    response to learn its status.
    """

    admission: Admission
    status = 0
    route = ""

    def __init__(self, environ: WSGIEnvironment, start_response: StartResponse) -> None:
        self._environ = environ
        self._start_response = start_response
        self.method = environ["REQUEST_METHOD"]
        self.path = _decoded(environ.get("PATH_INFO") or "/")
        self.ip = environ.get("REMOTE_ADDR", "")

    def header(self, name: str, /) -> str | None:
        value = self._environ.get(_variable(name))
        return None if value is None else _decoded(value)

    def query_string(self) -> str:
        return _decoded(self._environ.get("QUERY_STRING", ""))

    def start_response(self, status: str, *rest: Any, **named: Any) -> Any:
        self.status = int(status[:3])
        self.route = wsgi_route(self._environ)
        if "opentelemetry.trace" in sys.modules:
            self.admission.has_other_span |= opentelemetry_parent() is not None
        if self.admission.context.marks and rest:
            rest = ([*rest[0], (FAILURE_MARK_HEADER, FAILURE_MARK)], *rest[1:])
        self._write = self._start_response(status, *rest, **named)
        return self.write

    def write(self, chunk: bytes) -> object:
        self.admission.context.end_deadline()
        return self._write(chunk)

    def end(self, status: int) -> None:
        self.admission.end(status, self.route)


class _WsgiBody:
    """Wraps a streamed response body. The application's code runs whenever the server asks for a
    chunk, so the wrapper sets the request context for that time.
    """

    def __init__(self, request: _WsgiRequest, body: Iterable[bytes]) -> None:
        self._request = request
        self._body = body
        self._chunks: Iterator[bytes] | None = None

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        request = self._request
        context = request.admission.context
        token = CURRENT.set(context)
        try:
            if self._chunks is None:
                self._chunks = iter(self._body)
            chunk = next(self._chunks)
        except Exception as error:
            request.end(request.status if isinstance(error, StopIteration) else 500)
            raise
        finally:
            CURRENT.reset(token)
        # A WSGI server sends the head with the first chunk, which ends the caller's time-out.
        context.end_deadline()
        return chunk

    def close(self) -> None:
        self._request.end(self._request.status)
        token = CURRENT.set(self._request.admission.context)
        try:
            if hasattr(self._body, "close"):
                self._body.close()
        finally:
            CURRENT.reset(token)


def serve(
    guard: ServiceGuard,
    app: WSGIApplication,
    environ: WSGIEnvironment,
    start_response: StartResponse,
    *,
    proxies: TrustedProxies | None = None,
    claims: HeaderTrustPolicy | None = None,
    has_other_span: bool = False,
) -> Iterable[bytes]:
    """Serve one request."""
    request = _WsgiRequest(environ, start_response)
    if proxies is not None:
        request.ip = proxies.client(request.ip, request.header("x-forwarded-for"))
    carried = {name: environ[variable] for name, variable in _CARRIED if variable in environ}
    if carried and claims is not None and not claims.is_member(guard, carried):
        version = environ.get("SERVER_PROTOCOL", "").removeprefix("HTTP/")
        trusted = claims.trusted(carried, environ.get("REMOTE_ADDR", ""), request.header, version)
        if trusted is not carried:
            # OpenTelemetry, or a handler that forwards its headers, would pass a claim on.
            for name in carried:
                environ.pop(_variable(name), None)
            environ.update({_variable(name): value for name, value in trusted.items()})
            carried = trusted
    is_free = request.method == "OPTIONS" and cors.is_free(app, request, environ)
    request.admission = admission = Admission(guard, request, carried, is_free)
    admission.has_other_span = has_other_span
    token = CURRENT.set(admission.context)
    try:
        if admission.ticket is not None:
            wait_blocking(admission)
        if admission.refusal is None:
            body = app(environ, request.start_response)
        else:
            body = _refuse(admission.refusal, request, cors.of_wsgi_refusal(app, request, environ))
    except BaseException:
        request.end(500)
        raise
    finally:
        CURRENT.reset(token)
    # Return lists, tuples and file wrappers as they are. Servers check for these types in order to
    # compute the content length or to use sendfile, and wrapping would hide the type.
    if type(body) in (list, tuple, environ.get("wsgi.file_wrapper")):
        request.end(request.status)
        return body
    return _WsgiBody(request, body)


def _refuse(refusal: CallRefusal, request: _WsgiRequest, granted: cors.Headers) -> list[bytes]:
    answer = refusal.answer
    assert answer is not None, "a callee's refusal always has an answer"
    headers = [(name, value.encode().decode("latin-1")) for name, value in answer.headers]
    request.start_response(
        f"{answer.status} {http.client.responses.get(answer.status, 'Refused')}",
        [*cors.joined(headers, granted), ("content-length", str(len(answer.body)))],
    )
    return [answer.body]


def _decoded(value: str) -> str:
    """Decode a value from WSGI, which passes raw bytes as if they were Latin-1 text."""
    return value if value.isascii() else header_text(value.encode("latin-1", "replace"))
