"""Golden bytes of every message: data from earlier versions must stay readable.

Each file under `golden/` holds one frame (or one log record, or one snapshot chunk) in hex. A
change to an existing file is a change of the protocol or of the disk format.
"""

from __future__ import annotations

from pathlib import Path

import access_messages
import applied_messages
import changing_messages
import checking_messages
import cluster_messages
import configuration_messages
import observing_messages
import pytest
import quota_messages
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message
from support.builders import deregistered, ended, epoch_started, instance, registered, updated

from ssgovern.wire.codec import encode
from ssgovern.wire.frames import FrameReader, Kind, MessageType, encode_frame
from ssgovern.wire.pb import (
    access_pb2,
    applied_pb2,
    configuration_pb2,
    health_pb2,
    log_pb2,
    metadata_pb2,
    model_pb2,
    native_pb2,
    peer_pb2,
    quota_pb2,
)

GOLDEN = Path(__file__).parent / "golden"

KEY = cluster_messages.KEY
FULL = instance(
    "10.0.0.1:8080",
    zone="z1",
    version="1.2.3",
    metadata={"lane": "gray", "b": "2", "a": "1"},
    persistent=True,
    weight=2.5,
    status=2,
    unhealthy=1,
    out_of_service=1,
    revision=300,
    registered_at_ms=1_700_000_000_000,
)
LEASED = instance("a", lease_ms=300)
ERROR = native_pb2.Error(
    code=2, retry=1, message="too many", fields={"limit": "10", "field": "metadata"}
)
CHANGE = native_pb2.InstanceChange(
    weight=0.0,
    status=model_pb2.STATUS_UP,
    out_of_service=False,
    metadata_set={"b": "2", "a": "1"},
    metadata_remove=["x"],
    metadata_clear=True,
)
ID = cluster_messages.ID
LEASE = native_pb2.Lease(session_id=ID, session_secret=ID[::-1], ttl_ms=15_000)

REQUESTS: dict[MessageType, Message] = {
    MessageType.HELLO: native_pb2.HelloRequest(
        version_min=1,
        version_max=3,
        role=native_pb2.ROLE_PEER,
        client_name="sdk/1.0",
        session_id=ID,
        session_secret=ID[::-1],
    ),
    MessageType.HEARTBEAT: native_pb2.HeartbeatRequest(),
    MessageType.GOODBYE: native_pb2.GoodbyeRequest(),
    MessageType.REGISTER: native_pb2.RegisterRequest(
        registrations=[native_pb2.Registration(service=KEY, instance=FULL)] * 2
    ),
    MessageType.DEREGISTER: native_pb2.DeregisterRequest(
        service=KEY, instance_id="a", any_owner=True, if_revision=7
    ),
    MessageType.UPDATE: native_pb2.UpdateRequest(
        service=KEY, instance_id="a", any_owner=True, if_revision=7, change=CHANGE
    ),
    MessageType.RENEW: native_pb2.RenewRequest(
        renewals=[native_pb2.Renewal(service=KEY, session_id=ID, session_secret=ID[::-1])] * 2
    ),
    MessageType.GET: native_pb2.GetRequest(service=KEY),
    MessageType.LIST_SERVICES: native_pb2.ListServicesRequest(
        namespace="prod", group="g", prefix="o", page_size=10, page_token="g o"
    ),
    MessageType.CHANGES: native_pb2.ChangesRequest(
        pattern=native_pb2.Pattern(namespace="prod", group="g", prefix="o"),
        known=[native_pb2.KnownShard(shard=255, epoch=9, revision=300)],
    ),
    MessageType.SUBSCRIBE: native_pb2.SubscribeRequest(
        pattern=native_pb2.Pattern(namespace="prod", group="g", prefix="o"),
        known=[native_pb2.KnownService(service=KEY, epoch=1, revision=2)],
    ),
    MessageType.UNSUBSCRIBE: native_pb2.UnsubscribeRequest(subscription_id=3),
    MessageType.STATUS: native_pb2.StatusRequest(),
    MessageType.READ_SHARD: native_pb2.ReadShardRequest(shard=255, number=300),
    **cluster_messages.REQUESTS,
    **access_messages.REQUESTS,
    **applied_messages.REQUESTS,
    MessageType.CAPABILITY: native_pb2.CapabilityRequest(
        capability="config", operation="read", body=b"\x01"
    ),
    **observing_messages.REQUESTS,
    MessageType.HEALTH: health_pb2.HealthRequest(depth=health_pb2.HEALTH_DOCTOR),
    MessageType.NODE_FACTS: health_pb2.HealthRequest(depth=health_pb2.HEALTH_BUNDLE),
    MessageType.NAMESPACES: native_pb2.NamespacesRequest(prefix="p", after="prod", page_size=100),
}

