"""`openStream` on one simulated node: what it carries, and whom it refuses."""

import asyncio
import json

import pytest
from support.foreign import ADMIN, GUARDED
from support.pollers import Poller, ask, until, with_polled_cluster
from support.streamers import Socket, Streamer

from ssgovern.capabilities.configuration.guards import REVEAL
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.http.websocket import MESSAGE_BYTES_MAX


def test_only_changes_are_sent_and_additions_at_once():
    async def body(cluster):
        admin, loop = cluster.admin, asyncio.get_running_loop()
        web = Streamer("web", 1, "orders", "stock", items=("a.txt",), serves="web")
        cluster.start(web)
        await web.ready()
        await asyncio.sleep(10)
        answers = len(web.answers)
        await asyncio.sleep(60)
        assert len(web.answers) == answers, "at rest, there are only heartbeats"
        assert len(await admin.get("web")) == 1
        for port in range(1, 4):
            await admin.register("orders", host="h", port=port)
            began_s = loop.time()
            await until(lambda port=port: len(web.ids("orders")) == port)
            assert loop.time() - began_s < 0.1
        [service] = web.pushes[-1]["services"]
        assert [instance["id"] for instance in service["instances"]] == ["h:3"]
        await asyncio.sleep(1)
        assert [entry["service"] for entry in web.sent[-1]["changes"]["services"]] == ["orders"]
        await admin.configuration.publish("a.txt", "new")
        assert (await admin.configuration.wait_applied("a.txt", timeout=5)).subscribers == 1
        assert web.items["a.txt"]["content"] == "new"

    with_polled_cluster(body)


def test_a_wait_need_not_wait_for_the_heartbeat_that_confirms_a_push():
    async def body(cluster):
        admin, loop = cluster.admin, asyncio.get_running_loop()
        await admin.register("orders", host="h", port=1)
        web = Streamer("web", 1, "orders")
        cluster.start(web)
        await web.ready()
        await asyncio.sleep(10)
        await admin.register("orders", host="h", port=2)
        position = admin._watches._acknowledged.of(ServiceKey("default", "default", "orders"))
        await until(lambda: web.pushes)
        began_s = loop.time()
        delivery = await admin.await_applied("orders", position)
        assert (delivery.complete, delivery.subscribers) == (True, 1)
        assert loop.time() - began_s < 0.5

    with_polled_cluster(body)


def test_pushes_that_cross_their_confirmations_lose_nothing():
    """A service grows without a pause, and a drain in the middle of that still ends."""

    async def body(cluster):
        admin = cluster.admin
        await admin.register("orders", host="h", port=1)
        web = Streamer("web", 1, "orders")
        cluster.start(web)
        await web.ready()
        await asyncio.sleep(10)

        async def grow():
            for port in range(2, 301):
                await admin.register("orders", host="h", port=port)
                await asyncio.sleep(0.001 * (port % 97))

        growing = cluster.tasks.create_task(grow())
        await asyncio.sleep(5)
        assert (await admin.drain("orders", "h:1")).complete
        assert "h:1" not in web.ids("orders")
        assert not growing.done()
        await growing
        await until(lambda: len(web.ids("orders")) == 299)
        assert len(web.sent) < len(web.pushes) / 4

    with_polled_cluster(body)


def test_the_read_of_a_secret_is_audited_while_the_stream_is_open():
    async def body(cluster):
        await AccessAdministration(cluster.admin).create_token(roles=["admin"])
        await cluster.admin.configuration.publish("db.txt", "hunter2", secret=True)
        web = Streamer("web", 1, items=("db.txt",), token=ADMIN.text)
        cluster.start(web)
        await web.ready()
        assert web.items["db.txt"]["content"] == "hunter2"
        page = await cluster.in_node(1, cluster.nodes[1].cluster_client.audit("", "", 100))
        reads = [entry for entry in page.entries if entry.operation == REVEAL.operation]
        assert ["db.txt" in entry.subject for entry in reads] == [True]

    with_polled_cluster(body, settings=GUARDED | {"config.keys": "0a" * 32}, token=ADMIN.text)


def test_a_drain_waits_for_a_stream_also_after_it_has_closed():
    async def drain(port):
        path = f"services/default/orders/instances/h:{port}/drain"
        _, answer = await ask(1, "POST", path, {"timeout_ms": 3_000})
        return [caller["client_name"] for caller in answer["lacking"]]

    async def body(cluster):
        for port in range(1, 5):
            await cluster.admin.register("orders", host="h", port=port)
        web = Streamer("web", 1, "orders")
        [running] = cluster.start(web)
        await web.ready()
        assert await drain(1) == []
        web.is_stuck = True
        assert await drain(2) == ["web"]
        running.cancel()
        assert await drain(3) == ["web"]

    with_polled_cluster(body)


