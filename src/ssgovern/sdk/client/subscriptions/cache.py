"""Caches the last good lists on disk, for a client that starts while no node is reachable.

There is one file per service (written to a temporary name, fsynced, renamed) and one marker file
per prefix that was once cached completely.

Invariants: a damaged file is ignored and never raises to the caller; every cached list came from a
node; each service is written at most once per `WRITE_INTERVAL_S`. Several clients may share a
directory: one writes, the others only read, and one of those takes over when the writer ends.

Topics that must be used together, such as the instances and the rules of a service, are called
companions. Their files are replaced in one atomic batch, so a crash leaves them at one revision.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass
from typing import Any

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import ORIGIN, Instance, LogPosition, Pattern, ServiceKey
from ssgovern.model.topics import home_of, is_service
from ssgovern.runtime import Disk, Runtime
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument, write_document
from ssgovern.sdk.client.subscriptions.view import TopicView, view_of
from ssgovern.wire.codec import (
    decode,
    encode,
    key_from_wire,
    key_to_wire,
)
from ssgovern.wire.pb import native_pb2, raw_pb2

_logger = logging.getLogger("ssgovern.client")

WRITE_INTERVAL_S = 1.0
_TAKE_OVER_INTERVAL_S = 2.0

_MAGIC = b"SSGLIST1"
_HEADER = struct.Struct("!8sIq16s")
"""A cache file's header: magic, CRC-32 of the rest of the file, write time and cluster id.

