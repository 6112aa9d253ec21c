"""One request of httpx or httpx2, sent through the httpcore pool of the chosen instance.

The URL is not rewritten to the instance's address, so `Host`, the TLS name, cookies and redirects
keep the service's name. The two libraries have the same interface and are passed in as modules.
"""

from __future__ import annotations

import functools
from asyncio import CancelledError
from collections.abc import AsyncIterator, Iterator, Mapping
from importlib import import_module
from ssl import SSLContext
from time import monotonic
from types import ModuleType
from typing import Any

from ssgovern.capabilities.rules.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    SMALL_BODY_BYTES,
    AsyncExchange,
    BlockingExchange,
    Exchange,
    HeaderPairs,
)
from ssgovern.capabilities.rules.hooks.facts import raw_header
from ssgovern.capabilities.rules.hooks.pools import DEFAULT_POLICY, InstancePool, InstancePools
from ssgovern.capabilities.rules.language.model import CannedAnswer
from ssgovern.capabilities.rules.sdk.balancing import Upstream
from ssgovern.capabilities.rules.sdk.call import AttemptError, GovernedCall
from ssgovern.errors import DeadlineExceededError, SsGovernError

ROUTE = "ssgovern.route"
"""The key of the request extension in which a caller gives the path's template."""
IDEMPOTENT = "ssgovern.idempotent"
"""The key of the request extension in which a caller says whether the request is safe to repeat,
regardless of its HTTP method.
"""

_FAILURES: dict[str, AttemptError | None] = {
    "ConnectError": "connect",
    "ConnectTimeout": "connect",
    "PoolTimeout": "timeout",
    "ReadTimeout": "timeout",
    "WriteTimeout": "timeout",
    "ReadError": "reset",
    "WriteError": "reset",
    "RemoteProtocolError": "reset",
    "LocalProtocolError": None,
    "UnsupportedProtocol": None,
}
"""The kind of failure that each exception stands for. The keys are the exceptions' class names,
which are the same in httpcore and httpx.
"""
_NO_TIMEOUTS: Mapping[str, float | None] = {}
_LEAST_S = 0.001
"""The shortest time-out that is set on a socket. Zero would make the socket non-blocking."""


class HttpxFamily:
    """The pair of libraries that a client uses: httpx with httpcore, or httpx2 with httpcore2."""

    def __init__(self, library: ModuleType) -> None:
        self.library = library
        self.core = core = import_module(library.__name__.replace("httpx", "httpcore"))
        self.errors = {getattr(core, name): getattr(library, name) for name in _FAILURES}
        self.core_errors = tuple(self.errors)
        # The client accepts only a body that is an instance of its own library's stream class, so
        # create subclasses for this library.
        self.async_body = type("Body", (_AsyncBody, library.AsyncByteStream), {})
        self.blocking_body = type("Body", (_BlockingBody, library.SyncByteStream), {})

    def mapped(self, error: Exception) -> Exception:
        """Convert an httpcore exception to the corresponding httpx exception."""
        kind = next(each for core, each in self.errors.items() if isinstance(error, core))
        mapped: Exception = kind(str(error))
        return mapped


family_of = functools.cache(HttpxFamily)


class HttpxSetup:
    """The state that all requests of one client share.

    `plain` is the transport for hosts that are not services. `unset` holds httpx's default
    time-outs if the user has set none. Unlike time-outs that the user chose, these defaults may be
    lengthened by a rule.
    """

    def __init__(
        self,
        family: HttpxFamily,
        plain: Any,
        pools: InstancePools[Any],
        unset: Mapping[str, float | None] | None,
        probe_tls: SSLContext,
    ) -> None:
        self.family = family
        self.plain = plain
        self.pools = pools
        self.unset = unset
        self.probe_tls = probe_tls


class _Deadline:
    """Provides httpcore's time-out for each phase of a request, such as connecting or reading.

    No time-out is longer than the time that remains for the whole attempt.
    """

    __slots__ = ("at_s", "chosen")

    def __init__(self, chosen: Mapping[str, float | None], at_s: float | None) -> None:
        self.chosen = chosen
        self.at_s = at_s

    def get(self, phase: str, default: None = None) -> float | None:
        chosen_s = self.chosen.get(phase)
        if self.at_s is None:
            return chosen_s
        left_s = self.at_s - monotonic()
        if chosen_s is not None and chosen_s < left_s:
            return chosen_s
        return left_s if left_s > _LEAST_S else _LEAST_S


