"""What a list of instances means just after a restore from a backup. Pure.

A backup's instances may have been replaced long ago, and their successors are not in it. So a
restore marks each instance that had an owner as *unclaimed*: it is unhealthy, and belongs to a
lease that nobody can renew. Its owner claims it by registering again, or else it expires with that
lease. Until then, the list that a subscriber already has is better than the cluster's.

Invariant: an instance that an operator disables stays in traffic only at a subscriber that cannot
merge lists, and only while the cluster's list would leave that subscriber nothing to call.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ssgovern.model.instance import Instance, Status
from ssgovern.model.session import SessionId

RESTORE_LEASE = SessionId(b"restored backup.")
"""The owner of all unclaimed instances. No secret hashes to this id."""


def is_unclaimed(instance: Instance) -> bool:
    """Whether an instance comes from a backup, and its owner has not returned."""
    # Only a check can make any other instance unhealthy while it has a lease.
    return not instance.healthy and instance.lease_ms > 0 and not instance.checks


def awaits_owners(listed: Collection[Instance]) -> bool:
    """Whether to withhold a list from a subscriber that would replace its own list with it.

    An incomplete list is sent if an instance may have been taken out of traffic since the restore,
    unless the subscriber would then have no instance at all.
    """
    missing = [
        instance for instance in listed if is_unclaimed(instance) and not _is_withdrawn(instance)
    ]
    available = sum(instance.available for instance in listed)
    if len(missing) <= available:
        return False
    # A restore gives every unclaimed instance the revision that its service had in the backup.
    backup_revision = min(instance.revision for instance in missing)
    is_urgent = any(
        _is_withdrawn(instance) and instance.revision > backup_revision for instance in listed
    )
    return not (is_urgent and available)


def _is_withdrawn(instance: Instance) -> bool:
    return not instance.enabled or instance.status is Status.STOPPING


class KeptInstances:
    """The instances that a subscriber had before a restore, and that the cluster may yet learn of.

    The caller discards it after `limits.RESTORE_GRACE_MS`.
    """

    def __init__(self, before: Iterable[Instance]) -> None:
        self._kept = {instance.id: instance for instance in before if instance.available}
        self._available_before = len(self._kept)
        self._unclaimed: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self._kept)

    def merge(self, listed: Collection[Instance]) -> list[Instance]:
        """Return the cluster's newest list, with the kept instances that it still lacks."""
        unclaimed = {
            instance.id for instance in listed if is_unclaimed(instance) and instance.enabled
        }
        settled = ({instance.id for instance in listed} | self._unclaimed) - unclaimed
        self._unclaimed = unclaimed
        self._kept = {
            name: instance for name, instance in self._kept.items() if name not in settled
        }
        if sum(instance.available for instance in listed) >= self._available_before:
            # The service is as large as before, so the missing instances have been replaced.
            self._kept = {}
        return [
            *(instance for instance in listed if instance.id not in self._kept),
            *self._kept.values(),
        ]