An encoded `Snapshot` message follows the header.
"""
_CRC_END = 12
_SUFFIX = ".list"
_WHOLE = ".whole"
_ENCODE_SLICE = 256
"""Instances to encode before yielding to the event loop."""
_ASIDE = ".aside"
_STAGED = ".staged"
_COMMIT = "batch.commit"
"""A marker file. If it exists, the staged files are complete and must replace the old files."""


@dataclass(frozen=True, slots=True)
class CachedList:
    """A cached list, with its cluster, position and write time."""

    key: ServiceKey
    cluster_id: bytes
    position: LogPosition
    documents: tuple[Instance | ReceivedDocument, ...]
    written_at_ms: int


class Cache:
    """The disk cache of instance lists, which is one directory.

    One task must run the `run` method, which does the writing. The methods that read lists or
    schedule writes are synchronous.
    """

    def __init__(self, disk: Disk, runtime: Runtime, *, read_only: bool = False) -> None:
        self._disk = disk
        self._read_only = read_only
        """Whether this client may only read, because another one holds the directory's write lock.
        """
        self._runtime = runtime
        self._sizes: dict[str, int] = {}
        self._bytes = 0
        self._dirty: dict[ServiceKey, tuple[TopicView[Any], bytes] | None] = {}
        """Views to write, each with its cluster id. None means that the file is to be deleted."""
        self._holds: Counter[ServiceKey] = Counter()
        """For each service, the number of `hold` calls that have not been released yet."""
        self._is_batch_open = False
        self._whole: dict[str, bool] = {}
        """Maps the file name of each completeness marker to whether that file has been written.

        A marker records that all topics with a given prefix are cached.
        """
        self._of_services: dict[str, None] = {}
        """The markers in `_whole` that are for prefixes of services, rather than of other topics.
        """
        self._unmarked: set[str] = set()
        """The markers that are not to be written."""
        self._lacks_any = False
        """Whether a list was skipped because the cache is full."""
        self._wakeup = asyncio.Event()
        self._stopping = asyncio.Event()
        self._failing = False

    def __repr__(self) -> str:
        return f"<Cache services={len(self._sizes)} dirty={len(self._dirty)}>"

    # --- reading ---------------------------------------------------------------------------

    def load(self, key: ServiceKey) -> CachedList | None:
        """Return the cached list of a service, or None."""
        name = _name_of(key)
        if name not in self._sizes and not self._read_only:
            return None
        kept = self._read(name)
        return kept if kept is not None and kept.key == key else None

    def load_matching(self, pattern: Pattern) -> Iterator[CachedList]:
        """Yield the cached lists of all services that match a pattern."""
        names = self._disk.names() if self._read_only else sorted(self._sizes)
        for name in names:
            kept = self._read(name) if name.endswith(_SUFFIX) else None
            if kept is not None and pattern.matches(kept.key):
                yield kept

    def has_all(self, pattern: Pattern) -> bool:
        """Return whether a pattern's services were cached completely."""
        name = _name_of_pattern(pattern)
        return name in self._disk.names() if self._read_only else self._whole.get(name, False)

    def _read(self, name: str) -> CachedList | None:
        try:
            return parse_list(self._disk.read(name))
        except FileNotFoundError:
            # The file was never written, or was removed a moment ago.
            return None
        except (OSError, ValueError, SsGovernError) as error:
            _logger.warning("cached list %s is ignored: %s", name, error)
            return None

    # --- writing ---------------------------------------------------------------------------

    def mark(self, view: TopicView[Any], cluster_id: bytes) -> None:
        """Schedule a view's list to be written."""
        self._note(view.key, (view, cluster_id))

    def hold(self, service: ServiceKey) -> None:
        """Stop writing a service's list and its companions to disk until `release` is called."""
        self._holds[service] += 1

    def release(self, service: ServiceKey, *, agrees: bool) -> None:
        """End a hold.

        `agrees` says whether the list and its companions are now consistent with each other. If
        they are not, their pending writes are discarded.
        """
        if not agrees:
            for key in [key for key in self._dirty if self._is_held(key, {service})]:
                del self._dirty[key]
        self._holds[service] -= 1
        if not self._holds[service]:
            del self._holds[service]
        if self._dirty:
            self._wakeup.set()

    def _is_held(self, key: ServiceKey, services: Container[ServiceKey]) -> bool:
        listed = self._dirty[key]
        return listed is not None and (
            key in services or (listed[0].companions is not None and home_of(*key) in services)
        )

    def forget(self, key: ServiceKey) -> None:
        """Schedule a service's cached list to be deleted."""
        self._note(key, None)

    def _note(self, key: ServiceKey, listed: tuple[TopicView[Any], bytes] | None) -> None:
        if self._read_only and listed is None:
            self._dirty.pop(key, None)
        else:
            self._dirty[key] = listed
            self._wakeup.set()

    def mark_all(self, pattern: Pattern) -> None:
        """Schedule writing the marker that says that all of a pattern's lists are cached.

        The marker is written after the lists that are still pending.
        """
        name = _name_of_pattern(pattern)
        if name in self._unmarked:
            return
        if not self._whole.setdefault(name, False):
            if is_service(pattern.group):
                self._of_services[name] = None
            self._wakeup.set()

    def skip_marker(self, pattern: Pattern, *, is_skipped: bool) -> None:
        """Set whether `mark_all` ignores a pattern, which then leaves no file if it is empty."""
        (self._unmarked.add if is_skipped else self._unmarked.discard)(_name_of_pattern(pattern))

    async def open(self) -> None:
        """Index the existing files, and delete temporary files left by an earlier run."""
        if not self._read_only:
            await self._index()

    async def _index(self) -> None:
        await self._finish_batch()
        for name in self._disk.names():
            if name.endswith(_ASIDE):
                await self._disk.remove(name)
            elif name.endswith(_SUFFIX):
                self._sizes[name] = self._disk.size(name)
            elif name.endswith(_WHOLE):
                self._whole[name] = True
        self._bytes = sum(self._sizes.values())

    async def run(self, open_disk: Callable[[], Disk]) -> None:
        """Flush pending changes until `stop`; then flush once more and close.

        Do not cancel this coroutine. That could leave a half-written temporary file, to which the
        next write would append. A reader first waits until `open_disk` gets the write lock.
        """
        if self._read_only and not await self._take_over(open_disk):
            await self._disk.close()
            return
        while not self._stopping.is_set():
            await self._wakeup.wait()
            self._wakeup.clear()
            await self._flush()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WRITE_INTERVAL_S):
                    await self._stopping.wait()
        await self._flush()
        await self._disk.close()

    async def _take_over(self, open_disk: Callable[[], Disk]) -> bool:
        """Become the writer once the present one has ended. Return False if stopped before."""
        while not self._stopping.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_TAKE_OVER_INTERVAL_S):
                    await self._stopping.wait()
                    break
            try:
                reader, self._disk = self._disk, open_disk()
                await reader.close()
                await self._index()
            except BlockingIOError:
                continue
            except OSError as error:
                self._warn_once("lists cannot be kept on disk: %s", error)
            else:
                self._read_only = False
                return True
        return False

    def stop(self) -> None:
        """Make `run` flush once more and return."""
        self._stopping.set()
        self._wakeup.set()

    async def _flush(self) -> None:
        whole = [name for name, is_noted in self._whole.items() if not is_noted]
        # Work on a copy of the keys, so that a steady stream of changes cannot prolong the flush.
        keys = list(self._dirty)
        try:
            await self._flush_singly(keys)
            # A marker says that all topics with a prefix are cached. Write the markers for rules
            # and other non-service topics before the batch, because a cached instance list is
            # usable only if the marker for its rules exists.
            await self._flush_markers([key for key in whole if key not in self._of_services])
            await self._flush_batch()
            await self._flush_markers([key for key in whole if key in self._of_services])
        except OSError as error:
            # Not fatal: the lists in memory are authoritative. Schedule a retry, because the next
            # change, which would also trigger a flush, may be far off.
            self._wakeup.set()
            self._warn_once("lists cannot be kept on disk: %s", error)

    async def _flush_singly(self, keys: list[ServiceKey]) -> None:
        written = False
        for key in keys:
            if key not in self._dirty or (key in self._holds and self._dirty[key] is not None):
                continue
            listed = self._dirty[key]
            if listed is not None and listed[0].companions is not None:
                continue
            del self._dirty[key]
            try:
                if listed is None:
                    await self._remove(_name_of(key))
                elif (size := await self._write(self._copy_of(*listed), _ASIDE)) is not None:
                    await self._replace(_name_of(key), _ASIDE, size)
                    written = True
            except OSError:
                # Put the service at the back of the queue, unless a newer change is already queued.
                self._dirty.setdefault(key, listed)
                raise
        if written:
            await self._sync_directory()

    async def _flush_batch(self) -> None:
        """Atomically replace the files of all changed topics that have companions."""
        if self._is_batch_open:
            await self._finish_batch()
        batch = {
            key: listed
            for key, listed in self._dirty.items()
            if listed and listed[0].companions is not None and not self._is_held(key, self._holds)
        }
        if not batch:
            return
        # Write rules before instances. Another client may read the directory meanwhile, and must
        # not find new instances with old rules.
        copies = [self._copy_of(*batch[key]) for key in sorted(batch, key=_is_list)]
        for key in batch:
            del self._dirty[key]
        self._is_batch_open = True
        try:
            sizes: dict[str, int] = {}
            for copy in copies:
                if (size := await self._write(copy, _STAGED, sum(sizes.values()))) is not None:
                    sizes[_name_of(copy.key)] = size
            if len(sizes) > 1:
                await self._disk.sync_directory()
                await self._disk.append(_COMMIT, [b"\n"], sync=True)
                await self._disk.sync_directory()
            for name, size in sizes.items():
                await self._replace(name, _STAGED, size)
            await self._sync_directory()
            if len(sizes) > 1:
                await self._end_commit()
            self._is_batch_open = False
        except OSError:
            self._dirty = batch | self._dirty
            raise

    async def _finish_batch(self) -> None:
        """Complete a batch that was committed, or remove the files of one that was not."""
        names = self._disk.names()
        staged = [name for name in names if name.endswith(_STAGED)]
        for name in staged:
            if _COMMIT in names:
                await self._replace(name.removesuffix(_STAGED), _STAGED, self._disk.size(name))
            else:
                await self._disk.remove(name)
        if staged:
            await self._disk.sync_directory()
        if _COMMIT in names:
            await self._end_commit()
        self._is_batch_open = False

    async def _end_commit(self) -> None:
        await self._disk.remove(_COMMIT)
        await self._disk.sync_directory()

    async def _flush_markers(self, names: list[str]) -> None:
        if names and not self._lacks_any:
            for name in names:
                await self._disk.append(name, [b"\n"], sync=True)
                self._whole[name] = True
            await self._disk.sync_directory()

    async def _sync_directory(self) -> None:
        await self._disk.sync_directory()
        self._failing = False

    def _copy_of(self, view: TopicView[Any], cluster_id: bytes) -> CachedList:
        now_ms = self._runtime.wall_ms()
        # No node would remove the kept instances from a list that resumes at its position.
        position = ORIGIN if view.keeps_old else view.position
        return CachedList(view.key, cluster_id, position, view.documents, now_ms)

    def _warn_once(self, message: str, *args: object) -> None:
        if not self._failing:
            _logger.warning(message, *args)
        self._failing = True

    async def _remove(self, name: str) -> None:
        if name in self._sizes:
            self._bytes -= self._sizes.pop(name)
            await self._disk.remove(name)

    async def _write(self, kept: CachedList, suffix: str, staged_bytes: int = 0) -> int | None:
        """Write a list to a temporary file. Return its size, or None if the cache is full."""
        name = _name_of(kept.key)
        body = []
        for part in _encoded_parts(kept):
            body.append(part)
            # Yield, so that a large list does not stall the caller's event loop.
            await asyncio.sleep(0)
        content = _with_header(kept, b"".join(body))
        size_before = self._sizes.get(name, 0)
        if self._bytes + staged_bytes - size_before + len(content) > limits.CLIENT_CACHE_BYTES_MAX:
            self._warn_once(
                "lists on disk reached %d bytes: %s is not kept",
                limits.CLIENT_CACHE_BYTES_MAX,
                kept.key,
            )
            self._lacks_any = True
            return None
        aside = name + suffix
        try:
            await self._disk.append(aside, [content], sync=True)
        except OSError:
            # If the temporary file cannot be removed, the next write appends to it. Readers then
            # ignore the resulting file, because its checksum is wrong.
            with contextlib.suppress(OSError):
                await self._disk.remove(aside)
            raise
        return len(content)

    async def _replace(self, name: str, suffix: str, size: int) -> None:
        try:
            await self._disk.rename(name + suffix, name)
        except OSError:
            if suffix == _ASIDE:
                with contextlib.suppress(OSError):
                    await self._disk.remove(name + suffix)
            raise
        self._bytes += size - self._sizes.get(name, 0)
        self._sizes[name] = size


