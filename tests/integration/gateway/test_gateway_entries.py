"""What entries do with requests, in real Envoy."""

from __future__ import annotations

import gzip
import http.client
import json
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import grpc
import pytest
from support.certificates import ca, node_certificate, now
from support.entry_gateway import HEAD, Gateway, documents_of, running_gateway, watch
from support.ports import free_port
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.errors import InvalidArgumentError
from ssgovern.gateway.entries.credentials import CredentialWatcher
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.entries import forwarded_path
from ssgovern.server.node.tls.certificates import issue


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        yield running


def test_nothing_is_exposed_without_an_entry(gateway: Gateway) -> None:
    """Neither a service's name nor its inner domain leads to it."""
    gateway.load([])
    assert gateway.status("/") == 404
    resources, _ = gateway.compile(f"{HEAD}- {{match: {{path: /a}}, forward: orders}}")
    gateway.envoy.load(**resources)
    [inner] = resources["routes"][0]["virtual_hosts"][-1]["domains"]
    for headers in ({"host": "orders"}, {"host": inner}, {"ssg-to": inner}):
        assert gateway.status("/b", headers) in (400, 404)
    assert gateway.received == []


def test_the_most_specific_host_is_tried_first(gateway: Gateway) -> None:
    """A request that no entry of its host matches goes on to wider hosts."""
    head = "kind: entry\nservice: gateway\npart: {}\nhosts: '{}'\nrules:\n"
    gateway.load(
        f"{HEAD}- {{answer: {{body: any}}}}\n---\n"
        + head.format("wide", "*.example.com")
        + "- {match: {path: [/a, /b]}, answer: {body: wide}}\n---\n"
        + head.format("shop", "shop.example.com")
        + "- {match: {path: /a}, answer: {body: shop}}"
    )
    for host in (
        "shop.example.com",
        "SHOP.example.com:8080",
        "shop.example.com.",
        "shop.example.com.:80",
    ):
        found = [gateway.call(path, {"host": host}).body for path in ("/a", "/b", "/c")]
        assert found == [b"shop", b"wide", b"any"], host
    assert gateway.call("/a", {"host": "a.b.example.com"}).body == b"wide"
    assert gateway.call("/a", {"host": "example.com"}).body == b"any"


def test_paths_are_rewritten_as_explain_says(gateway: Gateway) -> None:
    """The query stays, and the text of a pattern is only text."""
    text = f"""{HEAD}
- {{match: {{path: /api*}}, forward: orders, strip: /api}}
- {{match: {{path: "/a-b.c(%/{{id}}/*"}}, forward: orders, rewrite: "/v2/%31/*/{{id}}"}}
- {{match: {{path: /订单/*}}, forward: orders, rewrite: /orders/*}}
- {{match: {{path: "/up/x{{name}}"}}, forward: orders, rewrite: "/public/{{name}}/a"}}
- {{match: {{path: /fixed, query: {{v: "2"}}, cookies: {{a: b}}}}, forward: orders, rewrite: /f}}
"""
    gateway.load(text)
    entries = rules_for("gateway", documents_of(text), 0).entries
    for at, path, wanted in (
        (0, "/api/orders/1", "/orders/1"),
        (0, "/api", "/"),
        (0, "/apiary", "/apiary"),
        (1, "/a-b.c(%/7/x/y", "/v2/%31/x/y/7"),
        (2, "/%E8%AE%A2%E5%8D%95/a%20b", "/orders/a%20b"),
        (4, "/fixed", "/f"),
    ):
        assert gateway.call(f"{path}?v=2", {"cookie": "a=b"}).seen["path"] == f"{wanted}?v=2"
        assert forwarded_path(entries[at], path) == wanted
    assert gateway.call("/api/a").seen["x-forwarded-prefix"] == "/api"
    assert gateway.call("/api/a", method="POST").seen["size"] == 100_000
    assert [gateway.status(url_path) for url_path in ("/up/x..", "/fixed?v=2")] == [400, 404]


