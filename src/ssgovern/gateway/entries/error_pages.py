"""The operator's pages for the errors that the gateway itself produces.

Invariant: a page never replaces a service's response, an `answer` of a rule, or a gRPC status.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from ssgovern.errors import ConfigError
from ssgovern.gateway.compiling.model import Resource, extension

REFUSAL_ROUTE = "ssg-refusal"
"""The name of the gateway's own direct responses. All others are answers of rules."""
PAGE_BYTES_MAX = 256 << 10
_FILE_NAME = re.compile(r"[45]([0-9][0-9x]|xx)\.(html|json)")
_TYPES = {"html": "text/html; charset=utf-8", "json": "application/json"}
_WANTS_HTML = "'accept' in request.headers && request.headers['accept'].contains('text/html')"
_KEPT = (
    f"response.code_details == 'direct_response' && xds.route_name != '{REFUSAL_ROUTE}'",
    # `entry.lua` marks the answers of entries and of `ask`, and a limit marks its own.
    "'ssg-written' in metadata.filter_metadata",
    "'ssg-answer' in response.headers",
    "request.headers['content-type'].startsWith('application/grpc')",
)
"""The responses that stay as they are. An expression that fails counts as false."""


class ErrorPage(NamedTuple):
    """One file, such as `50x.html`."""

    statuses: str
    suffix: str
    text: str


def read_error_pages(folder: Path) -> tuple[ErrorPage, ...]:
    """Return the pages in a folder, which may hold other files too. Raises ConfigError."""
    try:
        paths = sorted(path for path in folder.iterdir() if _FILE_NAME.fullmatch(path.name.lower()))
        pages = tuple(map(_read, paths))
    except OSError as error:
        raise ConfigError(f"--error-pages: {error.filename}: {error.strerror}") from None
    if not pages:
        raise ConfigError(f"--error-pages: {folder} has no file such as 404.html or 5xx.json")
    return pages


def _read(path: Path) -> ErrorPage:
    if not 0 < path.stat().st_size <= PAGE_BYTES_MAX:
        raise ConfigError(f"--error-pages: {path} must have 1 byte to {PAGE_BYTES_MAX >> 10} KiB")
    try:
        text = path.read_bytes().decode("utf-8-sig")
    except UnicodeDecodeError:
        text = "\0"
    # UTF-16 without a byte order mark decodes too, with NULs.
    if "\0" in text:
        raise ConfigError(f"--error-pages: {path} is not UTF-8; save it in that encoding")
    statuses, suffix = path.name.lower().split(".")
    return ErrorPage(statuses, suffix, text)


def local_replies(pages: Sequence[ErrorPage]) -> Resource:
    """Return the fields of a connection manager. Envoy applies the first mapper that matches."""
    if not pages:
        return {}
    mappers = [{"filter": _when(" || ".join(_KEPT))}]
    for suffix, condition in (("html", _WANTS_HTML), ("json", "true"), ("html", "true")):
        # Digits sort before `x`, so the narrowest page comes first.
        mappers += (_mapper(page, condition) for page in sorted(pages) if page.suffix == suffix)
    return {"local_reply_config": {"mappers": mappers}}


def _mapper(page: ErrorPage, condition: str) -> Resource:
    low, high = (page.statuses.replace("x", digit) for digit in "09")
    text = re.sub(r"\$status\b", "%RESPONSE_CODE%", page.text.replace("%", "%%"), flags=re.ASCII)
    return {
        "filter": _when(f"response.code >= {low} && response.code <= {high} && {condition}"),
        "body_format_override": {
            "text_format_source": {"inline_string": text},
            "content_type": _TYPES[page.suffix],
        },
    }


def _when(expression: str) -> Resource:
    test = extension("access_loggers.filters.cel.v3.ExpressionFilter", expression=expression)
    return {"extension_filter": {"name": "cel", "typed_config": test}}
