"""Operators' decisions: overrides of an instance's weight, metadata or `out_of_service` flag.

Pure. In this module, a document is an instance as its owner registered it. A decision is stored
under the instance id, so it outlives the owners. Subscribers get the document with the decision
applied. The owner's original values are kept in the document's `own` field, so that a decision can
be undone.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern import limits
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

    @property
    def changes_document(self) -> bool:
        """Whether the decision sets weight or metadata, not just `out_of_service`."""
        return self.weight is not None or bool(self.metadata_set or self.metadata_removed)

    @property
    def is_empty(self) -> bool:
        """Whether the decision has no effect."""
        return not self.out_of_service and not self.changes_document

    def has_lapsed(self, time_ms: int) -> bool:
        """Whether the decision has expired: the last owner left over `DECISION_KEPT_MS` ago."""
        return self.left_ms > 0 and time_ms - self.left_ms > limits.DECISION_KEPT_MS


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
    before: OperatorDecision, change: native_pb2.InstanceChange, document: model_pb2.Instance
) -> OperatorDecision | SsGovernError:
    """Merge an operator's change into a decision; return the new decision, or an error.

    `document` is the instance as its owner registered it.
    """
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
    most = limits.METADATA_PAIRS_MAX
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
    if change.metadata_set and result.ByteSize() > limits.INSTANCE_BYTES_MAX:
        return LimitExceededError(
            f"the instance would be longer than {limits.INSTANCE_BYTES_MAX} bytes",
            field="instance",
            limit=limits.INSTANCE_BYTES_MAX,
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
    )


def decision_from_wire(message: log_pb2.Decision) -> OperatorDecision:
    """Return a decision from a snapshot."""
    return OperatorDecision(
        message.out_of_service,
        message.weight if message.HasField("weight") else None,
        tuple(sorted(message.metadata_set.items())),
        tuple(message.metadata_removed),
        message.left_ms,
    )
