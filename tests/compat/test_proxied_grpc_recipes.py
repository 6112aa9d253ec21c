"""The manual's programs in Go and Node.js keep a lane under xDS, and work beside the HTTP proxy."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import grpc
import pytest
import yaml
from google.protobuf.wrappers_pb2 import StringValue
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.ports import free_port
from support.proxies import Command, Site, running_site
from support.tutorials import blocks
from support.waiting import wait_until

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not all(map(is_installed, ("go-grpc-page", "node-grpc-page", "undici"))),
        reason="the page's libraries are not installed",
    ),
]

_ANY_LANGUAGE = dict(blocks("en/guides/services/any-language.md"))
_LANE = "{kind: lane, name: gray, enter: [{at: gateway, share: 5%}]}"
_BASE, _GRAY = "stock base reserved book", "stock gray reserved book"
_UNARY = 'return &reply, stock.Invoke(ctx, "/shop.Stock/Reserve", &item, &reply)'
_STREAMING = """
    kind := &grpc.StreamDesc{ServerStreams: true}
    stream := must(stock.NewStream(ctx, kind, "/shop.Stock/Reserve"))
    if err := stream.SendMsg(&item); err != nil { return nil, err }
    return &reply, stream.RecvMsg(&reply)
"""


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    """The page's files, its `stock` inside and outside a lane, and the HTTP service `prices`."""
    with running_site() as site, pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder := site.path)
        for _, text in blocks("en/guides/services/grpc.md"):
            if name := re.match(r"// (\w+\.\w+)\n", text):
                (folder / name[1]).write_text(text)
        for path in (*(TOOLS / "go-grpc-page").glob("go.*"), SENDERS / "relay.js"):
            shutil.copy(path, folder)
        (folder / "node_modules").symlink_to(TOOLS / "node-grpc-page/node_modules")
        (prices := folder / "prices").mkdir()
        (prices / "node_modules").symlink_to(TOOLS / "undici/node_modules")
        (prices / "fetch.mjs").write_text(_ANY_LANGUAGE["js"])
        (prices / "index.html").write_text("17")
        site.env |= {f"OTEL_{signal}_EXPORTER": "none" for signal in ("METRICS", "LOGS")}
        site.env["OTEL_NODE_RESOURCE_DETECTORS"] = "none"
        site.env["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{free_port()}"
        site.apply(_LANE, options="")
        python = sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", prices
        base, gray, http = (free_port() for _ in range(3))
        for path in (
            run(site, "stock", base, "", "node", "stock.js", base, "base"),
            run(site, "stock", gray, "-m lane=gray", "node", "stock.js", gray, "gray"),
            run(site, "prices", http, "", *python, http),
        ):
            path.says("takes calls")
        yield site


def run(site: Site, service: str, port: int, options: str, *command: object) -> Command:
    return site.start("run", service, "--port", port, *options.split(), "--", *command)


@contextmanager
def orders(site: Site, options: str, *command: object) -> Iterator[int]:
    started = run(site, "orders", port := free_port(), options, *command, port)
    try:
        started.says("takes calls")
        yield port
    finally:
        started.end()


def replies(port: int, item: str, lane: str = "") -> set[str]:
    """Return the different replies to 20 orders."""
    metadata = [("baggage", f"tenant=acme,ssg.lane={lane}")] if lane else []
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        place = channel.unary_unary(
            "/shop.Orders/Place", StringValue.SerializeToString, StringValue.FromString
        )
        return {place(StringValue(value=item), 60, metadata).value for _ in range(20)}


@pytest.mark.parametrize(
    ("printed", "changed", "in_lane"),
    [
        pytest.param(_UNARY, _UNARY, _GRAY, id="unary"),
        pytest.param(_UNARY, _STREAMING, _GRAY, id="streaming"),
        pytest.param("grpc.WithChainUnaryInterceptor(unaryLane),", "", _BASE, id="no-interceptor"),
    ],
)
def test_go_keeps_the_lane_with_the_interceptors(
    site: Site, printed: str, changed: str, in_lane: str
) -> None:
    """Regression: with OpenTelemetry alone every call left its lane, and no status said so."""
    source = (site.path / "orders.go").read_text()
    assert printed in source
    (site.path / "variant.go").write_text(source.replace(printed, changed))
    subprocess.run(["go", "build", "-o", "orders", "variant.go", "lanes.go"], check=True)
    with orders(site, "--xds", site.path / "orders") as port:
        assert replies(port, "book", "gray") == {in_lane}
        assert replies(port, "book") == {_BASE}
        # The program confirms a rule a moment after its calls have begun to follow it.
        status = partial(site.run, "rules followers stock")
        wait_until(lambda: "has not confirmed" not in status(), status)
        for command in ("followers stock", "explain --from orders --to stock --lane gray"):
            said = site.run(f"rules {command}")
            assert "which ss-govern cannot see" in said, said
            assert "cannot obey" not in said, said


def check_node(site: Site, options: str, *variables: str) -> None:
    node = "env", *variables, "node", "--import", "./prices/fetch.mjs", "relay.js"
    with orders(site, options, *node) as port:
        assert replies(port, "http") == {"17"}
        for kind in ("unary", "stream"):
            assert replies(port, kind, "gray") == {_GRAY}
            assert replies(port, kind) == {_BASE}


def test_node_calls_http_and_grpc_with_both_flags(site: Site) -> None:
    """Regression: gRPC for Node.js sent its `xds:///` calls to the HTTP proxy."""
    check_node(site, "--proxy --xds")


def test_a_request_enters_the_lane_at_the_proxy_port(site: Site) -> None:
    """Envoy is the entrance for the program's gRPC calls, so no status blames `enter`."""
    entrance = "{at: orders, match: {rpc: shop.Orders/Place}}"
    site.apply(f"{{kind: lane, name: gray, enter: [{entrance}]}}")
    try:
        with orders(
            site, f"--proxy --xds --proxy-port {(port := free_port())}", "node", "relay.js"
        ):
            assert replies(port, "unary") == {_GRAY}
            assert "cannot obey" not in site.run("rules followers stock")
    finally:
        site.apply(_LANE)


def test_node_calls_http_and_grpc_beside_a_company_proxy(site: Site) -> None:
    """`no_grpc_proxy` keeps a service away from `https_proxy`, at which nothing listens here."""
    site.env["https_proxy"] = f"http://127.0.0.1:{free_port()}"
    try:
        check_node(site, "--proxy --xds", "no_grpc_proxy=stock")
    finally:
        del site.env["https_proxy"]


def test_node_calls_http_and_grpc_with_the_variables_of_the_pod(site: Site) -> None:
    """The program's container has exactly the printed variables, and the proxy runs beside it."""
    port = free_port()
    proxy = site.start("proxy", "--service", "orders", "--listen-port", port).says("can call")
    pod = yaml.safe_load(_ANY_LANGUAGE["yaml"].replace("15001", str(port)))
    check_node(
        site,
        "--xds",
        *(f"{variable['name']}={variable['value']}" for variable in pod["containers"][0]["env"]),
    )
    proxy.end()
