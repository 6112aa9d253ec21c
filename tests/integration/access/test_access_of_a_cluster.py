"""Access control of real clusters: at every port, on every node, and after a node is killed."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

import httpx
import pytest
from support.clusters import is_whole, until_status
from support.guarded_clusters import SECONDS_MAX, SERVICES, Guarded, id_of, init, play
from support.waiting import until

import ssgovern
from ssgovern.sdk.client.admin.access import AccessAdministration


@pytest.mark.timeout(120)
@pytest.mark.stage("smoke")
def test_rights_hold_on_every_node_and_without_one_of_them(tmp_path: Path) -> None:
    """Every node enforces authentication, roles and revocations, even with one node killed."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=made["token"]) as admin:
            status = await until_status(admin, is_whole(3))
            administration = AccessAdministration(admin)
            await administration.set_user(
                "ann", create=True, password="a long password", roles=["admin"]
            )
            grants = [("prod", "default/*", ("read", "register"))]
            await administration.set_role("shop", grants)
            shop, late = [
                (await administration.create_token(roles=["shop"])).token for _ in range(2)
            ]
            for number in cluster.nodes:
                await cluster.is_refused(number, "")
                assert await cluster.status(number, shop, service=SERVICES[number]) in (200, 201)
                assert await cluster.status(number, shop, namespace="test") == 403
            async with cluster.connect(token=shop, namespace="prod") as registry:
                for service in SERVICES:
                    await registry.register(service, host="10.0.0.2", port=2)
            async with cluster.connect(token=shop, namespace="test") as registry:
                with pytest.raises(ssgovern.PermissionDeniedError):
                    await registry.register(SERVICES[0], host="10.0.0.2", port=2)
            only_first = ssgovern.connect(cluster.nodes[1].address, token=made["token"])
            async with only_first as first:
                await AccessAdministration(first).revoke_token(id_of(shop))
            await cluster.until_refused(2, shop)
            await cluster.until_refused(3, shop)

            killed = status.controller_id
            cluster.nodes[killed].kill(signal.SIGKILL)
            one, other = (number for number in cluster.nodes if number != killed)
            for number in (one, other):
                await cluster.is_refused(number, "")
                await cluster.is_refused(number, shop)
                assert await cluster.status(number, late, namespace="test") == 403
            left = ssgovern.connect(cluster.nodes[one].address, token=made["token"], timeout=60.0)
            async with left as remaining:
                await AccessAdministration(remaining).revoke_token(id_of(late))
            await cluster.until_refused(other, late)

    play(cluster, program)


@pytest.mark.timeout(120)
def test_access_settings_survive_founding_a_cluster(tmp_path: Path) -> None:
    """The founding node's tokens, users and roles are valid on all nodes of the cluster."""
    cluster = Guarded(tmp_path, 1, 1)
    first = cluster.nodes[1]
    made = init("--data-dir", str(first.data_dir))
    clustered, first.arguments = first.arguments, ("--node-id", "1", "--node-name", "n1")
    first.start()

    async def program() -> None:
        async with ssgovern.connect(first.address, token=made["token"], timeout=30.0) as admin:
            administration = AccessAdministration(admin)
            await administration.set_role("shop", [("prod", "*", ("read", "register"))])
            shop = (await administration.create_token(roles=["shop"])).token
            assert first.kill(signal.SIGTERM) == 0
            first.arguments = clustered
            cluster.start()
            await until_status(admin, lambda status: sum(node.live for node in status.nodes) == 2)
        async with cluster.connect(token=made["token"]) as admin:
            state = (await AccessAdministration(admin).show()).state
            assert [user.name for user in state.users] == ["admin"]
            assert [role.name for role in state.roles] == ["shop"]
        for number in cluster.nodes:
            await cluster.is_refused(number, "")
            assert await cluster.status(number, shop) in (200, 201)
            assert await cluster.status(number, shop, namespace="test") == 403

    play(cluster, program)


