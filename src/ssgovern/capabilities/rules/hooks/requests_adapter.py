"""Governs the requests of a `requests` session, through one adapter for each instance."""

from __future__ import annotations

import http.client
import io
import os
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote, urlsplit

import requests
import urllib3
from requests.adapters import HTTPAdapter
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from urllib3.exceptions import ConnectTimeoutError, ReadTimeoutError

from ssgovern.capabilities.rules.hooks.attempts import BlockingAttempts
from ssgovern.capabilities.rules.hooks.exchange import (
    MIRROR_TIMEOUT_S,
    AnyRegistry,
    BlockingExchange,
    HeaderPairs,
    sooner,
)
from ssgovern.capabilities.rules.hooks.facts import header_text
from ssgovern.capabilities.rules.hooks.pools import DEFAULT_POLICY, InstancePools
from ssgovern.capabilities.rules.hooks.probe_tls import probe_context
from ssgovern.capabilities.rules.language.model import CannedAnswer, ConnectionPolicy
from ssgovern.capabilities.rules.sdk.balancing import Upstream
from ssgovern.capabilities.rules.sdk.call import AttemptError, GovernedCall
from ssgovern.errors import DeadlineExceededError, SsGovernError

_LEAST_S = 0.001
"""The shortest time-out that is passed to urllib3, which rejects a time-out of zero."""


class GoverningAdapter(HTTPAdapter):
    """Sends a service's requests to its instances; for other hosts, acts as an `HTTPAdapter`."""

    __attrs__ = [*HTTPAdapter.__attrs__, "_registry", "_services"]  # noqa: RUF012
    """The attributes that the `requests` library keeps when a session is pickled or copied."""

    def __init__(
        self, registry: AnyRegistry | None, services: Mapping[str, str] | None, **options: Any
    ) -> None:
        super().__init__(**options)
        self._registry, self._services = registry, dict(services or {})
        self._attach()

    def __setstate__(self, state: dict[str, Any]) -> None:
        super().__setstate__(state)  # type: ignore[misc]
        self._attach()

    def _attach(self) -> None:
        self._attempts = BlockingAttempts(self._registry, self._services)
        self.pools = InstancePools(_InstanceAdapter, _InstanceAdapter.close)

    def send(  # type: ignore[override]
        self, request: requests.PreparedRequest, **options: Any
    ) -> requests.Response:
        exchange = _RequestsExchange(self, request, options)
        return self._attempts.run(exchange.host, exchange)

    def close(self) -> None:
        for adapter in self.pools.take_all():
            adapter.close()
        super().close()


class _InstanceAdapter(HTTPAdapter):
    """Connects to one instance, whatever host the URL names."""

    def __init__(self, _host: str, upstream: Upstream, policy: ConnectionPolicy) -> None:
        super().__init__(pool_maxsize=policy.max)
        self._place = {"host": upstream.host, "port": upstream.port}

    def build_connection_pool_key_attributes(self, *arguments: Any, **keywords: Any) -> Any:
        place, pool = super().build_connection_pool_key_attributes(*arguments, **keywords)
        named = {"server_hostname": place["host"]} if place["scheme"] == "https" else {}
        return {**place, **self._place}, {**pool, **named}

    def close(self) -> None:
        # urllib3 would leave the connections open until their pool is collected.
        pools = self.poolmanager.pools
        for key in pools.keys():  # noqa: SIM118 - it cannot be iterated
            pools[key].close()
        super().close()


