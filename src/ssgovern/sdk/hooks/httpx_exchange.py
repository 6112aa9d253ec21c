"""One request of httpx or httpx2, as the rules and the attempts see it.

The two libraries have the same interface and are passed in as modules.
"""

from __future__ import annotations

import functools
from asyncio import CancelledError
from collections.abc import AsyncIterator, Iterator, Mapping
from time import monotonic
from types import ModuleType
from typing import Any

from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.records.counts import FAILURE_MARK_HEADER
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    SMALL_BODY_BYTES,
    AsyncExchange,
    BlockingExchange,
    Exchange,
    HeaderPairs,
)
from ssgovern.sdk.hooks.facts import raw_header
from ssgovern.sdk.hooks.httpx_transports import HttpxTransports
from ssgovern.sdk.hooks.pools import DEFAULT_POLICY, InstancePool
from ssgovern.sdk.rules.language.model import CannedAnswer, ConnectionPolicy

ROUTE = "ssgovern.route"
"""The key of the request extension in which a caller gives the path's template."""
IDEMPOTENT = "ssgovern.idempotent"
"""The key of the request extension in which a caller says whether the request is safe to repeat,
regardless of its HTTP method.
"""

_FAILURES: dict[str, AttemptError] = {
    "ConnectError": "connect",
    "ConnectTimeout": "connect",
    "ProxyError": "connect",
    "TimeoutException": "timeout",
    "NetworkError": "reset",
    "RemoteProtocolError": "reset",
}
"""The kind of failure that each of the library's exceptions stands for; the first match counts."""
_NO_TIMEOUTS: Mapping[str, float | None] = {}
_PHASES = ("connect", "pool", "read", "write")
_LEAST_S = 0.001
"""The shortest time-out that is set on a socket. Zero would make the socket non-blocking."""


class HttpxSetup:
    """The state that all requests of one client share."""

    def __init__(self, library: ModuleType, options: dict[str, Any], *, is_async: bool) -> None:
        """Remove the connection options from `options`, and build the transports from them."""
        self.library = library
        self.transports = HttpxTransports(library, options, is_async=is_async)
        self.body_class = _body_class(library, is_async)
        self.unset = None if "timeout" in options else self.transports.plain.timeout.as_dict()
        """httpx's default time-outs if the user has set none. A rule may lengthen only these."""

    def failure(self, error: Exception) -> AttemptError | None:
        """Classify an error of a transport; None if the callee is not to blame."""
        library = self.library
        kinds = (
            kind for name, kind in _FAILURES.items() if isinstance(error, getattr(library, name))
        )
        return next(kinds, None)


class _Deadline(dict[str, float | None]):
    """The `timeout` extension of an attempt: a time-out for each phase, such as connecting.

    httpcore calls `get` as each phase starts, so no phase outlasts the whole attempt.
    """

    def __init__(self, chosen: Mapping[str, float | None], at_s: float | None) -> None:
        self.chosen = chosen
        self.at_s = at_s
        for phase in _PHASES:
            self[phase] = self.get(phase)

    def get(self, phase: str, default: object = None) -> Any:
        chosen_s = self.chosen.get(phase)
        if self.at_s is None:
            return chosen_s
        left_s = self.at_s - monotonic()
        if chosen_s is not None and chosen_s < left_s:
            return chosen_s
        return left_s if left_s > _LEAST_S else _LEAST_S


class _Attempt:
    """A request and the transport that will send it. Call `release` when both are done with."""

    __slots__ = ("borrowed", "request", "transport")

    def __init__(self, request: Any) -> None:
        self.request = request
        self.transport: Any = None
        self.borrowed: InstancePool[Any] | None = None

    def release(self) -> None:
        if self.borrowed is not None:
            self.borrowed.users.discard(self)


