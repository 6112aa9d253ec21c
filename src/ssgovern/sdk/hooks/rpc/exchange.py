"""Code shared by the asynchronous and the blocking channel.

An attempt first waits until the instance's channel is connected. If that wait fails, the request
certainly was not sent. gRPC's UNAVAILABLE code alone would not prove that.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from operator import methodcaller
from typing import Any, Literal

import grpc

from ssgovern.errors import DeadlineExceededError, NoInstanceError, SsGovernError
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.exchange import Exchange, HeaderPairs, sooner
from ssgovern.sdk.hooks.facts import joined
from ssgovern.sdk.hooks.pools import InstancePool, InstancePools
from ssgovern.sdk.hooks.rpc.statuses import code_of, status_of
from ssgovern.sdk.rules.language.model import CannedAnswer, ConnectionPolicy

Shape = Literal["unary_unary", "unary_stream", "stream_unary", "stream_stream"]
type ChannelOptions = Sequence[tuple[str, Any]]

CONNECT_S_MAX = 20.0
"""gRPC's own limit for one connection attempt."""
_RECONNECT_MS, _RECONNECT_MS_MAX = 100, 1000
_UNRESOLVED = ("DNS resolution failed", "errors resolving")
"""How older and newer versions of gRPC begin the details of a failed look-up."""


@dataclass(frozen=True, slots=True)
class RpcMethod:
    """One method of a stub."""

    shape: Shape
    path: str
    serializer: Callable[[Any], bytes] | None
    deserializer: Callable[[bytes], Any] | None
    is_idempotent: bool

    def on(self, channel: Any) -> Any:
        """Return the library's callable for this method on one of its channels."""
        return getattr(channel, self.shape)(self.path, self.serializer, self.deserializer)


class RpcChannels:
    """The plain gRPC channels that one governed channel uses.

    `library` is the module `grpc` or `grpc.aio`.
    """

    def __init__(
        self,
        library: Any,
        service: str,
        credentials: grpc.ChannelCredentials | None,
        options: ChannelOptions | None,
        idempotent: Iterable[str],
        **arguments: Any,
    ) -> None:
        """`arguments` are passed on to the library for each channel."""
        self.service = service
        self.pools = InstancePools(
            self._to_instance, methodcaller("close"), is_async=library is not grpc
        )
        self.is_closed = False
        self.is_traced = False
        """Whether OpenTelemetry instruments the channels, and so records each attempt."""
        self._library = library
        self._credentials = credentials
        self._options = list(options or ())
        self._arguments = arguments
        self._idempotent = [idempotent] if isinstance(idempotent, str) else list(idempotent)
        self._plain: list[Any] = []

    def method(self, shape: Shape, path: str, serializer: Any, deserializer: Any) -> RpcMethod:
        """Describe a method of a stub."""
        rpc = path.removeprefix("/")
        is_idempotent = any(fnmatchcase(rpc, pattern) for pattern in self._idempotent)
        return RpcMethod(shape, path, serializer, deserializer, is_idempotent)

    def plain(self) -> Any:
        """Return the ordinary channel, used if the name is an external host and not a service."""
        if not self._plain:
            self._plain.append(self._open(self.service, self._options))
        return self._plain[0]

    def take_all(self) -> list[Any]:
        """Mark this object as closed and hand over all its channels, for the caller to close."""
        self.is_closed = True
        plain, self._plain = self._plain, []
        return [*plain, *self.pools.take_all()]

    def _to_instance(self, _host: str, upstream: Upstream, _policy: ConnectionPolicy) -> Any:
        given = dict(self._options)
        ours = {
            "grpc.default_authority": given.get(
                "grpc.ssl_target_name_override", self.service.rpartition("@@")[2]
            ),
            "grpc.enable_http_proxy": 0,
            "grpc.use_local_subchannel_pool": 1,
            # With gRPC's default backoff, reconnecting to an instance that restarts at the same
            # address could take up to two minutes.
            "grpc.initial_reconnect_backoff_ms": _RECONNECT_MS,
            "grpc.max_reconnect_backoff_ms": _RECONNECT_MS_MAX,
        }
        return self._open(upstream.address, list((ours | given).items()))

    def _open(self, address: str, options: ChannelOptions) -> Any:
        if self._credentials is None:
            channel = self._library.insecure_channel(address, options, **self._arguments)
        else:
            credentials = self._credentials
            channel = self._library.secure_channel(address, credentials, options, **self._arguments)
        # OpenTelemetry wraps a blocking channel, and replaces the functions of `grpc.aio`.
        makers = type(channel), self._library.insecure_channel
        self.is_traced = any(maker.__module__.startswith("opentelemetry.") for maker in makers)
        return channel


