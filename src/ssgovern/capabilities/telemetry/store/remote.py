"""The HTTP client for another system that the operator has named. Redirects are not followed."""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import httpx

from ssgovern import limits
from ssgovern.errors import ConfigError, LimitExceededError, UnavailableError
from ssgovern.text import decode_text
from ssgovern.version import __version__

_HEADER = re.compile(r"([A-Za-z0-9_-]+) *[:=] *([ -~]+)")
_HEADERS_BYTES_MAX = 64 << 10


class RemoteReply(NamedTuple):
    """A response. `why` describes it for a log or an error."""

    status: int
    body: bytes
    retry_after_s: int
    why: str


class RemoteSystem:
    """Safe in any thread. Raises ConfigError if the file of headers cannot be used."""

    def __init__(self, url: str, headers_file: str = "") -> None:
        self.url = url
        self.headers = _headers_in(headers_file) if headers_file else {}
        self._client = httpx.Client(
            headers={"user-agent": f"ss-govern/{__version__}", **self.headers},
            verify=ssl.create_default_context() if url.startswith("https") else False,
            trust_env=False,
        )

    def post(
        self, path: str, body: bytes, headers: Mapping[str, str], timeout_s: float, bytes_max: int
    ) -> RemoteReply:
        """Send a request; `timeout_s` bounds each wait for the other system.

        Raises UnavailableError without a whole response, and LimitExceededError for a long one.
        """
        timeout = httpx.Timeout(timeout_s, connect=limits.TELEMETRY_CONNECT_MS / 1000.0)
        content = bytearray()
        try:
            with self._client.stream(
                "POST", self.url + path, content=body, headers=headers, timeout=timeout
            ) as response:
                for piece in response.iter_bytes():
                    content += piece
                    if len(content) > bytes_max:
                        raise LimitExceededError(
                            f"the answer of {self.url} exceeds {bytes_max} bytes", limit=bytes_max
                        )
        except (httpx.HTTPError, httpx.InvalidURL, UnicodeError) as error:
            why = str(error) or type(error).__name__
            raise UnavailableError(f"{self.url} does not answer: {why}") from None
        wait = response.headers.get("retry-after", "")
        said = " ".join(re.findall("[!-~]+", content[:300].decode("latin-1")))
        return RemoteReply(
            response.status_code,
            bytes(content),
            int(wait) if re.fullmatch("[0-9]{1,6}", wait) else 0,
            f"{self.url}{path.partition('?')[0]} answered {response.status_code} {said}".strip(),
        )

    def close(self) -> None:
        """Close the connections."""
        self._client.close()


def _headers_in(path: str) -> dict[str, str]:
    """Read one `Name: value` a line. Errors never show the content, which holds secrets."""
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