class _HttpxExchange(Exchange[Any]):
    """The code shared by the asynchronous and the blocking exchange."""

    _shares_pool = True

    def __init__(self, setup: HttpxSetup, request: Any, host: str) -> None:
        self._setup = setup
        self._request = request
        self._host = host
        self._headers: list[tuple[bytes, bytes]] = request.headers.raw
        self.method = request.method
        self.path = request.url.path
        self.replayable = type(request.stream) is setup.library.ByteStream
        extensions = request.extensions
        self._timeouts = timeouts = extensions.get("timeout", _NO_TIMEOUTS)
        if len(extensions) > 1 or not timeouts:
            self.route = extensions.get(ROUTE, "")
            self.idempotent = extensions.get(IDEMPOTENT)
        self._is_unset = timeouts == setup.unset
        if self.replayable and not self._is_unset:
            # Use the read time-out as the limit for the whole call. A streamed upload is exempt: it
            # may take longer, and the read time-out starts only when the upload has ended.
            self.timeout_s = timeouts.get("read")

    def header(self, name: str, /) -> str | None:
        return raw_header(self._headers, name)

    def query_string(self) -> str:
        return str(self._request.url.query, "ascii")

    def failure(self, error: Exception) -> AttemptError | None:
        if self._shares_pool and isinstance(error, self._setup.library.PoolTimeout):
            # Calls to any other host may have filled the pool.
            return None
        return self._setup.failure(error)

    def canned(self, answer: CannedAnswer) -> Any:
        library = self._setup.library
        headers = [*answer.headers, ("content-length", str(len(answer.body)))]
        return library.Response(
            answer.status, headers=_encoded(headers), stream=library.ByteStream(answer.body)
        )

    def substitute(self, value: object) -> Any:
        is_response = isinstance(value, self._setup.library.Response)
        return value if is_response else super().substitute(value)

    def translate(self, error: SsGovernError) -> Exception:
        library = self._setup.library
        is_late = isinstance(error, DeadlineExceededError)
        mapped: Exception = (library.ReadTimeout if is_late else library.ConnectError)(str(error))
        return mapped

    def hand_over(self, response: Any, call: GovernedCall) -> bool:
        if isinstance(response.stream, _Body):
            response.stream.call = call
            return True
        return False

    def _deadline(self, call: GovernedCall) -> _Deadline:
        if call.timeout_s is None:
            return _Deadline(self._timeouts, None)
        # If the user set no time-outs, a rule's time-out replaces httpx's defaults. A deadline
        # inherited from the incoming request does not replace them. Otherwise any sender could
        # lengthen them by putting a long time in the `ssg-timeout` header.
        chosen = _NO_TIMEOUTS if self._is_unset and call.has_rule_timeout else self._timeouts
        return _Deadline(chosen, monotonic() + call.timeout_s)

    def _copy(self, upstream: Upstream, headers: HeaderPairs) -> _Attempt:
        deadline = _Deadline(self._timeouts, monotonic() + MIRROR_TIMEOUT_S)
        return self._attempt(upstream, DEFAULT_POLICY, headers, deadline)

    def _attempt(
        self,
        upstream: Upstream,
        policy: ConnectionPolicy,
        headers: HeaderPairs,
        deadline: _Deadline,
    ) -> _Attempt:
        request, transports = self._request, self._setup.transports
        added = _encoded(headers)
        replaced = dict(added)
        outgoing = self._setup.library.Request(
            request.method,
            request.url,
            headers=[header for header in self._headers if header[0].lower() not in replaced]
            + added,
            stream=request.stream,
            extensions={**request.extensions, "timeout": deadline},
        )
        if self.replayable:
            # Transports may use `content`, which exists only once the body has been read.
            outgoing.read()
        attempt = _Attempt(outgoing)
        if upstream.is_outside:
            attempt.transport = transports.ordinary(request.url)
            return attempt
        if self.target.probe_tls is None and request.url.scheme == "https":
            self.target.probe_tls = transports.probe_tls
        transport = transports.given(request.url, self.target.name)
        if transport is None:
            self._shares_pool = False
            attempt.borrowed = transports.pools.borrow(
                self._host, self.target, upstream, policy, attempt
            )
            transport = attempt.borrowed.pool
        attempt.transport = transports.aim(transport, outgoing, upstream)
        return attempt

    def _note(self, response: Any, attempt: _Attempt) -> None:
        """Record what the head of an attempt's response says."""
        self.status = response.status_code
        self.retry_after = response.headers.get("retry-after") if response.is_error else None
        self.failure_mark = response.headers.get(FAILURE_MARK_HEADER, "")
        version = response.extensions.get("http_version")
        if attempt.borrowed is not None and version == b"HTTP/2":
            self._setup.transports.keep_http2(attempt.borrowed)
        elif attempt.borrowed is None and version == b"HTTP/1.1":
            # The application's transport has TLS settings of its own, which probes need too.
            stream = response.extensions.get("network_stream")
            if stream is not None and (tls := stream.get_extra_info("ssl_object")) is not None:
                self.target.probe_tls = tls.context

    def _stream(self, response: Any, attempt: _Attempt, deadline: _Deadline) -> Any:
        """Return a response whose body the caller will read, under its own time-outs."""
        deadline.chosen, deadline.at_s = self._timeouts, None
        response.stream = self._setup.body_class(self._setup, response.stream, attempt)
        return response

    def _check(self, deadline: _Deadline) -> None:
        if deadline.at_s is not None and monotonic() > deadline.at_s:
            raise self._setup.library.ReadTimeout("the response did not arrive in time")


