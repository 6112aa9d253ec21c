"""What users of nginx expect of the gateway: caching headers, error pages and client addresses."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from support.certificates import Papers
from support.entry_gateway import HEAD, Gateway, running_gateway
from support.ports import free_port
from support.waiting import wait_until

from ssgovern.errors import ConfigError
from ssgovern.gateway.entries.credentials import CredentialWatcher
from ssgovern.gateway.entries.error_pages import PAGE_BYTES_MAX, read_error_pages

_LONG, _DATE = "public, max-age=2419200, x=\\'%a)%", "Thu, 31 Dec 2037 23:55:55 GMT"
_BROWSER = {"accept": "text/html,*/*;q=0.8"}


@pytest.fixture(scope="module")
def envoy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        running.instances["down"] = []
        yield running


@pytest.fixture
def gateway(envoy: Gateway) -> Gateway:
    """Return the gateway without flags. Its ports are new, as after a restart with other flags."""
    envoy.options, envoy.trusted = {}, ()
    envoy.envoy.load()
    envoy.port, envoy.tls_port = free_port(), free_port()
    return envoy


@pytest.mark.parametrize("more", ["", "max-body: 1MB, "], ids=["direct", "scripted"])
def test_an_entrys_caching_headers_stay_off_errors(gateway: Gateway, more: str) -> None:
    """Other headers, values that forbid sharing, and an answer's own headers are always set."""

    def edits(how: str, value: str) -> str:
        values = json.dumps({"Cache-Control": value, "expires": _DATE, "x-a": "b"})
        return f"{more}headers: {{response: {{{how}: {values}}}}}"

    def headers(path: str, status: int, own: str = "") -> tuple[object, ...]:
        asked = {"x-reply-status": str(status)} | ({"x-reply-cache-control": own} if own else {})
        reply = gateway.call(path, asked)
        assert (reply.status, reply.headers["x-a"]) == (status, "b")
        return reply.headers["cache-control"], reply.headers["expires"]

    gone = "answer: {status: 410, headers: {cache-control: max-age=9}}"
    gateway.load(f"""{HEAD}
- {{match: {{path: /set}}, forward: web, {edits("set", _LONG)}}}
- {{match: {{path: /add}}, forward: web, {edits("add", "immutable")}}}
- {{match: {{path: /private}}, forward: web, {edits("set", "max-age=5, Private")}}}
- {{match: {{path: /down}}, forward: down, {edits("set", _LONG)}}}
- {{match: {{path: /never}}, forward: down, {edits("set", "no-store")}}}
- {{match: {{path: /gone}}, {gone}, {edits("set", _LONG).removeprefix(more)}}}
- {{match: {{path: /fine}}, answer: {{body: a}}, {edits("set", _LONG).removeprefix(more)}}}
- {{match: {{path: /keys}}, forward: web, auth: keys, {edits("set", _LONG)}}}""")
    assert headers("/set", 200, "no-cache") == headers("/set", 304) == (_LONG, _DATE)
    assert headers("/fine", 200) == (_LONG, _DATE)
    assert headers("/add", 200, "public") == ("public,immutable", _DATE)
    for path, status in (("/set", 400), ("/add", 404), ("/down", 503), ("/keys", 401)):
        assert headers(path, status) == (None, None), path
    assert headers("/set", 404, "max-age=1") == ("max-age=1", None)
    assert headers("/private", 404) == ("max-age=5, Private", None)
    assert headers("/never", 503) == ("no-store", None)
    assert headers("/gone", 410) == ("max-age=9", None)


def test_a_compressed_response_has_a_weak_etag(gateway: Gateway) -> None:
    """An uncompressed one keeps its strong tag."""
    gateway.load(f"{HEAD}- {{forward: web, compress: true}}")
    for sent, encoding, received in (
        ('"a"', "gzip", 'W/"a"'),
        ('W/"a"', "gzip", 'W/"a"'),
        ('"a"', "identity", '"a"'),
    ):
        reply = gateway.call("/", {"accept-encoding": encoding, "x-reply-etag": sent})
        assert reply.headers.get("content-encoding", "identity") == encoding
        assert reply.headers["etag"] == received


