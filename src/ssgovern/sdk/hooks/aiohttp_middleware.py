"""Governs the requests of an aiohttp session, by pointing each attempt's URL at an instance.

The `Host` header, the TLS server name, cookies and `response.url` still use the service's name. The
session's connector pools connections by address. It closes the connections to a removed instance
once they have been idle for long enough.
"""

from __future__ import annotations

import asyncio
import functools
import http.client
import inspect
import weakref
from collections.abc import Awaitable, Mapping
from math import inf
from ssl import SSLContext
from typing import Any, cast

import aiohttp
from aiohttp import ClientHandlerType, ClientRequest, ClientResponse
from aiohttp.helpers import TimerNoop
from aiohttp.http import StreamWriter
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.records.counts import FAILURE_MARK_HEADER
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.aiohttp_connector import limit_idle_time
from ssgovern.sdk.hooks.attempts import AsyncAttempts
from ssgovern.sdk.hooks.deadlines import TaskDeadlines
from ssgovern.sdk.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    SMALL_BODY_BYTES,
    AnyRegistry,
    AsyncExchange,
    HeaderPairs,
)
from ssgovern.sdk.hooks.facts import joined
from ssgovern.sdk.hooks.probe_tls import probe_context
from ssgovern.sdk.hooks.proxies import warn_of_proxy
from ssgovern.sdk.rules.language.model import CannedAnswer, ConnectionPolicy

_REPEATED = (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError)
"""The errors after which aiohttp would retry a request by itself, bypassing our retry budget."""
_UNSENT = (
    aiohttp.ClientConnectorError,
    aiohttp.ClientHttpProxyError,
    aiohttp.ConnectionTimeoutError,
)
_URLS_MAX = 128
_NEEDS_WRITER = "stream_writer" in inspect.signature(ClientResponse.__init__).parameters


class GoverningMiddleware:
    """A client middleware. It must be last, so that other middlewares do not see its retries."""

    def __init__(self, registry: AnyRegistry | None, services: Mapping[str, str] | None) -> None:
        self._attempts = AsyncAttempts(registry, services)
        self._deadlines: TaskDeadlines | None = None

    def __call__(
        self, request: ClientRequest, handler: ClientHandlerType
    ) -> Awaitable[ClientResponse]:
        deadlines = self._deadlines
        if deadlines is None or deadlines.loop is not request.loop:
            deadlines = self._deadlines = TaskDeadlines(request.loop)
        host = request.url.host_port_subcomponent or ""
        return self._attempts.run(host, _AiohttpExchange(request, handler, deadlines))


def keep_governed(session: aiohttp.ClientSession, governing: aiohttp.ClientMiddlewareType) -> None:
    """Add `governing` to the `middlewares` of single requests, which replace the session's."""
    # aiohttp discourages subclasses, and `_request` is the one method that all requests pass. Look
    # it up for each request, because test doubles replace it.
    own = weakref.ref(session)

    def request(*arguments: Any, **options: Any) -> Any:
        chosen = options.get("middlewares")
        if chosen is not None and not any(isinstance(middleware, _OURS) for middleware in chosen):
            options["middlewares"] = (*chosen, governing)
        return aiohttp.ClientSession._request(cast("Any", own()), *arguments, **options)

    vars(session)["_request"] = request


class _Copying:
    """The only middleware of a mirrored copy. It sets the copy's headers, and skips the proxy."""

    def __init__(self, headers: CIMultiDict[str]) -> None:
        self._headers = headers

    def __call__(
        self, request: ClientRequest, handler: ClientHandlerType
    ) -> Awaitable[ClientResponse]:
        request.headers.update(self._headers)
        request.proxy = None
        limit_idle_time(request, ConnectionPolicy().idle_limit_s())
        return handler(request)


_OURS = GoverningMiddleware, _Copying