class _RequestsExchange(BlockingExchange[requests.Response]):
    def __init__(
        self, adapter: GoverningAdapter, request: requests.PreparedRequest, options: dict[str, Any]
    ) -> None:
        self._adapter = adapter
        self._request = request
        self._options = options
        self._url = url = urlsplit(request.url or "")
        self.host = url.netloc.rpartition("@")[2]
        self.method = request.method or ""
        self.path = unquote(url.path)
        self.replayable = request.body is None or isinstance(request.body, (bytes, str))
        self._connect_s, self._read_s = _phases(options.get("timeout"))
        if self.replayable:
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
            self.target.probe_tls = probe_context(trust, cert)
        response = self._send_to(
            call.upstream,
            call.connections,
            call.headers(),
            call.timeout_s,
            stream=bool(self._options.get("stream")),
        )
        self.status = response.status_code
        return response

    def discard(self, response: requests.Response) -> None:
        response.close()

    def send_copy(self, upstream: Upstream, headers: HeaderPairs) -> None:
        self._send_to(upstream, DEFAULT_POLICY, headers, MIRROR_TIMEOUT_S, stream=True).close()

    def send_untouched(self) -> requests.Response:
        response = HTTPAdapter.send(self._adapter, self._request, **self._options)
        self.status = response.status_code
        return response

    def failure(self, error: Exception) -> AttemptError | None:
        cause = error.args[0] if error.args else None
        # This also covers refused connections, because urllib3's NewConnectionError is a subclass
        # of ConnectTimeoutError.
        if isinstance(getattr(cause, "reason", None), ConnectTimeoutError):
            return "connect"
        if isinstance(error, requests.Timeout) or isinstance(cause, ReadTimeoutError):
            return "timeout"
        broken = requests.ConnectionError, requests.exceptions.ChunkedEncodingError
        return "reset" if isinstance(error, broken) else None

    def canned(self, answer: CannedAnswer) -> requests.Response:
        raw = urllib3.HTTPResponse(
            io.BytesIO(answer.body),
            headers=urllib3.HTTPHeaderDict(
                [*answer.headers, ("content-length", str(len(answer.body)))]
            ),
            status=answer.status,
            reason=http.client.responses.get(answer.status, ""),
            preload_content=False,
        )
        return self._adapter.build_response(self._request, raw)

    def substitute(self, value: object) -> requests.Response:
        return value if isinstance(value, requests.Response) else super().substitute(value)

    def translate(self, error: SsGovernError) -> Exception:
        is_late = isinstance(error, DeadlineExceededError)
        kind = requests.Timeout if is_late else requests.ConnectionError
        return kind(str(error), request=self._request)

    def hand_over(self, response: requests.Response, call: GovernedCall) -> bool:
        raw: Any = response.raw
        if raw.closed:
            return False
        # The socket still has the attempt's time-out, which would cut off a slow stream. Replace it
        # with the caller's read time-out.
        raw._fp.fp.raw._sock.settimeout(self._read_s)
        raw.release_conn = _Releasing(raw, call)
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
        outgoing = self._request.copy()
        outgoing.headers.setdefault("Host", self.host)
        outgoing.headers.update(headers)
        # A session adds this header after a redirect, but this request bypasses the proxy.
        outgoing.headers.pop("Proxy-Authorization", None)
        total_s = None if timeout_s is None else max(timeout_s, _LEAST_S)
        timeout = urllib3.Timeout(total_s, sooner(self._connect_s, total_s), self._read_s)
        pools = self._adapter.pools
        lease = pools.lease(self.host, self.target, upstream, policy, outgoing)
        try:
            options: dict[str, Any] = {**self._options, "timeout": timeout, "proxies": None}
            response = lease.pool.send(outgoing, **options)
            if not stream:
                # Read the body as part of this attempt, so that the request can be retried if the
                # body breaks off.
                response.content  # noqa: B018
        finally:
            # Release the pool even if the body is still streaming. Closing the pool does not break
            # the stream, because urllib3 closes only idle connections.
            lease.users.discard(outgoing)
            if pools.retired:
                for adapter in pools.take_unused():
                    adapter.close()
        # Authentication and redirects use these two attributes to resend the request.
        response.request, response.connection = self._request, self._adapter
        return response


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
        connect_s, read_s = (each if isinstance(each, (int, float)) else None for each in phases)
        return connect_s, read_s
    connect_s, read_s = timeout if isinstance(timeout, tuple) else (timeout, timeout)
    return connect_s, read_s