class _HttpxExchange(Exchange[Any]):
    """The code shared by the asynchronous and the blocking exchange."""

    def __init__(self, setup: HttpxSetup, request: Any, host: str) -> None:
        self._setup = setup
        self._request = request
        self._origin = f"{request.url.scheme}://{host}"
        self._headers: list[tuple[bytes, bytes]] = request.headers.raw
        self.method = request.method
        self.path = request.url.path
        self.replayable = type(request.stream) is setup.family.library.ByteStream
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
        is_ours = isinstance(error, self._setup.family.library.TransportError)
        return _FAILURES.get(type(error).__name__) if is_ours else None

    def canned(self, answer: CannedAnswer) -> Any:
        library = self._setup.family.library
        headers = [*answer.headers, ("content-length", str(len(answer.body)))]
        return library.Response(
            answer.status, headers=_encoded(headers), stream=library.ByteStream(answer.body)
        )

    def substitute(self, value: object) -> Any:
        is_response = isinstance(value, self._setup.family.library.Response)
        return value if is_response else super().substitute(value)

    def translate(self, error: SsGovernError) -> Exception:
        library = self._setup.family.library
        is_late = isinstance(error, DeadlineExceededError)
        mapped: Exception = (library.TimeoutException if is_late else library.ConnectError)(
            str(error)
        )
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

    def _core_copy(self, headers: HeaderPairs) -> Any:
        deadline = _Deadline(self._timeouts, monotonic() + MIRROR_TIMEOUT_S)
        return self._core_request(_encoded(headers), deadline)

    def _core_request(self, added: list[tuple[bytes, bytes]], deadline: _Deadline) -> Any:
        request, core = self._request, self._setup.family.core
        url = request.url
        if url.scheme == "https":
            self.target.probe_tls = self._setup.probe_tls
        outgoing = core.Request(
            request.method,
            core.URL(scheme=url.raw_scheme, host=url.raw_host, target=url.raw_path),
            content=request.stream,
            extensions={**request.extensions, "timeout": deadline},
        )
        # Assign the headers after construction, because the constructor would validate every name
        # and value again.
        replaced = dict(added)
        outgoing.headers = [each for each in self._headers if each[0].lower() not in replaced]
        outgoing.headers += added
        return outgoing

    def _response(self, incoming: Any, stream: Any) -> Any:
        self.status = incoming.status
        return self._setup.family.library.Response(
            incoming.status, headers=incoming.headers, stream=stream, extensions=incoming.extensions
        )

    def _check(self, deadline: _Deadline) -> None:
        if deadline.at_s is not None and monotonic() > deadline.at_s:
            raise self._setup.family.core.ReadTimeout("the response did not arrive in time")


class AsyncHttpxExchange(_HttpxExchange, AsyncExchange[Any]):
    """A request of an `AsyncClient`."""

    async def send(self, call: GovernedCall) -> Any:
        family, pools = self._setup.family, self._setup.pools
        deadline = self._deadline(call)
        outgoing = self._core_request(call.raw_headers(), deadline)
        lease = pools.lease(self._origin, self.target, call.upstream, call.connections, outgoing)
        is_streaming = False
        try:
            if pools.retired:
                await close_unused(pools)
            incoming = await lease.pool.handle_async_request(outgoing)
            if not _is_small(incoming.headers):
                deadline.chosen, deadline.at_s = self._timeouts, None
                is_streaming = True
                body = family.async_body(self._setup, incoming, lease, outgoing)
                return self._response(incoming, body)
            chunks: list[bytes] = []
            try:
                async for chunk in incoming.stream:
                    if chunks:
                        self._check(deadline)
                    chunks.append(chunk)
            finally:
                await incoming.stream.aclose()
            return self._response(incoming, family.library.ByteStream(b"".join(chunks)))
        except CancelledError:
            _leave_cancelled(pools, lease, outgoing)
            raise
        except family.core_errors as error:
            raise family.mapped(error) from error
        finally:
            if not is_streaming:
                lease.users.discard(outgoing)

    async def discard(self, response: Any) -> None:
        await response.aclose()

    async def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        outgoing = self._core_copy(headers)
        lease = self._setup.pools.lease(
            self._origin, self.target, upstream, DEFAULT_POLICY, outgoing
        )
        try:
            incoming = await lease.pool.handle_async_request(outgoing)
            try:
                if _is_small(incoming.headers):
                    await incoming.aread()
            finally:
                await incoming.aclose()
        finally:
            lease.users.discard(outgoing)

    async def send_untouched(self) -> Any:
        transport = self._setup.plain._transport_for_url(self._request.url)
        response = await transport.handle_async_request(self._request)
        self.status = response.status_code
        return response


