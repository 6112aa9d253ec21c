"""An HTTP client for external systems that the operator has configured.

Redirects are not followed. It builds on the SDK's exchange, because httpx has no deadline for a
whole exchange, and a system that trickles its response would hold the collector's writer for ever.
"""

from __future__ import annotations

import re
import socket
import ssl
import time
from collections import deque
from collections.abc import Mapping
from contextlib import ExitStack
from http.client import HTTPException, IncompleteRead
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from ssgovern.errors import ConfigError, LimitExceededError, UnavailableError
from ssgovern.sdk.calls.retry_after import retry_after_s
from ssgovern.sdk.telemetry.limits import TELEMETRY_CONNECT_MS
from ssgovern.sdk.telemetry.timed_http import posted
from ssgovern.text import decode_text
from ssgovern.version import __version__

_HEADER = re.compile(r"([A-Za-z0-9_-]+) *[:=] *([ -~]+)")
_HEADERS_BYTES_MAX = 64 << 10
_IDLE_S = 5.0
"""A connection that was idle this long is not reused: a firewall may have silently dropped it."""


class RemoteReply(NamedTuple):
    """A response. `why` describes it for a log or an error."""

    status: int
    body: bytes
    retry_after_s: float
    why: str


class RemoteSystem:
    """An HTTP client for one external system. Any thread may use it.

    The constructor raises ConfigError if `headers_file` cannot be used.
    """

    def __init__(self, url: str, headers_file: str = "") -> None:
        self.url = url
        self.headers = _headers_in(headers_file) if headers_file else {}
        self._parts = urlsplit(url)
        self._tls = ssl.create_default_context() if self._parts.scheme == "https" else None
        self._idle: deque[tuple[socket.socket, float]] = deque()
        """The idle connections, each with the time of its last use; at most one per thread."""

    def post(
        self, path: str, body: bytes, headers: Mapping[str, str], timeout_s: float, bytes_max: int
    ) -> RemoteReply:
        """Send a POST request and return the response.

        `timeout_s` limits the whole exchange, not counting the time to connect. Raises
        UnavailableError if no complete response arrives, and LimitExceededError if the response is
        longer than `bytes_max`.
        """
        own = {"host": self._parts.netloc, "user-agent": f"ss-govern/{__version__}"}
        target, headers = self._parts.path + path, {**own, **self.headers, **headers}
        try:
            with ExitStack() as closing:
                connection = closing.enter_context(self._reused() or self._connect())
                with posted(connection, target, body, headers, timeout_s) as response:
                    content = response.read(bytes_max + 1)
                    if len(content) > bytes_max:
                        raise LimitExceededError(
                            f"the answer of {self.url} exceeds {bytes_max} bytes", limit=bytes_max
                        )
                    if response.length:
                        raise IncompleteRead(content, response.length)
                if not response.will_close:
                    closing.pop_all()
                    self._idle.append((connection, time.monotonic()))
        except (OSError, HTTPException, ValueError) as error:
            why = str(error)[:200] or type(error).__name__
            raise UnavailableError(f"{self.url} does not answer: {_printable(why)}") from None
        wait = response.headers.get("retry-after", "")
        said = _printable(content[:300].decode("latin-1"))
        return RemoteReply(
            response.status,
            content,
            retry_after_s(wait, time.time()),
            f"{self.url}{path.partition('?')[0]} answered {response.status} {said}".strip(),
        )

    def _connect(self) -> socket.socket:
        host, port = self._parts.hostname, self._parts.port or (443 if self._tls else 80)
        connection = socket.create_connection((host, port), TELEMETRY_CONNECT_MS / 1000.0)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is None:
            return connection
        with connection:
            return self._tls.wrap_socket(connection, server_hostname=host)

    def _reused(self) -> socket.socket | None:
        """Return an idle connection that can be reused, or None.

        It must have been used recently and still be open. Unusable connections that are found on
        the way are closed.
        """
        while True:
            try:
                connection, used_s = self._idle.popleft()
            except IndexError:
                return None
            if time.monotonic() - used_s < _IDLE_S and _is_silent(connection):
                return connection
            connection.close()

    def close(self) -> None:
        """Close the connections."""
        while connection := self._reused():
            connection.close()


def _is_silent(connection: socket.socket) -> bool:
    """Whether an idle connection is still open and has received no unexpected data."""
    connection.settimeout(0)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return False


def _printable(text: str) -> str:
    return " ".join(re.findall("[!-~]+", text))


def _headers_in(path: str) -> dict[str, str]:
    """Read a file with one `Name: value` per line.

    Errors never quote the file, because it holds secrets.
    """
    try:
        with Path(path).open("rb") as file:
            content = file.read(_HEADERS_BYTES_MAX + 1)
        lines = decode_text(content).splitlines()
    except OSError as error:
        raise ConfigError(f"cannot read the headers in {path}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise ConfigError(f"{path} is not UTF-8") from None
    if len(content) > _HEADERS_BYTES_MAX:
        raise ConfigError(f"{path} exceeds {_HEADERS_BYTES_MAX} bytes: is it the right file?")
    headers = {}
    for number, line in enumerate(map(str.strip, lines), start=1):
        if found := _HEADER.fullmatch(line):
            headers[found[1].lower()] = found[2]
        elif line and not line.startswith("#"):
            raise ConfigError(f"{path}, line {number}: write a header as `Name: value`, in ASCII")
    return headers
