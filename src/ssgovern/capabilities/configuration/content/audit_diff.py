"""Lists the differences between two versions of an item, for the audit log.

Pure. Invariants: the diff of a secret only shows that it changed, and other diffs hide passwords;
binary content is never compared by line; the cost of a diff is bounded.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from itertools import islice, zip_longest

from ssgovern.capabilities.configuration.content.difference import is_binary
from ssgovern.limits import AUDIT_TEXT_CHARS_MAX
from ssgovern.model.passwords import without_continuations, without_passwords
from ssgovern.sdk.configuration import limits
from ssgovern.server.service.audit import Changed
from ssgovern.wire.pb import configuration_pb2 as pb

_LINES_MAX = 8
_COMPARED_MAX = 100
"""Maximum number of lines compared in each text, counted from the first difference."""
_MASKED = "secret"

_Step = tuple[str, int, int, int, int]


def changes_between(before: pb.ConfigVersion | None, after: pb.ConfigVersion) -> list[Changed]:
    """Return the differences between two versions. `before` is None for a new item."""
    old = pb.ConfigVersion() if before is None else before
    found = [("version", str(old.version or ""), str(after.version))]
    found += acceptance_changes(after.accepted)
    if before is not None and not after.deleted and old.secret != after.secret:
        found.append(("secret", _yes_or_no(old), _yes_or_no(after)))
    if old.secret or after.secret:
        if old.checksum != after.checksum:
            found.append(("content", _masked(old), _masked(after)))
    elif max(old.size_bytes, after.size_bytes) > limits.CONFIG_AUDITED_BYTES_MAX or any(
        is_binary(version.content) for version in (old, after)
    ):
        if old.checksum != after.checksum:
            found.append(("bytes", str(old.size_bytes), str(after.size_bytes)))
    else:
        found += _changed_lines(_text(old), _text(after))
    return found


def acceptance_changes(codes: Sequence[str]) -> list[Changed]:
    """Return the line that records the hazards which a publisher accepted, if there are any."""
    return [("accepted", "", ", ".join(codes))] if codes else []


def purge_changes(purged: pb.PurgeConfigResponse) -> list[Changed]:
    """Return what a purge changed."""
    changes = [("oldest version", str(purged.oldest - purged.versions), str(purged.oldest))]
    return [*changes, ("proposals", str(purged.proposals), "")] if purged.proposals else changes


def _changed_lines(old: list[str], new: list[str]) -> list[Changed]:
    """A removed line has its number in the old text, and every other its number in the new one."""
    pairs = list(islice(_changed_pairs(old, new), _LINES_MAX + 1))
    listed = pairs[:_LINES_MAX]
    names = (f"line {after or before}" for before, after in listed)
    befores = _shown(old, [before for before, _ in listed])
    afters = _shown(new, [after for _, after in listed])
    changes = [*zip(names, befores, afters, strict=True)]
    return [*changes, ("more lines", "…", "…")] if len(pairs) > _LINES_MAX else changes


def _shown(lines: list[str], numbers: Sequence[int]) -> list[str]:
    """Return some lines of a text without their passwords. The number 0 gives an empty line."""
    shown = ["", *without_continuations(lines[: max(numbers, default=0)])]
    # An entry keeps less than this, so what is cut off here would not be seen.
    return [without_passwords(shown[number][: 2 * AUDIT_TEXT_CHARS_MAX]) for number in numbers]


def _yes_or_no(version: pb.ConfigVersion) -> str:
    return "yes" if version.secret else "no"


def _masked(version: pb.ConfigVersion) -> str:
    return _MASKED if version.size_bytes else ""


def _text(version: pb.ConfigVersion) -> list[str]:
    return version.content.decode().splitlines()


def _changed_pairs(old: list[str], new: list[str]) -> Iterator[tuple[int, int]]:
    """Yield the numbers of each changed line in both texts, with 0 for the text that lacks it."""
    head = _common_prefix(old, new)
    tail = _common_prefix(old[head:][::-1], new[head:][::-1])
    a, b = old[head : len(old) - tail], new[head : len(new) - tail]
    if len(a) == len(b) or not a or not b:
        # Treat the changed region as one replacement. This covers most edits, and is a hundred
        # times cheaper than running SequenceMatcher.
        steps: Sequence[_Step] = [("replace", 0, len(a), 0, len(b))]
    else:
        a, b = a[:_COMPARED_MAX], b[:_COMPARED_MAX]
        steps = SequenceMatcher(None, a, b, autojunk=False).get_opcodes()
    for tag, i1, i2, j1, j2 in steps:
        if tag == "equal":
            continue
        for i, j in zip_longest(range(i1, i2), range(j1, j2)):
            if i is None or j is None or a[i] != b[j]:
                yield 0 if i is None else head + 1 + i, 0 if j is None else head + 1 + j


def _common_prefix(a: list[str], b: list[str]) -> int:
    """Return the number of equal leading lines."""
    return next(
        (i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), min(len(a), len(b))
    )
