"""The Eureka port on real sockets."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import httpx
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.marks import sampled

from ssgovern import Instance, Status
from ssgovern.sdk.client.admin.access import AccessAdministration

JSON = {"accept": "application/json"}


def info(app: str, name: str, **more: Any) -> dict[str, Any]:
    fields = {
        "instanceId": name,
        "app": app.upper(),
        "vipAddress": app,
        "hostName": "h1",
        "ipAddr": "10.0.0.1",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {"name": "MyOwn"},
        "lastDirtyTimestamp": "1000",
    }
    return {"instance": fields | more}


async def read(http: httpx.AsyncClient, path: str, **options: Any) -> Any:
    response = await http.get(f"/eureka/{path}", headers=JSON, **options)
    assert response.status_code == 200, response.text
    [value] = response.json().values()
    return value


def test_both_sides_see_each_others_instances(tmp_path: Path) -> None:
    """Eureka's instances are ours under their own spelling, and ours are Eureka's."""

    async def body(served: Served) -> None:
        http = served.http["eureka"]
        sent = info("myOrders", "h1:o:80", metadata={"zone": "z1", "n": 1, "@class": "x"})
        assert (await http.post("/eureka/apps/myorders", json=sent)).status_code == 204
        [ours] = await served.registry.get("myOrders")
        assert (ours.id, ours.address, ours.zone) == ("h1:o:80", "10.0.0.1:8080", "z1")
        assert (dict(ours.metadata), ours.available) == ({"zone": "z1", "n": "1"}, True)
        back = await read(http, "v2/apps/MYORDERS/h1%3Ao%3A80")
        assert (back["hostName"], back["vipAddress"], back["status"]) == ("h1", "myOrders", "UP")

        await served.registry.register("pay", host="10.0.0.2", port=81, zone="z2")
        while (await http.get("/eureka/apps/PAY")).status_code == 404:
            await asyncio.sleep(0.01)
        [app] = (await read(http, "vips/pay"))["application"]
        [theirs] = app["instance"]
        assert (theirs["port"]["$"], theirs["metadata"]) == (81, {"zone": "z2"})
        root = ElementTree.fromstring((await http.get("/eureka/apps/")).content)
        assert root.findtext("apps__hashcode") == "UP_2_"
        assert root.find("application/instance/port").attrib == {"enabled": "true"}

        assert (await http.delete("/eureka/apps/MYORDERS/h1:o:80")).status_code == 200
        assert not await served.registry.get("myOrders")
        delta = await read(http, "apps/delta")
        actions = {app["name"]: app["instance"][0]["actionType"] for app in delta["application"]}
        assert (actions, delta["apps__hashcode"]) == (
            {"PAY": "ADDED", "MYORDERS": "DELETED"},
            "UP_1_",
        )

    with_protocols(tmp_path, "eureka", body)


def test_a_renewal_says_404_when_the_client_must_register(tmp_path: Path) -> None:
    """Unknown, newer and expired registrations get 404; a late registration changes nothing."""

    async def body(served: Served) -> None:
        http = served.http["eureka"]

        async def renew(name: str, dirty: int) -> int:
            url = f"/eureka/apps/WEB/{name}?status=UP&lastDirtyTimestamp={dirty}"
            return (await http.put(url)).status_code

        assert await renew("a", 1000) == 404
        lease = {"renewalIntervalInSecs": 1, "durationInSecs": 1}
        await http.post("/eureka/apps/WEB", json=info("web", "silent", leaseInfo=lease))
        await http.post("/eureka/apps/WEB", json=info("web", "a"))
        assert [await renew("a", dirty_ms) for dirty_ms in (999, 1000, 1001)] == [200, 200, 404]
        await http.post(
            "/eureka/apps/WEB", json=info("web", "a", lastDirtyTimestamp=5, status="DOWN")
        )
        assert (await read(http, "apps/WEB/a"))["status"] == "UP"
        while len(await served.registry.get("web")) > 1:
            await asyncio.sleep(0.05)
        assert (await renew("silent", 1000), await renew("a", 1000)) == (404, 200)

    async def after_a_restart(served: Served) -> None:
        assert (await served.http["eureka"].put("/eureka/apps/WEB/a")).status_code == 200

    with_protocols(tmp_path, "eureka", body)
    with_protocols(tmp_path, "eureka", after_a_restart)


def test_an_override_is_the_operators_switch(tmp_path: Path) -> None:
    """An override survives registration, ends with the instance, and works on any instance."""

    async def body(served: Served) -> None:
        http, url = served.http["eureka"], "/eureka/apps/WEB/a"

        async def statuses() -> tuple[str, str]:
            found = await read(http, "apps/WEB/a")
            assert not found["metadata"]
            return found["status"], found["overriddenStatus"]

        await http.post("/eureka/apps/WEB", json=info("web", "a"))
        for value in ("DOWN", "OUT_OF_SERVICE"):
            assert (await http.put(f"{url}/status?value={value}")).status_code == 200
            await http.post("/eureka/apps/WEB", json=info("web", "a", lastDirtyTimestamp=2000))
            assert await statuses() == (value, value)
            assert not (await served.registry.get("web"))[0].enabled
        await http.delete(f"{url}/status")
        assert await statuses() == ("UP", "UNKNOWN")
        await http.put(f"{url}/status?value=OUT_OF_SERVICE")
        await http.delete(url)
        await http.post("/eureka/apps/WEB", json=info("web", "a"))
        assert await statuses() == ("UP", "UNKNOWN")

        await served.registry.register(
            "web", host="h", port=1, instance_id="ours", status=Status.STARTING
        )
        while (await http.put("/eureka/apps/WEB/ours/status?value=OUT_OF_SERVICE")).is_error:
            await asyncio.sleep(0.01)
        assert (await read(http, "instances/ours"))["status"] == "STARTING"
        assert [instance.enabled for instance in await served.registry.get("web")] == [True, False]

    with_protocols(tmp_path, "eureka", body)


XML = """<?xml version="1.0" encoding="{encoding}"?>{doctype}
<instance><instanceId>x</instanceId><hostName>h</hostName><app>go</app><ipAddr>10.0.0.1</ipAddr>
<port enabled="false">80</port><securePort enabled="true">443</securePort>
<dataCenterInfo class="any.Thing"><name>MyOwn</name></dataCenterInfo>
<metadata><town>{town}</town></metadata></instance>"""


def test_xml_is_read_in_any_encoding_and_without_entities(tmp_path: Path) -> None:
    """The declared encoding applies, and a document type is rejected before it is expanded."""

    async def body(served: Served) -> None:
        http = served.http["eureka"]
        for encoding in ("UTF-8", "ISO-8859-1", "UTF-16"):
            text = XML.format(encoding=encoding, doctype="", town="Köln &amp; co")
            response = await http.post("/eureka/ns/prod/apps/GO", content=text.encode(encoding))
            assert response.status_code == 204, response.text
            found = await read(http, "ns/prod/apps/go/x")
            assert found["metadata"] == {"town": "Köln & co"}
        assert (await http.get("/eureka/apps/go")).status_code == 404
        secret = tmp_path / "secret"
        secret.write_text("secret")
        for entity in (f'SYSTEM "{secret.as_uri()}"', '"aaaaaaaaaa"'):
            doctype = f"<!DOCTYPE instance [<!ENTITY e {entity}>]>"
            text = XML.format(encoding="UTF-8", doctype=doctype, town="&e;")
            response = await http.post("/eureka/apps/GO", content=text)
            assert (response.status_code, "document type" in response.text) == (400, True)

    with_protocols(tmp_path, "eureka", body)


def test_clients_see_and_change_only_what_their_roles_allow(tmp_path: Path) -> None:
    """Passwords and tokens work as Basic credentials, and the hash is that of the visible part."""

    async def body(served: Served) -> None:
        http, access = served.http["eureka"], AccessAdministration(served.registry)
        await access.set_role("web", [("default", "web", ["read", "register"])])
        await access.set_user("ann", create=True, password="long enough", roles=["web"])
        ann, admin = ("ann", "long enough"), ("", ADMIN.text)
        response = await http.get("/eureka/apps")
        assert (response.status_code, "Basic" in response.headers["www-authenticate"]) == (
            401,
            True,
        )
        assert (await http.get("/eureka/apps", auth=("ann", "wrong"))).status_code == 401
        for app, auth, status in (("web", ann, 204), ("vault", ann, 403), ("vault", admin, 204)):
            response = await http.post(f"/eureka/apps/{app}", json=info(app, "a"), auth=auth)
            assert response.status_code == status
        for path in ("apps", "apps/delta"):
            assert (await read(http, path, auth=admin))["apps__hashcode"] == "UP_2_"
            found = await read(http, path, auth=ann)
            names = [app["name"] for app in found["application"]]
            assert (names, found["apps__hashcode"]) == (["WEB"], "UP_1_")
        for method, path, status in (
            ("PUT", "WEB/a", 200),
            ("PUT", "VAULT/a", 404),
            ("GET", "VAULT", 404),
            ("DELETE", "VAULT/a", 403),
            ("DELETE", "ABSENT/a", 403),
            ("PUT", "WEB/a/status?value=DOWN", 403),
            ("DELETE", "WEB/a", 200),
        ):
            response = await http.request(method, f"/eureka/apps/{path}", auth=ann)
            assert response.status_code == status, (method, path)
        # Each namespace in use takes one of the node's few subscriptions to groups.
        for method, path in (("GET", "apps"), ("PUT", "apps/WEB/a")):
            response = await http.request(method, f"/eureka/ns/other/{path}", auth=ann)
            assert response.status_code == 403, (method, path)
        await access.set_user("ann", password="another password")
        assert (await http.get("/eureka/apps", auth=ann)).status_code == 401

    with_protocols(tmp_path, "eureka", body, GUARDED)


def test_a_large_namespace_is_one_consistent_view(tmp_path: Path) -> None:
    """While 10,000 instances arrive, every full list has the hash of its own content."""
    total = sampled(10_000)

    async def body(served: Served) -> None:
        async def register() -> None:
            await served.registry.register_all(
                (f"s{n % 500}", Instance(f"i{n}", "10.0.0.1", 1 + n)) for n in range(total)
            )

        async with asyncio.TaskGroup() as tasks:
            count = 0
            await read(served.http["eureka"], "apps")
            tasks.create_task(register())
            while count < total:
                found = await read(served.http["eureka"], "apps")
                count = sum(len(app["instance"]) for app in found["application"])
                assert found["apps__hashcode"] == (f"UP_{count}_" if count else "")
                await asyncio.sleep(0.1)

    with_protocols(tmp_path, "eureka", body)


def test_empty_answers_keep_their_order_and_headers(tmp_path: Path) -> None:
    """Pipelined requests are answered in order, whether by a plain write or through ASGI."""

    def request(line: str, more: str = "", body: str = "") -> bytes:
        head = f"{line} HTTP/1.1\r\nhost: a\r\n{more}content-length: {len(body)}\r\n\r\n"
        return (head + body).encode()

    async def body(served: Served) -> None:
        info = '"app":"A","hostName":"h","ipAddr":"127.0.0.2","dataCenterInfo":{"name":"MyOwn"}'
        reader, writer = await asyncio.open_connection("127.0.0.1", served.ports["eureka"])
        writer.write(
            request("POST /eureka/apps/A", body=f'{{"instance":{{{info}}}}}')
            + request("PUT /eureka/apps/A/h")
            + request("PUT /eureka/apps/A/unknown")
            + request("PUT /eureka/apps/A/h", "connection: close\r\n")
        )
        answers = (await reader.read()).split(b"HTTP/1.1 ")[1:]
        writer.close()
        assert [answer[:3] for answer in answers] == [b"204", b"200", b"404", b"200"]
        assert all(b"\r\ndate: " in answer and b"nosniff\r\n" in answer for answer in answers)
        assert b"content-length" not in answers[0]
        assert answers[1].endswith(b"content-length: 0\r\n\r\n")
        assert answers[3].endswith(b"connection: close\r\n\r\n")

    with_protocols(tmp_path, "eureka", body)


def test_changes_last_as_long_as_in_eureka(tmp_path: Path) -> None:
    """Metadata ends with the next registration, and a status override with the lease."""

    async def body(served: Served) -> None:
        http, path = served.http["eureka"], "/eureka/apps/PAY"
        sent = info("pay", "i", leaseInfo={"durationInSecs": 2, "renewalIntervalInSecs": 1})
        await http.post(path, json=sent)
        await http.put(f"{path}/i/metadata?lane=gray")
        await http.put(f"{path}/i/status?value=OUT_OF_SERVICE")
        assert (await read(http, "apps/PAY/i"))["metadata"] == {"lane": "gray"}
        await http.post(path, json=sent)
        again = await read(http, "apps/PAY/i")
        assert (again["status"], "lane" in again["metadata"]) == ("OUT_OF_SERVICE", False)
        while (await http.get(f"{path}/i")).status_code != 404:
            await asyncio.sleep(0.05)
        await http.post(path, json=sent)
        assert (await read(http, "apps/PAY/i"))["status"] == "UP"

    with_protocols(tmp_path, "eureka", body)


def test_a_client_without_a_port_registers(tmp_path: Path) -> None:
    """Eureka's clients see the registered port; other callers never choose the instance."""

    async def body(served: Served) -> None:
        http = served.http["eureka"]
        for port in (0, -1):
            sent = info("job", "i", port={"$": port, "@enabled": "true"})
            assert (await http.post("/eureka/apps/JOB", json=sent)).status_code == 204
            listed = await read(http, "apps/JOB/i")
            assert (listed["port"]["$"], listed["status"]) == (port, "UP")
            assert [instance.available for instance in await served.registry.get("job")] == [False]

    with_protocols(tmp_path, "eureka", body)


