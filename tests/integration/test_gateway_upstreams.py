"""A real gateway forwards to URLs, and to instances that speak TLS."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from certificates import ca, node_certificate
from entry_gateway import HEAD, documents_of
from processes import free_port
from proxies import get, running_site

import ssgovern.blocking
from ssgovern.errors import InvalidArgumentError
from ssgovern.node.tls.certificates import write_pem


class _Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = f"{getattr(self.connection, 'sni', '-')} {self.headers['host']} {self.path}".encode()
        more = b"set-cookie: a=%b\r\n" % (b"x" * 500) * int(self.headers.get("x-cookies", 0))
        head = b"HTTP/1.0 200 OK\r\n%bcontent-length: %d\r\n\r\n" % (more, len(body))
        self.wfile.write(head + body)


@contextmanager
def echoing(folder: Path, *hosts: str, authority: str = "test CA") -> Iterator[int]:
    """Answer with the SNI, the host and the path; by TLS if there are `hosts` to certify."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Echo) as server:
        if hosts:
            files = folder / f"{server.server_port}.pem", folder / f"{server.server_port}.key"
            write_pem(node_certificate(authority, hosts), *files)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*files)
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
            "misnamed": {503},
        }
        rules = [
            f"- {{match: {{path: /{n}/*}}, strip: /{n}, forward: '{to}'}}"
            for n, to in enumerate(ways)
        ]
        own_host = "headers: {request: {set: {host: h}}}"
        rules.append(f"- {{forward: 'http://127.0.0.1:{plain}/b', {own_host}}}")
        (authority := site.path / "ca.pem").write_bytes(ca().cert)
        options = ("--port", port := free_port(), "--concurrency", 1, "--upstream-ca", authority)
        gateway = site.start("gateway", *options, "--max-header-size", 90).says("serves")
        site.apply(HEAD + "\n".join(rules))
        for number, (to, wanted) in enumerate(ways.items()):
            answers = {get(port, f"/{number}/a?b=c", host="shop") for _ in range(4)}
            found = {text if status == 200 else status for status, text in answers}
            assert found == wanted, f"{to} {answers} {gateway.said()}"
        assert get(port, "/x/../../a") == (200, "- h /b/a")
        large = {"x-a": "a" * 40_000, "x-b": "b" * 40_000, "x-cookies": "130"}
        more = ({}, {"x-c": "c" * 40_000}, {"x-cookies": "250"})
        assert [get(port, **large | each)[0] for each in more] == [200, 431, 502]
        explained = site.run("rules explain --from gateway --path /0/a")
        assert f"forwards to https://localhost:{good}/v1/a" in explained
        beside = ("--service", "web", "--listen-port", out := free_port())
        site.start("proxy", *beside, "--upstream-ca", authority).says("can call")
        assert get(out, "/a", host="by-host") == (200, "localhost by-host /a")
        assert get(out, "/a", host="misnamed")[0] == 503
        authority.write_text("no certificate")
        refusal = site.run(f"gateway --port {free_port()} --upstream-ca {authority}", code=2)
        assert "holds no certificate" in refusal


def test_a_time_out_ends_only_the_requests_of_its_own_entry() -> None:
    """A URL may also be one of several sides, with its own host and path."""
    with running_site() as site, socket.create_server(("127.0.0.1", 0)) as slow:
        url, port = f"http://127.0.0.1:{slow.getsockname()[1]}", free_port()
        site.start("gateway", "--port", port, "--concurrency", 1).says("serves")
        with echoing(site.path) as plain, ThreadPoolExecutor() as pool:
            sides = ", ".join(f"{{to: 'http://127.0.0.1:{plain}/{e}', weight: 1}}" for e in "ab")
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
            assert answers == {f"- 127.0.0.1:{plain} /{each}/x" for each in "ab"}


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
