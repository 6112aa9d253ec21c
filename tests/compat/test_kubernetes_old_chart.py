"""The pods of the chart of 0.5 start with a script, which must work until they are replaced."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from installers.registries import has_registry
from servers.control_plane import BIN, CHOICES
from support.forked import run_forked
from support.hosts import Hosts
from support.pods import NAMESPACE, ROOT, Pods, files_in, manifests
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

NODES = [f"ss-govern-{number}" for number in range(4)]
COLLECTOR = "ss-govern-collector-0"


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    if not has_registry("kubernetes"):
        pytest.skip("Kubernetes is not installed: it needs micromamba")
    made = Pods(tmp_path, Hosts(5), {}, [*NODES, COLLECTOR], {})
    try:
        if reason := made.hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        yield made
    finally:
        made.kill()
        made.hosts.remove()


def render(pods: Pods, chart: Path = ROOT / "deploy/helm/ss-govern") -> None:
    fixed = "ss-govern", chart, "-n", NAMESPACE, f"--set=image.repository=ss-govern,{CHOICES}"
    pods.manifests = manifests(
        subprocess.check_output([BIN / "helm", "template", *fixed], text=True)
    )


def admin(pods: Pods, line: str) -> str:
    return pods.exec(NODES[0], "sh", "-ec", line)


def start(pods: Pods, *names: str) -> None:
    pods.start(*names)
    wait_until(lambda: all(map(pods.is_ready, names)), pods.logs, 300)


def until_whole(pods: Pods, count: int) -> None:
    def is_whole() -> bool:
        status = json.loads(admin(pods, "ss-govern cluster status --json"))
        return (status["health"], len(status["nodes"])) == ("good", count)

    wait_until(is_whole, pods.logs, 400)


def restart_in_turn(pods: Pods, *names: str) -> None:
    for name in names:
        assert pods.stop(name) == 0
        start(pods, name)


def retire_first_token(pods: Pods) -> None:
    """Follow `doctor`'s advice."""
    assert "[first-token]" in admin(pods, "ss-govern doctor || true")
    secret = pods.secrets["ss-govern"]
    secret["admin.token"] = admin(pods, "ss-govern access tokens create --role admin").encode()
    secret["cluster.toml"] = re.sub(rb"admin_token_hash.*", b"", secret["cluster.toml"])
    restart_in_turn(pods, *NODES[2::-1])
    until_whole(pods, 3)


def test_the_chart_of_0_5_upgrades_with_its_secret(pods: Pods, tmp_path: Path) -> None:
    """An old pod can restart midway, and the collector does not depend on the admin's token."""
    archive = f"git archive c3fb523f deploy/helm | tar -x -C {tmp_path}"
    subprocess.run(["sh", "-ec", archive], cwd=ROOT, check=True)
    assert run_forked("access", "init", "--cluster", f"--write={tmp_path}/s").returncode == 0
    pods.secrets["ss-govern"] = files_in(tmp_path / "s")
    render(pods, chart=tmp_path / "deploy/helm/ss-govern")
    old = pods.manifests["StatefulSet", "ss-govern"]
    start(pods, *NODES[:3])
    render(pods)
    restart_in_turn(pods, NODES[2])
    pods.manifests["StatefulSet", "ss-govern"] = old
    restart_in_turn(pods, NODES[0])
    render(pods)
    admin(pods, "ss-govern access tokens create --role admin")
    token = admin(pods, "ss-govern access tokens create --role telemetry-collector")
    pods.secrets["collector"] = {"token": token.encode()}
    start(pods, COLLECTOR)
    retire_first_token(pods)
    wait_until(lambda: pods.is_ready(COLLECTOR), pods.logs, 120)
    restart_in_turn(pods, COLLECTOR)
    start(pods, NODES[3])
    until_whole(pods, 4)