class _AiohttpExchange(AsyncExchange[ClientResponse]):
    def __init__(
        self, request: ClientRequest, handler: ClientHandlerType, deadlines: TaskDeadlines
    ) -> None:
        self._request = request
        self._handler = handler
        self._deadlines = deadlines
        self._url = url = request.url
        self.method = request.method
        self.path = url.path
        body: object = request.body
        self.replayable = type(body) is bytes or isinstance(body, aiohttp.BytesPayload)
        self._own_headers = request.headers
        """The caller's headers. During an attempt, the request has those of the attempt."""

    def header(self, name: str, /) -> str | None:
        values = self._request.headers.getall(name, None)
        return None if values is None else values[0] if len(values) == 1 else joined(name, values)

    def query_string(self) -> str:
        return self._url.raw_query_string

    async def send(self, call: GovernedCall) -> ClientResponse:
        request, url, deadlines = self._request, self._url, self._deadlines
        # Change a copy, because an outer middleware may send the request again.
        headers, request.headers = request.headers, request.headers.copy()
        request.headers.update(call.headers())
        request.response = None
        if not call.upstream.is_outside:
            self._aim(call.upstream)
            limit_idle_time(request, call.connections.idle_limit_s())
        task = asyncio.current_task(request.loop)
        assert task is not None, "aiohttp sends requests only from tasks"
        earlier_cancels = task.cancelling()
        deadlines.add(task, inf if call.timeout_s is None else call.timeout_s)
        try:
            response = await self._handler(request)
            self.may_stream = not response.content.is_eof()
            if self.may_stream:
                await _receive_if_small(response)
        except BaseException as error:
            is_late = deadlines.remove(task, None) is None and task.uncancel() <= earlier_cancels
            if is_late and isinstance(error, asyncio.CancelledError):
                # aiohttp creates the response object once it has a connection. If there is no such
                # object, the time-out struck while the request was still connecting.
                is_sent = getattr(request, "response", None) is not None
                raise (aiohttp.ServerTimeoutError if is_sent else aiohttp.ConnectionTimeoutError)(
                    f"{self._url.host} at {call.upstream.address} did not answer in time"
                ) from None
            is_sent = not isinstance(error, aiohttp.ClientConnectorError)
            if isinstance(error, _REPEATED) and is_sent and not call.upstream.is_outside:
                raise aiohttp.ClientConnectionResetError(str(error)) from error
            raise
        finally:
            request.url, request.headers = url, headers
        if deadlines.remove(task, None) is None:
            task.uncancel()
        self.status, self.retry_after = response.status, response.headers.get("retry-after")
        self.failure_mark = response.headers.get(FAILURE_MARK_HEADER, "")
        return response

    def _aim(self, upstream: Upstream) -> None:
        """Point the request at an instance."""
        request, url = self._request, self._url
        request.url = _url_at(url.scheme, upstream.address, url.raw_path, url.raw_query_string)
        if request.proxy is not None:
            warn_of_proxy(self.target.name, request.proxy.host)
            request.proxy = None
        if url.scheme != "http":
            request.server_hostname = name = self._tls_name()
            # Services at one address must not share a connection: it is verified for one name.
            # Older versions of aiohttp pool by these unused headers, but not by `server_hostname`.
            request.proxy_headers = CIMultiDict(host=name or "")
            if request.is_ssl() and self.target.probe_tls is None:
                self.target.probe_tls = self._probe_tls()

    async def discard(self, response: ClientResponse) -> None:
        response.release()

    async def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        request, url = self._request, self._url
        merged = self._own_headers.copy()
        merged.update(headers)
        for name in ("content-length", "transfer-encoding"):
            merged.popall(name, None)
        body = request.body
        # Send the mirrored call as a separate request of the session. If it went through the
        # original request's handler, the caller's time-out would apply to it too.
        async with request.session.request(
            request.method,
            _url_at(url.scheme, upstream.address, url.raw_path, url.raw_query_string),
            data=None if isinstance(body, bytes) else await body.as_bytes(),
            compress=request.compress or None,
            middlewares=(_Copying(merged),),
            allow_redirects=False,
            raise_for_status=False,
            ssl=request.ssl,
            server_hostname=self._tls_name(),
            timeout=aiohttp.ClientTimeout(MIRROR_TIMEOUT_S),
        ) as response:
            await _receive_if_small(response)

    async def send_untouched(self) -> ClientResponse:
        response = await self._handler(self._request)
        self.status = response.status
        return response

    def failure(self, error: Exception) -> AttemptError | None:
        if isinstance(error, _UNSENT):
            return "connect"
        if isinstance(error, TimeoutError):
            # A plain TimeoutError means that the session's total time-out has expired, so no time
            # is left for a retry.
            self.is_out_of_time = not isinstance(error, aiohttp.ServerTimeoutError)
            return "timeout"
        broken = aiohttp.ClientConnectionError, aiohttp.ClientPayloadError, ConnectionError
        return "reset" if isinstance(error, (*broken, aiohttp.ClientResponseError)) else None

    def canned(self, answer: CannedAnswer) -> ClientResponse:
        request = self._request
        protocol = cast("Any", _NoConnection())
        versioned: dict[str, Any] = {}
        if _NEEDS_WRITER:
            versioned["stream_writer"] = StreamWriter(protocol, request.loop)
        response = request.response_class(
            request.method,
            request.original_url,
            writer=None,
            continue100=None,
            timer=TimerNoop(),
            request_info=request.request_info,
            traces=[],
            loop=request.loop,
            session=request.session,
            **versioned,
        )
        headers = [*answer.headers, ("content-length", str(len(answer.body)))]
        response.version, response.status = aiohttp.HttpVersion11, answer.status
        response.reason = http.client.responses.get(answer.status, "")
        response._headers = CIMultiDictProxy(CIMultiDict(headers))
        response._raw_headers = tuple((name.encode(), value.encode()) for name, value in headers)
        response.content = aiohttp.StreamReader(protocol, SMALL_BODY_BYTES, loop=request.loop)
        response.content.feed_data(answer.body)
        response.content.feed_eof()
        return response

    def substitute(self, value: object) -> ClientResponse:
        return value if isinstance(value, ClientResponse) else super().substitute(value)

    def translate(self, error: SsGovernError) -> Exception:
        if isinstance(error, DeadlineExceededError):
            return aiohttp.ServerTimeoutError(str(error))
        return aiohttp.ClientConnectionError(str(error))

    def hand_over(self, response: ClientResponse, call: GovernedCall) -> bool:
        if response.connection is None or response.status == 101 or response.content.is_eof():
            return False
        response.connection.add_callback(functools.partial(_on_released, response.content, call))
        return True

    def _probe_tls(self) -> SSLContext:
        chosen = self._request.ssl
        if chosen is True:
            chosen = getattr(self._request.session.connector, "_ssl", True)
        return chosen if isinstance(chosen, SSLContext) else probe_context(chosen is True)

    def _tls_name(self) -> str | None:
        is_tls = self._url.scheme in ("https", "wss")
        return (self._request.server_hostname or self._url.raw_host) if is_tls else None


