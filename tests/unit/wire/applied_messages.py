"""One message of each kind about what subscribers have applied, for the golden bytes."""

from __future__ import annotations

from cluster_messages import ID, KEY
from google.protobuf.message import Message

from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2, log_pb2, native_pb2

SUBSCRIBER = applied_pb2.ServiceSubscriber(
    session_id=ID,
    client_name="sdk/1.0",
    address="10.0.0.1:50000",
    says=True,
    epoch=9,
    revision=300,
    behind_ms=301,
    disconnected=True,
)

REQUESTS: dict[MessageType, Message] = {
    MessageType.SUBSCRIBERS: applied_pb2.SubscribersRequest(service=KEY, page_size=10, after=ID),
    MessageType.AWAIT_APPLIED: applied_pb2.AwaitAppliedRequest(
        service=KEY, epoch=9, revision=300, timeout_ms=5_000
    ),
}
RESPONSES: dict[MessageType, Message] = {
    MessageType.SUBSCRIBERS: applied_pb2.SubscribersResponse(
        epoch=9, revision=300, subscribers=[SUBSCRIBER], next_after=ID
    ),
    MessageType.AWAIT_APPLIED: applied_pb2.AwaitAppliedResponse(
        applied=True,
        lacking=[SUBSCRIBER],
        lacking_total=300,
        silent=[SUBSCRIBER],
        silent_total=301,
        subscribers_total=601,
        node_lacks=True,
    ),
}
PUSHES: dict[MessageType, Message] = {
    MessageType.APPLIED: applied_pb2.Applied(
        services=[applied_pb2.AppliedService(service=KEY, epoch=9, revision=300, age_ms=301)]
    ),
}
OTHER_RESPONSES: dict[str, tuple[MessageType, Message]] = {
    "hello-wants-applied": (MessageType.HELLO, native_pb2.HelloResponse(wants_applied=True)),
    "await-applied-rejected": (
        MessageType.AWAIT_APPLIED,
        applied_pb2.AwaitAppliedResponse(
            rejected=[applied_pb2.ServiceSubscriber(version=3, rejection="no")], rejected_total=2
        ),
    ),
}
PARTS: dict[str, Message] = {
    "applied-rejected": applied_pb2.AppliedService(
        service=KEY, version=3, rejection="no", rejected_revision=300
    ),
    "await-sought": applied_pb2.AwaitAppliedRequest(service=KEY, sought=[1, 300], found=[2]),
    "applied-absent": applied_pb2.AwaitAppliedResponse(doubts=["full"], absent=[1], found=[300]),
    "applied-warning": applied_pb2.AppliedService(service=KEY, version=3, warning="odd"),
    "subscriber-warning": applied_pb2.ServiceSubscriber(version=3, warning="odd"),
    "applied-introduction": applied_pb2.Applied(client_name="web (Python)", roles="as:1f"),
    "subscribers-of-ports": applied_pb2.SubscribersRequest(service=KEY, of_ports=True),
    "subscribers-with-ports": applied_pb2.SubscribersResponse(
        subscribers=[applied_pb2.ServiceSubscriber(roles="as:1f", port="nacos")],
        unconfirmed_ports=["nacos"],
    ),
    "subscribers-with-readers": applied_pb2.SubscribersRequest(service=KEY, with_readers=True),
    "subscriber-stated": applied_pb2.ServiceSubscriber(stated_address="10.0.0.7"),
    "subscriber-instance": applied_pb2.ServiceSubscriber(instance_id="10.0.0.7:80"),
    "hello-stated": native_pb2.HelloRequest(stated_address="10.0.0.7"),
    "update-author": native_pb2.UpdateRequest(audited=True, author="ann"),
    "deregister-lost": native_pb2.DeregisterRequest(author="ann", is_lost=True),
    "updated-author": log_pb2.InstanceUpdated(author="ann"),
    "deregistered-lost": log_pb2.InstanceDeregistered(author="ann", is_lost=True),
    "event-author": native_pb2.Event(author="ann", fingerprint=300, application="pay"),
    "user-convert": native_pb2.AccessUserChange(name="ann", convert=True),
}
