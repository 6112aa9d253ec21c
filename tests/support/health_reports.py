"""The reports of a sound three-node cluster, for tests that then spoil one fact."""

from __future__ import annotations

from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.health.redaction import settings_of
from ssgovern.wire.pb import health_pb2 as pb

NOW_MS = 1_800_000_000_000
DAY_MS = 86_400_000
Reports = list[pb.NodeReport]


def sound() -> Reports:
    """Return the reports of nodes 1 to 3."""
    defaults = settings_of(load_config(None, {}, {}))
    return [pb.NodeReport(node_id=node, facts=_facts(node, defaults)) for node in (1, 2, 3)]


def _facts(node: int, defaults: dict[str, str]) -> pb.NodeFacts:
    own = {"node.id": str(node), "node.name": f"n{node}", "node.zone": f"z{node}"}
    host = {"listen.host": f"10.0.0.{node}", "http.host": f"10.0.0.{node}", "tls.cert": "node.pem"}
    year = pb.CertificateFacts(not_before_ms=NOW_MS - DAY_MS, not_after_ms=NOW_MS + 365 * DAY_MS)
    return pb.NodeFacts(
        status={"version": "1.0", "node_id": node},
        received_ms=NOW_MS,
        answered_ms=NOW_MS,
        settings=defaults | own | host,
        secrets={"marks": ["abc"]},
        keys=pb.KeyFacts(held=["a"]),
        certificates=[year, year],
        disk_free_bytes=50 << 30,
        descriptors_max=65_536,
        descriptors_open=40,
        machine=pb.MachineFacts(
            host_name=f"host-{node}",
            data_path="/var/lib/ss-govern",
            file_system="ext4",
            is_supervised=True,
            is_access_controlled=True,
        ),
    )
