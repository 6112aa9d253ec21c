"""The type, encoding and size limit of published content. Pure."""

from __future__ import annotations

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.sdk.configuration import limits

_TYPES = {
    "json": "json",
    "yaml": "yaml",
    "yml": "yaml",
    "toml": "toml",
    "properties": "properties",
    "xml": "xml",
}

INVALID_AS = "invalid-as"
"""The label of a version that is stored as text, because it is not valid for the type it names."""


def type_of(name: str) -> str:
    """Return the type implied by an item name's extension."""
    return _TYPES.get(name.rpartition(".")[2].lower(), "text")


def bytes_of(content: str | bytes) -> bytes:
    """Return content as bytes, encoding text as UTF-8. Raises InvalidArgumentError."""
    if isinstance(content, str):
        return content.encode()
    if not isinstance(content, bytes):
        raise InvalidArgumentError("content: text or bytes are needed", field="content")
    return content


def check_size(content: bytes) -> None:
    """Raise LimitExceededError if the content is too large for an item."""
    size_bytes, limit = len(content), limits.CONFIG_CONTENT_BYTES_MAX
    if size_bytes > limit:
        raise LimitExceededError(
            f"the content has {size_bytes} bytes: at most {limit} are allowed",
            field="content",
            limit=limit,
        )