def test_the_rules_of_a_callee_see_the_rewritten_path(gateway: Gateway) -> None:
    """Its switches and limits apply, and so do the gateway's own limits."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /api/*}}, forward: orders, strip: /api,
  headers: {{response: {{set: {{a: b}}}}}}}}
---
{{kind: switch, service: orders, rules: [{{name: s, on: true, match: {{path: /off}}}}]}}
---
{{kind: limit, service: orders, rules: [{{at: gateway, match: {{path: /few}}, rate: 2/h}}]}}
---
{{kind: limit, service: gateway, rules: [{{match: {{method: PUT}}, rate: 1/h}}]}}
""")
    switched = gateway.call("/api/off")
    assert (switched.status, switched.headers["a"]) == (503, "b")
    assert [gateway.status("/api/few") for _ in range(3)] == [200, 200, 429]
    assert [gateway.status("/api/x", method="PUT") for _ in range(2)] == [200, 429]


def test_a_large_upload_goes_on_to_an_instance_that_accepts_it(gateway: Gateway) -> None:
    """With Envoy's own buffer of 1 MiB, a refused connection ended it with 503 or 507."""
    ports = {"dead": free_port(), "alive": gateway.served_port}
    gateway.instances["files"] = [Instance(name, "127.0.0.1", at) for name, at in ports.items()]
    gateway.load(f"""{HEAD}- {{forward: files}}
---
{{kind: breaker, service: files, rules: [{{level: instance, open-when: {{in-a-row: 100}}}}]}}""")
    for _ in range(8):
        with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)) as client:
            client.request("POST", "/", bytes(8_000_000))
            answer = client.getresponse()
            assert (answer.status, json.load(answer)["size"]) == (200, 8_000_000)


def test_headers_answers_and_redirects(gateway: Gateway) -> None:
    """Values stay text, and a redirect cannot be bent to another site."""
    gateway.load(f"""{HEAD}
- match: {{path: /h}}
  forward: orders
  headers:
    request: {{set: {{x-a: '%REQ(host)%"]]', host: inner}}, remove: x-b}}
    response: {{set: {{x-c: 100%}}, remove: x-powered-by}}
- {{match: {{path: /robots.txt}}, answer: {{body: "好 %s\\n", headers: {{x-d: e}}}}}}
- {{match: {{path: /empty}}, answer: {{status: 204}}}}
- {{match: {{path: /old*}}, redirect: /*}}
- {{match: {{path: /away}}, redirect: {{to: "https://example.com", status: 301}}}}
- {{match: {{path: /safe}}, forward: orders, https-only: true}}
""")
    reply = gateway.call("/h", {"x-a": "1", "x_a": "1", "x-b": "2", "x_b": "2"})
    assert (reply.seen["x-a"], reply.seen["host"]) == ('%REQ(host)%"]]', "inner")
    assert not {"x_a", "x-b", "x_b"} & reply.seen.keys()
    assert (reply.headers["x-c"], reply.headers["x-powered-by"]) == ("100%", None)
    reply = gateway.call("/robots.txt")
    assert (reply.status, reply.body.decode(), reply.headers["x-d"]) == (200, "好 %s\n", "e")
    assert gateway.status("/empty") == 204
    for path, host, status, location in (
        ("/old/example.org?a=b", "a", 302, "/example.org?a=b"),
        ("/away", "a", 301, "https://example.com/"),
        ("/safe?a=b", "a", 308, "https://a/safe?a=b"),
        ("/safe", "a:1", 308, f"https://a:{gateway.tls_port}/safe"),
    ):
        reply = gateway.call(path, {"host": host, "x-forwarded-proto": "https"})
        assert (reply.status, reply.headers["location"]) == (status, location)