RESPONSES: dict[MessageType, Message] = {
    MessageType.HELLO: native_pb2.HelloResponse(
        version=1,
        cluster_id=ID,
        node_id=2,
        node_name="n2",
        resumed=True,
        session_ttl_ms=5000,
        heartbeat_interval_ms=1000,
        map_version=9,
    ),
    MessageType.HEARTBEAT: native_pb2.HeartbeatResponse(map_version=9),
    MessageType.GOODBYE: native_pb2.GoodbyeResponse(),
    MessageType.REGISTER: native_pb2.RegisterResponse(
        results=[
            native_pb2.RegisterResult(instance_id="a", epoch=1, revision=2),
            native_pb2.RegisterResult(instance_id="b", error=ERROR),
        ]
    ),
    MessageType.DEREGISTER: native_pb2.DeregisterResponse(epoch=1, revision=2, removed=True),
    MessageType.UPDATE: native_pb2.UpdateResponse(epoch=1, revision=2, instance=FULL),
    MessageType.RENEW: native_pb2.RenewResponse(
        results=[
            native_pb2.RenewResult(known=True, ttl_ms=15_000),
            native_pb2.RenewResult(error=ERROR),
        ]
    ),
    MessageType.GET: native_pb2.GetResponse(
        epoch=1, revision=302, instances=[FULL, FULL], service_revision=301
    ),
    MessageType.LIST_SERVICES: native_pb2.ListServicesResponse(
        services=[native_pb2.ServiceSummary(service=KEY, instances=3, available=2, revision=300)],
        next_page_token="g o",
    ),
    MessageType.CHANGES: native_pb2.ChangesResponse(
        told=[native_pb2.KnownShard(shard=255, epoch=9, revision=301)],
        whole=[255],
        services=[native_pb2.Delta(service=KEY, epoch=9, revision=301, upserted=[FULL])],
    ),
    MessageType.SUBSCRIBE: native_pb2.SubscribeResponse(subscription_id=3),
    MessageType.UNSUBSCRIBE: native_pb2.UnsubscribeResponse(),
    MessageType.STATUS: native_pb2.StatusResponse(
        **{
            field.name: (
                f"{field.name}"
                if field.type == field.TYPE_STRING
                else ID
                if field.type == field.TYPE_BYTES
                else field.number
            )
            for field in native_pb2.StatusResponse.DESCRIPTOR.fields
            if field.type != field.TYPE_MESSAGE and field.name != "hot_path"
        }
    ),
    MessageType.READ_SHARD: native_pb2.ReadShardResponse(
        epoch=9, revision=300, instances=2, chunk=ID, done=True
    ),
    **cluster_messages.RESPONSES,
    **access_messages.RESPONSES,
    **applied_messages.RESPONSES,
    # The response type depends on the operation.
    MessageType.CAPABILITY: configuration_messages.ITEM,
    **observing_messages.RESPONSES,
    MessageType.HEALTH: health_pb2.HealthResponse(
        findings=[health_pb2.HealthFinding(check="c", level="bad", problem="p", nodes=[3])],
        versions={3: "1.0"},
        reports=[health_pb2.NodeReport(node_id=3, ahead_ms_min=-2, ahead_ms_max=5)],
    ),
    MessageType.NODE_FACTS: health_pb2.NodeFacts(
        received_ms=1, answered_ms=2, keys=health_pb2.KeyFacts(held=["a", "b"], used={"b": 7})
    ),
    MessageType.NAMESPACES: native_pb2.NamespacesResponse(namespaces=["prod", "测试"], more=True),
}

