"""Nodes and collectors refuse to start if they would expose credentials."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from support.certificates import Papers
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.roles import token_with
from support.telemetry import CollectorProcess
from support.waiting import wait_until

REFUSAL = "would cross the network unencrypted"
JOIN = "cluster join --to=127.0.0.1:1 --id=4 --host=0.0.0.0 --advertise=192.0.2.4:7420"


@pytest.mark.parametrize(
    "command",
    [
        "server --host=0.0.0.0",
        "server --host=0.0.0.0 --check",
        "server --http-host=0.0.0.0 --processes=2",
        "server --telemetry-host=0.0.0.0 --telemetry-start=auto",
        JOIN,
        f"{JOIN} --write=node.toml",
        "telemetry --host=0.0.0.0",
    ],
)
def test_a_command_refuses_before_it_writes_anything(tmp_path: Path, command) -> None:
    """It names the way out, and leaves no data directory or configuration behind."""
    env = {**os.environ, "SS_GOVERN_CLUSTER_SECRET": os.urandom(32).hex()}
    done = run_forked(*command.split(), cwd=tmp_path, env=env)
    assert (done.returncode, REFUSAL in done.stderr) == (2, True), done.stderr
    assert "--trusted-network" in done.stderr
    assert not list(tmp_path.iterdir())


def test_a_joining_node_keeps_the_statement(tmp_path: Path) -> None:
    """The written configuration passes the check."""
    env = {**os.environ, "SS_GOVERN_CLUSTER_SECRET": os.urandom(32).hex()}
    words = *JOIN.split(), f"--port={free_port()}", "--trusted-network", "--write=ss-govern.toml"
    assert run_forked(*words, cwd=tmp_path, env=env).returncode == 0
    checked = run_forked("server", "--check", cwd=tmp_path, env=env)
    assert checked.returncode == 0, checked.stderr


def test_a_collector_with_an_admins_token_does_not_start(tmp_path: Path) -> None:
    """It exits, and names the command that creates its own token."""
    data = tmp_path / "data"
    admin = json.loads(run_forked("access", "init", f"-d{data}", "--json").stdout)["token"]
    node = NodeProcess(data)
    env = {**os.environ, "SS_GOVERN_SERVER": node.address, "SS_GOVERN_TOKEN": admin}
    node.start()
    try:
        done = run_forked("telemetry", "--http-port=0", "--grpc-port=0", env=env, cwd=tmp_path)
    finally:
        node.kill()
    assert done.returncode
    assert "tokens create --role telemetry-collector" in done.stderr


@pytest.mark.parametrize("has_tls", [False, True])
def test_either_choice_serves_and_the_check_asks_while_a_node_runs(tmp_path: Path, has_tls) -> None:
    """The statement does not turn TLS on, and covers a collector that runs by itself too."""
    data, papers = tmp_path / "data", Papers(tmp_path / "tls")
    admin = json.loads(run_forked("access", "init", f"-d{data}", "--json").stdout)["token"]
    choice = papers.arguments()[:6] if has_tls else ("--trusted-network",)
    node = NodeProcess(data, *choice, "--telemetry-start=never", host="0.0.0.0")
    address = f"127.0.0.1:{node.port}"
    env = {**os.environ, "SS_GOVERN_SERVER": address, "SS_GOVERN_TOKEN": admin}
    if has_tls:
        env["SS_GOVERN_TLS_CA"] = str(papers.ca)
    log = tmp_path / "collector.log"
    collector = CollectorProcess(tmp_path / "c", address, "--host=0.0.0.0", *choice, log=log)
    node.start()
    try:
        wait_until(lambda: not run_forked("status", env=env).returncode, node.said)
        checked = run_forked("server", "--check", f"-d{data}", "--host=0.0.0.0")
        assert (checked.returncode, REFUSAL in checked.stderr) == (2, True)

        collector.start(SS_GOVERN_TOKEN=token_with(env, "telemetry-collector"))
        wait_until(lambda: not run_forked("telemetry", "status", env=env).returncode, log.read_text)
    finally:
        collector.kill()
        node.kill()
