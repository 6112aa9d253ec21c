"""The manual's recipes for machines work on a cluster that has followed `doctor`'s advice."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.alarm_receivers import HookHandler, MockReceiver
from support.hosts import Hosts
from support.machines import Machine
from support.waiting import wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.timeout(3600),
]

PAGES = Path(__file__).parents[3] / "docs/en/operate"
OLD, ADDED, NEW, OPERATOR = (1, 2, 3), 4, (11, 12, 13), 5
OF_THE_MACHINE = {"stalls", "disk-slow", "disk-space", "latency", "descriptors", "one-machine"}
"""Findings about the machine that runs the test, which no setting removes."""


def documented(page: str, heading: str) -> list[str]:
    """Return the code blocks of a section, without prompts and output, and with our addresses."""
    section = (PAGES / f"{page}.md").read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    blocks = re.findall(r"(?s)```\w*\n(.*?)```", section.replace("10.0.0.", "10.99.0."))
    assert blocks, heading
    return ["\n".join(re.findall(r"(?m)^ *\$ (.*)", block)) or block for block in blocks]


class Company:
    """The machines, and the operator's own with the folder that `cluster init` wrote."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        hosts = Hosts(max(NEW))
        stack.callback(hosts.remove)
        if why := hosts.build():
            pytest.skip(f"no network namespaces: {why}")
        numbers = (*OLD, ADDED, *NEW, OPERATOR)
        self.machines = {n: Machine(folder / str(n), hosts.launcher(n)) for n in numbers}
        for machine in self.machines.values():
            stack.callback(machine.power_off)
        self.operator, self.out = self.machines[OPERATOR], "cluster"
        with hosts.on(OPERATOR):
            self.hook = stack.enter_context(
                MockReceiver(HookHandler, None, hosts.address(OPERATOR))
            )
        stack.enter_context(ThreadPoolExecutor(1)).submit(self.hook.serve_forever)
        stack.callback(self.hook.shutdown)

    def admin(self, script: str) -> str:
        return self.operator.run(f". {self.out}/operator/env\n{script}")

    def copy(self, path: str, number: int) -> None:
        self.operator.run(f"cp -r {path} {self.machines[number].home}")

    def install(self, nodes: Iterable[tuple[int, int]]) -> None:
        """Install each node's folder on a machine; both are given by number."""
        for node, number in nodes:
            self.copy(f"{self.out}/node-{node}", number)
            self.machines[number].run(f"sh node-{node}/install.sh")

    def logs(self) -> str:
        return "\n".join(machine.log.read_text()[-2000:] for machine in self.machines.values())

    def until_whole(self, count: int = 3) -> None:
        def is_whole() -> bool:
            # The pause leaves the nodes some CPU time between two starts of the command.
            status = json.loads(self.admin("sleep 2; ss-govern cluster status --json"))
            return (status["health"], len(status["nodes"])) == ("good", count)

        wait_until(is_whole, self.logs, 400)

    def follow_advice(self) -> None:
        """Replace the first token, add receivers and take a backup, until no advice is left."""
        assert "[first-token]" in self.admin("ss-govern doctor || true")
        self.admin(documented("production", "Replace the first admin token")[0])
        url = f'url = "http://{self.hook.address}"'
        receivers = f'[ops]\ntype = "webhook"\n{url}\nnotices = ["cluster"]\n'
        receivers += f'[alive]\ntype = "heartbeat"\n{url}\n'
        for number in OLD:
            self.machines[number].run(f"""
                echo '{receivers}' > /etc/ss-govern/receivers.toml
                sed -i /admin_token_hash/d /etc/ss-govern/ss-govern.toml
                sh /etc/ss-govern/install.sh""")
            self.until_whole()
        self.admin("ss-govern backup monday.ssgb")

        def doctor() -> str:
            return self.admin("ss-govern doctor || true")

        wait_until(lambda: set(re.findall(r"\[([a-z-]+)\]", doctor())) <= OF_THE_MACHINE, doctor)

    def check_restored(self) -> None:
        self.until_whole()
        assert "pw=s3cret" in self.admin("ss-govern config get db")
        self.admin("ss-govern access confirm-restore")
        assert "[first-token]" not in self.admin("ss-govern doctor || true")


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    with ExitStack() as stack:
        yield Company(tmp_path, stack)


def test_an_advised_cluster_is_restored_twice_and_maintained(company: Company) -> None:
    """Regression: without the first admin token, `install.sh` refused every empty candidate."""
    machines, admin = company.machines, company.admin
    addresses = " ".join(f"10.99.0.{number}" for number in OLD)
    company.operator.run(
        f"ss-govern cluster init {addresses} --zones a,b,c --collector --ports nacos"
    )
    company.install(enumerate(OLD, 1))
    company.until_whole()
    admin("echo pw=s3cret > db; ss-govern config publish db --secret")
    company.follow_advice()
    admin("echo pw=mistake > db; ss-govern config publish db")

    stop, restore, telemetry, tickets = documented("backup", "Restore on the same machines")
    for number in OLD:
        machines[number].run(stop)
    company.copy("monday.ssgb", 1)
    machines[1].run(f"{restore}\n{telemetry}")
    # The empty nodes start first, and must not found a cluster of their own.
    for number in reversed(OLD):
        said = machines[number].run(f"{tickets}\nsh /etc/ss-govern/install.sh")
        assert ("waits for a restored" in said) == (number != 1)
    company.check_restored()

    admin(documented("tls", "Renew certificates")[0])
    for ending in ("pem", "key"):
        company.copy(f"cluster/operator/node-10.99.0.1.{ending}", 1)
        machines[1].run(
            f"install -m 640 -g ss-govern node-10.99.0.1.{ending} /etc/ss-govern/node.{ending}"
        )
    metrics = "curl -s --cacert cluster/operator/ca.pem https://10.99.0.1:7421/metrics"
    metrics += ' -H "Authorization: Bearer $(cat $SS_GOVERN_TOKEN_FILE)"'
    if shutil.which("curl"):
        wait_until(lambda: "ssgovern_tls_reloads_total 1" in admin(metrics), company.logs)
    admin(f"ss-govern cluster init 10.99.0.{ADDED} --add --zones a")
    company.install([(4, ADDED)])
    company.until_whole(4)

    for number in (*OLD, ADDED):
        machines[number].power_off()
    init, restore, _ = documented("backup", "Restore on new machines")
    company.operator.run(init)
    company.out = "restored"
    company.copy("monday.ssgb", NEW[0])
    machines[NEW[0]].run(restore.partition("/opt/ss-govern/bin/")[2])
    company.install(enumerate(NEW, 1))
    company.check_restored()
