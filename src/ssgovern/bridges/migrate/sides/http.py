"""Sends requests to the servers of the old registry.

It follows no redirect and uses no proxy, so credentials reach only the addresses that the user
gave. Invariants: every request has a deadline; every answer is bounded; no error holds a secret.
"""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import zlib
from collections.abc import Mapping, Sequence
from contextlib import aclosing, suppress
from copy import copy
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple
from urllib.parse import quote, quote_plus, unquote, urlencode, urlsplit

import httpx

from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError
from ssgovern.transport.causes import first_cause
from ssgovern.version import __version__

BODY_BYTES_MAX = 256 << 20
_EXCERPT_CHARS = 300


@dataclass(frozen=True, slots=True)
class OldServer:
    """One address of the old registry."""

    host: str
    port: int
    path: str
    is_tls: bool
    credentials: str = field(default="", repr=False)
    """`user:password` or a token, if the URL had any."""
    may_be_at_root: bool = False
    """Whether the URL's path was a bare slash, so that `path` is only a guess."""

    @property
    def authority(self) -> str:
        """`host:port`."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.authority}{self.path}"


def parse_servers(urls: str, default_port: int, default_path: str) -> list[OldServer]:
    """Parse URLs separated by commas. Raises ValueError, whose message never quotes a URL."""
    servers = []
    for url in map(str.strip, urls.split(",")):
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            port, host = parts.port, (parts.hostname or "").encode("idna").decode()
        except ValueError:
            raise ValueError("its host or port is invalid") from None
        if parts.scheme not in ("http", "https") or not host or not _is_word(host):
            raise ValueError("it needs http or https, and a host")
        if parts.query or parts.fragment or "@" in parts.path or not _is_word(parts.path):
            raise ValueError("it may have only a plain path after the host")
        is_tls = parts.scheme == "https"
        usual_port = 443 if is_tls else 80 if "://" in url else default_port
        path = parts.path.rstrip("/") or default_path
        credentials = unquote(parts.netloc.rpartition("@")[0])
        is_bare = parts.path == "/"
        servers.append(OldServer(host, port or usual_port, path, is_tls, credentials, is_bare))
    return servers


class OldAnswer(NamedTuple):
    """A response, and a description of its request that is safe to print."""

    status: int
    body: bytes
    request: str
    headers: httpx.Headers


class OldRegistryHttp:
    """Sends requests to one of a registry's servers, and moves to the next when it fails."""

    def __init__(
        self, title: str, servers: Sequence[OldServer], timeout_s: float, tls: ssl.SSLContext | None
    ) -> None:
        self._title = title
        self.servers = servers
        self._server = servers[0]
        self._timeout_s = timeout_s
        # A bare transport, because a client would log each URL, and use the environment's proxy.
        self._transport = httpx.AsyncHTTPTransport(verify=True if tls is None else tls)
        self.secrets: dict[str, str] = {}
        """Secrets that must not appear in error messages, keyed by their purpose. An error message
        quotes the server's answer, which may echo a secret from the request.
        """

    def only(self, server: OldServer) -> OldRegistryHttp:
        """Return a sender for one of the servers. It shares the connections and the secrets."""
        pinned = copy(self)
        pinned.servers, pinned._server = [server], server  # noqa: SLF001
        return pinned

    def settle_path(self, *, is_root: bool) -> None:
        """Drop or confirm the path that was guessed for the servers."""
        self.servers = [
            replace(server, path="" if is_root else server.path, may_be_at_root=False)
            for server in self.servers
        ]
        self._server = self.servers[0]

    async def close(self) -> None:
        """Close the connections."""
        await self._transport.aclose()

    async def send(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
    ) -> OldAnswer:
        """Send a request that is safe to repeat. Raises OldRegistryDownError."""
        target = f"{path}?{urlencode(query)}" if query else path
        for _ in self.servers:
            server = self._server
            try:
                async with asyncio.timeout(self._timeout_s):
                    head, received = await self._exchange(server, method, target, body, headers)
                status = head.status_code
                if status not in (502, 503, 504):
                    return OldAnswer(status, received, f"{method} {server}{path}", head.headers)
                why = f"status {status}{self.reason_in(received)}"
            except (OSError, httpx.RequestError, zlib.error) as error:
                why = _why(first_cause(error), self._timeout_s)
            if server is self._server:
                self._server = self.servers[(self.servers.index(server) + 1) % len(self.servers)]
        raise OldRegistryDownError(
            f"{self._title} at {server} does not answer ({why}); check the URL and that it runs"
        )

    def checked(self, answer: OldAnswer) -> OldAnswer:
        """Return a successful answer; raise OldRegistryError for any other."""
        if 200 <= answer.status < 300:
            return answer
        # Treat a server error as an outage only for a read. Registries also answer 500 when an
        # invalid instance is written.
        is_outage = answer.request.startswith("GET") and answer.status in (429, *range(500, 600))
        raise (OldRegistryDownError if is_outage else OldRegistryError)(self.described(answer))

    def described(self, answer: OldAnswer) -> str:
        """Describe a refusal, with the server's reason and the next step."""
        message = f"{self._title} answered {answer.status} to {answer.request}"
        message += self.reason_in(answer.body)
        if answer.status in (401, 403):
            message += "; give credentials with enough rights, for example with --credentials-file"
        elif answer.status in (404, 405, 410) or 300 <= answer.status < 400:
            message += "; check the URL, with its scheme and path, and the kind of registry"
        return message

    def reason_in(self, body: bytes) -> str:
        """Return the text of an error's body, after a space and in brackets; or nothing."""
        text = body[: 64 * _EXCERPT_CHARS].decode(errors="replace")
        with suppress(ValueError, RecursionError):
            if isinstance(error := json.loads(text), dict) and error.get("message"):
                text = ": ".join(str(error[key]) for key in ("message", "data") if error.get(key))
        # If the text contains a secret, omit the whole text. If only the secret were masked and it
        # is a common word, a reader could guess it from the words around it.
        is_shown = text.strip()[:1] not in ("", "<") and not self._has_secret(text)
        return f" ({' '.join(text.split())[:_EXCERPT_CHARS]})" if is_shown else ""

    def json_of(self, answer: OldAnswer) -> Any:
        """Return the JSON of a successful answer; raise OldRegistryError otherwise."""
        try:
            return json.loads(self.checked(answer).body)
        except ValueError, RecursionError:
            raise OldRegistryError(
                f"the answer to {answer.request} is not JSON; check that this is {self._title}"
            ) from None

    def _has_secret(self, text: str) -> bool:
        return any(
            spelling in text
            for secret in filter(None, self.secrets.values())
            for spelling in (secret, quote_plus(secret), quote(secret), json.dumps(secret)[1:-1])
        )

    async def _exchange(
        self,
        server: OldServer,
        method: str,
        target: str,
        body: bytes,
        headers: Mapping[str, str] | None,
    ) -> tuple[httpx.Response, bytes]:
        fields = {
            "User-Agent": f"ss-govern-migrate/{__version__}",
            "Accept": "application/json",
            "Accept-Encoding": "gzip",
            "Content-Length": str(len(body)),
            **(headers or {}),
        }
        request = httpx.Request(
            method,
            str(server),
            headers={name.encode(): value.encode() for name, value in fields.items()},
            content=body,
            # A URL would lose the `..` in a key, and with it name another one.
            extensions={"target": f"{server.path}{target}".encode()},
        )
        try:
            response = await self._transport.handle_async_request(request)
        except httpx.ReadError, httpx.RemoteProtocolError:
            # The server may have closed an idle connection just as it was used again.
            response = await self._transport.handle_async_request(request)
        received = bytearray()
        async with aclosing(response):
            async for piece in response.aiter_raw():
                received += piece
                if len(received) > BODY_BYTES_MAX:
                    raise httpx.DecodingError("too long")
        is_zipped = received and response.headers.get("content-encoding", "").lower() == "gzip"
        return response, _unzipped(received) if is_zipped else bytes(received)


def _unzipped(body: bytearray) -> bytes:
    # httpx's own decoder has no bound, and accepts a body that was cut off.
    inflater = zlib.decompressobj(zlib.MAX_WBITS | 16)
    inflated = inflater.decompress(body, BODY_BYTES_MAX)
    if not inflater.eof:
        raise zlib.error("cut off or too long")
    return inflated


def _is_word(text: str) -> bool:
    return text.isascii() and text.isprintable() and " " not in text


def _why(error: BaseException, timeout_s: float) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"{error.verify_message}: name its CA with --old-ca"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed: {error.reason}"
    if isinstance(error, TimeoutError):
        return f"no answer in {timeout_s:g} s"
    if isinstance(error, OSError):
        number = error.errno or 0
        return os.strerror(number) if number > 0 else str(error.strerror or error)
    if isinstance(error, httpx.LocalProtocolError):
        return "the credentials contain a character that a header cannot hold"
    return f"it closed the connection, or its answer is not HTTP or over {BODY_BYTES_MAX >> 20} MiB"
