"""Governs the requests of a `requests` session, around the adapters that are mounted on it."""

from __future__ import annotations

import functools
import http.client
import io
import logging
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import unquote, urlsplit

import requests
import urllib3
from requests.adapters import BaseAdapter, HTTPAdapter
from requests.utils import DEFAULT_CA_BUNDLE_PATH, select_proxy
from urllib3.exceptions import ConnectTimeoutError, ProxyError, ReadTimeoutError

from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.sdk.calls.call import AttemptError, GovernedCall
from ssgovern.sdk.calls.records.counts import FAILURE_MARK_HEADER
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.attempts import BlockingAttempts
from ssgovern.sdk.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    AnyRegistry,
    BlockingExchange,
    HeaderPairs,
    sooner,
)
from ssgovern.sdk.hooks.facts import header_text
from ssgovern.sdk.hooks.pools import DEFAULT_POLICY, InstancePools
from ssgovern.sdk.hooks.probe_tls import probe_context
from ssgovern.sdk.hooks.proxies import host_of, warn_of_proxy
from ssgovern.sdk.hooks.requests_pools import (
    AIM,
    PoolTarget,
    close_manager,
    instance_manager,
    make_aimable,
)
from ssgovern.sdk.rules.language.model import CannedAnswer, ConnectionPolicy

_LEAST_S = 0.001
"""The shortest time-out that is passed to urllib3, which rejects a time-out of zero."""
_SEND_OPTIONS = ("stream", "timeout", "verify", "cert", "proxies")
_DEFAULT_PORTS = {"http": ":80", "https": ":443"}

_logger = logging.getLogger("ssgovern.calls")


class GovernedSession(requests.Session):
    """A session that stays governed whatever adapters are mounted on it."""

    __attrs__ = [*requests.Session.__attrs__, "_registry", "_services"]  # noqa: RUF012
    """The attributes that the `requests` library keeps when a session is pickled or copied."""

    def __init__(self, registry: AnyRegistry | None, services: Mapping[str, str] | None) -> None:
        self._registry, self._services = registry, dict(services or {})
        super().__init__()

    def mount(self, prefix: Any, adapter: BaseAdapter) -> None:
        start = prefix.lower()
        is_http = any(scheme.startswith(start[: len(scheme)]) for scheme in ("http://", "https://"))
        if is_http and not isinstance(adapter, GoverningAdapter):
            adapter = GoverningAdapter(self._registry, self._services, adapter)
        super().mount(prefix, adapter)


class GoverningAdapter(HTTPAdapter):
    """Applies the rules, and lets another adapter send. It shares that adapter's attributes."""

    _inner: Any
    _attempts: BlockingAttempts
    _arguments: tuple[Any, ...]
    _pools: InstancePools[urllib3.PoolManager]

    def __init__(
        self, registry: AnyRegistry | None, services: Mapping[str, str] | None, inner: Any
    ) -> None:
        vars(self).update(
            _inner=inner,
            _attempts=BlockingAttempts(registry, services),
            _arguments=(registry, dict(services or {}), inner),
            _pools=InstancePools(functools.partial(instance_manager, inner), close_manager),
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._inner, name, value)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._arguments

    def send(
        self, request: requests.PreparedRequest, *listed: Any, **named: Any
    ) -> requests.Response:
        options = dict(zip(_SEND_OPTIONS, listed, strict=False), **named)
        exchange = _RequestsExchange(self, request, options)
        response = self._attempts.run(exchange.host, exchange)
        # Authentication and redirects use these two attributes to resend the request.
        response.request, response.connection = request, self
        return response

    def close(self) -> None:
        for manager in self._pools.take_all():
            close_manager(manager)
        self._inner.close()