def test_redirects_and_cookies_get_the_client_s_prefix_back(gateway: Gateway) -> None:
    """Only with `rewrite-back`, never twice, and never for another site."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /app/*}}, forward: orders, strip: /app, rewrite-back: true}}
- {{match: {{path: /old/*}}, forward: orders, strip: /old}}
- {{match: {{path: /*}}, forward: orders, rewrite: /v1/*, rewrite-back: true,
  headers: {{request: {{set: {{host: inner}}}}}}}}
""")

    def answer(path: str, location: str = "/", cookies: str = "a=b") -> http.client.HTTPMessage:
        sent = {"host": "shop", "x-location": location, "x-cookies": cookies}
        return gateway.call(path, sent).headers

    for path, location, wanted in (
        ("/app/a", "/login/?next=/a#b", "/app/login/?next=/a#b"),
        ("/app/a", "http://shop/login", "http://shop/app/login"),
        ("/app/a", "https://shop?a", "https://shop/app/?a"),
        ("/app/a", "/apple", "/app/apple"),
        *(
            ("/app/a", location, location)
            for location in ("/app/b", "b", "?b", "//b.test/a", "https://b.test/a")
        ),
        ("/old/a", "/login", "/login"),
        ("/a", "https://inner/v1/b", "/b"),
        ("/a", "/v1//b.test", "/b.test"),
        *(("/a", location, location) for location in ("/v10", "https://inner/v2")),
    ):
        assert answer(path, location)["location"] == wanted, location
    cookies = "a=1; Path=/|b=2; path=/x; Secure|c=Path=/|__Host-d=4; Path=/|e=5; Path=/app"
    wanted = "a=1; Path=/app|b=2; path=/app/x; Secure|c=Path=/|__Host-d=4; Path=/|e=5; Path=/app"
    assert answer("/app/a", cookies=cookies).get_all("set-cookie") == wanted.split("|")
    found = answer("/a", cookies="a=1; Path=/v1/x|b=2; Path=/").get_all("set-cookie")
    assert found == ["a=1; Path=/x", "b=2; Path=/"]
    with pytest.raises(InvalidArgumentError, match="only of the form"):
        documents_of(f"{HEAD}- {{forward: a, rewrite: /fixed, rewrite-back: true}}")


def test_queries_added_headers_and_other_origins(gateway: Gateway) -> None:
    """A client can neither override the entry's parameters nor add one through the path."""
    text = f"""{HEAD}
- {{match: {{path: "/u/{{id}}"}}, forward: orders, rewrite: "/查?id={{id}}&v=1"}}
- match: {{path: /订/*}}
  forward: orders
  strip: /订
  headers: {{request: {{add: {{x-a: b}}}}, response: {{add: {{x-powered-by: us}}}}}}
- {{match: {{path: /q/*}}, redirect: "https://a.test/find?q=*#top"}}
- {{match: {{path: /bare}}, redirect: {{to: /new, keep-query: false}}}}
- {{match: {{path: /tls}}, redirect: {{scheme: https}}}}
- {{match: {{path: /port}}, redirect: {{port: 81, to: /new}}}}
- {{match: {{path: /same}}, redirect: {{scheme: http, port: 81}}}}
"""
    gateway.load(text)
    rules = rules_for("gateway", documents_of(text), 0)

    def explained(path: str) -> str:
        found = explain_entry(rules, "gateway", "shop", request_from(path=path))
        return found.explanation.steps[-1].outcome

    inner = "/%E6%9F%A5?id=7%26v%3D2%20&v=1"
    assert gateway.call("/u/7&v=2%20?%76=3&a=b&id").seen["path"] == f"{inner}&a=b"
    assert explained("/u/7&v=2%20").endswith(inner)
    reply = gateway.call("/%E8%AE%A2/a", {"x-a": "a"})
    assert (reply.seen["path"], reply.seen["x-a"]) == ("/a", "a,b")
    assert reply.headers.get_all("x-powered-by") == ["test", "us"]
    for path, location in (
        ("/q/a/b?q=1&c=2", "https://a.test/find?q=a/b&c=2#top"),
        ("/bare?a=b", "/new"),
        ("/tls?a=b", "https://shop/tls?a=b"),
        ("/port", "http://shop:81/new"),
    ):
        assert gateway.call(path, {"host": "shop:8080"}).headers["location"] == location
    assert gateway.call("/port", {"host": "shop:81"}).status == 302
    assert gateway.call("/same", {"host": "shop:81"}).status == 508
    assert explained("/q/a").endswith("https://a.test/find?q=a#top")
    assert explained("/tls").endswith("https://shop/tls")


