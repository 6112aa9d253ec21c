"""The list of the other protocols' clients."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from support import seata_clients
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.nacos_clients import JAVA, connected, nacos_port, with_nacos
from support.waiting import until

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.clients.listing import ClientGroup, grouped, list_clients
from ssgovern.errors import PermissionDeniedError
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.port_clients import PortClients, SeenClient
from ssgovern.server.api.foreign.tickets import LIFE_MS
from ssgovern.wire.pb.clients_pb2 import PortClient


async def groups_of(served: Served) -> list[ClientGroup]:
    return (await list_clients(served.node.cluster_client, 30.0)).groups


def test_a_grpc_client_is_listed_while_it_is_connected(tmp_path: Path) -> None:
    """Both its connections get its service's name, and its stated address is only displayed."""

    async def body(served: Served) -> None:
        port, stated = served.ports["nacos"], "10.9.9.9"
        async with (
            connected(port, client_ip=stated, token=ADMIN.text) as naming,
            connected(port, client_ip=stated, labels={"AppName": "unknown"}) as config,
        ):
            await naming.register("orders", 8080)
            await config.ask("ConfigQueryRequest", dataId="a", group="G")
            first, second = await groups_of(served)
            assert first == ClientGroup(
                *("nacos", "orders", JAVA, "", False, ("no_login", "no_tls")),
                *((stated,), ("127.0.0.1",), 0),
            )
            assert (second.application, second.weaknesses) == ("orders", ("no_tls",))
            assert ADMIN.id in second.user
        await until(lambda: not served.node.port_loads.own().connections["nacos"])
        assert await groups_of(served) == []

    with_nacos(tmp_path, body, GUARDED | {"nacos.anonymous_roles": "registrar"})


def test_a_connection_counts_as_a_use_of_its_token(tmp_path: Path) -> None:
    """Regression: `tokens revoke` did not ask, although Java services depended on the token."""

    async def body(served: Served) -> None:
        access, port = AccessAdministration(served.registry), served.ports["nacos"]
        token = (await access.create_token(roles=["registrar"])).token
        id_ = token.split("_")[1]
        async with connected(port, token=token) as first, connected(port, token=token) as second:
            await first.register("orders", 1)
            await second.register("orders", 2)
            assert (await access.uses()).by_token[id_].sessions == 2
        await access.revoke_token(id_)
        await served.http["nacos"].get(f"/nacos/v1/ns/service/list?accessToken={token}")
        assert served.node.access.uses.refusals[id_].count >= 1

    with_nacos(tmp_path, body, GUARDED)


def test_http_clients_are_listed_for_administrators_only(tmp_path: Path) -> None:
    """A rejected client is not listed."""

    async def body(served: Served) -> None:
        access, http = AccessAdministration(served.registry), served.http
        await access.set_user("ann", create=True, password="long enough", roles=["registrar"])
        login = "ann", "long enough"
        instance = "/nacos/v1/ns/instance?serviceName=G@@cart&ip=10.1.1.1&port=80"
        await http["nacos"].post(instance, auth=login)
        await http["nacos"].get("/nacos/v1/ns/service/list", auth=login)
        await http["nacos"].get("/nacos/v1/ns/service/list?app=stranger")
        await http["eureka"].put("/eureka/apps/BILLING/1", auth=login)
        await http["consul"].put("/v1/agent/service/register", json={"Name": "stock"}, auth=login)
        await http["spring-config"].get("/<b>web/default", auth=login)
        assert [
            (group.protocol, group.application, group.user, group.addresses)
            for group in await groups_of(served)
        ] == [
            ("consul", "stock", "ann", ("127.0.0.1",)),
            ("eureka", "billing", "ann", ("127.0.0.1",)),
            ("nacos", "cart", "ann", ("10.1.1.1",)),
            ("spring-config", "<b>web", "ann", ("127.0.0.1",)),
        ]
        token = (await access.create_token(roles=["operator"])).token
        host, port = served.registry._session.map.nodes[1].address
        operator = ClusterClient(lambda: ssgovern.connect(f"{host}:{port}", token=token))
        with pytest.raises(PermissionDeniedError):
            await list_clients(operator, 30.0)
        await operator.close()

    settings = GUARDED | {"nacos.port": str(nacos_port())}
    with_protocols(tmp_path, "nacos eureka consul spring-config", body, settings)


def test_a_full_table_is_read_in_pages_and_says_that_it_is_full(tmp_path: Path) -> None:
    """No answer exceeds a frame, however long the clients' statements are."""

    async def body(served: Served) -> None:
        table = served.node.server.services["clients"].ports["nacos"].clients
        for number in range(limits.PORT_CLIENTS_MAX + 1):
            table.note(SeenClient(Caller(None, str(number)), False, "v" * 9000, "shop"))
        listing = await list_clients(served.node.cluster_client, 60.0)
        [group] = listing.groups
        assert (len(group.addresses), len(group.version)) == (limits.PORT_CLIENTS_MAX, 100)
        assert listing.incomplete == ["nacos"]

    with_nacos(tmp_path, body)


def test_a_silent_http_client_leaves_the_list() -> None:
    """A further request keeps it there."""
    now_s = 0.0
    table = PortClients(lambda: now_s)
    first, second = (SeenClient(Caller(None, address), False) for address in "ab")
    table.note(first)
    table.note(second)
    now_s = 10.0
    table.note(first)
    now_s = limits.PORT_CLIENT_KEPT_MS / 1000 + 1
    assert [client for client, _ in table.listed()] == [first]


def test_a_plain_login_is_listed_as_long_as_its_ticket_lasts() -> None:
    """A client logs in again only shortly before that."""
    now_s = 0.0
    table = PortClients(lambda: now_s)
    table.note_plain_login(Caller(None, "a"))
    now_s = LIFE_MS / 1000 - 1
    assert [client.caller.address for client, _ in table.listed()] == ["a"]
    now_s += 2
    assert not list(table.listed())


def test_the_weakest_come_first() -> None:
    """A password that any node has found weak is weak, and one that none has seen is unknown."""
    rows = [
        PortClient(application="a", user="u", is_tls=True, has_weak_password=False),
        PortClient(application="b", user="u", has_weak_password=False),
        PortClient(application="c", user="u", is_tls=True),
        PortClient(application="d", user="u", is_tls=True, address="1"),
        PortClient(application="d", user="u", is_tls=True, address="2", has_weak_password=True),
        PortClient(application="e", is_tls=True, has_weak_password=False),
    ]
    assert [(group.application, *group.weaknesses) for group in grouped(rows)] == [
        ("e", "no_login"),
        ("d", "weak_password"),
        ("c", "unknown_password"),
        ("b", "no_tls"),
        ("a",),
    ]


def test_zookeepers_and_seatas_connections_are_listed(tmp_path: Path) -> None:
    """Seata's clients name their application, and ZooKeeper's name nothing."""

    async def body(served: Served) -> None:
        kazoo = KazooClient(f"127.0.0.1:{served.ports['zookeeper']}", timeout=30)
        await asyncio.to_thread(kazoo.start, 60)
        try:
            await asyncio.to_thread(kazoo.exists, "/dubbo")
            async with seata_clients.connected(served.ports["seata"]):
                found = [group[:3] for group in await groups_of(served)]
                assert found == [("seata", "shop", "2.6.0"), ("zookeeper", "", "")]
        finally:
            await asyncio.to_thread(kazoo.stop)
            kazoo.close()

    with_protocols(tmp_path, "zookeeper seata", body)
