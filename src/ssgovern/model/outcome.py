"""The result of applying a log entry, returned to its proposer."""

from __future__ import annotations

from ssgovern.errors import SsGovernError
from ssgovern.model.session import SessionId


class Outcome:
    """The result of applying a log entry. If `error` is set, the entry changed nothing.

    `removed` is true if an instance was removed, and `owners` are the sessions that owned it.
    `before` and `encoded` are the encoded instance before and after the entry, or empty if absent.
    If the entry only repeated what was already stored, `instance_revision` is the revision of the
    last real change. If the entry changed the instance, `instance_revision` is 0.
    """

    __slots__ = ("before", "encoded", "error", "instance_revision", "owners", "removed")

    def __init__(
        self,
        *,
        error: SsGovernError | None = None,
        removed: bool = False,
        owners: tuple[SessionId, ...] = (),
        encoded: bytes = b"",
        before: bytes = b"",
        instance_revision: int = 0,
    ) -> None:
        self.error = error
        self.removed = removed
        self.owners = owners
        self.encoded = encoded
        self.before = before
        self.instance_revision = instance_revision


DONE = Outcome()
"""The outcome of an entry that has nothing to report."""
