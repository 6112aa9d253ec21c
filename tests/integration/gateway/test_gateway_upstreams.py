"""A real gateway forwards to URLs, and to instances that speak TLS."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from support.certificates import ca, node_certificate
from support.entry_gateway import HEAD, documents_of, running_gateway
from support.ports import free_port
from support.proxies import get, running_site
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.errors import InvalidArgumentError
from ssgovern.gateway.agent.hosts import HostNames
from ssgovern.model import Instance
from ssgovern.server.node.tls.certificates import write_pem


class _Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = f"{getattr(self.connection, 'sni', '-')} {self.headers['host']} {self.path}".encode()
        more = b"set-cookie: a=%b\r\n" % (b"x" * 500) * int(self.headers.get("x-cookies", 0))
        head = b"HTTP/1.0 200 OK\r\n%bcontent-length: %d\r\n\r\n" % (more, len(body))
        self.wfile.write(head + body)


@contextmanager
def echoing(
    folder: Path, *hosts: str, authority: str = "test CA", curve: str = ""
) -> Iterator[int]:
    """Answer with the SNI, the host and the path; by TLS if there are `hosts` to certify."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Echo) as server:
        if hosts:
            files = folder / f"{server.server_port}.pem", folder / f"{server.server_port}.key"
            write_pem(node_certificate(authority, hosts), *files)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*files)
            if curve:
                context.set_ecdh_curve(curve)
            context.sni_callback = lambda connection, name, _: setattr(connection, "sni", name)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def test_only_a_server_with_the_right_certificate_gets_requests() -> None:
    """That holds for a URL and for an instance, by name and by address. Headers have a set size."""
    with running_site() as site, ExitStack() as stack:
        good, other, plain = (
            stack.enter_context(echoing(site.path, *hosts))
            for hosts in (("localhost", "127.0.0.1"), ("*.shop.test",), ())
        )
        foreign = stack.enter_context(echoing(site.path, "localhost", authority="foreign"))
        curved = stack.enter_context(echoing(site.path, "localhost", curve="secp384r1"))
        company = stack.enter_context(echoing(site.path, "localhost", authority="company"))
        # The name is the hash of a subject. We need not compute it, since Envoy gets one file.
        (system := site.path / "certs").mkdir()
        (system / "0123abcd.0").write_bytes(ca("company").cert)
        (system / "4567abcd.0").symlink_to("gone.pem")
        (system / "not-installed.pem").write_bytes(ca("foreign").cert)
        site.env["SSL_CERT_DIR"] = f"{site.path}/missing:{system}"
        registry = stack.enter_context(ssgovern.blocking.connect(site.node.address))
        secure, named = {"secure": "true"}, {"secure": "true", "server-name": "a.shop.test"}
        for service, host, at, metadata in (
            ("by-host", "localhost", good, secure),
            ("mixed", "127.0.0.1", other, named),
            ("mixed", "127.0.0.1", plain, {}),
            ("misnamed", "127.0.0.1", other, secure | {"server-name": "no name"}),
        ):
            registry.register(service, host=host, port=at, metadata=metadata)
        ways = {
            f"https://localhost:{good}/v1/": {f"localhost localhost:{good} /v1/a?b=c"},
            f"https://127.0.0.1:{good}": {f"None 127.0.0.1:{good} /a?b=c"},
            f"http://localhost:{plain}": {f"- localhost:{plain} /a?b=c"},
            "by-host": {"localhost shop /a?b=c"},
            "mixed": {"a.shop.test shop /a?b=c", "- shop /a?b=c"},
            f"https://localhost:{other}": {503},
            f"https://localhost:{foreign}": {503},
            f"https://127.0.0.1:{foreign}": {503},
            "misnamed": {503},
            f"https://localhost:{curved}": {f"localhost localhost:{curved} /a?b=c"},
            f"https://localhost:{company}": {f"localhost localhost:{company} /a?b=c"},
            f"https://127.0.0.1:{(closed := free_port())}": {503},
        }
        rules = [
            f"- {{match: {{path: /{n}/*}}, strip: /{n}, forward: '{to}'}}"
            for n, to in enumerate(ways)
        ]
        own_host = "headers: {request: {set: {host: h}}}"
        rules.append(f"- {{forward: 'http://127.0.0.1:{plain}/b', {own_host}}}")
        (authority := site.path / "ca.pem").write_bytes(ca().cert)
        options = ("--port", port := free_port(), "--concurrency", 1, "--upstream-ca", authority)
        options += ("--access-log", log := site.path / "access.log")
        gateway = site.start("gateway", *options, "--max-header-size", 90).says("serves")
        site.apply(HEAD + "\n".join(rules))
        for number, (to, wanted) in enumerate(ways.items()):
            # Envoy chooses between two idle instances at random.
            tries = range(30 if len(wanted) > 1 else 2)
            answers = {get(port, f"/{number}/a?b=c", host="shop") for _ in tries}
            found = {text if status == 200 else status for status, text in answers}
            assert found == wanted, f"{to} {answers} {gateway.said()}"
        assert get(port, "/x/../../a") == (200, "- h /b/a")
        large = {"x-a": "a" * 40_000, "x-b": "b" * 40_000, "x-cookies": "130"}
        more = ({}, {"x-c": "c" * 40_000}, {"x-cookies": "250"})
        assert [get(port, **large | headers)[0] for headers in more] == [200, 431, 502]
        explained = site.run("rules explain --from gateway --path /0/a")
        assert f"forwards to https://localhost:{good}/v1/a" in explained
        beside = ("--service", "web", "--listen-port", out := free_port())
        site.start("proxy", *beside, "--upstream-ca", authority).says("can call")
        assert get(out, "/a", host="by-host") == (200, "localhost by-host /a")
        assert get(out, "/a", host="misnamed")[0] == 503
        authority.write_text("no certificate")
        refusal = site.run(f"gateway --port {free_port()} --upstream-ca {authority}", code=2)
        assert "holds no certificate" in refusal
        wait_until(lambda: '"status":502' in log.read_text())
        lines = [json.loads(line) for line in log.read_text().splitlines()]
        reasons = {line["instance"]: line["reason"] for line in lines if line["status"] == 503}
        assert "Connection_refused" in reasons[f"127.0.0.1:{closed}"]
        assert "unable_to_get_local_issuer_certificate" in reasons[f"127.0.0.1:{foreign}"]
        assert "certificate_SANs_are_[*.shop.test]" in reasons[f"127.0.0.1:{other}"]