def _is_list(key: ServiceKey) -> bool:
    return is_service(key.group)


def encode_list(kept: CachedList) -> bytes:
    """Encode a list as the content of a cache file."""
    return _with_header(kept, b"".join(_encoded_parts(kept)))


def _encoded_parts(kept: CachedList) -> Iterator[bytes]:
    """Encode a list as several `Snapshot` messages, which protobuf decodes as one when joined."""
    yield encode(
        native_pb2.Snapshot(
            service=key_to_wire(kept.key),
            epoch=kept.position.epoch,
            revision=kept.position.revision,
        )
    )
    for start in range(0, len(kept.documents), _ENCODE_SLICE):
        some = kept.documents[start : start + _ENCODE_SLICE]
        yield encode(raw_pb2.RawSnapshot(instances=map(write_document, some)))


def _with_header(kept: CachedList, body: bytes) -> bytes:
    header = _HEADER.pack(_MAGIC, 0, kept.written_at_ms, kept.cluster_id)
    crc = zlib.crc32(body, zlib.crc32(header[_CRC_END:]))
    return _HEADER.pack(_MAGIC, crc, kept.written_at_ms, kept.cluster_id) + body


def parse_list(content: bytes) -> CachedList:
    """Parse a cache file. Raises ValueError or InvalidArgumentError."""
    if len(content) < _HEADER.size:
        raise ValueError(f"file too short: {len(content)} bytes")
    magic, crc, written_at_ms, cluster_id = _HEADER.unpack_from(content)
    if magic != _MAGIC:
        raise ValueError("wrong magic number")
    if zlib.crc32(memoryview(content)[_CRC_END:]) != crc:
        raise ValueError("its checksum is wrong")
    snapshot = decode(raw_pb2.RawSnapshot, content[_HEADER.size :])
    key = key_from_wire(snapshot.service)
    return CachedList(
        key,
        cluster_id,
        LogPosition(snapshot.epoch, snapshot.revision),
        tuple(view_of(key).read(snapshot.instances, 0)),
        written_at_ms,
    )


def _name_of(key: ServiceKey) -> str:
    """Return the name of a service's cache file.

    The key is hashed because it may not be a valid file name. The file itself contains the key.
    """
    return _hash_of(*key) + _SUFFIX


def _name_of_pattern(pattern: Pattern) -> str:
    return _hash_of(pattern.namespace, pattern.group, pattern.prefix) + _WHOLE


def _hash_of(*names: str) -> str:
    return hashlib.sha256("\0".join(names).encode()).hexdigest()[:40]