class BlockingHttpxExchange(_HttpxExchange, BlockingExchange[Any]):
    """A request of a `Client`."""

    def send(self, call: GovernedCall) -> Any:
        family, pools = self._setup.family, self._setup.pools
        deadline = self._deadline(call)
        outgoing = self._core_request(call.raw_headers(), deadline)
        lease = pools.lease(self._origin, self.target, call.upstream, call.connections, outgoing)
        is_streaming = False
        try:
            if pools.retired:
                close_unused_blocking(pools)
            incoming = lease.pool.handle_request(outgoing)
            if not _is_small(incoming.headers):
                deadline.chosen, deadline.at_s = self._timeouts, None
                is_streaming = True
                body = family.blocking_body(self._setup, incoming, lease, outgoing)
                return self._response(incoming, body)
            chunks: list[bytes] = []
            try:
                for chunk in incoming.stream:
                    if chunks:
                        self._check(deadline)
                    chunks.append(chunk)
            finally:
                incoming.stream.close()
            return self._response(incoming, family.library.ByteStream(b"".join(chunks)))
        except family.core_errors as error:
            raise family.mapped(error) from error
        finally:
            if not is_streaming:
                lease.users.discard(outgoing)

    def discard(self, response: Any) -> None:
        response.close()

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        outgoing = self._core_copy(headers)
        lease = self._setup.pools.lease(
            self._origin, self.target, upstream, DEFAULT_POLICY, outgoing
        )
        try:
            incoming = lease.pool.handle_request(outgoing)
            try:
                if _is_small(incoming.headers):
                    incoming.read()
            finally:
                incoming.close()
        finally:
            lease.users.discard(outgoing)

    def send_untouched(self) -> Any:
        transport = self._setup.plain._transport_for_url(self._request.url)
        response = transport.handle_request(self._request)
        self.status = response.status_code
        return response


class _Body:
    """A response body that is still arriving. It counts against bulkheads until it is closed."""

    call: GovernedCall | None = None

    def __init__(
        self, setup: HttpxSetup, incoming: Any, lease: InstancePool[Any], user: object
    ) -> None:
        self._setup = setup
        self._stream = incoming.stream
        self._lease = lease
        self._user = user

    def __del__(self) -> None:
        # A response that its user forgot to close must not fill a bulkhead for ever.
        self._end()

    def _broken(self, error: Exception) -> Exception:
        kind = _FAILURES.get(type(error).__name__)
        if self.call is not None and kind is not None:
            self.call.failed(kind)
        return self._setup.family.mapped(error)

    def _end(self) -> None:
        self._lease.users.discard(self._user)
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
            _leave_cancelled(self._setup.pools, self._lease, self._user)
            raise
        except self._setup.family.core_errors as error:
            raise self._broken(error) from error
        finally:
            self._end()
            await chunks.aclose()

    async def aclose(self) -> None:
        self._end()
        try:
            await self._stream.aclose()
        except CancelledError:
            _leave_cancelled(self._setup.pools, self._lease, self._user)
            raise
        await close_unused(self._setup.pools)


class _BlockingBody(_Body):
    def __iter__(self) -> Iterator[bytes]:
        try:
            yield from self._stream
        except self._setup.family.core_errors as error:
            raise self._broken(error) from error
        finally:
            self._end()

    def close(self) -> None:
        self._end()
        self._stream.close()
        close_unused_blocking(self._setup.pools)


def _leave_cancelled(pools: InstancePools[Any], lease: InstancePool[Any], user: object) -> None:
    """Remove a cancelled call from its pool's users, and replace the pool if a connection has
    leaked.

    A leaked connection counts as busy although no call uses it. httpcore leaks one if a task is
    cancelled while it waits for one of httpcore's locks. Leaked connections are never freed, so
    they would fill the pool until every call to the instance times out.
    """
    lease.users.discard(user)
    busy = sum(not (each.is_idle() or each.is_closed()) for each in lease.pool.connections)
    if busy > len(lease.users):
        pools.retire(lease)


async def close_unused(pools: InstancePools[Any]) -> None:
    for pool in pools.take_unused():
        await pool.aclose()


def close_unused_blocking(pools: InstancePools[Any]) -> None:
    for pool in pools.take_unused():
        pool.close()


def _is_small(headers: list[tuple[bytes, bytes]]) -> bool:
    for name, value in headers:
        if len(name) == 14 and name.lower() == b"content-length":
            return value.isdigit() and int(value) <= SMALL_BODY_BYTES
    return False


def _encoded(headers: HeaderPairs) -> list[tuple[bytes, bytes]]:
    return [(name.encode(), value.encode()) for name, value in headers]
