"""Reads a multipart form (RFC 7578), as `curl -F` sends it. Pure."""

from __future__ import annotations

from python_multipart.multipart import Field, File, FormParser, parse_options_header

from ssgovern.errors import InvalidArgumentError

_PARTS_MAX = 32


def read_multipart(content_type: str, body: bytes) -> dict[str, object]:
    """Return the part `file` as bytes, and the others as text. Raises InvalidArgumentError."""
    found: dict[str, object] = {}
    for name, content in _parts(content_type, body):
        try:
            found.setdefault(name, content if name == "file" else content.decode())
        except UnicodeError:
            raise InvalidArgumentError(
                f"the part {name:.64} must be UTF-8: convert it, for example with iconv",
                field="body",
            ) from None
    return found


def _parts(content_type: str, body: bytes) -> list[tuple[str, bytes]]:
    parts: list[tuple[str, bytes]] = []
    is_complete = False

    def on_part(part: Field | File) -> None:
        if len(parts) == _PARTS_MAX:
            raise InvalidArgumentError(f"a form has at most {_PARTS_MAX} parts", field="body")
        if isinstance(part, File):
            part.file_object.seek(0)
        content = part.file_object.read() if isinstance(part, File) else part.value
        parts.append(((part.field_name or b"").decode(errors="replace"), content or b""))

    def on_end() -> None:
        nonlocal is_complete
        is_complete = True

    try:
        boundary = parse_options_header(content_type)[1][b"boundary"]
        in_memory = {"MAX_MEMORY_FILE_SIZE": len(body)}
        FormParser(
            "multipart/form-data", on_part, on_part, on_end, boundary, None, in_memory
        ).write(body)
    except KeyError, ValueError:
        is_complete = False
    if not is_complete:
        raise InvalidArgumentError("the multipart form is malformed or incomplete", field="body")
    return parts