def test_a_name_is_reached_while_one_of_its_addresses_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One address refuses and one is silent. An address that the name gains later is used too."""

    async def look_up(host: str, port: int, addresses: list[str]) -> list[Instance]:
        rows = [(socket.AF_INET, 0, 0, "", (address, 0)) for address in addresses]
        with monkeypatch.context() as patch:
            patch.setattr(socket, "getaddrinfo", lambda *_: rows)
            names, changed = HostNames(print), asyncio.Event()
            names.follow(changed.set, listed := [Instance("a", host, port)])
            await changed.wait()
        found = names.resolved(listed)
        names.follow(changed.set, ())
        assert found is not None
        return found

    with running_gateway(tmp_path) as gateway, ExitStack() as stack:
        port = gateway.served_port
        # A server whose backlog is full ignores new connections.
        stack.enter_context(socket.create_server(("127.0.0.3", port), backlog=0))
        stack.enter_context(socket.create_connection(("127.0.0.3", port)))
        for addresses, status in (
            (["127.0.0.2", "127.0.0.4"], 503),
            (["127.0.0.2", "127.0.0.3", "127.0.0.1"], 200),
        ):
            gateway.instances["web"] = gateway.envoy.run(look_up("web.test", port, addresses))
            gateway.load(f"{HEAD}- {{forward: web}}")
            assert gateway.status("/", method="POST") == status
        wait_until(lambda: f'"connected_to":"127.0.0.1:{port}"' in gateway.log.read_text())


def test_a_time_out_ends_only_the_requests_of_its_own_entry() -> None:
    """A URL may also be one of several sides, with its own host and path."""
    with running_site() as site, socket.create_server(("127.0.0.1", 0)) as slow:
        url, port = f"http://127.0.0.1:{slow.getsockname()[1]}", free_port()
        site.start("gateway", "--port", port, "--concurrency", 1).says("serves")
        with echoing(site.path) as plain, ThreadPoolExecutor() as pool:
            sides = ", ".join(
                f"{{to: 'http://127.0.0.1:{plain}/{letter}', weight: 1}}" for letter in "ab"
            )
            site.apply(f"""{HEAD}
- {{match: {{path: /short}}, forward: '{url}', timeout: 50ms}}
- {{match: {{path: /long}}, forward: '{url}'}}
- {{forward: [{sides}], timeout: 1m}}""")
            patient = pool.submit(get, port, "/long")
            slow.settimeout(60)
            with slow.accept()[0] as waiting:
                assert waiting.recv(10_000).startswith(b"GET /long")
                assert get(port, "/short")[0] == 504
                waiting.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                assert patient.result()[0] == 200
            answers = {get(port, "/x")[1] for _ in range(40)}
            assert answers == {f"- 127.0.0.1:{plain} /{letter}/x" for letter in "ab"}


@pytest.mark.parametrize(
    "rest",
    [
        "u:secret@a.test",
        "a.test?key=secret",
        "a.test:0",
        "[:::]",
        "1.2.3",
        "a.test/../b",
        "a/*",
        "",
    ],
)
def test_a_url_that_would_not_work_is_refused_without_being_quoted(rest: str) -> None:
    """It may hold a secret."""
    with pytest.raises(InvalidArgumentError, match="forward") as refusal:
        documents_of(f"{HEAD}- {{forward: 'https://{rest}'}}")
    assert "secret" not in str(refusal.value)