class RpcExchange(Exchange[Any]):
    """One RPC.

    Its response is normally gRPC's own call object. If a rule or a fallback supplies the answer,
    the response is an object that behaves like a call that has already finished.
    """

    method = "POST"

    def __init__(
        self,
        channels: RpcChannels,
        method: RpcMethod,
        request: Any,
        timeout_s: float | None,
        metadata: Iterable[tuple[str, Any]] | None,
        options: dict[str, Any],
    ) -> None:
        if channels.is_closed:
            raise ValueError("the channel is closed")
        self._channels = channels
        self._method = method
        self._request = request
        self._metadata = tuple(metadata or ())
        self._options = options
        self._borrowed: InstancePool[Any] | None = None
        self._is_unreachable = False
        self._began_s = time.monotonic()
        self._patience_s = timeout_s
        self._backoff: Backoff | None = None
        self.is_streaming = method.shape != "unary_unary"
        self.path = self.route = method.path
        self.rpc = method.path.removeprefix("/")
        self.timeout_s = timeout_s
        self.idempotent = method.is_idempotent
        self.replayable = not self.is_streaming

    def header(self, name: str, /) -> str | None:
        found = (value for key, value in self._metadata if key == name and isinstance(value, str))
        return joined(name, found)

    def failure(self, error: Exception) -> AttemptError | None:
        if self._is_unreachable:
            return "connect"
        is_late = isinstance(error, grpc.RpcError) and error.code() is _LATE
        return "timeout" if is_late else None

    def time_remaining(self) -> float | None:
        """Return what is left of the caller's time-out."""
        if self._patience_s is None:
            return None
        return max(0.0, self._began_s + self._patience_s - time.monotonic())

    def pause_until_ready(self, error: Exception) -> float | None:
        """Return the pause before the RPC starts again because of `wait_for_ready`, or None.

        The whole call starts again, so it finds any instance that has registered in the meantime.
        """
        is_unready = self._is_unreachable or isinstance(error.__cause__, NoInstanceError)
        if not (is_unready and self._options.get("wait_for_ready")):
            return None
        if self._backoff is None:
            self._backoff = Backoff(first_s=_RECONNECT_MS / 1000, most_s=_RECONNECT_MS_MAX / 1000)
        return sooner(self._backoff.next_pause_s(), self.time_remaining())

    def start_again(self) -> None:
        """Prepare for another call after such a pause. Raises the RPC's error if it has ended."""
        self._is_unreachable = False
        # A mirror must not get another copy for each pause.
        self.replayable = False
        self.timeout_s = self.time_remaining()
        if self._channels.is_closed:
            raise self._error(grpc.StatusCode.CANCELLED, "the channel is closed")
        if self.timeout_s == 0.0:
            raise self._error(_LATE, f"no instance of {self._channels.service} was ready in time")

    def canned(self, answer: CannedAnswer) -> Any:
        code = code_of(answer.status)
        if code is not grpc.StatusCode.OK:
            raise self._error(code, answer.body.decode(errors="replace") or "refused by a rule")
        if self._method.shape.endswith("stream"):
            return self._settled([])
        deserializer = self._method.deserializer
        return self._settled([b"" if deserializer is None else deserializer(b"")])

    def substitute(self, value: Any) -> Any:
        return self._settled(list(value) if self._method.shape.endswith("stream") else [value])

    def translate(self, error: SsGovernError) -> Exception:
        is_late = isinstance(error, DeadlineExceededError)
        return self._error(_LATE if is_late else grpc.StatusCode.UNAVAILABLE, str(error))

    def _error(self, code: grpc.StatusCode, details: str) -> Exception:
        raise NotImplementedError

    def _settled(self, messages: list[Any]) -> Any:
        raise NotImplementedError

    def _channel(self, call: GovernedCall) -> Any:
        """Return the channel to the instance that this attempt calls.

        The channel is borrowed from its pool until `_release`.
        """
        channels = self._channels
        self._is_unreachable = False
        if call.upstream.is_outside:
            return channels.plain()
        self._borrowed = channels.pools.borrow(
            channels.service, self.target, call.upstream, call.connections, self
        )
        return self._borrowed.pool

    def _release(self) -> None:
        if self._borrowed is not None:
            self._borrowed.users.discard(self)

    def _not_connected(self, address: str) -> Exception:
        details = f"cannot connect to {self._channels.service} at {address}"
        self._is_unreachable = True
        return self._error(grpc.StatusCode.UNAVAILABLE, details)

    @property
    def _may_be_mistyped(self) -> bool:
        """Whether this RPC, which passes untouched, is unary and names what could be a service."""
        return not self.is_streaming and self.target.form == "label"

    def _check_resolved(self, details: str | None) -> None:
        """Raise an UNAVAILABLE that comes from DNS, so that it gets the note on unknown names."""
        if details and details.startswith(_UNRESOLVED):
            self._is_unreachable = True
            raise self._error(grpc.StatusCode.UNAVAILABLE, details)

    def _arguments(self, call: GovernedCall, connecting_s: float) -> dict[str, Any]:
        """Return the keyword arguments for gRPC's call of one attempt.

        For a streaming RPC, the rule's time-out covers only connecting, not the stream.
        """
        headers: HeaderPairs = call.headers()
        if self._channels.is_traced:
            call.traced_elsewhere()
        timeout_s = self.timeout_s if self.is_streaming else sooner(call.timeout_s, self.timeout_s)
        if self.is_streaming:
            headers = [header for header in headers if header[0] != "ssg-timeout"]
        return self._with(headers, None if timeout_s is None else timeout_s - connecting_s)

    def _with(self, headers: HeaderPairs, timeout_s: float | None) -> dict[str, Any]:
        replaced = dict(headers)
        kept = [pair for pair in self._metadata if pair[0] not in replaced]
        return {**self._options, "timeout": timeout_s, "metadata": (*kept, *headers)}

    def _note(self, code: grpc.StatusCode, trailers: Iterable[tuple[str, Any]] | None) -> None:
        """Record the end of a unary attempt. A server's pushback is gRPC's `Retry-After`."""
        self.status, self.retry_after = status_of(code), None
        for name, value in trailers or ():
            if name == "grpc-retry-pushback-ms" and value.isdecimal():
                self.retry_after = str(float(value) / 1000.0)

    def _end_stream(self, call: GovernedCall, code: grpc.StatusCode | None) -> None:
        if code is grpc.StatusCode.CANCELLED:
            call.closed()
        elif code is not None:
            call.answered(status_of(code))
        call.end()
        self._release()


_LATE = grpc.StatusCode.DEADLINE_EXCEEDED
