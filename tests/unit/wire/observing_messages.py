"""One monitoring message of each kind, for the golden bytes."""

from __future__ import annotations

from google.protobuf.message import Message

from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import metadata_pb2, model_pb2, native_pb2, peer_pb2

KEY = model_pb2.ServiceKey(namespace="prod", group="default", service="订单")
ID = bytes(range(16))
REACH = [KEY, model_pb2.ServiceKey(namespace="*", group="default", service="pay-*")]
SESSION = native_pb2.SessionSummary(
    session_id=ID,
    client_name="sdk/1.0",
    address="10.0.0.9:40000",
    connected=True,
    connected_ms=300,
    heard_ms=301,
    closed_ms=302,
    shards=3,
    instances=300,
    subscriptions=4,
    is_protected=True,
    lease=True,
    ttl_ms=15_000,
)
EVENT = native_pb2.Event(
    kind=native_pb2.EVENT_UPDATED,
    time_ms=1_700_000_000_000,
    service=KEY,
    instance_id="10.0.0.1:8080",
    address="10.0.0.1:8080",
    shard=255,
    epoch=9,
    revision=300,
    session_id=ID,
    changes=[native_pb2.EventField(name="weight", before="100", after="2.5")],
)
CLUSTER_EVENT = native_pb2.Event(
    kind=native_pb2.EVENT_CLUSTER,
    time_ms=1_700_000_000_000,
    revision=301,
    reason="node 3 is fenced",
)

REQUESTS: dict[MessageType, Message] = {
    MessageType.SESSIONS: native_pb2.SessionsRequest(
        id_prefix=ID[:2], client_name="sdk", page_size=10, after=ID
    ),
    MessageType.EVENTS: native_pb2.EventsRequest(
        life=ID,
        after=300,
        after_index=301,
        namespace="prod",
        group="g",
        service="o",
        cluster=True,
        limit=10,
        wait_ms=5_000,
        newest=True,
    ),
    MessageType.FIND_INSTANCES: native_pb2.FindInstancesRequest(
        text="10.0.0.5:8080",
        namespace="prod",
        shards=bytes([1, 255]),
        reach=REACH,
        page_size=300,
        after=KEY,
    ),
}

RESPONSES: dict[MessageType, Message] = {
    MessageType.SESSIONS: native_pb2.SessionsResponse(
        node_id=300, sessions=[SESSION], next_after=ID, total=301
    ),
    MessageType.EVENTS: native_pb2.EventsResponse(
        node_id=300,
        life=ID,
        events=[EVENT, CLUSTER_EVENT],
        last=300,
        last_index=301,
        lost=True,
    ),
    MessageType.FIND_INSTANCES: native_pb2.FindInstancesResponse(
        instances=[
            native_pb2.FoundInstance(
                service=KEY, instance=model_pb2.Instance(id="a", host="10.0.0.5", port=8080)
            )
        ],
        looked_at=KEY,
    ),
}

PARTS: dict[str, Message] = {
    "metadata-entry-time": peer_pb2.MetadataEntry(
        records=[
            metadata_pb2.MetadataRecord(
                reason="said by an operator", node_removed=metadata_pb2.NodeRemoved(node_id=3)
            )
        ],
        time_ms=1_700_000_000_000,
    ),
}

OTHERS: dict[str, tuple[MessageType, Message]] = {
    "status-hot-path": (MessageType.STATUS, native_pb2.StatusResponse(hot_path="compiled")),
    "status-lately": (MessageType.STATUS, native_pb2.StatusRequest(lately_ms=300_000)),
    "list-services-reach": (
        MessageType.LIST_SERVICES,
        native_pb2.ListServicesRequest(namespace="prod", reach=REACH),
    ),
    "namespaces-reach": (MessageType.NAMESPACES, native_pb2.NamespacesRequest(reach=REACH)),
    "changes-reach": (MessageType.CHANGES, native_pb2.ChangesRequest(reach=REACH)),
    "events-reach": (MessageType.EVENTS, native_pb2.EventsRequest(reach=REACH)),
    "events-filtered": (
        MessageType.EVENTS,
        native_pb2.EventsRequest(
            kinds=[native_pb2.EVENT_EXPIRED, native_pb2.EVENT_CLUSTER],
            from_ms=1_700_000_000_000,
            before_ms=1_700_000_300_000,
            text="订单",
        ),
    ),
    "access-uses": (
        MessageType.ACCESS,
        native_pb2.AccessRequest(question=native_pb2.AccessQuestion(uses=True)),
    ),
}
OTHER_RESPONSES: dict[str, tuple[MessageType, Message]] = {
    "events-facts": (
        MessageType.EVENTS,
        native_pb2.EventsResponse(
            events=[
                native_pb2.Event(
                    kind=native_pb2.EVENT_CLUSTER,
                    fact=native_pb2.ClusterFact(
                        kind=native_pb2.FACT_PRIMARY,
                        nodes=[2],
                        nodes_before=[300],
                        shards=[0, 255],
                        names=["订单"],
                    ),
                )
            ]
        ),
    ),
    "access-uses": (
        MessageType.ACCESS,
        native_pb2.AccessResponse(
            uses=[
                native_pb2.TokenUse(
                    token_id="ab12", minutes_ago=300, sessions=2, session_ids=[ID[:8]]
                )
            ],
            uses_minutes=301,
        ),
    ),
    "status-lately": (
        MessageType.STATUS,
        native_pb2.StatusResponse(
            details=native_pb2.NodeDetails(
                loop_stall_ms=12,
                snapshots=256,
                snapshot_age_ms=300_000,
                lags=[native_pb2.ReplicaLag(node_id=2, entries=300)],
                push_bounds_s=[0.001, 0.5],
                periods=[
                    native_pb2.Period(ended_ms=1_500, took_ms=2_000, entries=300, pushes=[9, 0, 1])
                ],
            )
        ),
    ),
}