class _NoConnection:
    """Replaces aiohttp's protocol object for a response that did not come from the network.

    Such a response has its whole body in memory, so it needs no flow control.
    """

    connected = True
    _reading_paused = False

    def pause_reading(self) -> None:
        return

    def resume_reading(self, resume_parser: bool = True) -> None:
        return


@functools.lru_cache(_URLS_MAX)
def _url_at(scheme: str, address: str, path: str, query: str) -> URL:
    return URL.build(scheme=scheme, authority=address, path=path, query_string=query, encoded=True)


async def _receive_if_small(response: ClientResponse) -> None:
    """If a response's body fits into the read buffer, wait until it has arrived there.

    The body is not consumed, so the caller can still read it.
    """
    size = response.content_length
    room = min(SMALL_BODY_BYTES, response.content.get_read_buffer_limits()[1])
    if size is None or size > room or "content-encoding" in response.headers:
        return
    try:
        if (error := response.content.exception()) is not None:
            raise error
        await response.content.wait_eof()
    except BaseException:
        response.close()
        raise


def _on_released(content: aiohttp.StreamReader, call: GovernedCall) -> None:
    error = content.exception()
    if isinstance(error, (aiohttp.ClientPayloadError, aiohttp.ServerTimeoutError)):
        call.failed("timeout" if isinstance(error, TimeoutError) else "reset")
    call.end()