PUSHES: dict[MessageType, Message] = {
    MessageType.SNAPSHOT: native_pb2.Snapshot(
        service=KEY, epoch=1, revision=300, instances=[FULL, FULL]
    ),
    MessageType.DELTA: native_pb2.Delta(
        service=KEY, epoch=1, since=2, revision=300, upserted=[FULL], removed=["b", "c"]
    ),
    MessageType.CURRENT: native_pb2.Current(service=KEY, epoch=1, revision=300),
    MessageType.INTERRUPTED: native_pb2.Interrupted(subscription_ids=[3, 300]),
    MessageType.GOODBYE: native_pb2.GoodbyeRequest(),
    **cluster_messages.PUSHES,
    **applied_messages.PUSHES,
}

OTHER_REQUESTS: dict[str, tuple[MessageType, Message]] = {
    "heartbeat-quiet": (MessageType.HEARTBEAT, native_pb2.HeartbeatRequest(only_follows=True)),
    "subscribe-service": (
        MessageType.SUBSCRIBE,
        native_pb2.SubscribeRequest(
            service=KEY, known=[native_pb2.KnownService(service=KEY, epoch=1, revision=2)]
        ),
    ),
    # Fields for clusters are separate cases, so the older golden files stay unchanged.
    "node-heartbeat-full": (
        MessageType.NODE_HEARTBEAT,
        peer_pb2.NodeHeartbeatRequest(node_id=3, session=17, disk_full=True),
    ),
    "node-heartbeat-format": (
        MessageType.NODE_HEARTBEAT,
        peer_pb2.NodeHeartbeatRequest(node_id=3, session=17, format_max=2, capabilities=["config"]),
    ),
    "node-register-capabilities": (
        MessageType.NODE_REGISTER,
        peer_pb2.NodeRegisterRequest(format_min=1, format_max=2, capabilities=["config"]),
    ),
    "node-standing-back": (
        MessageType.NODE_STOPPING,
        peer_pb2.NodeStoppingRequest(node_id=3, session=17, if_spared=True),
    ),
    "node-unreachable": (
        MessageType.NODE_STOPPING,
        peer_pb2.NodeStoppingRequest(node_id=3, session=17, is_unreachable=True),
    ),
    "peer-ping-padded": (MessageType.PEER_PING, peer_pb2.PeerPingRequest(padding=bytes(4))),
    "get-replica": (MessageType.GET, native_pb2.GetRequest(service=KEY, replica_too=True)),
    "list-services-shards": (
        MessageType.LIST_SERVICES,
        native_pb2.ListServicesRequest(namespace="prod", shards=cluster_messages.MAP_BITS),
    ),
    "subscribe-shards": (
        MessageType.SUBSCRIBE,
        native_pb2.SubscribeRequest(
            pattern=native_pb2.Pattern(namespace="prod"), shards=cluster_messages.MAP_BITS
        ),
    ),
    # Requests on behalf of a lease.
    "register-lease": (
        MessageType.REGISTER,
        native_pb2.RegisterRequest(
            registrations=[native_pb2.Registration(service=KEY, instance=LEASED)], lease=LEASE
        ),
    ),
    "deregister-lease": (
        MessageType.DEREGISTER,
        native_pb2.DeregisterRequest(service=KEY, instance_id="a", lease=LEASE),
    ),
    "update-lease": (
        MessageType.UPDATE,
        native_pb2.UpdateRequest(service=KEY, instance_id="a", lease=LEASE, change=CHANGE),
    ),
    **cluster_messages.OTHERS,
    **access_messages.OTHERS,
    **observing_messages.OTHERS,
    **changing_messages.OTHERS,
}

RECORDS: dict[str, log_pb2.Record] = {
    "registered": registered("s", "a", metadata={"b": "2", "a": "1"}),
    "deregistered": deregistered("s", "a", any_owner=True, if_revision=7),
    "updated": updated("s", "a", CHANGE, any_owner=True, if_revision=7),
    "session_ended": ended("s"),
    "epoch_started": epoch_started(3),
    "capability": configuration_messages.RECORD,
    "check_changed": checking_messages.RECORD,
}

CHUNK = log_pb2.SnapshotChunk(
    epoch_starts=[log_pb2.EpochStart(epoch=1, revision=1), log_pb2.EpochStart(epoch=2, revision=9)],
    services=[
        log_pb2.SnapshotService(
            service=KEY,
            revision=300,
            instances=[
                log_pb2.SnapshotInstance(
                    id="a", session_id=ID, persistent=True, instance=encode(FULL)
                )
            ],
            out_of_service=["a", "gone"],
        )
    ],
)


