"""A real node keeps the instances of ten programs that fall silent, and says so."""

from __future__ import annotations

import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern import blocking

pytestmark = [pytest.mark.long, pytest.mark.timeout(200)]

PROGRAMS = """
import asyncio, contextlib, sys, ssgovern

async def main():
    async with contextlib.AsyncExitStack() as stack:
        for number in range(10):
            registry = await stack.enter_async_context(ssgovern.connect(sys.argv[1], timeout=60))
            await registry.register("orders", port=8000 + number)
        await asyncio.Event().wait()

asyncio.run(main())
"""


def test_silent_programs_stay_listed_and_the_console_says_so(tmp_path: Path) -> None:
    """No instance expires, and the log and the console show the start and the end."""
    http_port = free_port()
    node = NodeProcess(tmp_path / "node", "--http-port", str(http_port))

    def console() -> str:
        url = f"http://127.0.0.1:{http_port}/"
        return httpx.get(url, follow_redirects=True, timeout=30).text

    with ExitStack() as stack:
        stack.callback(node.kill)
        node.start()
        programs = stack.enter_context(
            subprocess.Popen([sys.executable, "-c", PROGRAMS, node.address])
        )
        stack.callback(programs.kill)
        registry = stack.enter_context(blocking.connect(node.address, timeout=60))
        wait_until(lambda: len(registry.get("orders")) == 10, node.said)
        before = registry.get("orders")

        programs.send_signal(signal.SIGSTOP)
        wait_until(lambda: "protection has started: 10 overdue clients" in console(), console)
        programs.send_signal(signal.SIGCONT)
        wait_until(lambda: "mass expiry protection ended" in console().lower(), console)

        assert "protection has started" not in console()
        assert registry.get("orders") == before
        assert "protection has started: many clients of the cluster fell silent" in node.said()
        assert "protection has ended" in node.said()
