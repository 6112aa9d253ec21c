"""The rules for writing a key that can be locked. Pure.

Consul's keys and the elections share them. Only Consul uses flags, check-and-set and lock delays.

A key is a configuration item, and its lock is in that item's labels. Every decision is based on one
version of the item, and its result is written only if that version is still the newest.

Invariants: a key has at most one holder; a session keeps its lock until it releases the lock or
ends; the lock delay survives later writes and the deletion of the key.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.capabilities.election.labels import CREATE_INDEX, CREATED, FLAGS, LOCK_INDEX, SESSION
from ssgovern.text import parse_unsigned

_DELAY = "consul.lock-delay-ms"
_BEHAVIOR = "consul.behavior"
_DELAYED_UNTIL = "consul.delayed-until-ms"
_DELAYED_COMMENT = "; no lock until "
"""A deletion has no labels, so the lock delay is stored in its comment, after this text."""
RELEASE, DELETE = "release", "delete"


def index_of(revision: int) -> int:
    """Return the Consul index of a shard revision. Index 1 (revision 0) means "never changed"."""
    return revision + 1


class LockHolder(NamedTuple):
    """The session that holds a lock, with the settings that apply when that session ends."""

    id: str
    lock_delay_ms: int
    behavior: str
    is_barred: bool = False
    """Whether the session may keep this lock but not get it, because Consul may grant it too."""


class KeyState(NamedTuple):
    """The state of a key, as stored in one version of its configuration item.

    `KeyState()`, with all defaults, stands for a key that has never existed.
    """

    exists: bool = False
    revision: int = 0
    value: bytes = b""
    labels: Mapping[str, str] = {}
    comment: str = ""

    def number(self, label: str) -> int:
        """Return the number in a label; 0 if it is absent or invalid."""
        return parse_unsigned(self.labels.get(label, "")) or 0

    @property
    def modify_index(self) -> int:
        return index_of(self.revision)

    @property
    def create_index(self) -> int:
        return self.number(CREATE_INDEX) or self.modify_index

    @property
    def session(self) -> str:
        return self.labels.get(SESSION, "")

    @property
    def delayed_until_ms(self) -> int:
        """The wall time until which no session may acquire the key."""
        if self.exists:
            return self.number(_DELAYED_UNTIL)
        return parse_unsigned(self.comment.partition(_DELAYED_COMMENT)[2]) or 0


class KeyChange(NamedTuple):
    """The next version of a key. A value of None deletes it."""

    value: bytes | None
    labels: Mapping[str, str] = {}
    comment: str = ""


class KeyWrite(NamedTuple):
    """A client's PUT, or its DELETE if the value is None."""

    value: bytes | None
    flags: int = 0
    cas: int | None = None
    acquire: LockHolder | None = None
    release: str = ""


def decide_write(state: KeyState, write: KeyWrite, now_ms: int) -> KeyChange | bool:
    """Decide a write to a key, and return the new version to store.

    If nothing needs to be stored, return True or False instead, as the response for the client.
    """
    if write.value is None and not state.exists:
        return True
    if write.cas is not None and write.cas != (state.modify_index if state.exists else 0):
        return False
    delayed_until_ms = state.delayed_until_ms if state.delayed_until_ms > now_ms else 0
    if write.value is None:
        return _deletion("deleted by a Consul client", delayed_until_ms)
    labels = dict(state.labels)
    _set_number(labels, FLAGS, write.flags)
    _set_number(labels, _DELAYED_UNTIL, delayed_until_ms)
    comment = ""
    if (holder := write.acquire) is not None and state.session != holder.id:
        if state.session or delayed_until_ms or holder.is_barred:
            return False
        labels |= {SESSION: holder.id, _BEHAVIOR: holder.behavior}
        _set_number(labels, _DELAY, holder.lock_delay_ms)
        _set_number(labels, LOCK_INDEX, state.number(LOCK_INDEX) + 1)
        comment = f"acquired by session {holder.id}"
    if write.release:
        if state.session != write.release:
            return False
        _unlock(labels)
        comment = f"released by session {write.release}"
    if state.exists and (write.value, labels) == (state.value, dict(state.labels)):
        return True
    if state.exists:
        _set_number(labels, CREATE_INDEX, state.create_index)
    else:
        labels[CREATED] = "true"
    return KeyChange(write.value, labels, comment)


def decide_session_end(state: KeyState, now_ms: int) -> KeyChange:
    """Return the change that frees a locked key after the session that held it has ended."""
    delay_ms = state.number(_DELAY)
    until_ms = now_ms + delay_ms if delay_ms else 0
    comment = "the session that held it has ended"
    if state.labels.get(_BEHAVIOR) == DELETE:
        return _deletion(comment, until_ms)
    labels = dict(state.labels)
    _unlock(labels)
    _set_number(labels, _DELAYED_UNTIL, until_ms)
    _set_number(labels, CREATE_INDEX, state.create_index)
    return KeyChange(state.value, labels, comment)


def _deletion(comment: str, delayed_until_ms: int) -> KeyChange:
    delay = f"{_DELAYED_COMMENT}{delayed_until_ms}" if delayed_until_ms else ""
    return KeyChange(None, comment=comment + delay)


def _unlock(labels: dict[str, str]) -> None:
    for name in (SESSION, _DELAY, _BEHAVIOR):
        labels.pop(name, None)


def _set_number(labels: dict[str, str], name: str, number: int) -> None:
    if number:
        labels[name] = str(number)
    else:
        labels.pop(name, None)
