"""One message of each kind about health checks and other registries, for the golden bytes."""

from __future__ import annotations

from cluster_messages import ID, KEY
from google.protobuf.message import Message

from ssgovern.wire.codec import encode
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2, peer_pb2

CHECK = model_pb2.Check(
    id="web",
    kind=model_pb2.CHECK_KIND_HTTP,
    target="https://10.0.0.1:8443/health",
    interval_ms=10_000,
    timeout_ms=2_000,
    method="POST",
    headers={"b": "2", "a": "1"},
    body="{}",
    tls=True,
    tls_skip_verify=True,
    failures_before_critical=3,
    passes_before_passing=2,
    state=model_pb2.CHECK_STATE_WARNING,
    output="HTTP 429",
    origin="10.0.0.1",
    revision=300,
)
COMPANIONS = native_pb2.Companions(topics=[{"name": "@orders/ssg-rules.route.yaml", "revision": 8}])
DEFINITIONS = encode(model_pb2.Instance(checks=[CHECK]))

RECORD = log_pb2.Record(
    time_ms=1_700_000_000_000,
    apply_version=2,
    check_changed=log_pb2.CheckChanged(
        service=KEY,
        instance_id="a",
        check_id="web",
        check_revision=300,
        state=model_pb2.CHECK_STATE_PASSING,
        output="HTTP 200",
    ),
)

PARTS: dict[str, Message] = {
    "instance-checked": model_pb2.Instance(
        id="a",
        foreign=model_pb2.Foreign(protocol="consul", document=b"{}"),
        remove_after_ms=60_000,
        checks=[CHECK],
        failing=True,
    ),
    "check-redirected": model_pb2.Check(id="web", follow_redirects=True),
    "checks-report-via-node": native_pb2.ReportCheckRequest(via_node=300),
    "renew-via-node": native_pb2.RenewRequest(via_node=300, is_of_connections=True),
    "port-load-clients-wanted": peer_pb2.PortLoad(clients_wanted=300),
    "port-load-clients": peer_pb2.PortLoad(
        clients=[
            peer_pb2.ClientSilence(
                host="10.0.0.1",
                program="8080",
                zone="z1",
                protocol="nacos (lease)",
                node=300,
                silent_ms=7_000,
                late_after_ms=6_100,
                ttl_ms=15_000,
            )
        ]
    ),
    "checks-report": native_pb2.ReportCheckRequest(
        service=KEY,
        instance_id="a",
        check_id="ttl",
        state=model_pb2.CHECK_STATE_PASSING,
        output="ok",
    ),
    "snapshot-instance-checked": log_pb2.SnapshotInstance(
        id="a",
        definitions=DEFINITIONS,
        older=[log_pb2.SnapshotOwner(session_id=ID, definitions=DEFINITIONS)],
    ),
    "snapshot-service-revision": native_pb2.Snapshot(service=KEY, revision=9, service_revision=7),
    "delta-service-revision": native_pb2.Delta(service=KEY, revision=9, service_revision=7),
    "snapshot-companions": native_pb2.Snapshot(service=KEY, revision=9, companions=COMPANIONS),
    "delta-companions": native_pb2.Delta(service=KEY, revision=9, companions=COMPANIONS),
    "get-response-companions": native_pb2.GetResponse(revision=9, companions=COMPANIONS),
}
