"""The guide to laptops, with a real node, the gateway and a Python process that is paused."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import psutil
import pytest
from support.laptops import Caller, check_a_pause, environment, ids, wait_for
from support.ports import free_port
from support.proxies import Site, running_site
from support.waiting import wait_until

pytestmark = pytest.mark.long

_ORDERS = """
import os
import ssgovern
from fastapi import FastAPI

app = FastAPI()
app.get("/orders")(lambda: "laptop")
app = ssgovern.asgi.govern(
    app, service="orders", port=%d, metadata={"lane": os.environ.get("LANE", "")}
)
"""
_WITH_A_LID = """
import asyncio, ctypes, socket, struct, sys
import psutil, ssgovern

def close_the_lid():
    # A filter of one instruction makes the kernel drop every packet for this process's sockets.
    drop = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    for connection in psutil.Process().net_connections("tcp"):
        own = socket.fromfd(connection.fd, connection.family, socket.SOCK_STREAM)
        own.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", 1, ctypes.addressof(drop)))

async def main():
    async with ssgovern.connect() as registry:
        await registry.register("orders", port=int(sys.argv[1]), metadata={"lane": "ann"})
        input()
        close_the_lid()
        input()

asyncio.run(main())
"""


@pytest.fixture
def site() -> Iterator[Site]:
    with running_site() as running:
        yield running


@pytest.fixture
def callers(site: Site) -> Iterator[dict[str, Caller]]:
    with environment(site) as started:
        yield started


def test_a_paused_laptop_keeps_its_lane(site: Site, callers: dict[str, Caller]) -> None:
    """No request of the lane reaches the shared instance until the process has ended."""
    port = free_port()
    (site.path / "orders.py").write_text(_ORDERS % port)
    command = [sys.executable, "-m", "uvicorn", "orders:app", "--port", str(port)]
    with subprocess.Popen(command, cwd=site.path, env=site.env | {"LANE": "ann"}) as laptop:
        try:
            check_a_pause(site, callers, laptop.pid, port)
        finally:
            laptop.kill()


def test_a_paused_program_under_run_keeps_its_lane(site: Site, callers: dict[str, Caller]) -> None:
    """The command goes on sending heartbeats, and only its check notices the pause."""
    port = free_port()
    (site.path / "orders").write_text("laptop")
    serve = (sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", site.path, port)
    options = ("--port", port, "--meta", "lane=ann", "--check", "/orders", "--check-interval", 0.5)
    run = site.start("run", "orders", *options, "--", *serve).says("takes calls")
    children = psutil.Process(run.process.pid).children(recursive=True)
    program = [child for child in children if "http.server" in child.cmdline()][-1]
    check_a_pause(site, callers, program.pid, port)


@pytest.mark.parametrize("is_paused_first", [True, False])
def test_a_closed_laptop_frees_its_lane(
    site: Site, callers: dict[str, Caller], is_paused_first: bool
) -> None:
    """A machine that acknowledges no packet gets no placeholder, and loses the one that it has."""
    port = free_port()
    address, placeholder = f"127.0.0.1:{port}", f"127.0.0.1:{port}-paused"
    command = [sys.executable, "-c", _WITH_A_LID, str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, env=site.env) as laptop:
        try:
            wait_until(lambda: (placeholder if is_paused_first else address) in ids(site))
            assert laptop.stdin is not None
            laptop.stdin.write(b"\n")
            wait_until(lambda: len(ids(site)) == 1)
            wait_for(callers, "shared")
            assert laptop.poll() is None
            assert (placeholder in site.node.said()) == is_paused_first
        finally:
            laptop.kill()