def test_error_pages_replace_only_the_gateways_own_errors(gateway: Gateway, tmp_path: Path) -> None:
    """The format that the client accepts counts first, and then the narrowest status."""
    pages = {
        "50x.html": "\ufeff<p style='width: 100%'>稍后 $status %REQ(a)% $statusBar</p>\n",
        "5xx.json": '{"status": $status}',
        "404.html": "not here",
        "4xx.html": "refused with $status",
        "index.html": "no error page",
    }
    for name, text in pages.items():
        (tmp_path / name).write_text(text, "utf-8")
    gateway.options = {"error_pages": read_error_pages(tmp_path)}
    gateway.load(f"""{HEAD}
- {{match: {{path: /down}}, forward: down}}
- {{match: {{path: /closed}}, forward: unknown}}
- {{match: {{path: /web/*}}, forward: web}}
- {{match: {{path: /keys}}, forward: web, auth: keys}}
- {{match: {{path: /denied}}, forward: web, deny: 127.0.0.1}}
- {{match: {{path: /ask}}, forward: web, auth: {{ask: {{service: web, path: /check}}}}}}
- {{match: {{path: /answer}}, answer: {{status: 503, body: own}}}}
---
kind: switch
service: web
rules: [{{name: a, on: true, match: {{path: /web/off}}, answer: {{status: 503, body: switched}}}}]
---
kind: limit
service: web
rules:
- {{name: a, at: gateway, match: {{path: /web/full}}, rate: 1/h, answer: {{status: 429, body: x}}}}
- {{name: b, at: gateway, match: {{path: /web/busy}}, rate: 1/h}}""")

    def answer(path: str, headers: dict[str, str]) -> tuple[int, str, str]:
        reply = gateway.call(path, headers)
        return reply.status, reply.headers.get_content_subtype(), reply.body.decode()

    assert gateway.status("/web/full") == gateway.status("/web/busy") == 200
    later = "<p style='width: 100%'>稍后 503 %REQ(a)% $statusBar</p>\n"
    for path in ("/down", "/closed"):
        assert answer(path, _BROWSER) == (503, "html", later)
        assert answer(path, {}) == (503, "json", '{"status": 503}')
    assert answer("/nowhere", {}) == answer("/nowhere", _BROWSER) == (404, "html", "not here")
    for path, status in (("/keys", 401), ("/denied", 403), ("/a%2Fb", 400), ("/web/busy", 429)):
        assert answer(path, {}) == (status, "html", f"refused with {status}")
    assert answer("/", {"x-a": "a" * 70_000}) == (431, "html", "refused with 431")
    assert gateway.call("/keys").headers["www-authenticate"] == "ApiKey"
    assert gateway.call("/down", method="HEAD")[:2] == (503, b"")

    kept = {"/ask": "no", "/answer": "own", "/web/off": "switched", "/web/full": "x"}
    for path, text in kept.items():
        assert answer(path, _BROWSER)[1:] == ("plain", text), path
    assert json.loads(answer("/web/a", {"x-reply-status": "503"})[2])["path"] == "/web/a"
    rpc = gateway.call("/down", {"content-type": "application/grpc"}, "POST").headers
    assert (rpc["grpc-status"], rpc["grpc-message"]) == ("14", "no healthy upstream")


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("503.htm", b"a", "has no file such as"),
        ("503.html", b"", "1 byte to 256 KiB"),
        ("503.html", b"a" * (PAGE_BYTES_MAX + 1), "1 byte to 256 KiB"),
        ("503.html", "稍后".encode("gbk"), "not UTF-8"),
        ("503.json", "{}".encode("utf-16-le"), "not UTF-8"),
    ],
    ids=["name", "empty", "large", "gbk", "utf-16"],
)
def test_an_unusable_page_is_refused(
    tmp_path: Path, name: str, content: bytes, message: str
) -> None:
    (tmp_path / name).write_bytes(content)
    with pytest.raises(ConfigError, match=message):
        read_error_pages(tmp_path)


