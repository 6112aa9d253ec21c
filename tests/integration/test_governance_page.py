"""The programs, rules and commands in docs/governance.md work as written."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from processes import free_port
from waiting import wait_until

import ssgovern.blocking

DOCS = Path(__file__).parents[2] / "docs"
FILES = ("web.py", "orders.py", "canary.yaml", "limit.yaml", "breaker.yaml", "switch.yaml")


def blocks(page: str) -> list[tuple[str, str]]:
    """Return the language and the text of each block of code."""
    text = (DOCS / page).read_text("utf-8")
    return re.findall(r"^```(\w*)\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def test_both_languages_show_the_same() -> None:
    """Both translations have the same code blocks, apart from comments."""
    pages = [blocks(page) for page in ("governance.md", "governance.zh-CN.md")]
    bare = [[re.sub(r" +# .*", "", text) for _, text in page] for page in pages]
    assert bare[0] == bare[1]


def test_every_command_prints_what_the_page_shows(tmp_path: Path) -> None:
    """With only the ports replaced, every command succeeds and has the printed output."""
    node_port = free_port()
    ports = {port: str(free_port()) for port in ("8000", "8001", "8002")}
    environ = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "SS_GOVERN_SERVER": f"127.0.0.1:{node_port}",
        "SS_GOVERN_LISTEN_PORT": str(node_port),
        "SS_GOVERN_HTTP_PORT": str(free_port()),
        "no_proxy": "127.0.0.1",
    }
    shell = {"shell": True, "cwd": tmp_path, "env": environ, "text": True}
    names = iter(FILES)
    commands: list[tuple[str, str]] = []
    for language, printed in blocks("governance.md"):
        text = re.sub(r"\b800[012]\b", lambda port: ports[port[0]], printed)
        if language == "console":
            commands += re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", text, re.MULTILINE)
        else:
            (tmp_path / next(names)).write_text(text)

    def check(command: str, shown: str) -> None:
        done = subprocess.run(command, capture_output=True, timeout=60, check=False, **shell)
        assert (done.returncode, bool(done.stderr)) == (0, "warning:" in shown), done
        parts = (re.escape(" ".join(part.split())) for part in (shown or "...").split("..."))
        assert re.fullmatch(".*".join(parts), " ".join((done.stdout + done.stderr).split())), done

    def is_called(version: str) -> bool:
        # Many paths, of which the canary takes some.
        command = f"curl -s '127.0.0.1:{ports['8000']}/checkout/[1-30]'"
        return version in subprocess.run(command, capture_output=True, check=False, **shell).stdout

    def wait_for(version: str) -> None:
        """Wait as the reader does after starting an instance of `orders`."""
        with ssgovern.blocking.connect(environ["SS_GOVERN_SERVER"], timeout=60) as registry:
            wait_until(lambda: version in {each.version for each in registry.get("orders")})
        wait_until(lambda: is_called(version))

    with ExitStack() as running:
        for command, shown in commands:
            if not command.endswith("&"):
                check(command, shown)
                continue
            process = subprocess.Popen(f"exec env {command.removesuffix('&')}", **shell)
            running.callback(process.wait)
            running.callback(process.kill)
            if version := re.match(r"VERSION=(\w+)", command):
                wait_for(version[1])
