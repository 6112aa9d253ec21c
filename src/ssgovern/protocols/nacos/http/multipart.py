"""Parses a multipart form (RFC 7578), as `curl -F` sends it. Pure."""

from __future__ import annotations

import re

from ssgovern.errors import InvalidArgumentError

_BOUNDARY = re.compile(r'boundary="?([^";]{1,70})', re.IGNORECASE)
_NAME = re.compile(rb'[; ]name="?([^";\r]{1,64})', re.IGNORECASE)
_PARTS_MAX = 32


def read_multipart(content_type: str, body: bytes) -> dict[str, object]:
    """Return the part `file` as bytes, and the others as text. Raises InvalidArgumentError."""
    boundary = _BOUNDARY.search(content_type)
    delimiter = b"\r\n--" + (boundary[1].encode() if boundary else b"")
    *parts, end = (b"\r\n" + body).split(delimiter, _PARTS_MAX + 1)
    if boundary is None or not parts or not end.startswith(b"--"):
        raise InvalidArgumentError("the multipart form is malformed or incomplete", field="body")
    found: dict[str, object] = {}
    for part in parts[1:]:
        head, _, content = part.partition(b"\r\n\r\n")
        if (named := _NAME.search(head)) is None:
            raise InvalidArgumentError("a part of the form has no name", field="body")
        name = named[1].decode(errors="replace")
        try:
            found.setdefault(name, content if name == "file" else content.decode())
        except UnicodeError:
            raise InvalidArgumentError(
                f"the part {name} must be UTF-8: convert it, for example with iconv", field="body"
            ) from None
    return found