def test_x_real_ip_is_the_clients_address_only_if_asked_for(gateway: Gateway) -> None:
    """A client's own header never arrives, and a trusted proxy's client counts."""
    claimed = {"x-real-ip": "192.0.2.1", "x-forwarded-for": "192.0.2.2"}
    for is_on, trusted, wanted in (
        (False, ("127.0.0.1/32",), None),
        (True, (), "127.0.0.1"),
        (True, ("127.0.0.1/32",), "192.0.2.2"),
    ):
        gateway.options, gateway.trusted = {"sends_real_ip": is_on}, trusted
        gateway.load(f"{HEAD}- {{forward: web}}")
        assert gateway.call("/", claimed).seen.get("x-real-ip") == wanted


def _proxied(
    port: int, header: bytes, source: str = "127.0.0.2", tls: ssl.SSLContext | None = None
) -> dict[str, Any] | int | None:
    """Return the service's headers, or else the status; None if the connection is closed."""
    claimed = {"x-forwarded-for": "192.0.2.66", "x-forwarded-proto": "http" if tls else "https"}
    with closing(http.client.HTTPConnection("localhost")) as connection, suppress(ConnectionError):
        connection.sock = socket.create_connection(("127.0.0.1", port), 60, (source, 0))
        connection.sock.sendall(header)
        if tls:
            connection.sock = tls.wrap_socket(connection.sock, server_hostname="localhost")
        connection.request("GET", "/", headers=claimed)
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else response.status
    return None


def _version_1(client: str) -> bytes:
    return f"PROXY TCP4 {client} 192.0.2.200 50000 80\r\n".encode()


@pytest.mark.parametrize("trusted", [(), ("192.0.2.128/25",)], ids=["alone", "behind-a-cdn"])
def test_only_a_named_balancer_may_speak_the_proxy_protocol(
    gateway: Gateway, tmp_path: Path, trusted: tuple[str, ...]
) -> None:
    """Its header names the client, for `deny` too. The client's own headers are not believed."""
    papers = Papers(tmp_path)
    papers.client_cert.unlink()
    gateway.credentials = CredentialWatcher(tmp_path, lambda: None).current
    gateway.options = {"proxy_protocol": ("127.0.0.2/32",), "sends_real_ip": True}
    gateway.trusted = trusted
    gateway.load(f"{HEAD}- {{forward: web, deny: 192.0.2.9}}")

    def client(*arguments: Any, **named: Any) -> tuple[str, str]:
        seen = _proxied(*arguments, **named)
        assert isinstance(seen, dict), seen
        assert seen["x-real-ip"] == seen["x-forwarded-for"]
        return seen["x-forwarded-for"], seen["x-forwarded-proto"]

    hosts = b"".join(
        socket.inet_pton(socket.AF_INET6, address) for address in ("2001:db8::7", "2001:db8::1")
    )
    version_2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x21\0\x24" + hosts + struct.pack("!HH", 50000, 443)
    tls = ssl.create_default_context(cafile=papers.ca)
    assert client(gateway.port, _version_1("192.0.2.7")) == ("192.0.2.7", "http")
    assert client(gateway.tls_port, version_2, tls=tls) == ("2001:db8::7", "https")
    # A balancer's health check names no client.
    assert client(gateway.port, b"PROXY UNKNOWN\r\n") == ("127.0.0.2", "http")
    through_cdn = ("192.0.2.66", "https") if trusted else ("192.0.2.130", "http")
    assert client(gateway.port, _version_1("192.0.2.130")) == through_cdn
    assert _proxied(gateway.port, _version_1("192.0.2.9")) == 403
    assert _proxied(gateway.port, b"") is None
    assert _proxied(gateway.port, _version_1("127.0.0.2"), source="127.0.0.3") is None


def test_max_body_gives_a_chunked_body_its_length(gateway: Gateway) -> None:
    """Django under WSGI reads a body without one as empty."""
    gateway.load(f"{HEAD}- {{forward: web, max-body: 4MB}}")
    for size in (0, 3, 3 << 20):
        with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)) as client:
            client.request("POST", "/", iter([b"x" * size]))
            seen = json.load(client.getresponse())
        assert (seen.get("content-length"), seen.get("transfer-encoding")) == (str(size), None)
    assert "content-length" not in gateway.call("/").seen


