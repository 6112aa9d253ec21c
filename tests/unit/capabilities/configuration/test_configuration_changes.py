"""The changes that the audit log records for a new version."""

from __future__ import annotations

import hashlib
import time

from ssgovern.capabilities.configuration.content.audit_diff import changes_between
from ssgovern.capabilities.configuration.content.difference import Diff, shown_difference
from ssgovern.sdk.configuration import limits
from ssgovern.wire.pb import configuration_pb2 as pb


def version(number: int, text: str | bytes, *, secret: bool = False) -> pb.ConfigVersion:
    content = text.encode() if isinstance(text, str) else text
    return pb.ConfigVersion(
        version=number,
        content=content,
        size_bytes=len(content),
        checksum=hashlib.sha256(content).digest(),
        secret=secret,
    )


def test_changed_lines_are_named() -> None:
    """Changed, added and removed lines are listed with their line numbers."""
    old, new = "a\nb\nc\nd\n", "a\nB\nc\nd\ne\n"
    assert changes_between(version(3, old), version(4, new)) == [
        ("version", "3", "4"),
        ("line 2", "b", "B"),
        ("line 5", "", "e"),
    ]
    assert changes_between(version(3, "a\nb"), version(4, "a")) == [
        ("version", "3", "4"),
        ("line 2", "b", ""),
    ]
    assert changes_between(None, version(1, "a")) == [("version", "", "1"), ("line 1", "", "a")]
    deleted = pb.ConfigVersion(version=2, deleted=True)
    assert changes_between(version(1, "a"), deleted)[1:] == [("line 1", "a", "")]


def test_a_password_on_a_line_of_its_own_is_hidden() -> None:
    old, new = (f"jwt:\n  secret: |\n    {word}\n  ttl: {word[-1]}" for word in ("Hush1", "Hush2"))
    assert changes_between(version(1, old), version(2, new))[1:] == [
        ("line 3", "    ******", "    ******"),
        ("line 4", "  ttl: 1", "  ttl: 2"),
    ]


def test_secret_content_is_not_recorded() -> None:
    """Content is hidden if either the old or the new version is secret."""
    for before, after in ((True, True), (False, True), (True, False)):
        found = changes_between(
            version(1, "hush", secret=before), version(2, "hush!", secret=after)
        )
        assert ("content", "secret", "secret") in found
        assert "hush" not in str(found)
        assert (("secret", "yes", "no") in found) is (before and not after)


def test_long_texts_cost_little() -> None:
    """A long diff is fast and truncated, and oversized content is reported only by size."""
    most = limits.CONFIG_AUDITED_BYTES_MAX
    began = time.process_time()
    found = changes_between(version(1, "a\n" * (most // 2)), version(2, "b\n" * (most // 2)))
    assert time.process_time() - began < 1.0
    assert (len(found), found[-1]) == (10, ("more lines", "…", "…"))
    assert changes_between(version(1, "a"), version(2, "b" * (most + 1))) == [
        ("version", "1", "2"),
        ("bytes", "1", str(most + 1)),
    ]


def test_binary_content_is_never_compared_by_line() -> None:
    """The audit records its size, and the console says only whether it differs."""
    for content in (b"x\x9c\n\xff", "a\nb".encode("utf-16-le")):
        assert changes_between(version(1, "a\n"), version(2, content)) == [
            ("version", "1", "2"),
            ("bytes", "2", str(len(content))),
        ]
        assert shown_difference(b"\xfe", content) == Diff([], 0, is_binary=True)
        assert shown_difference(content, content) == Diff([], 0)
