"""A client's view of one topic, such as a service: its last good list and its log position.

The view is pure: it applies pushes, and returns the changes that the caller sees.

Invariants: only a node's message changes the list, so an outage never empties it. The position
never decreases unless the client switches clusters. A delta is applied only if it continues from
the current position. If a newer delta does not, a change is missing (a gap), and the view needs a
snapshot.

Several nodes, some lagging, may push the same service. All these nodes have copies of one log, so
their positions can be compared as (epoch, revision). A newer epoch wins even with a lower revision,
because the old epoch's later entries were truncated. A snapshot, delta or `Current` older than the
view changes nothing and does not make the feed current (`Feed.behind`).

After its first message, each node sends deltas without gaps. So a node's deltas can be applied once
the view has reached the position of that first message. It does not matter which node brought the
view to that position.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from ssgovern.model import ORIGIN, Instance, LogPosition, ServiceKey
from ssgovern.model.restores import KeptInstances, is_unclaimed
from ssgovern.model.topics import UNVERSIONED, Usage, is_service
from ssgovern.sdk.client.subscriptions.documents import (
    ReceivedDocument,
    read_documents,
    read_instances,
)
from ssgovern.sdk.client.values import Change, TopicDocument


class Gap(Enum):
    """Signals that a push cannot be applied because an earlier change is missing."""

    GAP = "gap"


GAP = Gap.GAP


class CompanionRevisions(NamedTuple):
    """The revisions of other topics that a list depends on; see `Companions` in native.proto."""

    revision: int
    """The revision of the list."""
    needed: Mapping[str, int]
    """The lowest revision that the client needs of each companion topic, by the topic's name."""