class AsyncHttpxExchange(_HttpxExchange, AsyncExchange[Any]):
    """A request of an `AsyncClient`."""

    async def send(self, call: GovernedCall) -> Any:
        transports, deadline = self._setup.transports, self._deadline(call)
        added = call.headers()
        attempt = self._attempt(call.upstream, call.connections, added, deadline)
        try:
            if transports.pools.retired:
                await _close_unused(transports)
            response = await attempt.transport.handle_async_request(attempt.request)
            self._note(response, attempt)
            if not response.is_closed:
                if not _is_small(response):
                    return self._stream(response, attempt, deadline)
                chunks: list[bytes] = []
                try:
                    async for chunk in response.stream:
                        if chunks:
                            self._check(deadline)
                        chunks.append(chunk)
                finally:
                    await response.stream.aclose()
                response.stream = self._setup.library.ByteStream(b"".join(chunks))
        except CancelledError:
            _leave_cancelled(transports, attempt)
            raise
        except BaseException:
            attempt.release()
            raise
        finally:
            _note_tracing(call, added, attempt)
        attempt.release()
        return response

    async def discard(self, response: Any) -> None:
        await response.aclose()

    async def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        attempt = self._copy(upstream, headers)
        try:
            response = await attempt.transport.handle_async_request(attempt.request)
            try:
                if _is_small(response):
                    await response.aread()
            finally:
                await response.aclose()
        finally:
            attempt.release()

    async def send_untouched(self) -> Any:
        transport = self._setup.transports.ordinary(self._request.url)
        response = await transport.handle_async_request(self._request)
        self.status = response.status_code
        return response


class BlockingHttpxExchange(_HttpxExchange, BlockingExchange[Any]):
    """A request of a `Client`."""

    def send(self, call: GovernedCall) -> Any:
        transports, deadline = self._setup.transports, self._deadline(call)
        added = call.headers()
        attempt = self._attempt(call.upstream, call.connections, added, deadline)
        try:
            if transports.pools.retired:
                _close_unused_blocking(transports)
            response = attempt.transport.handle_request(attempt.request)
            self._note(response, attempt)
            if not response.is_closed:
                if not _is_small(response):
                    return self._stream(response, attempt, deadline)
                chunks: list[bytes] = []
                try:
                    for chunk in response.stream:
                        if chunks:
                            self._check(deadline)
                        chunks.append(chunk)
                finally:
                    response.stream.close()
                response.stream = self._setup.library.ByteStream(b"".join(chunks))
        except BaseException:
            attempt.release()
            raise
        finally:
            _note_tracing(call, added, attempt)
        attempt.release()
        return response

    def discard(self, response: Any) -> None:
        response.close()

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        attempt = self._copy(upstream, headers)
        try:
            response = attempt.transport.handle_request(attempt.request)
            try:
                if _is_small(response):
                    response.read()
            finally:
                response.close()
        finally:
            attempt.release()

    def send_untouched(self) -> Any:
        transport = self._setup.transports.ordinary(self._request.url)
        response = transport.handle_request(self._request)
        self.status = response.status_code
        return response


