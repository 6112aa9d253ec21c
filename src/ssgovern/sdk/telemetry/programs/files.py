"""Follows the log files that match some patterns, through rotation by renaming and by truncating.

Invariants: files are only read; a file is known by its inode, so renaming repeats nothing; what a
file held when following began is skipped.
"""

from __future__ import annotations

import codecs
import glob
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from ssgovern.sdk.telemetry.programs import limits
from ssgovern.text import marked_encoding

_CHUNK_BYTES = 64 << 10
_MARK_BYTES = 512
_LINGER_S = 30.0
"""How long a renamed or deleted file is still read, because its writer may still use it."""
_ARCHIVES = (".gz", ".zip", ".bz2", ".xz", ".zst")


class FollowedFile:
    """An open file and the position in it. The constructor and `read` raise OSError."""

    def __init__(self, path: str, *, from_end: bool) -> None:
        self.name = path
        self.active_s = 0.0
        """When the file last matched a pattern or grew."""
        self._file = Path(path).open("rb", buffering=0)  # noqa: SIM115 - closed by `close`
        self._offset = os.fstat(self._file.fileno()).st_size if from_end else 0
        self._head = self._at(0, min(self._offset, _MARK_BYTES))
        self._tail = self._at(max(self._offset - _MARK_BYTES, 0), min(self._offset, _MARK_BYTES))
        self._former_head = b""
        self._copy: FollowedFile | None = None
        self._decoder: codecs.IncrementalDecoder | None = None

    def close(self) -> None:
        """Close the file."""
        self._file.close()
        if self._copy is not None:
            self._copy.close()

    def _at(self, offset: int, size_bytes: int) -> bytes:
        return os.pread(self._file.fileno(), size_bytes, offset)

    def _is_intact(self) -> bool:
        # Compare bytes instead of sizes, because a truncated file may already have grown again.
        return self._at(self._offset - len(self._tail), len(self._tail)) == self._tail

    def read(self) -> bytes:
        """Return the next bytes; none at the end of the file."""
        if self._copy is None and not self._is_intact():
            self._copy = self._find_copy()
            self._former_head, self._head, self._tail, self._offset = self._head, b"", b"", 0
        if self._copy is not None:
            if rest := self._copy.read():
                return rest
            self._copy.close()
            self._copy = None
        chunk = self._at(self._offset, _CHUNK_BYTES)
        self._offset += len(chunk)
        self._head += chunk[: _MARK_BYTES - len(self._head)]
        self._tail = (self._tail + chunk)[-_MARK_BYTES:]
        if (encoding := marked_encoding(self._head)[1]) in ("", "utf-8"):
            return chunk
        self._decoder = self._decoder or codecs.getincrementaldecoder(encoding)("replace")
        return self._decoder.decode(chunk).encode()

    def _find_copy(self) -> FollowedFile | None:
        """Return the copy that was made before truncating, which has the lines not yet read."""
        for path in glob.glob(f"{glob.escape(os.path.splitext(self.name)[0])}*"):
            with suppress(OSError):
                if os.path.isfile(path):
                    copy = FollowedFile(path, from_end=False)
                    copy._offset, copy._head, copy._tail = self._offset, self._head, self._tail
                    if copy._is_intact():
                        return copy
                    copy.close()
        return None

    def has_copy_at(self, path: str) -> bool:
        """Whether a new file is a rotated copy of this one."""
        if path == self.name or not path.startswith(os.path.splitext(self.name)[0]):
            return False
        with Path(path).open("rb") as other:
            head = other.read(_MARK_BYTES)
        heads = filter(None, (self._head, self._former_head))
        return any(
            head.startswith(known_head) or known_head.startswith(head) for known_head in heads
        )


class LogFiles:
    """The files that are followed. Problems are passed to `announce`, each once."""

    def __init__(self, patterns: Sequence[str], announce: Callable[[str], None]) -> None:
        self._patterns = [os.path.abspath(os.path.expanduser(pattern)) for pattern in patterns]
        self._unmatched, self._began_s = set(self._patterns), 0.0
        self._announce = announce
        self._announced: set[str] = set()
        self.followed: dict[tuple[int, int], FollowedFile] = {}

    def scan(self, now_s: float, *, is_first: bool = False) -> list[FollowedFile]:
        """Open the files that are new. Return the files that have gone, and are now closed."""
        if is_first:
            self._began_s = now_s
        elif now_s - self._began_s > _LINGER_S:
            while self._unmatched:
                self.complain(f"no file matches {self._unmatched.pop()} yet: verify --log-file")
        for path, status in self._matches():
            key = status.st_dev, status.st_ino
            if key not in self.followed and status.st_size:
                self._open(path, key, is_first=is_first)
            if key in self.followed:
                self.followed[key].active_s = now_s
        gone = [key for key, file in self.followed.items() if now_s - file.active_s > _LINGER_S]
        for key in gone:
            self.followed[key].close()
        return [self.followed.pop(key) for key in gone]

    def _open(self, path: str, key: tuple[int, int], *, is_first: bool) -> None:
        if len(self.followed) >= limits.RUN_FILES_MAX:
            self.complain(f"only {limits.RUN_FILES_MAX} log files are read: narrow --log-file")
            return
        try:
            is_old = is_first or any(file.has_copy_at(path) for file in self.followed.values())
            self.followed[key] = FollowedFile(path, from_end=is_old)
        except OSError as error:
            self.complain(f"cannot read {path}: {error.strerror}")

    def _matches(self) -> Iterator[tuple[str, os.stat_result]]:
        for pattern in self._patterns:
            for path in [pattern] if os.path.exists(pattern) else sorted(glob.glob(pattern)):
                self._unmatched.discard(pattern)
                try:
                    status = os.stat(path)
                except FileNotFoundError:
                    continue  # A file may be rotated away at any moment.
                except OSError as error:
                    self.complain(f"cannot read {path}: {error.strerror}")
                    continue
                if not stat.S_ISREG(status.st_mode):
                    self.complain(f"{path} is not read, because it is not a regular file")
                elif not path.endswith(_ARCHIVES):
                    yield path, status

    def complain(self, problem: str) -> None:
        """Announce a problem, unless it was announced before."""
        if problem not in self._announced and len(self._announced) < limits.RUN_FILES_MAX:
            self._announced.add(problem)
            self._announce(problem)

    def close(self) -> None:
        """Close all files."""
        for file in self.followed.values():
            file.close()
