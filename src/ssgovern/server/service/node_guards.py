"""The guards of the operations on instances and on the cluster."""

from __future__ import annotations

from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.server.service.guards import Actor, Guard, Permit
from ssgovern.wire.pb import native_pb2

REGISTER = Guard("instance.register", "register")
UPDATE, DEREGISTER, DRAIN = (
    Guard(f"instance.{verb}", "write", REGISTER.right) for verb in ("update", "deregister", "drain")
)
OF_CLUSTER = {
    field.name: Guard(f"cluster.{field.name}", "admin")
    for field in native_pb2.ClusterCommandRequest.DESCRIPTOR.oneofs_by_name["command"].fields
}


def is_for_operators(change: native_pb2.InstanceChange | None) -> bool:
    """Whether even an instance's owner needs an operator's right for a change."""
    return change is not None and change.HasField("out_of_service")


def admit_to_instance(
    guard: Guard, actor: Actor, key: ServiceKey, instance_id: str, *, as_owner: bool = False
) -> Permit:
    """Begin an operation on an instance."""
    right = guard.other_right if as_owner else guard.right
    return guard.admit(actor, key, f"{key}/{instance_id}", right=right)


def check_removal(actor: Actor, key: ServiceKey) -> None:
    """Raise unless a caller may remove instances, where owners and operators send one request."""
    try:
        DEREGISTER.check(actor, key)
    except PermissionDeniedError:
        DEREGISTER.check(actor, key, right=DEREGISTER.other_right)


def admit_to_cluster(actor: Actor, request: native_pb2.ClusterCommandRequest) -> Permit:
    """Begin a command to the controller."""
    if (kind := request.WhichOneof("command")) is None:
        raise InvalidArgumentError("a command of a kind this node does not know", field="command")
    permit = OF_CLUSTER[kind].admit(actor)
    permit.detail = str(request).replace("\n", " ").strip()
    return permit
