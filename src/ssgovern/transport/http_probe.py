"""Sends the one HTTP request of a health probe, and reads only the head of its response.

The SDK probes too, so this needs no HTTP library. Each caller connects, sets the deadline and
judges the status itself. Invariant: the bytes that are read are bounded.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from contextlib import suppress

LINE_BYTES_MAX = 4096
"""The `limit` with which a probe opens its connection."""

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-5][0-9][0-9])[ \r\n]")
_REDIRECTS = (301, 302, 303, 307, 308)
_LINES_MAX = 64
_REST_BYTES_MAX = 64 << 10
_REST_S = 0.2


async def status_of(
    stream: tuple[asyncio.StreamReader, asyncio.StreamWriter],
    path: str,
    headers: Mapping[str, str],
    *,
    method: str = "GET",
    body: bytes = b"",
    deadline: float | None = None,
    on_redirect: Callable[[str], None] | None = None,
) -> int:
    """Return the response's status, or 0 if it is not HTTP, and close the connection.

    `on_redirect` receives the `Location` of a redirect that has one.
    Raises OSError, and TimeoutError if the status has not arrived by the loop's time `deadline`.
    """
    reader, writer = stream
    fields = {**headers, "Connection": "close"}
    if body or method in ("POST", "PUT", "PATCH"):
        fields["Content-Length"] = str(len(body))
    lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    try:
        writer.write(f"{method} {path} HTTP/1.1\r\n{lines}\r\n".encode() + body)
        async with asyncio.timeout_at(deadline):
            status = await read_status(reader)
            is_redirect = status in _REDIRECTS
            if on_redirect and is_redirect and (location := await _read_location(reader)):
                on_redirect(location)
        # Read a short response to its end, so that the target logs no connection reset.
        with suppress(OSError, asyncio.IncompleteReadError):
            async with asyncio.timeout(_REST_S):
                await reader.readexactly(_REST_BYTES_MAX)
        return status
    finally:
        # A graceful close would wait for the target, and keep the file descriptor open meanwhile.
        writer.transport.abort()


async def read_status(reader: asyncio.StreamReader) -> int:
    """Return the status of a response, skipping interim ones; 0 if the response is not HTTP."""
    is_first_line = True
    for _ in range(_LINES_MAX):
        try:
            line = await reader.readline()
        except ValueError:
            break
        if is_first_line:
            found = _STATUS_LINE.match(line)
            if found is None:
                break
            if int(found[1]) >= 200:
                return int(found[1])
        is_first_line = not line.strip()
    return 0


async def _read_location(reader: asyncio.StreamReader) -> str:
    with suppress(ValueError):
        for _ in range(_LINES_MAX):
            name, colon, value = (await reader.readline()).partition(b":")
            if not colon:
                break
            if name.lower() == b"location":
                return value.strip().decode("latin-1")
    return ""