def test_outside_requests_cannot_claim_a_caller_a_consumer_or_a_lane(gateway: Gateway) -> None:
    """The headers are removed in every spelling that a framework would read."""
    gateway.load(f"{HEAD}- {{forward: orders}}")
    names = ["ssg-caller", "SSG-Consumer", "ssg_consumer", "ssg-labels", "service-lane"]
    names += ["service_lane", "x-envoy-retry-on", "x-forwarded-for", "x_forwarded_for"]
    names += ["x-forwarded-host", "x-forwarded-proto", "x-real-ip", "forwarded", "x-original-url"]
    names += ["TX_XID", "tx-xid"]
    baggage = "a=1, ssg.lane = forged,%73sg.lane=forged,b=2"
    seen = gateway.call(
        "/", {**dict.fromkeys(names, "forged"), "baggage": baggage, "a_b": "c"}
    ).seen
    assert "forged" not in json.dumps(seen)
    assert (seen["baggage"], seen["ssg-caller"], seen["a_b"]) == ("a=1,b=2", "gateway", "c")
    assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == ("127.0.0.1", "http")
    assert {header for header in seen if header.startswith("ssg")} == {"ssg-caller", "ssg-entry"}


def test_a_lane_is_entered_at_the_gateway(gateway: Gateway) -> None:
    """Its entrance reads the consumer's request as the entry has left it."""
    gateway.load(f"""{HEAD}- {{forward: orders, strip: /api}}
---
{{kind: lane, name: gray, enter: [{{at: gateway, match: {{path: /beta/*}}}}]}}""")
    assert gateway.call("/api/beta/1").seen["baggage"] == "ssg.lane=gray"
    assert "baggage" not in gateway.call("/api/1", {"baggage": "ssg.lane=gray"}).seen


@pytest.mark.parametrize("offer", ["h2c", "TLS/1.2"])
def test_the_upgrades_that_java_clients_offer_are_ignored(gateway: Gateway, offer: str) -> None:
    """The JDK's client and Apache's send them unasked."""
    gateway.load(f"{HEAD}- {{forward: orders}}")
    assert gateway.status("/", {"connection": "upgrade", "upgrade": offer}) == 200


def test_cors_is_answered_before_authentication(gateway: Gateway) -> None:
    """A preflight carries no key, and a page must be able to read the refusal."""
    gateway.load(f"""{HEAD}
- match: {{path: /a, method: PUT}}
  forward: orders
  auth: keys
  cors: {{origins: "https://*.example.com", credentials: true}}
""")
    origin = {"origin": "https://app.example.com"}
    asked = {"access-control-request-method": "PUT", "access-control-request-headers": "x-api-key"}
    reply = gateway.call("/a", origin | asked, "OPTIONS")
    allowed = [
        reply.headers[f"access-control-allow-{name}"] for name in ("origin", "methods", "headers")
    ]
    assert (reply.status, allowed) == (200, [origin["origin"], "PUT", "x-api-key"])
    reply = gateway.call("/a", origin, "PUT")
    assert (reply.status, reply.headers["access-control-allow-origin"]) == (401, origin["origin"])
    other = gateway.call("/a", {"origin": "https://app.example.com.test"} | asked, "OPTIONS")
    assert other.headers["access-control-allow-origin"] is None
    assert gateway.received == []


def test_a_page_can_read_every_refusal_and_preflights_are_free(gateway: Gateway) -> None:
    """That holds for the gateway's own limits, and for the limits and switches of a service."""
    gateway.load(f"""{HEAD}
- {{forward: orders, cors: {{origins: "https://a.test"}}}}
---
{{kind: switch, service: orders, rules: [{{name: s, on: true, match: {{path: /off}}}},
  {{name: t, on: true, match: {{path: /said}}, answer: {{status: 418, body: later}}}}]}}
---
{{kind: limit, service: orders, rules: [{{at: gateway, match: {{path: /some}}, rate: 1/d}}]}}
---
{{kind: limit, service: gateway, rules: [{{match: {{path: /own}}, rate: 1/d}}]}}
""")
    page = {"origin": "https://a.test"}
    preflight = page | {"access-control-request-method": "GET"}
    for path, status in {"/off": 503, "/said": 418, "/some": 429, "/own": 429}.items():
        assert [gateway.status(path, preflight, "OPTIONS") for _ in range(3)] == [200] * 3
        assert gateway.status(path) == (200 if status == 429 else status)
        replies = [gateway.call(path, headers) for headers in (page, {"origin": "https://b.test"})]
        allowed = [
            (reply.status, reply.headers["access-control-allow-origin"]) for reply in replies
        ]
        assert allowed == [(status, "https://a.test"), (status, None)]


