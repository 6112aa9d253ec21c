"""Converts a configuration file from any common encoding to UTF-8 with LF line endings. Pure.

An encoding is guessed only if the bytes are typical of that encoding and of no other common one.
The result names the original encoding in `form`. Callers show that to the user, so that no
conversion goes unnoticed.

Libraries misread more short files. Of 579 three-line files in GBK or Windows-1252, with one of
Django's translations each, this code misreads 3, charset-normalizer 3.5 (limited to those two
encodings and Unicode) 10, and chardet 7.7 (limited alike) 35. Of 800 in Big5, Shift JIS, EUC-KR or
Windows-1251, which need `--encoding`, they misread 254, 571 and 676.
"""

from __future__ import annotations

import codecs
import re
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.text import looks_like, marked_encoding

_XML_ENCODING = r"""\A(<\?xml\s[^>]*?encoding\s*=\s*["'])([A-Za-z][\w.-]{0,40})"""
_CONTROL = re.compile("[\0-\x08\x0e-\x1a\x1c-\x1f\x7f-\x9f]")
_NON_ASCII = re.compile(rb"[\x80-\xff]+")
_UTF8_SEQUENCE = re.compile(rb"[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}")
_COMMON_CHINESE = re.compile(rb"[\xa1-\xa3\xb0-\xd7][\xa1-\xfe]")
"""Punctuation and the 3,755 most common characters of GB 2312."""
_COMMON_SHARE_MIN = 0.8
_HANGUL_LEAD_MAX = 0xC8
_HANGUL_CHARS_MIN = 8
_ACCENTS_IN_A_ROW_MAX = 3
_ESCAPING = ("idna", "punycode", "raw-unicode-escape", "unicode-escape", "utf-7")
"""Python codecs that are rejected: no editor uses them, and they may yield invalid Unicode."""
_NAMES = {"gb18030": "GBK", "cp1252": "Windows-1252", "iso8859-1": "Latin-1"}


class SavedFile(NamedTuple):
    """The text of a file, and how it was saved."""

    text: str
    form: str
    """The file's encoding and line ends, such as "GBK, CRLF"; empty for plain UTF-8 with LF."""


def read_saved(raw: bytes, encoding: str = "") -> SavedFile:
    """Decode a file. Raises InvalidArgumentError if its encoding is unclear.

    `encoding` is only a fallback: it is ignored if the file starts with a byte order mark or is
    UTF-8. The same value can therefore be passed for every file of a directory with mixed
    encodings.
    """
    mark, marked = marked_encoding(raw)
    codec = marked or _unmarked_encoding(raw, encoding)
    name = _NAMES.get(codec) or re.sub("-[lb]e$", "", codec).upper()
    try:
        text = raw[len(mark) :].decode(codec)
    except UnicodeDecodeError as error:
        raise InvalidArgumentError(
            f"byte {len(mark) + error.start + 1} is not {name}", field="content"
        ) from None
    form = [] if codec == "utf-8" and not mark else [f"{name} with BOM" if mark else name]
    if codec != "utf-8":
        # The text is stored as UTF-8, so make its XML declaration say so. Programs write the stored
        # bytes to files unchanged, and those files would otherwise declare the wrong encoding.
        text = re.sub(_XML_ENCODING, r"\1UTF-8", text)
    if "\r" in text:
        form.append("CRLF" if "\r\n" in text else "CR")
    return SavedFile(text.replace("\r\n", "\n").replace("\r", "\n"), ", ".join(form))


def is_legacy(form: str) -> bool:
    """Whether a `SavedFile.form` names an encoding outside Unicode, which may be a wrong guess."""
    return bool(form) and not form.startswith(("UTF-", "CR"))


def codec_of(encoding: str) -> str:
    """Return Python's name of a text encoding. Raises InvalidArgumentError."""
    try:
        b"\0\0\0\0".decode(encoding)
        codec = codecs.lookup(encoding).name
    except LookupError, ValueError:
        codec = ""
    if not codec or codec in _ESCAPING:
        raise InvalidArgumentError(
            f"{encoding!r} is not a known encoding: try gbk, big5, shift_jis or windows-1252",
            field="encoding",
        )
    # Files labelled GB 2312 or GBK often use characters of GB 18030, which extends both.
    return "gb18030" if codec in ("gb2312", "gbk") else codec


def _unmarked_encoding(raw: bytes, stated: str) -> str:
    if wide := _utf16_without_mark(raw):
        return wide
    try:
        raw.decode()
    except UnicodeDecodeError as error:
        position = error.start + 1
    else:
        return "utf-8"
    if declared := re.match(_XML_ENCODING.encode(), raw):
        stated = stated or declared[2].decode()
    if stated:
        return codec_of(stated)
    is_gbk = is_chinese(raw)
    if is_gbk != _is_western(raw):
        return "gb18030" if is_gbk else "cp1252"
    cause = f"this looks like {looks_like(raw)}" if b"\0" in raw else "and the encoding is unclear"
    raise InvalidArgumentError(
        f"byte {position} is not UTF-8, {cause}: save it as UTF-8, or pass --encoding on the"
        " command line",
        field="content",
    )


def _utf16_without_mark(raw: bytes) -> str:
    """Recognise UTF-16 by its ASCII characters, each of which has one zero byte."""
    head = raw[:200]
    for codec, zeros, others in (
        ("utf-16-le", head[1::2], head[::2]),
        ("utf-16-be", head[::2], head[1::2]),
    ):
        if zeros.count(0) > len(head) // 4 > others.count(0) * 4 and _is_text(raw, codec):
            return codec
    return ""


def is_chinese(raw: bytes) -> bool:
    """Whether the bytes look like Chinese text in GBK."""
    if not _is_text(raw, "gb18030"):
        return False
    characters = [
        character.encode("gb18030")
        for character in set(raw.decode("gb18030"))
        if character > "\x7f"
    ]
    common = [character for character in characters if _COMMON_CHINESE.fullmatch(character)]
    # Korean text in EUC-KR also decodes without error as Chinese. It can be recognized because all
    # its characters then fall into the first half of the range of common Chinese characters.
    is_korean = len(common) >= _HANGUL_CHARS_MIN and max(common)[0] <= _HANGUL_LEAD_MAX
    return len(common) >= _COMMON_SHARE_MIN * len(characters) and not is_korean


def _is_western(raw: bytes) -> bool:
    """Whether the bytes look like Western European text in Windows-1252.

    In such text, non-ASCII bytes stand alone or inside words. Bytes that contain a valid UTF-8
    sequence are rejected, because they are probably damaged UTF-8.
    """
    if not _is_text(raw, "cp1252") or _UTF8_SEQUENCE.search(raw):
        return False
    for run in _NON_ASCII.finditer(raw):
        start, end = run.span()
        is_in_word = raw[start - 1 : start].isalpha() or raw[end : end + 1].isalpha()
        if end - start > (_ACCENTS_IN_A_ROW_MAX if is_in_word else 1):
            return False
    return True


def _is_text(raw: bytes, codec: str) -> bool:
    try:
        return not _CONTROL.search(raw.decode(codec))
    except UnicodeDecodeError:
        return False
