"""A drain names a port only for the services that its clients have read."""

from __future__ import annotations

import asyncio
from pathlib import Path

import dns.asyncquery
import dns.message
import pytest
from kazoo.client import KazooClient
from support.foreign import Served, with_protocols


def _list_children(port: int, path: str) -> None:
    client = KazooClient(f"127.0.0.1:{port}")
    client.start(timeout=60)
    try:
        assert client.get_children(path)
    finally:
        client.stop()
        client.close()


async def _read_pay(served: Served, protocol: str) -> None:
    port = served.ports[protocol]
    if protocol == "dns":
        query = dns.message.make_query("pay.service.consul", "A")
        assert (await dns.asyncquery.udp(query, "127.0.0.1", port=port, timeout=30)).answer
    elif protocol == "zookeeper":
        await asyncio.to_thread(_list_children, port, "/services/pay")
    else:
        paths = {
            "consul": "/v1/health/service/pay",
            "nacos": "/nacos/v1/ns/instance/list?serviceName=pay",
        }
        assert "10.0.0.2" in (await served.http[protocol].get(paths[protocol])).text


@pytest.mark.parametrize("protocol", ["consul", "dns", "nacos", "zookeeper"])
def test_a_port_is_not_named_for_the_other_services_of_a_group(
    tmp_path: Path, protocol: str
) -> None:
    """Most of these ports follow a whole group to answer for one service."""

    async def body(served: Served) -> None:
        for service in ("pay", "mail"):
            await served.registry.register(service, host="10.0.0.2", port=80)
        await _read_pay(served, protocol)
        for service, expected in (("pay", (protocol,)), ("mail", ())):
            release = await served.registry.drain(service, "10.0.0.2:80", grace=0)
            assert release.drained is not None
            assert release.drained.unconfirmed_ports == expected

    with_protocols(tmp_path, protocol, body)