@pytest.mark.timeout(120)
def test_every_node_filters_services_by_rights(tmp_path: Path) -> None:
    """Every node limits lists, changes, events and subscriptions to the readable services."""
    made = init("--cluster")
    first = ("--access-admin-token-hash", made["admin_token_hash"])
    cluster = Guarded(tmp_path, 3, 0, "--cluster-copies", "2", *first)
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=made["token"], namespace="prod") as admin:
            await until_status(admin, is_whole(3))
            administration = AccessAdministration(admin)
            await administration.set_user("a", create=True, password="a long one", roles=["admin"])
            await administration.set_role("shop", [("prod", "default/orders-*", ("read",))])
            shop = (await administration.create_token(roles=["shop"])).token
            hidden = [f"hidden-{service}" for service in SERVICES]
            for service in (*SERVICES, *hidden):
                await admin.register(service, host="10.0.0.2", port=2)
            async with (
                cluster.connect(token=shop, namespace="prod") as client,
                client.subscribe_prefix("") as following,
            ):
                assert [summary.service for summary in await client.services()] == SERVICES
                assert following.services == tuple(SERVICES)
                for number in cluster.nodes:
                    await is_told_of_orders(cluster.http[number], shop, admin)
                assert following.services == tuple(SERVICES)
                await hears_no_more(cluster.http[1], shop, admin)
                await until(lambda: following.services == (hidden[0],) and following.is_current)

    async def hears_no_more(port: int, token: str, admin: ssgovern.Registry) -> None:
        """Check that a change of rights ends an event stream before any further event."""
        base, headers = f"http://127.0.0.1:{port}/api/v1", {"authorization": f"Bearer {token}"}
        stream, hidden = {"accept": "text/event-stream"}, f"default/hidden-{SERVICES[0]}"
        async with (
            httpx.AsyncClient(base_url=base, headers=headers, timeout=SECONDS_MAX) as http,
            http.stream("GET", "/events?limit=1", headers=stream) as events,
        ):
            lines = events.aiter_lines()
            assert await anext(lines) == "event: event"
            await AccessAdministration(admin).set_role("shop", [("prod", hidden, ("read",))])
            async with asyncio.timeout(SECONDS_MAX):
                while (await http.get(f"/namespaces/prod/services/{hidden}")).status_code != 200:
                    await asyncio.sleep(0.01)
            await admin.register(SERVICES[1], host="10.0.0.4", port=port)
            left = [line async for line in lines if line.startswith("event: ")]
            assert left == ["event: error", "event: failure"]

    async def is_told_of_orders(port: int, token: str, admin: ssgovern.Registry) -> None:
        headers = {"authorization": f"Bearer {token}"}
        base = f"http://127.0.0.1:{port}/api/v1"
        async with httpx.AsyncClient(base_url=base, headers=headers, timeout=SECONDS_MAX) as http:
            listed: list[str] = []
            page_token = ""
            while page_token is not None:
                query = {"page_size": 3, "page_token": page_token}
                answer = await http.get("/namespaces/prod/services", params=query)
                assert "hidden" not in answer.text
                listed += [entry["service"] for entry in answer.json()["services"]]
                page_token = answer.json()["next_page_token"]
            assert listed == SERVICES
            for path, names in (
                ("/namespaces", ["prod"]),
                ("/namespaces/prod/changes", SERVICES),
                ("/events", SERVICES),
            ):
                answer = await http.get(path)
                assert "hidden" not in answer.text
                assert all(name in answer.text for name in names)
            stream = {"accept": "text/event-stream"}
            async with http.stream("GET", "/namespaces/prod/changes", headers=stream) as changes:
                lines = changes.aiter_lines()
                while await anext(lines) != "event: current":
                    pass
                for service in (f"hidden-{SERVICES[0]}", SERVICES[0]):
                    await admin.register(service, host="10.0.0.3", port=port)
                while not (line := await anext(lines)).startswith('data: {"n'):
                    assert "hidden" not in line
                assert json.loads(line.removeprefix("data: "))["service"] == SERVICES[0]

    play(cluster, program)


@pytest.mark.timeout(120)
def test_a_restarting_cluster_rejects_no_valid_token(tmp_path: Path) -> None:
    """A valid token is not rejected while a restarted node is still loading its access rules."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 1, 0, "--access-admin-token-hash", made["admin_token_hash"])
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=made["token"]) as admin:
            await until_status(admin, is_whole(1))
            administration = AccessAdministration(admin)
            await administration.set_user(
                "ann", create=True, password="a long password", roles=["admin"]
            )
            token = (await administration.create_token(owner="ann")).token
        async with cluster.connect(token=token) as registry:
            await registry.register("orders", host="10.0.0.1", port=1)
            cluster.nodes[1].kill(signal.SIGKILL)
            cluster.nodes[1].start()
            assert len(await registry.get("orders")) == 1
        await cluster.is_refused(1, f"{token[:-1]}{'1' if token[-1] == '0' else '0'}")

    play(cluster, program)


@pytest.mark.timeout(120)
def test_a_version_records_its_author_through_any_node(tmp_path: Path) -> None:
    """Through any node, a version's author is the token's owner and edit conflicts are caught."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    cluster.start()
    author = f"token {id_of(made['token'])}"

    async def program() -> None:
        async with cluster.connect(token=made["token"]) as admin:
            await until_status(admin, is_whole(3))
        headers = {"authorization": f"Bearer {made['token']}"}
        async with httpx.AsyncClient(timeout=SECONDS_MAX, headers=headers) as client:
            groups = [
                f"http://127.0.0.1:{port}/api/v1/namespaces/prod/config/default"
                for port in cluster.http.values()
            ]
            for number, group in enumerate(groups):
                for item in SERVICES:
                    said = {"if-match": f'"{number}"'} if number else {"if-none-match": "*"}
                    body = {"content": f"{number}"}
                    changed = await client.put(f"{group}/{item}", json=body, headers=said)
                    assert changed.json()["version"] == number + 1, changed.text
                    late = await client.put(f"{group}/{item}", json={"content": ""}, headers=said)
                    assert late.status_code == 412
            for group in groups:
                found = (await client.get(group)).json()["items"]
                assert [(entry["name"], entry["author"]) for entry in found] == [
                    (item, author) for item in SERVICES
                ]

    play(cluster, program)