def _cases() -> dict[str, tuple[Message, bytes]]:
    """Return each message and its encoded bytes, by file name."""
    cases: dict[str, tuple[Message, bytes]] = {}
    for kind, messages in (
        (Kind.REQUEST, REQUESTS),
        (Kind.RESPONSE, RESPONSES),
        (Kind.PUSH, PUSHES),
    ):
        for type_, message in messages.items():
            name = f"{kind.name}-{type_.name}".lower().replace("_", "-")
            request_id = 0 if kind is Kind.PUSH else 7
            cases[name] = message, encode_frame(kind, type_, request_id, encode(message))
    for name, (type_, message) in OTHER_REQUESTS.items():
        cases[f"request-{name}"] = message, encode_frame(Kind.REQUEST, type_, 7, encode(message))
    others = {
        "hello-one-way": (MessageType.HELLO, native_pb2.HelloResponse(one_way_heartbeats=True)),
        "hello-client-address": (
            MessageType.HELLO,
            native_pb2.HelloResponse(client_address="10.0.0.7:40000"),
        ),
        "peer-ping-padded": (MessageType.PEER_PING, peer_pb2.PeerPingResponse(padding=bytes(4))),
        "heartbeat-quiet": (MessageType.HEARTBEAT, native_pb2.HeartbeatResponse(quiet_ms=20_000)),
        **access_messages.OTHER_RESPONSES,
        **applied_messages.OTHER_RESPONSES,
        **observing_messages.OTHER_RESPONSES,
        **changing_messages.OTHER_RESPONSES,
    }
    for name, (type_, message) in others.items():
        cases[f"response-{name}"] = message, encode_frame(Kind.RESPONSE, type_, 7, encode(message))
    cases["error-register"] = (
        ERROR,
        encode_frame(Kind.ERROR, MessageType.REGISTER, 7, encode(ERROR)),
    )
    for name, record in RECORDS.items():
        cases[f"record-{name.replace('_', '-')}"] = record, encode(record)
    for name, record in changing_messages.RECORDS.items():
        cases[name] = record, encode(record)
    goodbye = ended("s")
    goodbye.session_ended.reason = log_pb2.SESSION_END_GOODBYE
    cases["record-session-said-goodbye"] = goodbye, encode(goodbye)
    for name, node in (
        ("metadata-node-on-machine", metadata_pb2.ClusterNode(node_id=10_001, machine="m")),
        ("status-node-on-machine", native_pb2.ClusterNodeStatus(node_id=10_001, machine="m")),
    ):
        cases[name] = node, encode(node)
    applied = applied_pb2.AwaitAppliedResponse(applied=True)
    for name, part in (
        ("subscribe-features", native_pb2.SubscribeRequest(service=KEY, features="rules=1")),
        ("subscribe-relay", native_pb2.SubscribeRequest(service=KEY, relay=True, relay_for="web")),
        ("hello-relays", native_pb2.HelloResponse(relays=True)),
        ("await-other-nodes", applied_pb2.AwaitAppliedRequest(service=KEY, nodes=[2, 300])),
        ("applied-other-nodes", applied_pb2.AwaitAppliedResponse(nodes={300: applied})),
        ("register-reach", native_pb2.RegisterRequest(reach=[KEY])),
        ("renewal-of-a-stream", native_pb2.Renewal(stream_serial=300, is_release=True)),
        ("polling-without-upgrade", health_pb2.PollingFacts(without_upgrade=["web"])),
        ("renew-reach", native_pb2.RenewRequest(reach=[KEY])),
        ("read-shard-optional", native_pb2.ReadShardRequest(optional=["transactions"])),
        ("read-shard-left-out", native_pb2.ReadShardResponse(left_out=["transactions"])),
        ("subscriber-features", applied_pb2.ServiceSubscriber(features="rules=1")),
        ("config-compiled", configuration_pb2.ConfigVersion(compiled=b"{}", service_revision=300)),
    ):
        cases[name] = part, encode(part)
    cases["snapshot-chunk"] = CHUNK, encode(CHUNK)
    cases["metadata-entry"] = cluster_messages.ENTRY, encode(cluster_messages.ENTRY)
    for name, part in access_messages.METADATA.items():
        cases[name] = part, encode(part)
    for messages in (
        applied_messages,
        observing_messages,
        changing_messages,
        checking_messages,
        configuration_messages,
        quota_messages,
    ):
        for name, part in messages.PARTS.items():
            cases[name] = part, encode(part)
    batch = cluster_messages.OF_A_COPY
    cases["replication-of-a-copy"] = batch, encode(batch)
    for name, part in cluster_messages.OF_RUNS.items():
        cases[name] = part, encode(part)
    snapshot = cluster_messages.METADATA_SNAPSHOT
    cases["metadata-snapshot"] = snapshot, encode(snapshot)
    return cases


