"""Lenient parsing of user input: text encodings, letter case and scalar types. Pure.

Text without a byte order mark must be UTF-8, and unrecognised values are returned unchanged.
`looks_like` only words the error for other bytes.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterable

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    # UTF-32 must be tried first, because its byte order mark starts with that of UTF-16.
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_FILES = (
    (b"PK\x03\x04", "a zip file"),
    (b"\x1f\x8b", "a gzip file"),
    (b"\x89PNG", "an image"),
    (b"\xff\xd8\xff", "an image"),
    (b"%PDF", "a PDF"),
    (b"\xac\xed\x00\x05", "a Java object"),
)
_SHORT_FORMS = {"warn": "warning", "err": "error"}
_TRUE = frozenset({"true", "yes", "on", "1"})
_FALSE = frozenset({"false", "no", "off", "0"})


def decode_text(raw: bytes) -> str:
    """Decode bytes by their byte order mark, or as UTF-8. Raises UnicodeDecodeError.

    Windows editors write UTF-8 with a mark, and PowerShell writes UTF-16.
    """
    mark, encoding = marked_encoding(raw)
    return raw[len(mark) :].decode(encoding or "utf-8")


def marked_encoding(raw: bytes) -> tuple[bytes, str]:
    """Return the byte order mark and its encoding; both are empty if there is no mark."""
    for mark, encoding in _MARKS:
        if raw.startswith(mark):
            return mark, encoding
    return b"", ""


def looks_like(raw: bytes) -> str:
    """Describe the likely format of bytes that are not UTF-8, for an error message."""
    for mark, encoding in _MARKS[1:]:
        if raw.startswith(mark):
            return f"{encoding[:6].upper()}, as Windows saves it"
    for magic, name in _FILES:
        if raw.startswith(magic):
            return name
    # Every second byte of Western text in UTF-16 is zero.
    if raw[:200].count(0) > len(raw[:200]) // 4:
        return "UTF-16 without a byte order mark, or no text at all"
    try:
        text = raw.decode("gb18030")
    except UnicodeDecodeError:
        return "Latin-1 or another old encoding"
    has_han = any("\u4e00" <= character <= "\u9fff" for character in text)
    return "GBK (GB 18030)" if has_han else "Latin-1 or another old encoding"


def coerce(value: object, kind: object, choices: Iterable[str] = ()) -> object:
    """Coerce a value to `kind` or one of `choices` if possible; else return it unchanged.

    An integer is converted to a string, but a float is not: its original spelling is lost, since
    parsing has already turned a version such as 1.10 into 1.1.
    """
    if kind is str and type(value) is int:
        return str(value)
    if kind is int and isinstance(value, float) and value.is_integer():
        # Accept floats with no fractional part, because encoders that have only one number type
        # write 8080 as 8080.0.
        return int(value)
    if not isinstance(value, str):
        return value
    if choices:
        return one_of(value, choices)
    if kind is bool:
        meant = yes_or_no(value)
        return value if meant is None else meant
    if kind is int or kind is float:
        try:
            return kind(value)
        except ValueError:
            return value
    return value


def one_of(text: str, words: Iterable[str]) -> str:
    """Return the allowed word that matches the input, or the input itself if none does."""
    plain = text.strip().lower()
    allowed = tuple(words)
    if plain not in allowed:
        plain = _SHORT_FORMS.get(plain, plain)
    return plain if plain in allowed else text


def yes_or_no(text: str) -> bool | None:
    """Parse a boolean word such as "yes" or "off". Return None if it is not one."""
    plain = text.strip().lower()
    return plain in _TRUE if plain in _TRUE | _FALSE else None


def parse_unsigned(text: str) -> int | None:
    """Parse an unsigned number of 64 bits; return None if it is not one."""
    if text.isascii() and text.isdigit() and len(text) <= 20 and int(text) < 1 << 64:
        return int(text)
    return None
