"""The examples in docs/en/guides/services/python-servers.md work as written."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking

DOCS = Path(__file__).parents[3] / "docs"


def blocks(page: str) -> list[tuple[str, str]]:
    """Return the language and the text of each block of code."""
    text = (DOCS / page).read_text("utf-8")
    return re.findall(r"^```(\w+)\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def block(kind: str, holds: str) -> str:
    [found] = [
        text
        for language, text in blocks("en/guides/services/python-servers.md")
        if language == kind and holds in text
    ]
    return found


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A node that is being started."""
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data")
    node.start()
    yield node
    node.kill()


@contextmanager
def running(
    command: str, folder: Path, node: NodeProcess, environ: Mapping[str, str] | None = None
) -> Iterator[Path]:
    """Run a command from the PATH; yield its output file."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    log = folder / "log"
    with log.open("ab") as output:
        process = subprocess.Popen(
            shlex.split(command),
            cwd=folder,
            env={**os.environ, **(environ or {}), "PATH": path, "SS_GOVERN_SERVER": node.address},
            stdout=output,
            stderr=output,
        )
    try:
        yield log
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(60.0)


def takes_calls(node: NodeProcess, port: int) -> bool:
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        return [(instance.port, instance.available) for instance in registry.get("payments")] == [
            (port, True)
        ]


def test_both_languages_show_the_same() -> None:
    """Both translations have the same code blocks, so only one needs to be run."""
    assert blocks("en/guides/services/python-servers.md") == blocks(
        "zh/guides/services/python-servers.md"
    )


APP = block("python", '"/pay"') + '\napp.add_api_route("/healthz", pay)\n'
WSGI = """
def app(environ, start_response):
    start_response("200 OK", [])
    return [b"well"]
"""
POD = yaml.safe_load(block("yaml", "containers:"))["spec"]["containers"][0]


@pytest.mark.parametrize(
    ("app", "command"),
    [
        *((APP, line) for line in block("sh", "uvicorn app:app").splitlines()),
        (WSGI, block("sh", "--check /healthz")),
        (WSGI, shlex.join([*POD["command"], *POD["args"]])),
    ],
    ids=["uvicorn", "hypercorn", "gunicorn", "run", "Kubernetes"],
)
def test_a_program_receives_calls(
    node: NodeProcess, tmp_path: Path, app: str, command: str
) -> None:
    """Each documented command registers its program and deregisters it on exit."""
    port = free_port()
    (tmp_path / "app.py").write_text(app.replace("8000", str(port)))
    if "--bind" not in command and "gunicorn" in command:
        command += " --bind 127.0.0.1:8000"
    with running(command.replace("8000", str(port)), tmp_path, node) as log:
        wait_until(lambda: takes_calls(node, port), log.read_text)
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        assert registry.get("payments") == ()


def test_preloaded_workers_follow_their_settings(node: NodeProcess, tmp_path: Path) -> None:
    """The recipe for pydantic-settings prints what the page shows."""
    port = str(free_port())
    (tmp_path / "shop.py").write_text(block("python", "BaseSettings").replace("8000", port))
    *setup, server = block("sh", "--preload").replace("8000", port).splitlines()
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    env = os.environ | {"PATH": path, "SS_GOVERN_SERVER": node.address, "no_proxy": "*"}

    def shell(line: str) -> str:
        return subprocess.check_output(["sh", "-c", line], cwd=tmp_path, env=env, text=True)

    for line in setup:
        shell(line)
    with running(f"env {server}", tmp_path, node, {"XDG_RUNTIME_DIR": str(tmp_path)}) as log:
        followers = "ss-govern config followers shop.yaml"
        wait_until(lambda: shell(followers).count("127.0.0.1") == 3, log.read_text, 90)
        for step in block("console", "/limits").replace("8000", port).split("$ ")[1:]:
            line, _, shown = step.partition("\n")
            assert shell(line).strip() == shown.strip()
    assert "Traceback" not in log.read_text()


def test_a_forked_worker_calls_services(node: NodeProcess, tmp_path: Path) -> None:
    """A forked worker can call services with a client created before the fork."""
    (tmp_path / "shop.py").write_text(block("python", "Celery("))
    (tmp_path / "try_it.py").write_text(
        """
from celery.signals import worker_ready
from shop import app, pay, payments
print("before the fork:", payments().choose().address)
worker_ready.connect(lambda **_: pay.delay("a book"), weak=False)
"""
    )
    worker = "celery -A try_it worker --pool prefork -c 1 --loglevel info"
    memory = {"CELERY_BROKER_URL": "memory://"}
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
        registry.register("payments", host="10.0.0.7", port=8000)
        with running(worker, tmp_path, node, memory) as log:
            paid = "'a book is paid at 10.0.0.7:8000'"
            wait_until(lambda: paid in log.read_text(), log.read_text)


def test_systemd_signals_only_the_wrapper() -> None:
    """The systemd unit signals only the wrapper, so the program is drained before it stops."""
    unit = block("ini", "ExecStart=")
    assert "KillMode=mixed" in unit.splitlines()
    assert " run payments --port 8000 --version v1 -- " in unit
