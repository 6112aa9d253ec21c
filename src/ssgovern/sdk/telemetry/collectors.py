"""Finds the collectors, whichever namespace the client is in.

Collectors register as instances of one service, whose name is defined here.
"""

from __future__ import annotations

from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.wire.pb import telemetry_pb2 as pb

COLLECTORS = ServiceKey(SYSTEM_NAMESPACE, DEFAULT_GROUP, "ssg-telemetry")
REPORT_PATH = "/ssg/v1/report"
PROTOBUF = "application/x-protobuf"


async def find_collectors(
    client: CapabilityClient, *, timeout: float | None = None
) -> list[pb.CollectorAddress]:
    """Return the collectors that a node has admitted, including unavailable ones, by id.

    Anybody who may register services could register a false collector, so a client must send its
    token only to the admitted ones.
    """
    response = await client.ask(
        "collectors",
        pb.CollectorsRequest(),
        pb.CollectorsResponse,
        repeatable=True,
        timeout=timeout,
    )
    return list(response.collectors)
