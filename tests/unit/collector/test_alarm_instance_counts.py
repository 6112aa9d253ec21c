"""The alarm metric `instances` counts processes, and not the records that features keep."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from ssgovern.capabilities.election import terms
from ssgovern.collector.alarms.instance_counts import InstanceCounts
from ssgovern.model.names import GATEWAYS_GROUP, ServiceKey
from ssgovern.protocols.consul import names as consul_names
from ssgovern.protocols.consul import sessions as consul_sessions
from ssgovern.protocols.zookeeper import sessions as zookeeper_sessions
from ssgovern.sdk.client.values import ServiceSummary


@pytest.mark.parametrize(
    "group",
    [
        GATEWAYS_GROUP,
        terms.GROUP,
        consul_names.NODES_GROUP,
        consul_sessions.GROUP,
        zookeeper_sessions.GROUP,
    ],
)
@pytest.mark.parametrize("wanted", [(), ("orders", "nodes")])
def test_a_record_is_no_instance(group: str, wanted: tuple[str, ...]) -> None:
    """A record neither fires an alarm for all services, nor adds to a service of its name."""

    async def services() -> list[ServiceSummary]:
        return [
            _summary("default", "orders", 1),
            _summary(group, "orders", 1),
            _summary(group, "nodes", 0),
        ]

    counts = asyncio.run(InstanceCounts().read(SimpleNamespace(services=services), wanted))
    assert dict(counts) == {"orders": 1}


def _summary(group: str, service: str, available: int) -> ServiceSummary:
    return ServiceSummary(ServiceKey("default", group, service), 1, available, revision=1)
