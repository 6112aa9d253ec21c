"""All kinds of clients read one copy of a topic, and a node needs no socket to read its shards."""

import httpx
import psutil
from support.foreign import with_protocols
from support.pollers import API, Poller
from support.ports import free_port

from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME

ORDERS = ServiceKey("default", "default", "orders")


def test_a_port_and_a_polling_program_share_one_subscription(tmp_path):
    port, program = free_port(), Poller("web", 1, "orders")

    async def body(served):
        registry, node = served.registry, served.node
        await registry.register("orders", host="h", port=1)
        asked = {"id": program.id, "serial": 1, "state": program.state()}
        async with httpx.AsyncClient(trust_env=False, verify=False, timeout=60) as http:
            url = f"http://127.0.0.1:{port}{API}/following/default/all?wait=30s"
            assert '"h:1"' in (await http.post(url, json=asked)).text
        listed = await served.http["consul"].get("/v1/health/service/orders")
        assert len(listed.json()) == 1
        assert len(node.push.subscriptions.audience(ORDERS)) == 1
        names = {
            subscriber.client_name
            for subscriber in (await registry.subscribers("orders")).subscribers
        }
        assert names == {"web", NODE_CLIENT_NAME}
        sockets = psutil.Process().net_connections("tcp")
        dialled = [socket for socket in sockets if socket.raddr == node.server.address]
        assert len(dialled) == 1, "only the test's own client"

    with_protocols(tmp_path, "consul", body, {"http.port": str(port), "telemetry.start": "never"})
