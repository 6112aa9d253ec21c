"""POSTs that are sent just as gunicorn, uvicorn, Node or Tomcat closes its idle connections."""

from __future__ import annotations

import http.client
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import product
from pathlib import Path
from statistics import quantiles

import httpx
import pytest
from installers.telemetry import TOOLS, is_installed
from support.callees import FACES, Face
from support.certificates import Papers
from support.ports import free_port
from support.proxies import running_site
from support.waiting import wait_until

import ssgovern.blocking

_HERE = Path(__file__).parent / "keep_alive"
_PYTHON = (sys.executable, "-B", "-m")
_JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx384m")
_SERVERS = {
    # gunicorn's default worker keeps no connections.
    "gunicorn": (
        *(*_PYTHON, "gunicorn", "--threads=4", "--no-control-socket", f"--pythonpath={_HERE}"),
        *("--bind=127.0.0.1:{port}", "echo:wsgi"),
    ),
    "uvicorn": (
        *(*_PYTHON, "uvicorn", "--lifespan=off", f"--app-dir={_HERE}"),
        *("--port={port}", "echo:asgi"),
    ),
    "node": ("node", f"{_HERE}/echo.js", "{port}"),
    "tomcat": (*_JAVA, "-cp", f"{TOOLS}/tomcat/*", f"{_HERE}/Echo.java", "{port}"),
}
_POST = b"POST / HTTP/1.1\r\nhost: shop\r\ncontent-length: 0\r\n\r\n"


@contextmanager
def serving(name: str, folder: Path, *options: str) -> Iterator[int]:
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port = free_port()
    command = [argument.replace("{port}", str(port)) for argument in _SERVERS[name]]
    with subprocess.Popen([*command, *options], cwd=folder) as server:
        try:
            wait_until(is_listening)
            yield port
        finally:
            server.terminate()