def test_cors_varies_by_origin_and_alone_decides_on_credentials(gateway: Gateway) -> None:
    """A service's own header cannot let every site send cookies."""
    gateway.load(f"""{HEAD}
- forward: orders
  cors: {{origins: "*"}}""")
    for headers in ({}, {"origin": "https://a.test"}):
        reply = gateway.call("/", headers)
        assert reply.headers["vary"] == "Cookie,Origin"
        assert reply.headers["access-control-allow-credentials"] is None


def test_cors_alone_decides_on_origins(gateway: Gateway) -> None:
    """A service that allows every origin does so only behind an entry without `cors`."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /a}}, forward: orders, cors: {{origins: "https://a.test"}}}}
- {{forward: orders}}""")
    allowed = [
        gateway.call(path, {"origin": f"https://{host}"}).headers["access-control-allow-origin"]
        for path, host in (("/a", "a.test"), ("/a", "b.test"), ("/b", "b.test"))
    ]
    assert allowed == ["https://a.test", None, "*"]


def test_a_range_is_not_compressed(gateway: Gateway) -> None:
    """Its offsets count the service's bytes (traefik 6449)."""
    gateway.load(f"{HEAD}- {{forward: orders, compress: true}}")
    reply = gateway.call("/", {"accept-encoding": "gzip", "range": "bytes=0-"})
    assert (reply.status, reply.headers["content-encoding"]) == (206, None)


def test_streams_pass_at_once_and_outlive_a_change_of_entries(gateway: Gateway) -> None:
    """Compression leaves event streams alone, and no route has a time-out of its own."""
    text = f"{HEAD}- {{forward: orders, compress: true}}"
    gateway.load(text)
    packed = gateway.call("/", {"accept-encoding": "gzip"})
    assert json.loads(gzip.decompress(packed.body))["path"] == "/"
    routes = gateway.compile(text)[0]["routes"][0]["virtual_hosts"][-1]["routes"]
    assert {float(route["route"]["timeout"].removesuffix("s")) for route in routes} == {0}
    with (
        closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)) as connection,
        connect(f"ws://127.0.0.1:{gateway.port}/socket", proxy=None) as talk,
    ):
        connection.request("GET", "/events", headers={"accept-encoding": "gzip"})
        events = connection.getresponse()
        assert events.readline() == b"data: first\n"
        gateway.load(f"{HEAD}- {{forward: orders, deny: 127.0.0.1}}")
        gateway.envoy.loop.call_soon_threadsafe(gateway.go_on.set)
        assert events.read() == b"\ndata: second\n\n"
        talk.send("still there")
        assert talk.recv(60) == "still there"
    with pytest.raises(InvalidStatus, match="403"):
        connect(f"ws://127.0.0.1:{gateway.port}/socket", proxy=None).close()


