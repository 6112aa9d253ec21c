"""Reads items from a checkout of a Spring Cloud Config repository.

Config Server finds files by their names alone, in the top folder and the search paths, so each file
becomes the item of its name. Invariant: every file becomes an item or is noted as left out.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from ssgovern.capabilities.configuration.content.layouts import (
    ArchiveListing,
    Packed,
    is_blank,
    noise_in,
)
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.saved_files import read_saved
from ssgovern.capabilities.configuration.content.spring_files import (
    EXTENSIONS,
    SpringDocument,
    spring_documents,
)
from ssgovern.capabilities.configuration.content.winners import RankedFile, changed_winners
from ssgovern.capabilities.configuration.content.zips import Unpacked, naming
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.content import check_size, type_of
from ssgovern.sdk.configuration.syntax import is_syntax_error

_APPLICATION = "{application}"
_SHARED = re.compile(r"application(?=[-.])")


class Repository:
    """The files of a checkout, offered as an `Archive` offers its own."""

    def __init__(self, top: Path, search_paths: str, encoding: str) -> None:
        """`search_paths` is Config Server's setting of that name, with commas."""
        self._top, self._encoding = top, encoding
        self.listing = ArchiveListing()
        patterns = (Path(part.strip().strip("/")) for part in search_paths.split(","))
        self._patterns = [path.parts for path in patterns if path.parts]
        self._paths: dict[str, str] = {}
        self._files: dict[str, RankedFile] = {}
        self._searched: set[tuple[str, ...]] = set()
        if any(
            "{" in part and part != _APPLICATION for pattern in self._patterns for part in pattern
        ):
            raise InvalidArgumentError(
                f"a search path may have only the placeholder {_APPLICATION}, as a whole folder"
                " name. Import the folder of each profile into a namespace of its own, and that of"
                " each label into a group",
                field="search-paths",
            )
        try:
            self._list(top)
        except OSError as error:
            raise InvalidArgumentError(f"{error.filename}: {error.strerror}") from error
        if unmatched := [pattern for pattern in self._patterns if pattern not in self._searched]:
            raise InvalidArgumentError(
                f"no folder matches the search path {'/'.join(unmatched[0])}", field="search-paths"
            )
        if (top / ".git").exists():
            self.listing.remarks.append(TransferNote(".git", "branches"))

    def _list(self, folder: Path) -> None:
        parts = folder.relative_to(self._top).parts
        matching = [
            pattern
            for pattern in self._patterns
            if len(pattern) == len(parts) and _leads_to(parts, pattern)
        ]
        self._searched.update(matching)
        for path in sorted(folder.iterdir()):
            name = path.relative_to(self._top).as_posix()
            if note := noise_in(name):
                self.listing.leave_out(*note)
            elif path.is_symlink():
                self.listing.leave_out(name, "link")
            elif path.is_dir() and any(
                _leads_to((*parts, path.name), pattern) for pattern in self._patterns
            ):
                self._list(path)
            elif path.is_dir() or (parts and not matching):
                self.listing.leave_out(name, "not_searched")
            elif not (path.is_file() and path.name.endswith(EXTENSIONS)):
                self.listing.leave_out(name, "not_properties")
            elif parts and all(_APPLICATION in pattern for pattern in matching):
                self._add_own(name, parts[matching[0].index(_APPLICATION)], path.name)
            else:
                self._add(name, path.name)

    def _add_own(self, path: str, application: str, name: str) -> None:
        """Add a file of a folder that only one application searches."""
        if shared := _SHARED.match(name):
            name = application + name[shared.end() :]
            self.listing.remarks.append(TransferNote(f"{path} -> {name}", "renamed"))
        if name.startswith((f"{application}.", f"{application}-")):
            self._add(path, name)
        else:
            self.listing.leave_out(path, "other_application")

    def _add(self, path: str, name: str) -> None:
        if (other := self._paths.setdefault(name, path)) != path:
            raise InvalidArgumentError(
                f"{other} and {path} would both become the item {name}: merge them into one file",
                field="FILE",
            )
        self.listing.items.append(Packed(path, "", name, type_of(name)))

    def unpack(self, item: Packed, *, secret: bool = False) -> Unpacked | None:
        """Read an item, or note it as left out and return None. Errors name the file."""
        del secret
        with naming(item.path):
            try:
                with (self._top / item.path).open("rb") as file:
                    # UTF-16 with CRLF needs up to four bytes for one of ours.
                    raw = file.read(4 * limits.CONFIG_CONTENT_BYTES_MAX + 1)
            except OSError as error:
                raise InvalidArgumentError(error.strerror or "it cannot be read") from error
            if len(raw) > 4 * limits.CONFIG_CONTENT_BYTES_MAX:
                check_size(raw)
            text, form = read_saved(raw, self._encoding)
            check_size(content := text.encode())
            if is_blank(content):
                self.listing.leave_out(item.path, "empty")
                return None
            documents = _documents(item.name, content)
            self._files[item.name] = self._ranked(item.path, documents)
            notes = dict.fromkeys(_remarks(item, raw, content, documents))
            remarks = self.listing.remarks
            remarks += [note for note in notes if note not in remarks]
        return Unpacked("", item.name, item.type, None, None, content, form)

    def differences(self, stored: Iterable[str]) -> list[TransferNote]:
        """Name the keys whose winner changes, and the stored items without a file.

        Call this after all items have been unpacked.
        """
        served = (path for path in stored if path.endswith(EXTENSIONS) and "/" not in path)
        return [
            *(TransferNote(winner, "winner") for winner in changed_winners(self._files)),
            *(TransferNote(path, "file_gone") for path in served if path not in self._files),
        ]

    def _ranked(self, path: str, documents: list[SpringDocument]) -> RankedFile:
        folder, name = Path(path).parent.parts, Path(path).name
        numbers = (
            number
            for number, pattern in enumerate(self._patterns, 1)
            if len(pattern) == len(folder) and _leads_to(folder, pattern)
        )
        return RankedFile(
            path, (min(numbers, default=0), folder, not _SHARED.match(name)), documents
        )


def _leads_to(parts: tuple[str, ...], pattern: tuple[str, ...]) -> bool:
    """Whether a folder matches a search path, or its beginning."""
    globs = (segment.replace(_APPLICATION, "*") for segment in pattern)
    return len(parts) <= len(pattern) and all(map(fnmatchcase, parts, globs, strict=False))


def _documents(name: str, content: bytes) -> list[SpringDocument]:
    try:
        return spring_documents(name, content)
    except InvalidArgumentError as error:
        if is_syntax_error(error):
            # The import's own check reports it, and knows whether the text may be shown.
            return []
        raise


def _remarks(
    item: Packed, raw: bytes, content: bytes, documents: list[SpringDocument]
) -> Iterator[TransferNote]:
    """Name the parts of a file that the protocol does not treat as Config Server does."""
    if item.type == "properties" and raw.decode("latin-1").split() != content.decode().split():
        yield TransferNote(item.path, "not_latin")
    for document in documents:
        for key, value in document.properties.items():
            if str(value).startswith("{cipher}"):
                yield TransferNote(f"{item.path}: {key}", "cipher_value")
        if document.imports:
            yield TransferNote(item.path, "config_import")
        if document.included and (document.condition or item.name.startswith("application-")):
            yield TransferNote(item.path, "profile_include")
        if "spring.config.activate.oncloudplatform" in document.settings:
            yield TransferNote(item.path, "cloud_platform")
