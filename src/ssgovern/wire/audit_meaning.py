"""Tells what an audit entry means to people, where its operation does not say it. Pure.

Programs select entries by `operation`, so a finer meaning is read from the entry's other fields.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.model.names import DEFAULT_GROUP, DEFAULT_NAMESPACE, SYSTEM_NAMESPACE
from ssgovern.model.namespaces import NAMESPACES_GROUP, PRODUCTION_PREFIX
from ssgovern.wire.pb import native_pb2

_MARK = f"{SYSTEM_NAMESPACE}/{DEFAULT_GROUP}/{PRODUCTION_PREFIX}"
_RECORD = f"{DEFAULT_NAMESPACE}/{NAMESPACES_GROUP}/"
NAMED = "namespace.name"
_OF_MARK = {"config.publish": "namespace.marked", "config.delete": "namespace.unmarked"}


class Meaning(NamedTuple):
    """An operation as `AREA.VERB`, and its subject. In the area `namespace`, that is an id."""

    operation: str
    subject: str

    @property
    def is_of_namespace(self) -> bool:
        """Whether a setting of the namespace `subject` has changed."""
        return self.operation.startswith("namespace.")

    @property
    def is_mark(self) -> bool:
        """Whether the entry's fields only tell how the mark for production is stored."""
        return self.operation in _OF_MARK.values()


def meaning_of(entry: native_pb2.AuditEntry) -> Meaning:
    """Return the finer meaning of a successful request, or else the operation as recorded."""
    operation, subject = entry.operation, entry.subject
    if entry.outcome != "ok":
        return Meaning(operation, subject)
    if operation in _OF_MARK and subject.startswith(_MARK):
        return Meaning(_OF_MARK[operation], subject.removeprefix(_MARK))
    if operation == "config.publish" and subject.startswith(_RECORD):
        return Meaning(NAMED, subject.removeprefix(_RECORD))
    for field in entry.changes:
        match operation, field.name:
            case "access.set_role", "approval":
                return Meaning("namespace.approval_on", field.after)
            case "access.remove_role", "approval":
                return Meaning("namespace.approval_off", field.before)
            case "config.refuse", "decision":
                return Meaning(f"config.{field.after}", subject)
            case _:
                continue
    return Meaning(operation, subject)
