"""The coordinator side of a release's two-phase commit: the releases decided in one shard.

Pure. A release publishes versions of several items atomically, across shards. The decision is one
log entry, in the shard that the release's name hashes to. Each item is prepared before that entry
and settled (committed or rolled back) after it; see `participant`.

Invariants: a release name has at most one attempt, identified by the log position where the attempt
began. A new attempt replaces an undecided attempt, but a published attempt is kept forever. So if
the log has reached an attempt's position and the attempt is not stored here, a reader knows that it
is abandoned for good.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.errors import RevisionConflictError, SsGovernError
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class Attempt(NamedTuple):
    """One attempt to publish a release."""

    release: str
    began: LogPosition

    def __str__(self) -> str:
        return f"{self.release} ({self.began.epoch}/{self.began.revision})"


def attempt_from_wire(message: pb.ConfigAttempt) -> Attempt:
    """Convert a protobuf message to an `Attempt`."""
    return Attempt(message.release, LogPosition(message.epoch, message.revision))


def attempt_to_wire(attempt: Attempt) -> pb.ConfigAttempt:
    """Convert an `Attempt` to a protobuf message."""
    epoch, revision = attempt.began
    return pb.ConfigAttempt(release=attempt.release, epoch=epoch, revision=revision)


class ReleaseAttempt(NamedTuple):
    """An attempt and its result. `released` is None while it is undecided."""

    attempt: Attempt
    released: pb.ConfigReleased | None


class Releases:
    """All releases of one shard."""

    def __init__(self) -> None:
        self._by_name: dict[ServiceKey, ReleaseAttempt] = {}
        self.undecided: dict[ServiceKey, Attempt] = {}

    def __repr__(self) -> str:
        return f"<Releases {len(self._by_name)} undecided={len(self.undecided)}>"

    def get(self, key: ServiceKey) -> ReleaseAttempt | None:
        """Return a release that has begun or was published."""
        return self._by_name.get(key)

    def begin(self, at: LogPosition, entry: pb.ConfigBegun) -> SsGovernError | None:
        """Begin an attempt; return an error if a release of this name is already published."""
        key = key_from_wire(entry.release)
        before = self._by_name.get(key)
        if before is not None and before.released is not None:
            return RevisionConflictError(
                f"there is a release {key.service} already: choose another name"
            )
        attempt = self.undecided[key] = Attempt(key.service, at)
        self._by_name[key] = ReleaseAttempt(attempt, None)
        return None

    def decide(self, time_ms: int, entry: pb.ConfigReleaseDecided) -> SsGovernError | None:
        """Publish or abandon an attempt; return an error if the opposite was already decided."""
        key, attempt = key_from_wire(entry.release), attempt_from_wire(entry.attempt)
        existing = self._by_name.get(key)
        is_current = existing is not None and existing.attempt == attempt
        if not entry.members:
            if existing is not None and is_current:
                if existing.released is not None:
                    return RevisionConflictError(f"release {key.service} is published")
                del self._by_name[key], self.undecided[key]
            return None
        if existing is None:
            # The field makes the publisher begin again, if it has time left.
            return RevisionConflictError(
                f"release {key.service} was abandoned, because it took too long: publish it again",
                release=key.service,
            )
        if not is_current:
            return RevisionConflictError(
                f"release {key.service} was abandoned, because somebody else began one of this name"
            )
        if existing.released is None:
            del self.undecided[key]
            released = pb.ConfigReleased(
                members=entry.members,
                published_at_ms=time_ms,
                author=entry.author,
                comment=entry.comment,
            )
            self._by_name[key] = ReleaseAttempt(attempt, released)
        return None

    # --- snapshots -------------------------------------------------------------------------

    def freeze(self) -> tuple[tuple[ServiceKey, ReleaseAttempt], ...]:
        """Return a point-in-time view for a snapshot."""
        return tuple(self._by_name.items())

    def restore(self, saved: pb.SnapshotConfigRelease) -> None:
        """Restore a release from a snapshot."""
        key, attempt = key_from_wire(saved.key), attempt_from_wire(saved.attempt)
        released = saved.released if saved.HasField("released") else None
        self._by_name[key] = ReleaseAttempt(attempt, released)
        if released is None:
            self.undecided[key] = attempt

    def validate(self, now: int) -> None:
        """Assert every invariant."""
        for key, release in self._by_name.items():
            assert release.attempt.release == key.service, release
            assert release.attempt.began.revision <= now, release
            assert (release.released is None) == (key in self.undecided), release
        assert self.undecided.keys() <= self._by_name.keys(), self