class _RequestsExchange(BlockingExchange[requests.Response]):
    def __init__(
        self, adapter: GoverningAdapter, request: requests.PreparedRequest, options: dict[str, Any]
    ) -> None:
        self._adapter = adapter
        self._request = request
        self._options = options
        self._url = url = urlsplit(request.url or "")
        self.host = url.netloc.rpartition("@")[2].removesuffix(_DEFAULT_PORTS.get(url.scheme, ""))
        self.method = request.method or ""
        self.path = unquote(url.path)
        self.replayable = request.body is None or isinstance(request.body, (bytes, str))
        self._connect_s, self._read_s = _phases(options.get("timeout"))
        if getattr(getattr(adapter._inner, "max_retries", None), "total", 0) not in (0, False):
            # The adapter retries within each attempt, and gives each try the caller's time-out.
            # Add only retries of attempts that could not connect, or the two would multiply.
            self.idempotent = False
        elif self.replayable:
            # Use the read time-out as the limit for the whole call. A streamed upload is exempt: it
            # may take longer, and the read time-out starts only when the upload has ended.
            self.timeout_s = self._read_s

    def header(self, name: str, /) -> str | None:
        value: str | bytes | None = self._request.headers.get(name)
        return header_text(value) if isinstance(value, bytes) else value

    def query_string(self) -> str:
        return self._url.query

    def send(self, call: GovernedCall) -> requests.Response:
        if self._url.scheme == "https" and self.target.probe_tls is None:
            verify, cert = self._options.get("verify", True), self._options.get("cert")
            trust = DEFAULT_CA_BUNDLE_PATH if verify is True else bool(verify) and os.fspath(verify)
            manager = getattr(self._adapter, "poolmanager", None)
            own = manager and manager.connection_pool_kw.get("ssl_context")
            self.target.probe_tls = own or probe_context(trust, cert)
        response = self._send_to(
            call.upstream,
            call.connections,
            call.headers(),
            call.timeout_s,
            stream=bool(self._options.get("stream")),
        )
        self.status, self.retry_after = response.status_code, response.headers.get("retry-after")
        self.failure_mark = response.headers.get(FAILURE_MARK_HEADER, "")
        return response

    def discard(self, response: requests.Response) -> None:
        response.close()

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        self._send_to(upstream, DEFAULT_POLICY, headers, MIRROR_TIMEOUT_S, stream=True).close()

    def send_untouched(self) -> requests.Response:
        response: requests.Response = self._adapter._inner.send(self._request, **self._options)
        self.status = response.status_code
        return response

    def failure(self, error: Exception) -> AttemptError | None:
        cause = error.args[0] if error.args else None
        reason = getattr(cause, "reason", None)
        if isinstance(reason, ProxyError):
            reason = reason.original_error
        # This also covers refused connections, because urllib3's NewConnectionError is a subclass
        # of ConnectTimeoutError.
        if isinstance(reason, ConnectTimeoutError):
            return "connect"
        if isinstance(error, requests.Timeout) or isinstance(reason or cause, ReadTimeoutError):
            return "timeout"
        errors = requests.exceptions
        broken = errors.ConnectionError, errors.ChunkedEncodingError, errors.RetryError
        return "reset" if isinstance(error, broken) else None

    def canned(self, answer: CannedAnswer) -> requests.Response:
        raw = urllib3.HTTPResponse(
            io.BytesIO(answer.body),
            headers=[*answer.headers, ("content-length", str(len(answer.body)))],  # type: ignore[arg-type]
            status=answer.status,
            reason=http.client.responses.get(answer.status, ""),
            preload_content=False,
        )
        return self._adapter.build_response(self._request, raw)

    def substitute(self, value: object) -> requests.Response:
        return value if isinstance(value, requests.Response) else super().substitute(value)

    def translate(self, error: SsGovernError) -> Exception:
        is_late = isinstance(error, DeadlineExceededError)
        kind = requests.ReadTimeout if is_late else requests.ConnectionError
        return kind(str(error), request=self._request)

    def hand_over(self, response: requests.Response, call: GovernedCall) -> bool:
        raw: Any = response.raw
        if not isinstance(raw, urllib3.HTTPResponse) or raw.closed:
            return False
        # The socket still has the attempt's time-out, which would cut off a slow stream. Replace it
        # with the caller's read time-out. A test double's response has no socket.
        if call.timeout_s is not None:
            with suppress(AttributeError):
                raw._fp.fp.raw._sock.settimeout(self._read_s)  # type: ignore[union-attr]
        raw.release_conn = _Releasing(raw, call)  # type: ignore[method-assign]
        return True

    def _send_to(
        self,
        upstream: Upstream,
        policy: ConnectionPolicy,
        headers: HeaderPairs,
        timeout_s: float | None,
        *,
        stream: bool,
    ) -> requests.Response:
        inner, pools, options = self._adapter._inner, self._adapter._pools, dict(self._options)
        if timeout_s is not None:
            total_s = max(timeout_s, _LEAST_S)
            connect_s = sooner(self._connect_s, total_s)
            options["timeout"] = urllib3.Timeout(total_s, connect_s, self._read_s)
        if upstream.is_outside:
            return _sent(inner, self._request, options, stream=stream)
        outgoing = self._request.copy()
        for name, value in (("Host", self.header("host") or self.host), *headers):
            outgoing.headers[name] = value
        # A session adds this header after a redirect, but this request bypasses the proxy.
        outgoing.headers.pop("Proxy-Authorization", None)
        if options.get("proxies") and (
            proxy := select_proxy(outgoing.url or "", options["proxies"])
        ):
            warn_of_proxy(self.target.name, host_of(proxy))
        options["proxies"] = {}
        if not hasattr(inner, "poolmanager"):
            _warn_once(type(inner).__qualname__)
            return _sent(inner, outgoing, options, stream=stream)
        make_aimable(inner)
        borrowed = pools.borrow(self.host, self.target, upstream, policy, outgoing)
        token = AIM.set(PoolTarget(self._url.hostname or "", upstream, borrowed.pool))
        try:
            return _sent(inner, outgoing, options, stream=stream)
        finally:
            AIM.reset(token)
            # Release the pool even if the body is still streaming. Closing the pool does not break
            # the stream, because urllib3 closes only idle connections.
            borrowed.users.discard(outgoing)
            if pools.retired:
                for manager in pools.take_unused():
                    close_manager(manager)


