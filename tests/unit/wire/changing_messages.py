"""Messages for changes that have a condition or return the old value; see `test_golden`."""

from __future__ import annotations

from cluster_messages import KEY
from google.protobuf.message import Message
from support.builders import instance, registered

from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2, log_pb2, model_pb2, native_pb2

CONDITIONS = {
    "revision": native_pb2.Condition(revision=300),
    "any": native_pb2.Condition(any=True),
    "none": native_pb2.Condition(none=True),
}
BEFORE = instance("a", revision=300)

OTHERS: dict[str, tuple[MessageType, Message]] = {
    "register-conditions": (
        MessageType.REGISTER,
        native_pb2.RegisterRequest(
            registrations=[
                native_pb2.Registration(service=KEY, instance=instance("a"), condition=condition)
                for condition in CONDITIONS.values()
            ],
            return_previous=True,
        ),
    ),
    "deregister-told": (
        MessageType.DEREGISTER,
        native_pb2.DeregisterRequest(service=KEY, instance_id="a", return_previous=True),
    ),
    "update-told": (
        MessageType.UPDATE,
        native_pb2.UpdateRequest(service=KEY, instance_id="a", return_previous=True),
    ),
    "register-again": (
        MessageType.REGISTER,
        native_pb2.RegisterRequest(
            registrations=[
                native_pb2.Registration(
                    service=KEY,
                    instance=instance("a"),
                    condition=native_pb2.Condition(none=True, or_joins=True),
                )
            ]
        ),
    ),
    "update-reset": (
        MessageType.UPDATE,
        native_pb2.UpdateRequest(
            service=KEY,
            instance_id="a",
            any_owner=True,
            change=native_pb2.InstanceChange(reset=True),
        ),
    ),
}

OTHER_RESPONSES: dict[str, tuple[MessageType, Message]] = {
    "register-told": (
        MessageType.REGISTER,
        native_pb2.RegisterResponse(
            results=[
                native_pb2.RegisterResult(instance_id="a", epoch=1, revision=301, before=BEFORE)
            ]
        ),
    ),
    "register-unchanged": (
        MessageType.REGISTER,
        native_pb2.RegisterResponse(
            results=[
                native_pb2.RegisterResult(
                    instance_id="a", epoch=1, revision=301, instance_revision=300
                )
            ]
        ),
    ),
    "cluster-status-awaited": (
        MessageType.CLUSTER_STATUS,
        native_pb2.ClusterStatusResponse(
            awaited=[native_pb2.ClusterNodeStatus(node_id=2, address="b:1", candidate=True)]
        ),
    ),
    "deregister-told": (
        MessageType.DEREGISTER,
        native_pb2.DeregisterResponse(epoch=1, revision=301, removed=True, before=BEFORE),
    ),
    "update-disabled": (
        MessageType.UPDATE,
        native_pb2.UpdateResponse(epoch=1, revision=302, disabled_for_ms=45_000),
    ),
    "update-told": (
        MessageType.UPDATE,
        native_pb2.UpdateResponse(
            epoch=1, revision=301, instance=instance("a", revision=301), before=BEFORE
        ),
    ),
}


def _registered_if(condition: native_pb2.Condition) -> log_pb2.Record:
    record = registered("s", "a")
    record.registered.condition.CopyFrom(condition)
    return record


def _by_new_rules() -> log_pb2.Record:
    record = registered("s", "a")
    record.apply_version = 1
    return record


RECORDS = {
    f"record-registered-if-{name}": _registered_if(condition)
    for name, condition in CONDITIONS.items()
} | {"record-registered-rules-1": _by_new_rules()}

DECIDED = instance(
    "a",
    weight=1.0,
    persistent=True,
    unhealthy_since_ms=1234,
    own=model_pb2.Own(weight=5.0, metadata=model_pb2.OwnMetadata(pairs={"k": "v"})),
)
SHARED = log_pb2.SnapshotChunk(
    services=[
        log_pb2.SnapshotService(
            service=KEY,
            revision=300,
            instances=[
                log_pb2.SnapshotInstance(
                    id="a",
                    session_id=b"b",
                    instance=encode(DECIDED),
                    older=[
                        log_pb2.SnapshotOwner(
                            session_id=b"a", persistent=True, instance=encode(BEFORE)
                        )
                    ],
                    newer=[log_pb2.SnapshotOwner(session_id=b"c", instance=encode(BEFORE))],
                )
            ],
            decisions=[
                log_pb2.Decision(
                    instance_id="a",
                    out_of_service=True,
                    weight=1.0,
                    metadata_set={"k": "w"},
                    metadata_removed=["x"],
                    left_ms=1234,
                )
            ],
        )
    ]
)
PARTS: dict[str, Message] = {
    "instance-decided": DECIDED,
    "snapshot-owners": SHARED,
    "change-mark": native_pb2.InstanceChange(out_of_service=True, mark_kept_ms=0),
    "decision-marked": log_pb2.Decision(
        instance_id="a",
        out_of_service=True,
        weight=1.0,
        unmarked=log_pb2.Decision(weight=1.0),
        marks_kept_ms=60_000,
    ),
    "decision-of-a-lease": log_pb2.Decision(instance_id="a", only_for=[bytes(16)]),
    "deregistered-afterwards": native_pb2.DeregisterResponse(may_return=True, stays_disabled=True),
    "applied-unconfirmed": applied_pb2.AwaitAppliedResponse(unconfirmed_ports=["eureka"]),
}
