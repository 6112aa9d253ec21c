"""The image runs the chart's pods through the steps of docs/en/operate/kubernetes.md."""

from __future__ import annotations

import base64
import json
import re
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from build_image import ROOT
from image_site import image, network, tool
from support.alarm_receivers import HookHandler, MockReceiver
from support.forked import run_forked
from support.pods import NAMESPACE, Pods, documented, files_in, manifests
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

NODES = [f"ss-govern-{number}" for number in range(5)]
COLLECTOR, GATEWAY = "ss-govern-collector-0", "ss-govern-gateway-a"
OUTSIDE = 8


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    with ExitStack() as stack:
        names = [*NODES, COLLECTOR, GATEWAY]
        made = Pods(tmp_path, network(stack, OUTSIDE), {}, names, {}, image())
        stack.callback(made.kill)
        yield made


@pytest.fixture
def hook(pods: Pods) -> Iterator[MockReceiver]:
    with pods.hosts.on(OUTSIDE):
        receiver = MockReceiver(HookHandler, None, pods.hosts.address(OUTSIDE))
    with receiver, ThreadPoolExecutor(1) as thread:
        thread.submit(receiver.serve_forever)
        yield receiver
        receiver.shutdown()


def render(pods: Pods, *options: object, chart: Path = ROOT / "deploy/helm/ss-govern") -> None:
    fixed = "ss-govern", chart, "-n", NAMESPACE, "--set=image.repository=ss-govern"
    pods.manifests = manifests(tool("helm", "template", *fixed, *options))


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
    """Follow `doctor`'s advice, except for the collector's restart."""
    assert "[first-token]" in admin(pods, "ss-govern doctor || true")
    secret = pods.secrets["ss-govern"]
    secret["admin.token"] = admin(pods, "ss-govern access tokens create --role admin").encode()
    secret["cluster.toml"] = re.sub(rb"admin_token_hash.*", b"", secret["cluster.toml"])
    restart_in_turn(pods, *NODES[2::-1])
    until_whole(pods, 3)


def until_doctor_is_content(pods: Pods) -> None:
    busy = {"stalls", "disk-slow", "latency", "data-dir"}
    doctor = partial(admin, pods, "ss-govern doctor")
    wait_until(lambda: set(re.findall(r"\[([a-z-]+)\]", doctor())) <= busy, doctor, 120)


def test_a_new_installation_passes_doctor_grows_and_restores(
    pods: Pods, hook: MockReceiver, tmp_path: Path
) -> None:
    """No pod needs the first token, and the daily backup brings a secret item back."""
    ports = "nacos,eureka,consul,zookeeper,spring-config,skywalking"
    options = f"--kubernetes={NAMESPACE}", f"--out={tmp_path}/c", f"--ports={ports}", "--gateway"
    assert run_forked("cluster", "init", *options).returncode == 0
    folder = tmp_path / "c/kubernetes"
    receiver = f'[ops]\ntype = "webhook"\nurl = "http://{hook.address}"\nnotices = ["cluster"]\n'
    receiver += f'[alive]\ntype = "heartbeat"\nurl = "http://{hook.address}"\n'
    (folder / "receivers.toml").write_text(receiver)
    for (_, name), secret in manifests(tool("kubectl", "kustomize", folder)).items():
        pods.secrets[name] = {key: base64.b64decode(it) for key, it in secret["data"].items()}
    values = "-f", folder / "values.yaml", "--set=settings.backup.interval_s=45"
    render(pods, *values)
    start(pods, *NODES[:3], COLLECTOR, GATEWAY)
    with pods.hosts.on(OUTSIDE):
        for name in (NODES[0], COLLECTOR, GATEWAY):
            for each in pods.manifests["Service", name[:-2]]["spec"]["ports"]:
                address = pods.hosts.address(pods.numbers[name]), each["port"]
                socket.create_connection(address, 30).close()
    assert pods.exec(COLLECTOR, "ls", "/etc/ss-govern").split() == ["receivers.toml", "token"]
    admin(pods, "echo pw=s3cret > /dev/shm/db; ss-govern config publish /dev/shm/db --secret")
    retire_first_token(pods)
    backups = partial(admin, pods, "ls /var/lib/ss-govern-backups/*.ssgb || true")
    earlier = backups()
    until_doctor_is_content(pods)
    start(pods, *NODES[3:])
    until_whole(pods, 5)
    wait_until(lambda: backups() != earlier, pods.logs, 180)

    for name in NODES:
        pods.containers[name].kill()
        pods.lose_volume(name)
    render(pods, *values, "--set=maintenance=true")
    pods.start(NODES[0])
    restore = documented("ss-govern restore").partition(" -- ")[2]
    admin(pods, restore.replace("FILE", Path(backups().split()[-1]).name))
    pods.stop(NODES[0])
    render(pods, *values)
    start(pods, *reversed(NODES))
    until_whole(pods, 5)
    assert "pw=s3cret" in admin(pods, "ss-govern config get db")
    wait_until(lambda: COLLECTOR in admin(pods, "ss-govern telemetry status"), pods.logs, 120)


def test_the_chart_of_0_5_upgrades_with_its_secret(pods: Pods, tmp_path: Path) -> None:
    """An old pod can restart midway, and a collector whose token was retired is not ready."""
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
    start(pods, COLLECTOR)
    retire_first_token(pods)
    wait_until(lambda: not pods.is_ready(COLLECTOR), pods.logs, 120)
    restart_in_turn(pods, COLLECTOR)
    start(pods, NODES[3])
    until_whole(pods, 4)
