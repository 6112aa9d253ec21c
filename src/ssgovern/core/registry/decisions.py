"""Operators' decisions: overrides of an instance's weight, metadata or `out_of_service` flag.

Pure. In this module, a document is an instance as its owner registered it. A decision is stored
under the instance id, so it outlives the owners. Subscribers get the document with the decision
applied. The owner's original values are kept in the document's `own` field, so that a decision can
be undone.

A *mark* is an override that was set through another registry's protocol. It acts like any other,
but ends as soon after its instance as it does in that registry.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.patch import UpdateLimits
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2


class OperatorDecision(NamedTuple):
    """Operator settings for one instance id. They apply whichever owner registers it."""

    out_of_service: bool = False
    weight: float | None = None
    metadata_set: tuple[tuple[str, str], ...] = ()
    metadata_removed: tuple[str, ...] = ()
    left_ms: int = 0
    """When the last owner left, or 0 if there still is an owner or the time was not recorded."""
    unmarked: OperatorDecision | None = None
    """If the fields above include marks, the decision that remains when the marks end."""
    marks_kept_ms: int = 0
    """How long after `left_ms` the marks end."""
    only_for: tuple[bytes, ...] = ()
    """If not empty, the leases whose instance an operator removed. Any other owner is a successor,
    whose registration ends the decision.
    """

    @property
    def changes_document(self) -> bool:
        """Whether the decision sets weight or metadata, not just `out_of_service`."""
        return self.weight is not None or bool(self.metadata_set or self.metadata_removed)

    @property
    def is_empty(self) -> bool:
        """Whether the decision has no effect, now or after its marks end."""
        if self.unmarked is not None and not self.unmarked.is_empty:
            return False
        return not self.out_of_service and not self.changes_document

    def after_removal(self, time_ms: int) -> OperatorDecision:
        """Return what remains of the decision when its instance is removed."""
        if self.unmarked is not None and not self.marks_kept_ms:
            return self.unmarked._replace(left_ms=time_ms)
        return self._replace(left_ms=time_ms)

    def after_return(self, time_ms: int, owner: bytes) -> OperatorDecision:
        """Return what remains of the decision when its instance is registered again."""
        if self.only_for and owner not in self.only_for:
            return UNDECIDED
        if not self.left_ms:
            return self
        gone_ms = time_ms - self.left_ms
        if gone_ms > limits.DECISION_KEPT_MS:
            return UNDECIDED
        if self.unmarked is not None and gone_ms > self.marks_kept_ms:
            return self.unmarked
        return self._replace(left_ms=0)


UNDECIDED = OperatorDecision()
OUT_OF_SERVICE = OperatorDecision(out_of_service=True)


def apply_decision(document: model_pb2.Instance, decision: OperatorDecision | None) -> None:
    """Apply an operator's overrides, in place, to the instance as its owner registered it."""
    if decision is None:
        return
    document.out_of_service = decision.out_of_service
    if decision.weight is not None:
        document.own.weight = document.weight
        document.weight = decision.weight
    if decision.metadata_set or decision.metadata_removed:
        own = document.own.metadata.pairs
        own.update(document.metadata)
        document.own.metadata.SetInParent()
        for name in decision.metadata_removed:
            document.metadata.pop(name, None)
        document.metadata.update(decision.metadata_set)


def decide(
    before: OperatorDecision,
    change: native_pb2.InstanceChange,
    document: model_pb2.Instance,
    allowed: UpdateLimits,
    mark_kept_ms: int | None,
) -> OperatorDecision | SsGovernError:
    """Merge an operator's change into a decision; return the new decision, or an error.

    `document` is the instance as its owner registered it. `mark_kept_ms` makes the change a mark.
    """
    decision = _merged(before, change, document, allowed)
    if isinstance(decision, SsGovernError):
        return decision
    if mark_kept_ms is None:
        if before.unmarked is None:
            return decision
        unmarked = _merged(before.unmarked, change, document, allowed)
        if isinstance(unmarked, SsGovernError):
            return unmarked
    elif decision == before:
        return before
    else:
        unmarked = before if before.unmarked is None else before.unmarked
        # Enabling is final through any protocol, so that an ended drain never returns.
        unmarked = unmarked._replace(
            out_of_service=unmarked.out_of_service and decision.out_of_service
        )
        decision = decision._replace(marks_kept_ms=mark_kept_ms)
    if decision._replace(unmarked=None, marks_kept_ms=0) == unmarked:
        return unmarked
    return decision._replace(unmarked=unmarked)


def _merged(
    before: OperatorDecision,
    change: native_pb2.InstanceChange,
    document: model_pb2.Instance,
    allowed: UpdateLimits,
) -> OperatorDecision | SsGovernError:
    decision = before
    if change.reset:
        decision = decision._replace(weight=None, metadata_set=(), metadata_removed=())
    if change.HasField("out_of_service"):
        decision = decision._replace(out_of_service=change.out_of_service)
    if change.HasField("weight"):
        decision = decision._replace(weight=change.weight)
    if not (change.metadata_clear or change.metadata_remove or change.metadata_set):
        return decision
    pairs = {} if change.metadata_clear else dict(decision.metadata_set)
    removed = dict.fromkeys(document.metadata if change.metadata_clear else ())
    removed.update(dict.fromkeys(decision.metadata_removed))
    for name in change.metadata_remove:
        pairs.pop(name, None)
        if name in document.metadata:
            removed[name] = None
    for name, value in change.metadata_set.items():
        pairs[name] = value
        removed.pop(name, None)
    most = allowed.pairs_max
    if len(document.metadata.keys() - removed.keys() | pairs.keys()) > most or len(removed) > most:
        return LimitExceededError(
            f"more than {most} metadata pairs, or more than {most} keys removed by operators: "
            "reset the instance, or remove some pairs first",
            field="metadata",
            limit=most,
        )
    decision = decision._replace(
        metadata_set=tuple(sorted(pairs.items())), metadata_removed=tuple(sorted(removed))
    )
    result = model_pb2.Instance()
    result.CopyFrom(document)
    apply_decision(result, decision)
    result.ClearField("own")
    if change.metadata_set and result.ByteSize() > allowed.bytes_max:
        return LimitExceededError(
            f"the instance would be longer than {allowed.bytes_max} bytes",
            field="instance",
            limit=allowed.bytes_max,
        )
    return decision


def decision_to_wire(instance_id: str, decision: OperatorDecision) -> log_pb2.Decision:
    """Convert a decision to its snapshot form."""
    return log_pb2.Decision(
        instance_id=instance_id,
        out_of_service=decision.out_of_service,
        weight=decision.weight,
        metadata_set=dict(decision.metadata_set),
        metadata_removed=decision.metadata_removed,
        left_ms=decision.left_ms,
        unmarked=None if decision.unmarked is None else decision_to_wire("", decision.unmarked),
        marks_kept_ms=decision.marks_kept_ms,
        only_for=decision.only_for,
    )


def decision_from_wire(message: log_pb2.Decision) -> OperatorDecision:
    """Return a decision from a snapshot."""
    return OperatorDecision(
        message.out_of_service,
        message.weight if message.HasField("weight") else None,
        tuple(sorted(message.metadata_set.items())),
        tuple(message.metadata_removed),
        message.left_ms,
        decision_from_wire(message.unmarked) if message.HasField("unmarked") else None,
        message.marks_kept_ms,
        tuple(message.only_for),
    )
