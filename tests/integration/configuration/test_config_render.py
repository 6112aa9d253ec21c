"""`config render` in a real process: files for programs that do not use the registry."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking

TEMPLATE = """\
{% for each in service("payments") %}server {{ each.address }};
{% endfor %}workers {{ config("shop.yaml").workers }};
{{ text("banner.txt") }}
"""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    node = NodeProcess(tmp_path / "node")
    node.start()
    yield node
    node.kill()


def test_a_file_follows_what_its_template_reads(node: NodeProcess, tmp_path: Path) -> None:
    """Each change re-renders the file and runs the command; an error keeps the last good file."""
    (tmp_path / "shop.conf.j2").write_text(TEMPLATE)
    out, reloads, log = (tmp_path / name for name in ("shop.conf", "reloads", "log"))
    command = [
        *(sys.executable, "-m", "ssgovern.cli.main", "config", "render", "shop.conf.j2"),
        *("--server", node.address, "--out", "shop.conf", "--reload", "echo again >> reloads"),
    ]
    with ssgovern.blocking.connect(node.address, timeout=60.0) as registry, log.open("wb") as said:
        configuration = registry.configuration
        configuration.publish("shop.yaml", "workers: 2")
        configuration.publish("banner.txt", "hello")
        registry.register("payments", host="10.0.0.1", port=80)
        process = subprocess.Popen(command, cwd=tmp_path, stderr=said)
        try:
            wait_until(out.exists, log.read_text)
            assert out.read_text() == "server 10.0.0.1:80;\nworkers 2;\nhello\n"
            registry.register("payments", host="10.0.0.2", port=80)
            configuration.publish("shop.yaml", "workers: 3")
            made = "server 10.0.0.1:80;\nserver 10.0.0.2:80;\nworkers 3;\nhello\n"
            wait_until(lambda: out.read_text() == made, log.read_text)
            configuration.publish("shop.yaml", "wrokers: 4")
            wait_until(lambda: "the file stays as it is" in log.read_text(), log.read_text)
            assert out.read_text() == made
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(30.0)
    assert reloads.read_text().count("again") >= 2
    assert sorted(path.name for path in tmp_path.glob(".shop*")) == []


def test_missing_inputs_are_named(node: NodeProcess, tmp_path: Path) -> None:
    """With `--once`, a missing input is named and no partial file is written."""
    (tmp_path / "a.j2").write_text('{{ text("none.txt") }}')
    command = [sys.executable, "-m", "ssgovern.cli.main", "config", "render", "a.j2", "--once"]
    done = subprocess.run(
        [*command, "--server", node.address, "--out", "a"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 1
    assert "there is no none.txt" in done.stderr
    assert not (tmp_path / "a").exists()


def test_rendering_runs_unattended(tmp_path: Path) -> None:
    """The command outlasts a missing node, a missing item, a bad value and a failing reload."""
    node = NodeProcess(tmp_path / "node")
    (tmp_path / "a.j2").write_text(
        '{% set a = config("a.yaml") %}{{ a.pop("items") + 1 }} {{ text("b.txt") }}'
    )
    out, loaded, log = (tmp_path / name for name in ("a", "loaded", "log"))
    command = [
        *(sys.executable, "-m", "ssgovern.cli.main", "config", "render", "a.j2", "--out", "a"),
        *("--server", node.address, "--reload", "test -e up && cp a loaded"),
    ]

    def logged(text: str) -> None:
        wait_until(lambda: text in log.read_text(), log.read_text)

    with log.open("wb") as said:
        process = subprocess.Popen([*command, "--timeout", "1"], cwd=tmp_path, stderr=said)
    try:
        logged("no node")
        node.start()
        logged("there is no a.yaml")
        with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
            configuration = registry.configuration
            configuration.publish("b.txt", "b")
            configuration.publish("a.yaml", "items: auto")
            logged("a.j2 line 1: TypeError")
            configuration.publish("a.yaml", "items: 8")
            logged("failed with 1: retrying")
            once = subprocess.run(
                [*command, "--once"], cwd=tmp_path, capture_output=True, timeout=60, check=False
            )
            assert once.returncode == 1
            (tmp_path / "up").touch()
            logged("reloaded")
            assert loaded.read_text() == "9 b"
            configuration.delete("a.yaml")
            logged("a.yaml was deleted")
            assert out.read_text() == "9 b"
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait(30.0)
        node.kill()