def test_two_habits_of_nginx_are_named_in_the_log(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """Regression: `X-Accel-Redirect` and a chunked body to Django failed without any trace."""
    said: list[str] = []

    def has_warned() -> bool:
        said.append(capfd.readouterr().err)
        return "X-Accel-Redirect" in "".join(said)

    # An Envoy that starts here writes to the captured standard error.
    with running_gateway(tmp_path) as own:
        own.load(
            f"{HEAD}- {{match: {{path: /held}}, forward: web, max-body: 1MB}}\n- {{forward: web}}"
        )
        with closing(http.client.HTTPConnection("127.0.0.1", own.port, timeout=60)) as client:
            for path, body, status in (
                ("/held", iter([b"x"]), "400"),
                ("/sized", b"x", "400"),
                ("/empty", None, "403"),
                ("/accepted", iter([b"x"]), "200"),
                ("/chunked?secret", iter([b"x"]), "400"),
            ):
                client.request("POST" if body else "GET", path, body, {"x-reply-status": status})
                client.getresponse().read()
        own.call("/file", {"x-reply-x-accel-redirect": "/media/a"})
        wait_until(has_warned)
        wait_until(lambda: own.log.read_text().count("\n") == 6)
    warned = [line.split()[2] for line in "".join(said).splitlines() if line.startswith("warning:")]
    assert warned == ["/chunked", "/file"]
    marks = [json.loads(line)["x_accel_redirect"] for line in own.log.read_text().splitlines()]
    assert marks == ["false"] * 5 + ["true"]


def test_max_body_keeps_a_slow_upload_from_the_service(gateway: Gateway) -> None:
    """It would occupy one of gunicorn's sync workers until its last byte."""
    gateway.load(f"{HEAD}- {{forward: web, max-body: 4MB}}")
    with socket.create_connection(("127.0.0.1", gateway.port), timeout=60) as slow:
        head = "POST /slow HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\nexpect: 100-continue"
        slow.sendall(f"{head}\r\n\r\nx".encode())
        assert slow.recv(1_000).startswith(b"HTTP/1.1 100")
        assert (gateway.status("/fast"), gateway.received) == (200, ["/fast"])
        slow.sendall(b"x")
        assert slow.recv(1_000).startswith(b"HTTP/1.1 200")
    assert gateway.received == ["/fast", "/slow"]


@pytest.mark.parametrize("flag", ["proxy-protocol", "trusted-proxies"])
@pytest.mark.parametrize("network", ["192.0.2.0/24", "::ffff:192.0.2.0/120"])
def test_all_spellings_of_an_address_are_one_client(
    gateway: Gateway, flag: str, network: str
) -> None:
    """Regression: behind a dual-stack balancer, a client passed `deny` and failed `allow`."""

    def answer(client: str) -> object:
        if gateway.trusted:
            reply = gateway.call("/", {"x-forwarded-for": f"{client}, ::ffff:127.0.0.2"})
            return reply.seen["x-forwarded-for"] if reply.status == 200 else reply.status
        six = f"PROXY TCP6 {client} ::1 50000 80\r\n".encode()
        seen = _proxied(gateway.port, six if ":" in client else _version_1(client))
        return seen["x-forwarded-for"] if isinstance(seen, dict) else seen

    if flag == "trusted-proxies":
        gateway.trusted = ("127.0.0.0/8",)
    else:
        gateway.options = {"proxy_protocol": ("127.0.0.0/8",)}
    plain, other = "192.0.2.7", "2001:db8::7"
    limit = f"{{at: gateway, rate: 1/h, by: ip, match: {{ip: '{network}'}}}}"
    for more, wanted in (
        ("", [plain, plain, plain, other]),
        (f"  deny: '{network}'", [403, 403, 403, other]),
        (f"  allow: '{network}'", [plain, plain, plain, 403]),
        ("  deny: '::/0'", [plain, plain, plain, 403]),
        (f"---\n{{kind: limit, service: web, rules: [{limit}]}}", [plain, 429, 429, other]),
    ):
        gateway.load(f"{HEAD}- forward: web\n{more}")
        clients = plain, "::ffff:192.0.2.7", "::FFFF:c000:207", "2001:DB8:0::7"
        assert [answer(client) for client in clients] == wanted, more
