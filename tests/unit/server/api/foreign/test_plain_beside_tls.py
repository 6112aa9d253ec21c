"""Ports that accept plain connections beside TLS."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path

import grpc
import httpx
from support.certificates import Papers
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.nacos_clients import connected, with_nacos

from ssgovern.capabilities.clients.listing import list_clients
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.transport.plain_or_tls import PlainOrTls
from ssgovern.transport.tls import TlsListener

ITEM = {"dataId": "a", "group": "DEFAULT_GROUP", "content": "b"}


def _tls(papers: Papers, *plain: str) -> dict[str, str]:
    files = {"tls.cert": str(papers.cert), "tls.key": str(papers.key), "tls.ca": str(papers.ca)}
    return files | {f"{name}.accept_plain": "true" for name in plain}


def _client(papers: Papers) -> httpx.AsyncClient:
    return httpx.AsyncClient(verify=ssl.create_default_context(cafile=papers.ca), trust_env=False)


def test_both_nacos_ports_take_both_kinds_and_only_tls_is_an_admin(tmp_path: Path) -> None:
    """An admin's token from loopback has all other rights without TLS, whatever headers say."""
    papers = Papers(tmp_path / "tls")

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        secure = grpc.ssl_channel_credentials(papers.ca.read_bytes())
        async with _client(papers) as http:
            for scheme, credentials, status in (("http", None, 403), ("https", secure, 200)):
                url = f"{scheme}://127.0.0.1:{port}/nacos/v1"
                form = {"username": "x", "password": ADMIN.text}
                login = (await http.post(f"{url}/auth/login", data=form)).json()
                assert login["globalAdmin"] == (scheme == "https")
                headers = {"accessToken": login["accessToken"], "x-forwarded-proto": "https"}
                for tenant, wanted in (("prod", 200), ("ssg-system", status)):
                    fields = {**ITEM, "tenant": tenant}
                    answer = await http.post(f"{url}/cs/configs", data=fields, headers=headers)
                    assert answer.status_code == wanted, answer.text
                    async with connected(port, token=ADMIN.text, credentials=credentials) as client:
                        said = await client.ask("ConfigPublishRequest", **fields)
                        assert (said.get("errorCode") or 200) == wanted

    with_nacos(tmp_path, body, {**GUARDED, **_tls(papers, "nacos")})


def test_a_plain_login_is_listed_although_the_connection_has_tls(tmp_path: Path) -> None:
    """Regression: `clients --weak` was empty while Dubbo sent its token in clear."""
    papers = Papers(tmp_path / "tls")

    async def body(served: Served) -> None:
        port, form = served.ports["nacos"], {"username": "x", "password": ADMIN.text}
        secure = grpc.ssl_channel_credentials(papers.ca.read_bytes())
        async with _client(papers) as http:
            for scheme, expected in (("https", []), ("http", [("(login)", ("no_tls",))])):
                url = f"{scheme}://127.0.0.1:{port}/nacos/v1/auth/login"
                ticket = (await http.post(url, data=form)).json()["accessToken"]
                async with connected(port, token=ticket, credentials=secure) as client:
                    await client.register("orders", 8080)
                    groups = (await list_clients(served.node.cluster_client, 30.0)).groups
                assert [
                    (group.version, group.weaknesses) for group in groups if group.weaknesses
                ] == expected

    with_nacos(tmp_path, body, {**GUARDED, **_tls(papers, "nacos")})


def test_a_plain_connection_follows_changes_of_rights(tmp_path: Path) -> None:
    """It does not gain `admin` with its user, and it ends when its user is disabled."""
    papers = Papers(tmp_path / "tls")

    async def body(served: Served) -> None:
        access, node = AccessAdministration(served.registry), served.node.access
        await access.set_user("ann", create=True, password="long enough", roles=["reader"])
        plain = node.without_admin(node.user("ann"))
        await access.set_user("ann", roles=["admin"])
        assert "write" in plain.everywhere
        assert not node.is_admin(plain)
        await access.set_user("ann", disabled=True)
        assert plain.refusal
        await access.set_user("ann", disabled=False)
        assert not node.without_admin(node.user("ann")).refusal

    with_nacos(tmp_path, body, {**GUARDED, **_tls(papers, "nacos")})


def test_each_port_decides_for_itself(tmp_path: Path) -> None:
    """TLS alone stays the default, and other protocols' HTTP and TCP ports take the setting."""
    papers = Papers(tmp_path / "tls")

    async def body(served: Served) -> None:
        async with _client(papers) as http:
            for name, path, plain in (
                ("eureka", "eureka/apps", 200),
                ("consul", "v1/kv/?keys", 400),
            ):
                place = f"127.0.0.1:{served.ports[name]}/{path}"
                bearer = {"authorization": f"Bearer {ADMIN.text}"}
                assert (await http.get(f"http://{place}", headers=bearer)).status_code == plain
                assert (await http.get(f"https://{place}", headers=bearer)).status_code in (
                    200,
                    404,
                )
        for tls in (None, ssl.create_default_context(cafile=papers.ca)):
            port = served.ports["zookeeper"]
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
            writer.write(b"ruok")
            assert await reader.read() == b"imok"
            writer.close()

    settings = {**GUARDED, **_tls(papers, "eureka", "zookeeper")}
    with_protocols(tmp_path, "eureka consul zookeeper", body, settings)


def test_without_access_control_plain_connections_are_refused(tmp_path: Path) -> None:
    """There everybody is an admin, which a plain connection never is."""
    papers = Papers(tmp_path / "tls")

    async def body(served: Served) -> None:
        place = f"127.0.0.1:{served.ports['eureka']}/eureka/apps"
        async with _client(papers) as http:
            assert (await http.get(f"https://{place}")).status_code == 200
            assert "access init" in (await http.get(f"http://{place}")).text

    with_protocols(tmp_path, "eureka", body, _tls(papers, "eureka"))


def test_silent_connections_are_handed_to_the_port(tmp_path: Path) -> None:
    """Neither time nor number lets connections pile up before the port's own limits."""
    listener = TlsListener(Papers(tmp_path).listening)

    class Greeting(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            assert isinstance(transport, asyncio.Transport)
            transport.write(b"plain")
            transport.close()

    async def first_of(both: PlainOrTls, count: int) -> bytes:
        loop = asyncio.get_running_loop()
        async with await loop.create_server(both.accepting(Greeting, b""), "127.0.0.1") as server:
            address = server.sockets[0].getsockname()
            streams = [await asyncio.open_connection(*address) for _ in range(count)]
            greeting = await streams[0][0].read()
            both.stop()
            for reader, writer in streams:
                assert await reader.read() == b""
                writer.close()
            return greeting

    assert asyncio.run(first_of(PlainOrTls(listener, silence_ms=1), 1)) == b"plain"
    crowded = PlainOrTls(listener, silence_ms=600_000, silent_max=2)
    assert asyncio.run(first_of(crowded, 3)) == b"plain"