CASES = _cases()


def wrapped(data: bytes) -> str:
    text = data.hex()
    return "".join(text[start : start + 80] + "\n" for start in range(0, len(text), 80))


@pytest.mark.parametrize("name", CASES)
def test_messages_match_golden_bytes(name: str, pytestconfig: pytest.Config) -> None:
    """Each message encodes to exactly its golden bytes."""
    _, data = CASES[name]
    path = GOLDEN / f"{name}.hex"
    if pytestconfig.getoption("--rewrite-golden"):
        path.write_text(wrapped(data), encoding="ascii")
    assert path.exists(), f"{path.name} is missing: --rewrite-golden writes it"
    assert wrapped(data) == path.read_text(encoding="ascii")


@pytest.mark.parametrize("name", CASES)
def test_old_bytes_are_understood(name: str) -> None:
    """The bytes that were checked in decode to the message they were made from."""
    message, _ = CASES[name]
    data = bytes.fromhex((GOLDEN / f"{name}.hex").read_text(encoding="ascii"))
    if name.startswith(("error-", "push-", "request-", "response-")):
        reader = FrameReader()
        reader.receive_data(data)
        frame = reader.next_frame()
        assert frame is not None
        assert reader.buffered_bytes == 0
        data = frame[4]
    assert type(message).FromString(data) == message


def test_no_file_is_left_over() -> None:
    """Each golden file belongs to a message."""
    assert sorted(path.stem for path in GOLDEN.glob("*.hex")) == sorted(CASES)


def test_every_message_type_has_its_bytes() -> None:
    """A new message type needs a golden file for each of its directions."""
    assert {*REQUESTS, *PUSHES} == set(MessageType)
    assert set(RESPONSES) == set(REQUESTS)


def test_every_kind_of_record_has_its_bytes() -> None:
    """A new kind of log entry needs a golden file."""
    kinds = log_pb2.Record.DESCRIPTOR.oneofs_by_name["change"].fields
    assert {field.name for field in kinds} == set(RECORDS)


def _reached(message: Message, found: dict[str, set[str]]) -> None:
    """Note, per message, the fields that are set somewhere in `message`."""
    fields = found.setdefault(message.DESCRIPTOR.full_name, set())
    for field, value in message.ListFields():
        fields.add(field.name)
        if field.message_type is None or field.message_type.GetOptions().map_entry:
            continue
        for item in value if cluster_messages.is_repeated(field) else [value]:
            _reached(item, found)


def _defined() -> dict[str, Descriptor]:
    found: dict[str, Descriptor] = {}
    files = (access_pb2, applied_pb2, configuration_pb2, log_pb2, metadata_pb2, model_pb2)
    for file in (*files, native_pb2, peer_pb2, quota_pb2):
        descriptors: dict[str, Descriptor] = file.DESCRIPTOR.message_types_by_name
        found |= {descriptor.full_name: descriptor for descriptor in descriptors.values()}
    return found


def test_every_field_of_every_message_is_in_some_file() -> None:
    """Every field of every wire, log and snapshot message is set in some golden file."""
    found: dict[str, set[str]] = {}
    for message, _ in CASES.values():
        _reached(message, found)
    missing = [
        f"{name}.{field.name}"
        for name, descriptor in _defined().items()
        for field in descriptor.fields
        if field.name not in found.get(name, ())
    ]
    assert missing == []
    assert set(found) >= set(_defined())