@contextmanager
def delaying_closes(port: int) -> Iterator[int]:
    """Relay to a port. A close stays in flight until the caller's next request has crossed it."""

    def answer(server: socket.socket, caller: socket.socket, closed: threading.Event) -> None:
        with suppress(OSError):
            while chunk := server.recv(65536):
                caller.sendall(chunk)
        closed.set()

    def relay(caller: socket.socket, *_: object) -> None:
        closed = threading.Event()
        with socket.create_connection(("127.0.0.1", port)) as server, suppress(OSError):
            threading.Thread(target=answer, args=(server, caller, closed), daemon=True).start()
            while (chunk := caller.recv(65536)) and not closed.is_set():
                server.sendall(chunk)
            server.shutdown(socket.SHUT_RDWR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as relays:
        relays.daemon_threads = True
        threading.Thread(target=relays.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield relays.server_address[1]
        finally:
            relays.shutdown()


def wait_for_close(port: int) -> float:
    """Wait until the server closes a connection that is idle from now on; return the seconds."""
    with socket.create_connection(("127.0.0.1", port), timeout=120) as connection:
        connection.sendall(_POST)
        began_s = time.monotonic()
        while connection.recv(65536):
            pass
    return time.monotonic() - began_s


def through_envoy(port: int, service: str) -> bool:
    url, headers = f"http://127.0.0.1:{port}/{service}", {"host": service}
    return httpx.post(url, content=b"17", headers=headers, trust_env=False).content == b"17"


def through_client(face: Face, service: str) -> bool:
    with suppress(face.connection_error):
        return face.call(service, "/post", body=b"17") == (200, b"17")
    return False


@pytest.mark.parametrize("name", _SERVERS)
def test_no_post_is_lost_at_a_servers_keep_alive_limit(name: str, measured: list[str]) -> None:
    """With `idle: 10m`, every caller loses its POST, which proves that the timing is right."""
    if name == "tomcat" and not is_installed(name):
        pytest.skip("a sender is not installed")
    with ExitStack() as stack:
        site = stack.enter_context(running_site())
        port = stack.enter_context(serving(name, site.path))
        registry = stack.enter_context(ssgovern.blocking.connect(site.node.address))
        services = ("usual", "patient")
        entries = ", ".join(
            f"{{match: {{path: /{service}}}, forward: {service}}}" for service in services
        )
        site.apply(
            f"{{kind: entry, service: gateway, rules: [{entries}]}}",
            "{kind: call, service: patient, rules: [{connections: {idle: 10m}}]}",
            options="",
        )
        for service in reversed(services):
            # aiohttp would share its connections among services at one address.
            relayed = stack.enter_context(delaying_closes(port))
            registry.register(service, host="127.0.0.1", port=relayed)
        gateway, outbound, inbound = (free_port() for _ in range(3))
        site.start("gateway", "--port", gateway, "--concurrency", 1).says("serves")
        ports = ("--listen-port", outbound, "--port", relayed, "--proxy-port", inbound)
        site.start("proxy", "--service", "web", "--host", "127.0.0.1", *ports).says("can call")
        callers: dict[str, Callable[[str], bool]] = {
            "gateway": partial(through_envoy, gateway),
            "proxy": partial(through_envoy, outbound),
        }
        for library in (face_name for face_name in FACES if "grpc" not in face_name):
            face = stack.enter_context(closing(FACES[library](registry)))
            callers[library] = partial(through_client, face)
        posts = {
            (caller, service): partial(callers[caller], service)
            for caller in callers
            for service in services
        }
        posts["inbound proxy", "usual"] = partial(through_envoy, inbound, "web")

        # The first round is slow, since every caller looks its service up.
        for post in posts.values():
            wait_until(post)
        for post in posts.values():
            wait_until(post)
        limit_s = wait_for_close(port)
        lost = {key for key, post in posts.items() if not post()}

    # aiohttp's own limit of 15 s comes before Tomcat's.
    exposed = {caller for caller in callers if not (caller == "aiohttp" and limit_s > 15)}
    assert lost == {(face_name, "patient") for face_name in exposed}
    measured.append(f"{name} closes after {limit_s:.1f} s; {len(callers) + 1} callers lost no POST")


def test_only_a_call_after_a_pause_pays_for_a_new_connection(measured: list[str]) -> None:
    """Compare the default with `idle: 60s` in one run, through the gateway to uvicorn."""
    with ExitStack() as stack:
        site = stack.enter_context(running_site())
        papers = Papers(site.path / "tls")
        plain = ("--no-access-log", "--no-proxy-headers", "--timeout-keep-alive=75")
        tls = (f"--ssl-certfile={papers.cert}", f"--ssl-keyfile={papers.key}")
        ports = {
            scheme: stack.enter_context(serving("uvicorn", site.path, *plain, *options))
            for scheme, options in (("http", ()), ("https", tls))
        }
        registry = stack.enter_context(ssgovern.blocking.connect(site.node.address))
        # Each service has its own connections, so one pause gives many samples.
        services = {
            "-".join(parts): parts[1:] for parts in product("abcdef", ports, ("usual", "patient"))
        }
        for name, (scheme, _) in services.items():
            secure = {"secure": str(scheme == "https")}
            registry.register(name, host="127.0.0.1", port=ports[scheme], metadata=secure)
        entries = ", ".join(
            f"{{match: {{path: /{service}}}, forward: {service}}}" for service in services
        )
        site.apply(
            f"{{kind: entry, service: gateway, rules: [{entries}]}}",
            *(
                f"{{kind: call, service: {service}, rules: [{{connections: {{idle: 60s}}}}]}}"
                for service in services
                if service.endswith("patient")
            ),
            options="",
        )
        options = ("--port", port := free_port(), "--concurrency", 1, "--upstream-ca", papers.ca)
        site.start("gateway", *options).says("serves")
        client = stack.enter_context(closing(http.client.HTTPConnection("127.0.0.1", port)))
        times_ms: dict[tuple[str, ...], list[float]] = defaultdict(list)

        def call(name: str, moment: str) -> str:
            """Return the port from which Envoy has called."""
            began_s = time.perf_counter()
            client.request("POST", f"/{name}", b"17")
            response = client.getresponse()
            assert response.read() == b"17"
            times_ms[moment, *services[name]].append(1000 * (time.perf_counter() - began_s))
            return response.headers["x-port"]

        last = {name: call(name, "first") for name in services}
        reused = []
        for _ in range(15):
            time.sleep(1.2)
            for name, (_, rule) in services.items():
                before, last[name] = last[name], call(name, "after a pause")
                assert (last[name] == before) == (rule == "patient")
                reused.append(call(name, "at once") == last[name])

    # A busy machine may stall for a second between two calls.
    assert reused.count(True) > 0.9 * len(reused)
    for moment, scheme in product(("at once", "after a pause"), ports):
        # The tenth percentile leaves out most waits for a core.
        usual, patient = (
            quantiles(times_ms[moment, scheme, variant], n=10)[0]
            for variant in ("usual", "patient")
        )
        measured.append(
            f"{scheme}, {moment}: {usual:.2f} ms, {usual / patient:.2f} x that with idle: 60s"
        )