class _Body:
    """A response body that is still arriving. It counts against bulkheads until it is closed."""

    call: GovernedCall | None = None

    def __init__(self, setup: HttpxSetup, stream: Any, attempt: _Attempt) -> None:
        self._setup = setup
        self._stream = stream
        self._attempt = attempt

    def __del__(self) -> None:
        # A response that its user forgot to close must not fill a bulkhead for ever.
        self._end()

    def _broken(self, error: Exception) -> None:
        kind = self._setup.failure(error)
        if self.call is not None and kind is not None:
            self.call.failed(kind)

    def _end(self) -> None:
        self._attempt.release()
        call, self.call = self.call, None
        if call is not None:
            call.end()


class _AsyncBody(_Body):
    async def __aiter__(self) -> AsyncIterator[bytes]:
        chunks = aiter(self._stream)
        try:
            async for chunk in chunks:
                yield chunk
        except CancelledError:
            _leave_cancelled(self._setup.transports, self._attempt)
            raise
        except Exception as error:
            self._broken(error)
            raise
        finally:
            self._end()
            if hasattr(chunks, "aclose"):
                await chunks.aclose()

    async def aclose(self) -> None:
        self._end()
        try:
            await self._stream.aclose()
        except CancelledError:
            _leave_cancelled(self._setup.transports, self._attempt)
            raise
        await _close_unused(self._setup.transports)


class _BlockingBody(_Body):
    def __iter__(self) -> Iterator[bytes]:
        try:
            yield from self._stream
        except Exception as error:
            self._broken(error)
            raise
        finally:
            self._end()

    def close(self) -> None:
        self._end()
        self._stream.close()
        _close_unused_blocking(self._setup.transports)


@functools.cache
def _body_class(library: ModuleType, is_async: bool) -> type[_Body]:
    # A client accepts only a body that is an instance of its own library's stream class.
    if is_async:
        return type("Body", (_AsyncBody, library.AsyncByteStream), {})
    return type("Body", (_BlockingBody, library.SyncByteStream), {})


def _leave_cancelled(transports: HttpxTransports, attempt: _Attempt) -> None:
    """Release a cancelled attempt, and replace its instance's pool if a connection has leaked.

    httpcore leaks a connection if a task is cancelled while it waits for one of httpcore's locks.
    Leaked connections would fill the pool until every call to the instance times out.
    """
    attempt.release()
    if attempt.borrowed is not None and transports.has_leaked(attempt.borrowed):
        transports.pools.retire(attempt.borrowed)


async def _close_unused(transports: HttpxTransports) -> None:
    for transport in transports.pools.take_unused():
        await transport.aclose()


def _close_unused_blocking(transports: HttpxTransports) -> None:
    for transport in transports.pools.take_unused():
        transport.close()


def _note_tracing(call: GovernedCall, added: HeaderPairs, attempt: _Attempt) -> None:
    """If the transport replaced our `traceparent`, instrumentation has recorded the attempt."""
    if added and raw_header(attempt.request.headers.raw, "traceparent") != added[0][1]:
        call.traced_elsewhere()


def _is_small(response: Any) -> bool:
    size = raw_header(response.headers.raw, "content-length") or ""
    return size.isascii() and size.isdigit() and int(size) <= SMALL_BODY_BYTES


def _encoded(headers: HeaderPairs) -> list[tuple[bytes, bytes]]:
    return [(name.encode(), value.encode()) for name, value in headers]