def test_grpc_is_forwarded_and_refused_in_its_own_terms(gateway: Gateway) -> None:
    """An entry can match `rpc`."""
    methods = {"Echo": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests)}
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("shop.Cart", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        gateway.instances["cart"] = [
            Instance("c", "127.0.0.1", port, metadata={"protocol": "grpc"})
        ]
        gateway.load(f"""{HEAD}
- {{match: {{rpc: shop.Cart/Drop}}, forward: cart, auth: keys}}
- {{match: {{rpc: shop.Cart/*}}, forward: cart}}
""")
        try:
            with grpc.insecure_channel(f"127.0.0.1:{gateway.port}") as channel:
                echo = channel.stream_stream("/shop.Cart/Echo")
                assert list(echo(iter([b"a", b"b"]), timeout=60)) == [b"a", b"b"]
                with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
                    channel.unary_unary("/shop.Cart/Drop")(b"", timeout=60)
        finally:
            server.stop(0).wait()


def test_only_trusted_proxies_can_name_the_client(tmp_path: Path) -> None:
    """Lists of addresses apply to the last address that no trusted proxy has."""
    with running_gateway(tmp_path) as gateway:
        gateway.trusted = ("127.0.0.1/32", "10.0.0.0/8")
        allowed = "allow: [192.0.2.0/24, '2001:db8::/32'], deny: 192.0.2.9"
        gateway.load(f"{HEAD}- {{match: {{path: /in}}, forward: a, {allowed}}}\n- {{forward: a}}")
        for chain, status in (
            ("192.0.2.1", 200),
            ("2001:db8::1", 200),
            ("198.51.100.1, 192.0.2.1, 10.0.0.1", 200),
            ("192.0.2.1, 198.51.100.1", 403),
            ("192.0.2.9", 403),
            ("nonsense", 403),
        ):
            assert gateway.status("/in", {"x-forwarded-for": chain}) == status, chain
        claims = {"x-forwarded-for": "198.51.100.1, 192.0.2.1", "x-forwarded-proto": "https"}
        seen = gateway.call("/", claims).seen
        assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == ("192.0.2.1", "https")
        stranger = http.client.HTTPConnection("127.0.0.1", gateway.port, 60, ("127.0.0.2", 0))
        with closing(stranger):
            stranger.request("GET", "/", headers=claims)
            seen = json.load(stranger.getresponse())
            assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == ("127.0.0.2", "http")
            stranger.request("GET", "/in", headers=claims)
            assert stranger.getresponse().status == 403


def test_certificates_are_chosen_by_name_and_renew_in_place(gateway: Gateway) -> None:
    """A half-written renewal changes nothing, and a whole one keeps the connections open."""
    folder = gateway.directory / "certificates"
    (folder / "live").mkdir(parents=True)
    layouts = {
        "a.test": ("a.crt", "a.key"),
        "*.b.test": ("live/fullchain.pem", "live/privkey.pem"),
        "c.test": ("c.pem", "c-key.pem"),
    }
    for host, (chain, key) in layouts.items():
        (folder / chain).write_bytes(node_certificate(hosts=(host,)).cert)
        (folder / key).write_bytes(node_certificate(hosts=(host,)).key)
    watcher = CredentialWatcher(folder, lambda: None)
    trusting = ssl.create_default_context(cadata=ca().cert.decode())
    text = f"{HEAD}- {{forward: orders, https-only: true}}"

    def opened(host: str) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(host, timeout=60)
        plain = socket.create_connection(("127.0.0.1", gateway.tls_port), 60)
        connection.sock = trusting.wrap_socket(plain, server_hostname=host)
        return connection

    def served(connection: http.client.HTTPConnection) -> bytes:
        connection.request("GET", "/")
        response = connection.getresponse()
        assert json.load(response)["x-forwarded-proto"] == "https"
        assert not response.will_close
        return bytes(connection.sock.getpeercert(binary_form=True))

    before = gateway.credentials = watcher.current
    gateway.load(text)
    for host in ("a.test", "x.b.test", "c.test"):
        with closing(opened(host)) as connection:
            served(connection)
    renewed = issue(ca(), "renewed", ("a.test",), now(), server=True, days=1)
    with closing(opened("a.test")) as old:
        (folder / "a.crt").write_bytes(renewed.cert)
        with pytest.raises(InvalidArgumentError, match="key are no usable pair"):
            CredentialWatcher(folder, lambda: None)
        (folder / "a.key").write_bytes(renewed.key)
        watch(watcher, lambda: watcher.current != before)
        gateway.credentials = watcher.current
        gateway.load(text)
        with closing(opened("a.test")) as new:
            assert served(new) == ssl.PEM_cert_to_DER_cert(renewed.cert.decode()) != served(old)


def test_the_server_header_can_be_edited(gateway: Gateway) -> None:
    """Audits ask for that, and Envoy once wrote its own after all edits."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /none}}, forward: orders, headers: {{response: {{remove: [Server]}}}}}}
- {{match: {{path: /own}}, forward: orders, headers: {{response: {{set: {{server: shop}}}}}}}}
- {{forward: orders}}""")
    found = [
        gateway.call(url_path).headers.get_all("server") for url_path in ("/none", "/own", "/")
    ]
    assert found == [None, ["shop"], ["envoy"]]


def test_an_ejection_does_not_wait_for_other_changes(gateway: Gateway) -> None:
    """Envoy's default let an instance that had just returned fail calls for another second."""
    resources, _ = gateway.compile(f"{HEAD}- {{forward: orders}}")
    ejecting = [cluster for cluster in resources["clusters"] if "outlier_detection" in cluster]
    assert {cluster["common_lb_config"]["update_merge_window"] for cluster in ejecting} == {"0s"}
