"""The interface of the consensus log that stores cluster metadata.

The embedded Raft implements it. An external etcd could too, by storing each entry as a key and
comparing the last key on append. An implementation must order entries totally, acknowledge them
only once they are durable on a majority, and make each append conditional on the log's last entry,
so that a deposed controller cannot append.

The controller replays each decision before making the next. Committed entries are final, are
delivered in order to the callbacks that were passed to the log's constructor, and can be read
again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, slots=True)
class MetadataEntry:
    """A committed entry, or a snapshot that replaces all entries up to its index.

    An entry's body holds records that were decided together. Empty entries are internal to the log
    and ignored by the controller. A snapshot's body comes from `encode_snapshot`.
    """

    index: int
    body: bytes


class MetadataLog(Protocol):
    """The replicated log of metadata records."""

    async def append(self, body: bytes, *, after: int) -> int:
        """Commit an entry if no record follows index `after`; return the new entry's index.

        Internal entries after `after` are allowed. On return, the entry has been replayed locally.
        There is no timeout while this node is the controller. Raises:

        - FencedError: a record follows `after`, or this node is not the controller. Nothing was
          appended.
        - OverloadedError: nothing was appended; retry.
        - UnavailableError: leadership was lost and the outcome is *unknown*. Step down and keep
          replaying.
        """

    def read(self, after: int) -> Sequence[MetadataEntry] | None:
        """Return the locally replayed entries after an index.

        Returns None if they were compacted; use the replayed state instead.
        """