def test_a_drain_names_the_port_that_it_cannot_vouch_for(tmp_path: Path) -> None:
    """The port is named once one of its clients has read the service."""

    async def body(served: Served) -> None:
        for port, expected in ((81, ()), (82, ("eureka",))):
            await served.registry.register("pay", host="10.0.0.2", port=port)
            release = await served.registry.drain("pay", f"10.0.0.2:{port}", grace=0)
            assert release.drained is not None
            assert release.drained.unconfirmed_ports == expected
            await read(served.http["eureka"], "apps")

    with_protocols(tmp_path, "eureka", body)


def test_names_may_have_spaces(tmp_path: Path) -> None:
    """A client whose application name has a space is listed, renewed and removed under it."""

    async def body(served: Served) -> None:
        http, path = served.http["eureka"], "/eureka/apps/MY%20SHOP"
        assert (await http.post(path, json=info("My Shop", "h:My Shop:80"))).status_code == 204
        app = await read(http, "apps/MY%20SHOP")
        [listed] = app["instance"]
        assert (app["name"], listed["app"]) == ("MY SHOP", "MY SHOP")
        assert listed["instanceId"] == "h:My Shop:80"
        assert len(await served.registry.get("My\N{OPEN BOX}Shop")) == 1
        for method in ("PUT", "DELETE"):
            assert (await http.request(method, f"{path}/h:My%20Shop:80")).status_code == 200

    with_protocols(tmp_path, "eureka", body)


def test_the_status_up_puts_a_waiting_instance_into_traffic(tmp_path: Path) -> None:
    """An orchestrator can start any instance, until the client reports its own status again."""

    async def body(served: Served) -> None:
        http = served.http["eureka"]
        for status in ("STARTING", "DOWN", "OUT_OF_SERVICE", "UNKNOWN"):
            await http.post("/eureka/apps/shop", json=info("shop", "a", status=status))
            assert (await read(http, "apps/shop/a"))["status"] == status
            assert (await http.put("/eureka/apps/shop/a/status?value=UP")).status_code == 200
            assert (await http.put(f"/eureka/apps/shop/a?status={status}")).status_code == 200
            assert (await read(http, "apps/shop/a"))["status"] == "UP"

    with_protocols(tmp_path, "eureka", body)