def _sent(
    adapter: BaseAdapter,
    request: requests.PreparedRequest,
    options: dict[str, Any],
    *,
    stream: bool,
) -> requests.Response:
    response = adapter.send(request, **options)
    if not stream:
        # Read the body as part of the attempt, so that it can be retried if the body breaks off.
        response.content  # noqa: B018
    return response


@functools.lru_cache(16)
def _warn_once(adapter_class: str) -> None:
    _logger.warning(
        "%s is not an HTTPAdapter, so it gets the URL of a service and not an instance. Unless it "
        "is a test double, derive it from requests.adapters.HTTPAdapter",
        adapter_class,
    )


class _Releasing:
    """Replaces `release_conn`, which urllib3 calls when a body ends, breaks or is closed."""

    def __init__(self, raw: Any, call: GovernedCall) -> None:
        self._release = raw.release_conn
        self._call = call

    def __call__(self) -> None:
        self._call.end()
        self._release()

    def __del__(self) -> None:
        # A response that its user forgot to close must not fill a bulkhead for ever.
        self._call.end()


def _phases(timeout: Any) -> tuple[float | None, float | None]:
    """Return the connect and read time-outs from any form that requests accepts."""
    if isinstance(timeout, urllib3.Timeout):
        phases = timeout.connect_timeout, timeout._read
        connect_s, read_s = (phase if isinstance(phase, (int, float)) else None for phase in phases)
        return connect_s, read_s
    connect_s, read_s = timeout if isinstance(timeout, tuple) else (timeout, timeout)
    return connect_s, read_s