def test_changes_to_an_unknown_state_are_not_applied():
    async def body(cluster):
        web = Poller("web", 1, "orders")
        async with Socket(1) as socket:
            added = {"id": web.id, "changes": {"services": [{"service": "stock"}]}}
            assert (await socket.ask(poll=added | {"serial": 1}))[1]["resend"]
            await socket.ask(poll={"id": web.id, "serial": 2, "state": web.state()})
            assert (await socket.ask(poll=added | {"serial": 4}))[1]["resend"]
            await socket.ask(poll=added | {"serial": 3})
            await until(lambda: cluster.programs_at(1) == 1)
            assert len((await cluster.admin.subscribers("stock")).subscribers) == 1
            assert (await socket.ask(poll={"id": "another-one", "serial": 1}))[0] == 400

    with_polled_cluster(body)


def test_a_stream_has_the_rights_of_its_token():
    """They apply to its polls and its other requests, and a revocation ends it."""

    async def body(cluster):
        admin, access = cluster.admin, AccessAdministration(cluster.admin)
        await access.create_token(roles=["admin"])
        async with Socket(1) as refused:
            assert refused.status == 401
        own = ("default", "default/web", ["register"])
        await access.set_role("web", [own, ("default", "default/orders", ["read"])])
        created = await access.create_token(roles=["web"])
        web = Streamer("web", 1, "orders", serves="web", token=created.token)
        cluster.start(web)
        await web.ready()
        async with Socket(1, "timeout_ms=600000", web.authorization) as socket:
            other = {
                "path": "services/default/orders/instances/a",
                "body": {"host": "h", "port": 1},
            }
            assert (await socket.ask(method="PUT", **other))[0] == 403
            assert (await socket.ask(path="../../access/users"))[0] == 404
            await access.set_role("web", [own])
            await admin.register("orders", host="hidden", port=1)
            await asyncio.sleep(10)
            assert "hidden" not in json.dumps(web.answers)
            assert "'read'" in web.services["orders"]["problem"]
            await access.revoke_token(created.token.split("_")[1])
            assert "token" in await socket.closed()

    with_polled_cluster(body, settings=GUARDED, token=ADMIN.text)


def test_a_program_learns_that_its_lease_is_not_renewed():
    """Knowing a lease's token does not replace the right `register`."""

    async def body(cluster):
        access = AccessAdministration(cluster.admin)
        await access.create_token(roles=["admin"])
        program = Streamer("web", 1, "orders", token=ADMIN.text)
        await program.register("web")
        program.authorization = f"Bearer {(await access.create_token(roles=['reader'])).token}"
        cluster.start(program)
        await asyncio.sleep(20)
        assert [answer["lease_age_ms"] for answer in program.answers[-3:]] == [None] * 3
        assert not await cluster.admin.get("web")

    with_polled_cluster(body, settings=GUARDED, token=ADMIN.text)


def test_another_sites_page_cannot_open_a_stream():
    async def body(_cluster):
        async with Socket(1, origin="https://elsewhere.example") as refused:
            assert refused.status == 403

    with_polled_cluster(body)


@pytest.mark.parametrize(
    ("text", "reason"),
    [("{", "JSON"), ('{"request": 1, "pol": {}}', "pol"), (" " * (MESSAGE_BYTES_MAX + 1), "limit")],
    ids=["no JSON", "misspelt", "too long"],
)
def test_a_bad_message_ends_the_stream_with_its_reason(text, reason):
    async def body(_cluster):
        async with Socket(1) as socket:
            socket.send_text(text)
            assert reason in await socket.closed()

    with_polled_cluster(body)


def test_doctor_names_a_program_whose_proxy_drops_the_upgrade():
    async def body(cluster):
        async def advice():
            asked = cluster.nodes[1].health.health(is_admin=True, age_s_max=0)
            findings = (await cluster.in_node(1, asked)).findings
            return [finding.detail for finding in findings if finding.check == "polling-upgrade"]

        path, key = "following/default/stream?name=web", {"sec-websocket-key": "a2V5"}
        status, problem = await ask(1, "GET", path, **key)
        assert (status, problem["fields"]["field"]) == (400, "upgrade")
        assert await advice() == ["web"]
        await asyncio.sleep(200)
        assert not await advice()

    with_polled_cluster(body)
