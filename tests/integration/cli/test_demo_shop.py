"""`ss-govern demo shop`, from its first step until it is killed."""

from __future__ import annotations

import re
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import httpx
import psutil
import pytest
from support.ports import free_port
from support.waiting import wait_until


def is_running(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.timeout(900)
def test_the_shop_tells_its_story_and_leaves_no_process(tmp_path: Path) -> None:
    """Each scene has its effect, the links work, the topology is right, and kill -9 ends it all."""
    log = tmp_path / "demo.log"
    port = free_port(30)
    with socket.socket() as busy, log.open("wb") as output:
        # The console's usual port; if another program has it, that is as good.
        with suppress(OSError):
            busy.bind(("127.0.0.1", port + 1))
            busy.listen()
        command = [sys.executable, "-m", "ssgovern.cli.main", "demo", "shop", "-p", str(port)]
        demo = subprocess.Popen(command, cwd=tmp_path, stdout=output, stderr=output)
        try:
            wait_until(
                lambda: "Ctrl-C stops" in log.read_text() or demo.poll() is not None,
                log.read_text,
                seconds=800,
            )
            story = log.read_text()
            assert story.count("With the rule") == 4, story
            claims = "Behind the gateway", "Detected", "Cause found", "Undone", "Rolled back"
            of_sagas = "Compensated", "Still consistent"
            assert all(f"  {heading}: " in story for heading in (*claims, *of_sagas)), story
            assert story.index("/telemetry") < story.index("2. A gateway")
            check_links(story)
            children = psutil.Process(demo.pid).children(recursive=True)
        finally:
            demo.kill()
            demo.wait()
    assert len(children) >= 10, "a node, its collector, six instances, the gateway and Envoy"
    wait_until(lambda: not any(map(is_running, children)), lambda: children)


def check_links(story: str) -> None:
    links = set(re.findall(r": +(http://\S+)", story))
    (topology,) = (link for link in links if link.endswith("/telemetry"))
    with httpx.Client(trust_env=False, timeout=60) as http:
        assert {link: http.get(link).status_code for link in links} == dict.fromkeys(links, 200)

        def edges() -> dict[str, dict]:
            found = http.get(topology.replace("/telemetry", "/api/v1/telemetry/topology")).json()
            return {
                f"{edge['caller']}>{edge['callee']}": edge
                for edge in found.get("edges", ())
                if edge["caller"]
            }

        calls = {"web>catalog", "web>recommendations", "web>orders", "recommendations>catalog"}
        calls |= {"gateway>web", "orders>catalog", "orders>payments"}
        wait_until(lambda: set(edges()) == calls, edges)
        found = edges()
        assert found["web>recommendations"]["p90_ms"] >= 250
        failing = {"gateway>web", "web>recommendations", "web>orders", "orders>payments"}
        assert {edge for edge in found if found[edge]["errors"]} == failing