class TopicView[D: TopicDocument = Instance](ABC):
    """The list of one topic's documents. `loaded` is False until the first list arrives."""

    __slots__ = (
        "_by_id",
        "_gap",
        "_ordered",
        "companions",
        "keeps_old",
        "key",
        "loaded",
        "position",
        "users",
    )

    def __init__(self, key: ServiceKey) -> None:
        self.key = key
        self.position = ORIGIN
        """The list's position in its shard's log, or ORIGIN if it is not known which log that is.
        """
        self.loaded = False
        self.keeps_old = False
        """Whether the list also has documents from before a restore, until `drop_old`."""
        self.users: tuple[Callable[[str], Usage | None], ...] = ()
        """One callback for each reader that can reject a version of the topic.

        Given the topic's name, the callback returns the version that its reader uses. See `usage`.
        """
        self.companions: CompanionRevisions | None = None
        self._by_id: dict[str, D] = {}
        self._ordered: tuple[D, ...] | None = ()
        self._gap = False

    def __repr__(self) -> str:
        return (
            f"<{type(self).__name__} {self.key} position={self.position!r} "
            f"documents={len(self._by_id)}{' gap' if self._gap else ''}>"
        )

    @property
    def documents(self) -> tuple[D, ...]:
        """The list, in the order of ids. The same object until it changes."""
        if self._ordered is None:
            # Keep the dict sorted as well. It is then nearly sorted after the next change, which
            # makes the next sort fast.
            by_id = self._by_id
            self._by_id = {document_id: by_id[document_id] for document_id in sorted(by_id)}
            self._ordered = tuple(self._by_id.values())
        return self._ordered

    @property
    def is_empty(self) -> bool:
        """Whether there is no document in the list."""
        return not self._by_id

    @property
    def known(self) -> LogPosition:
        """The position to resume from; ORIGIN if a snapshot is needed."""
        return ORIGIN if self._gap else self.position

    @property
    def has_gap(self) -> bool:
        """Whether the list is behind and waits for a snapshot."""
        return self._gap

    def usage(self) -> Usage | None:
        """Return the version that the readers use, for reporting to the node.

        If any reader has rejected the latest version, that rejection is reported. The result is
        None while some reader has neither accepted nor rejected it.
        """
        worst = UNVERSIONED
        for user in self.users:
            usage = user(self.key.service)
            if usage is None:
                return None
            if not worst.rejection and (usage.rejection or not worst.warning):
                worst = usage
        return worst

    # --- pushes ----------------------------------------------------------------------------

    @abstractmethod
    def read(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[D]:
        """Decode the documents in a push.

        `service_revision` is the revision of the topic's last change.
        """

    def on_companions(self, position: LogPosition, changed_at: Iterable[tuple[str, int]]) -> None:
        """Record which revisions of its companion topics, such as rules, the list depends on.

        The revisions came with the push at `position`. They are ignored if that push was not
        applied.
        """
        if position == self.position:
            # A companion may have changed after the list's revision. The list does not depend on
            # such a change, so limit each companion's revision to the list's revision.
            needed = {name: min(revision, position.revision) for name, revision in changed_at}
            self.companions = CompanionRevisions(position.revision, needed)

    def on_snapshot(self, position: LogPosition, documents: Iterable[D]) -> Change[D] | None:
        """Replace the list and return the difference. An older snapshot is ignored."""
        if self.loaded and position < self.position:
            # The snapshot is older than our list because the node lags, so keep our list. Also stop
            # waiting for a snapshot: if a change is still missing, a later delta will reveal the
            # gap again.
            self._gap = False
            return None
        self._gap = False
        return self._replace(position, documents)

    def _replace(self, position: LogPosition, documents: Iterable[D]) -> Change[D] | None:
        fresh = {document.id: document for document in documents}
        old = self._by_id
        added = [new for new in fresh.values() if new.id not in old]
        changed = [new for new in fresh.values() if new.id in old and old[new.id] != new]
        removed = [gone for gone in old.values() if gone.id not in fresh]
        self._by_id = fresh
        return self._moved(position, added, changed, removed)

    def on_delta(
        self,
        since: int,
        position: LogPosition,
        upserted: Iterable[D],
        removed_ids: Iterable[str],
    ) -> Change[D] | Gap | None:
        """Apply a delta; return the difference, or GAP if an earlier change is missing."""
        if self._gap or (self.loaded and self.position != ORIGIN and not position > self.position):
            # Ignore the delta. Either it has been applied already, or we are waiting for a snapshot
            # that will include it.
            return None
        if since > self.position.revision or position.revision <= self.position.revision:
            self._gap = True
            return GAP
        if self.loaded and self.position == ORIGIN:
            # Our list came from a different log, so it has no position in this one. The delta
            # cannot be applied to it.
            self._gap = True
            return GAP

        by_id = self._by_id
        fresh = {document.id: document for document in upserted}
        added, changed = [], []
        for name, new in fresh.items():
            old = by_id.get(name)
            if old is None:
                added.append(new)
            elif old != new:
                changed.append(new)
        removed = [by_id.pop(gone) for gone in removed_ids if gone in by_id and gone not in fresh]
        by_id.update(fresh)
        return self._moved(position, added, changed, removed)

    def on_current(self, position: LogPosition) -> Gap | None:
        """Note that the list is still the same at `position`."""
        if not self.loaded or self.known == ORIGIN:
            # The node reports that the list is unchanged. But we have no list, or do not know its
            # position, so the report cannot confirm anything.
            self._gap = True
            return GAP
        if position > self.position and position.revision < self.position.revision:
            # The position has a newer epoch but a lower revision than ours. So our list includes
            # entries that we received from another node and that have since been truncated.
            self._gap = True
            return GAP
        self.position = max(self.position, position)
        return None

    # --- local changes ---------------------------------------------------------------------

    def restore(self, position: LogPosition, documents: Iterable[D]) -> None:
        """Start from a list that was kept on disk."""
        assert not self.loaded, f"{self!r}: a cached list must not replace a received one"
        self._by_id = {document.id: document for document in documents}
        self._ordered = None
        self.position = position
        self.loaded = True

    def complete(self, received: D, whole: D) -> bool:
        """Replace a partial document with the complete one, without notifying readers.

        Return False and change nothing if the partial document has been superseded meanwhile.
        """
        if self._by_id.get(received.id) != received:
            return False
        self._by_id[received.id] = whole
        self._ordered = None
        return True

    def forget_position(self) -> None:
        """Keep the list but discard its position, which belongs to another log."""
        self.position = ORIGIN
        self.companions = None
        self._gap = False

    def drop_old(self) -> Change[D] | None:
        """Remove the documents from before a restore, and return the difference."""
        return None

    def _moved(
        self,
        position: LogPosition,
        added: list[D],
        changed: list[D],
        removed: list[D],
    ) -> Change[D] | None:
        self.position = position
        self.loaded = True
        if not (added or changed or removed):
            return None
        self._ordered = None
        return Change(self.key, _by_id(added), _by_id(changed), _by_id(removed), position.revision)


class ServiceView(TopicView[Instance]):
    """The instances of a service.

    After a change of cluster, it keeps the old instances whose owners may still register there.
    """

    __slots__ = ("_kept", "_listed", "_was_received")

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self._kept: KeptInstances | None = None
        self._listed: dict[str, Instance] = {}
        """The cluster's own list, while instances are kept."""
        self._was_received = False
        """Whether a node has sent or confirmed the list. One from the disk may be days old."""

    def read(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[Instance]:
        """Decode the instances in a push."""
        return read_instances(encoded)

    def on_snapshot(
        self, position: LogPosition, documents: Iterable[Instance]
    ) -> Change[Instance] | None:
        """Replace the list, apart from kept instances, and return the difference."""
        if self.loaded and self.position == ORIGIN:
            documents = list(documents)
            if self._was_received or any(map(is_unclaimed, documents)):
                self._kept = KeptInstances(self._by_id.values())
        self._was_received = True
        if self._kept is None or position < self.position:
            return super().on_snapshot(position, documents)
        self._listed, self._gap = {instance.id: instance for instance in documents}, False
        return self._merge(position)

    def on_delta(
        self,
        since: int,
        position: LogPosition,
        upserted: Iterable[Instance],
        removed_ids: Iterable[str],
    ) -> Change[Instance] | Gap | None:
        """Apply a delta; return the difference, or GAP if an earlier change is missing."""
        self._was_received = True
        if self._kept is None:
            return super().on_delta(since, position, upserted, removed_ids)
        shown, self._by_id = self._by_id, self._listed
        outcome = super().on_delta(since, position, upserted, removed_ids)
        self._by_id = shown
        return self._merge(position) if isinstance(outcome, Change) else outcome

    def on_current(self, position: LogPosition) -> Gap | None:
        """Note that the list is still the same at `position`."""
        self._was_received = True
        return super().on_current(position)

    def drop_old(self) -> Change[Instance] | None:
        """Remove the kept instances, and return the difference."""
        if self._kept is None:
            return None
        self._kept = KeptInstances(())
        return self._merge(self.position)

    def _merge(self, position: LogPosition) -> Change[Instance] | None:
        assert self._kept is not None, "callers check that instances are kept"
        change = self._replace(position, self._kept.merge(self._listed.values()))
        self.keeps_old = bool(self._kept)
        if not self.keeps_old:
            self._kept, self._listed = None, {}
        return change


class DocumentView(TopicView[ReceivedDocument]):
    """The documents of a topic, which stay encoded."""

    __slots__ = ()

    def read(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[ReceivedDocument]:
        """Pair each document in a push with its id."""
        return read_documents(encoded)


def view_of(key: ServiceKey) -> ServiceView | DocumentView:
    """Return an empty view of the kind that an SDK keeps of a topic."""
    return ServiceView(key) if is_service(key.group) else DocumentView(key)


class PositionView(DocumentView):
    """A view that tracks only the position, not the documents. Its changes are always empty."""

    __slots__ = ("_is_empty",)

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self._is_empty = True

    @property
    def is_empty(self) -> bool:
        """Whether there is no document in the list."""
        return self._is_empty

    def on_snapshot(
        self, position: LogPosition, documents: Iterable[ReceivedDocument]
    ) -> Change[ReceivedDocument] | None:
        """Record the snapshot's position and whether it is empty, but not its documents."""
        change = super().on_snapshot(position, ())
        if change is not None:
            self._is_empty = next(iter(documents), None) is None
        return change

    def on_delta(
        self,
        since: int,
        position: LogPosition,
        upserted: Iterable[ReceivedDocument],
        removed_ids: Iterable[str],
    ) -> Change[ReceivedDocument] | Gap | None:
        """Advance the position, and mark the list as not empty.

        A delta never empties a list, because nodes send an empty list as a snapshot.
        """
        outcome = super().on_delta(since, position, (), ())
        if isinstance(outcome, Change):
            self._is_empty = False
        return outcome

    def _moved(
        self,
        position: LogPosition,
        added: list[ReceivedDocument],
        changed: list[ReceivedDocument],
        removed: list[ReceivedDocument],
    ) -> Change[ReceivedDocument]:
        self.position = position
        self.loaded = True
        return Change(self.key, (), (), (), position.revision)


def _by_id[D: TopicDocument](documents: list[D]) -> tuple[D, ...]:
    return tuple(sorted(documents, key=_id_of) if len(documents) > 1 else documents)


def _id_of(document: TopicDocument) -> str:
    return document.id
