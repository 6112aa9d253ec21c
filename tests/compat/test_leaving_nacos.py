"""A company leaves a real Nacos 2 as the tutorial says, and no application is edited or restarted.

`STOCK=go,java14` selects applications, `SIZE=0.3` sizes the reference company, and `WAIT_S=30`
fails sooner. Times are reported and not asserted. All logs are in pytest's temporary folder.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from faults.stock_applications import ALL
from faults.stock_watch import repeat
from harness.programs import ISOLATED, Program
from installers.stock import BUILT
from leaving.site import (
    JAVA_14,
    NACOS,
    NODES,
    OPERATOR,
    WAIT_S_MAX,
    LeavingSite,
    content_of,
    publish,
)
from support.hosts import Hosts
from support.nacos_moves import write_quiet_log
from support.planted import PLANTED, equal_data, fill, found_in, planted_data
from support.waiting import wait_until

from benchmarks.company.fleet import LOST_FROM_LIST
from benchmarks.company.plan import Company

pytestmark = pytest.mark.timeout(3600)

_APPLICATIONS = "alibaba,boot2,go,python,java14"
_SIZE = 0.3 if (os.cpu_count() or 1) >= 4 else 0.1
"""At 0.3, Nacos needs a core of its own to take its clients back, as the tutorial says."""
_WATCH_S = 55
"""Longer than the bridge holds a copy, and than either side keeps a silent client's instance."""


class Harm(NamedTuple):
    """What one step has cost."""

    calls: int
    """The applications' failed calls and transactions."""
    at_nodes: int
    """The running instances that left a list at one of our nodes."""
    at_nacos: int
    """The same at Nacos, for a subscriber that bypasses the balancer."""
    at_clients: int
    """How often a list of the company's clients lost an instance."""
    served_s: int
    """The time until every client was served again, and had the changed items."""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[LeavingSite]:
    if not ((BUILT / "go").exists() and shutil.which("haproxy")):
        pytest.skip("needs Java, Go, haproxy and nft")
    names = os.environ.get("STOCK", _APPLICATIONS).split(",")
    applications = [application for application in (*ALL, JAVA_14) if application.name in names]
    applications = [
        application for application in applications if application.name in _APPLICATIONS.split(",")
    ]
    with ExitStack() as stack:
        if ISOLATED and not os.access("/run", os.W_OK):
            # `ip netns` writes there; the mount is private to `make compat`.
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        hosts = Hosts(NACOS)
        stack.callback(hosts.remove)
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        stack.enter_context(hosts.on(OPERATOR))
        company = Company(float(os.environ.get("SIZE", _SIZE)))
        yield LeavingSite(hosts, tmp_path, applications, company, stack)


class Trial:
    """The steps of the story, and their figures."""

    def __init__(self, site: LeavingSite) -> None:
        self.site, self.operator = site, site.operator
        self.harm: dict[str, Harm] = {}
        self.left_nacos: dict[str, set[str]] = {}
        """For each step, the services whose list at Nacos lost an instance."""
        self.notes: list[str] = []
        self._acknowledged: dict[tuple[str, str], str] = {}
        self._numbers = itertools.count(1)
        self._lags_s: dict[str, list[float]] = {"an instance": [], "an item": []}

    def report(self) -> str:
        rows = [("", *Harm._fields), *((step, *harm) for step, harm in self.harm.items())]
        lines = [f"{step:14}{''.join(f'{cell:>12}' for cell in cells)}" for step, *cells in rows]
        for what, lags_s in self._lags_s.items():
            if lags_s:
                middle_s, most_s = statistics.median(lags_s), max(lags_s)
                lines.append(
                    f"lag of {what}: {middle_s:.1f} s, at most {most_s:.1f} s of {len(lags_s)}"
                )
        return "\n".join([*lines, *self.notes])

    @contextmanager
    def step(self, name: str, watch_s: float = 0) -> Iterator[None]:
        """Count the harm from the block's start until all is well, and for at least `watch_s`."""
        site, fleet = self.site, self.site.company.fleet
        print(f"{time.strftime('%T')} {name} begins", flush=True)
        began_s, served_s = time.monotonic(), 0
        try:
            yield
            # The clients must first notice a cut.
            time.sleep(2)
            site.until_well()
            served_s = round(time.monotonic() - began_s)
            time.sleep(max(0, watch_s - served_s))
            site.until_well()
        finally:
            watches = {
                application: process.watch for application, process in site.processes.items()
            }
            calls = {
                application: watcher.cell().calls + watcher.cell().transactions
                for application, watcher in watches.items()
            }
            left = {machine: list_watch.left for machine, list_watch in site.lists.items()}
            at_nacos = left.pop(NACOS, set())
            at_nodes = set().union(*left.values())
            lost = fleet.losses.pop(LOST_FROM_LIST, 0)
            self.left_nacos[name] = {service for service, _ in at_nacos}
            self.harm[name] = Harm(
                sum(calls.values()), len(at_nodes), len(at_nacos), lost, served_s
            )
            print(self.harm[name], calls, sorted(at_nodes)[:9], dict(fleet.failures), flush=True)
            for application, watch in watches.items():
                print(
                    *(
                        f"  {application} {kind}: {text[:200]}\n"
                        for kind, text in watch.errors.items()
                    ),
                    end="",
                )
            self.reset()

    def reset(self) -> None:
        self.site.company.fleet.failures.clear()
        self.site.company.fleet.losses.clear()
        for process in self.site.processes.values():
            process.watch.reset()
        for watch in self.site.lists.values():
            watch.left = set()

    # --- the tutorial's steps --------------------------------------------------------------

    def check(self) -> None:
        root = self.site.root
        self.operator.run("> nacos.login")
        key = f"nacos.core.auth.plugin.nacos.token.secret.key={self.site.nacos.token_key}\n"
        (root / "application.properties").write_text(key)
        (root / "nacos-logs").mkdir()
        for log in self.site.nacos.access_logs:
            shutil.copy(log, root / "nacos-logs")
        said = self.operator.run("--access-log")
        assert "Nacos-Java-Client" in said

    def start_cluster(self) -> None:
        self.operator.run("cluster init")
        for number in NODES:
            self.site.start(f"cluster/node-{number}", "sh start.sh", number)
        self.operator.enter_cluster()
        self.until_doctor_says("health +GOOD")
        self.operator.run("import-users")

    def start_bridge(self) -> None:
        command = self.operator.command("bridge.log").replace(">", ">>", 1).rstrip("& ")
        script, root = self.operator.script(f"exec {command}"), self.site.root
        self._bridge = Program(script, root, self.operator.variables, root / "shell.log")
        self._bridge_began_s = time.monotonic()
        self.site.stack.callback(self._bridge.kill)

    def until_doctor_says(self, pattern: str) -> None:
        def said() -> str:
            # Without a pause, the command would take a core from the bridge.
            time.sleep(3)
            return self.operator.attempt(self.operator.command("doctor"))[1]

        wait_until(lambda: bool(re.search(pattern, said())), said, WAIT_S_MAX)

    def switch(self, backend: str) -> None:
        self.operator.run(f"default_backend {backend}")
        self.operator.run(" -st ")

    def finish(self) -> None:
        self.site.stop_watching_nacos()
        del self.site.lists[NACOS]
        # These stand for the logs that are copied ten minutes after the switch.
        shutil.rmtree(logs := self.site.root / "nacos-logs", ignore_errors=True)
        logs.mkdir()
        for number, _ in enumerate(self.site.nacos.access_logs):
            write_quiet_log(logs / f"access_log.{number}.log")
        self.operator.run("migrate finish")
        wait_until(lambda: not self._bridge.is_running)
        last = (self.site.root / "bridge.log").read_text().splitlines()[-1]
        stopped = re.search(r"stopped after ([\d,]+) requests", last)
        assert stopped, last
        per_s = int(stopped[1].replace(",", "")) / (time.monotonic() - self._bridge_began_s)
        self.notes.append(
            f"the bridge's requests at Nacos, with two switches: {per_s:.0f} a second"
        )

    # --- changes ---------------------------------------------------------------------------

    def change_titles(self, *sides: httpx.Client) -> None:
        """Change each application's item, on sides that alternate."""
        number = next(self._numbers)
        for turn, process in enumerate(self.site.processes.values(), number):
            group, name, content = process.application.item(f"title-{number}")
            publish(sides[turn % len(sides)], group, name, content)
            self._acknowledged[group, name] = content
            process.watch.expect("title", f"title-{number}")

    def publish_through_balancer(self) -> None:
        name = f"change-{next(self._numbers)}"
        # A request that the balancer cuts is not acknowledged.
        with suppress(httpx.TransportError):
            publish(self.site.balanced, "changes", name, name)
            self._acknowledged["changes", name] = name

    def until_no_change_is_lost(self, *sides: httpx.Client) -> None:
        def lost() -> list[tuple[str, str]]:
            items = list(self._acknowledged.items())
            return [
                key
                for key, content in items
                if any(content_of(client, *key) != content for client in sides)
            ]

        wait_until(lambda: not lost(), lost, WAIT_S_MAX)

    def measure_lag(self) -> None:
        """Time a new instance and a changed item on their way from Nacos to our Nacos port."""
        nacos, ours, number = self.site.nacos.http, self.site.ours, str(next(self._numbers))
        instance = {"serviceName": "lag", "ip": "10.99.0.99", "port": number}

        def is_listed() -> bool:
            hosts = ours.get("/v1/ns/instance/list", params=instance).json()["hosts"]
            return any(str(host["port"]) == number for host in hosts)

        nacos.post("/v1/ns/instance", params=instance).raise_for_status()
        began_s = time.monotonic()
        wait_until(is_listed, seconds=WAIT_S_MAX)
        self._lags_s["an instance"].append(time.monotonic() - began_s)
        nacos.delete("/v1/ns/instance", params=instance).raise_for_status()
        publish(nacos, "changes", "lag", number)
        began_s = time.monotonic()
        wait_until(lambda: content_of(ours, "changes", "lag") == number, seconds=WAIT_S_MAX)
        self._lags_s["an item"].append(time.monotonic() - began_s)

    def kill_bridge(self) -> None:
        """Change items while no bridge runs, and one of them on both sides."""
        nacos, ours = self.site.nacos.http, self.site.ours
        self.until_no_change_is_lost(nacos, ours)
        self._bridge.kill()
        self.change_titles(nacos, ours)
        publish(nacos, "changes", "lag", "theirs")
        publish(ours, "changes", "lag", "ours")
        self.start_bridge()
        self.until_doctor_says("changes/lag")
        assert [content_of(client, "changes", "lag") for client in (nacos, ours)] == [
            "theirs",
            "ours",
        ]
        publish(nacos, "changes", "lag", "ours")
        self._acknowledged["changes", "lag"] = "ours"

    def find_planted(self) -> set[tuple[str, str]]:
        """Plant differences among the company's data, and return those that the check misses."""
        theirs, ours = equal_data(), planted_data()
        theirs.namespaces[:] = ["planted"]
        fill(self.site.nacos.http, theirs, 8091)
        fill(self.site.ours, ours, 8091)
        command = f"{self.operator.command('--compare')} --settle 0 --json > planted.json"
        assert self.operator.attempt(command)[0] == 1
        found = found_in(json.loads((self.site.root / "planted.json").read_text()), "difference")
        planted = PLANTED - {("namespace-only-old", "dev")} | {("namespace-only-old", "planted")}
        self.notes.append(f"the check found {len(planted & found)} of {len(planted)} differences")
        return planted - found


def _play(trial: Trial) -> None:
    site = trial.site
    sides = site.nacos.http, site.ours
    trial.check()
    trial.reset()
    with trial.step("control", _WATCH_S):
        trial.switch("nacos")
    with trial.step("set-up"):
        trial.start_cluster()
        trial.start_bridge()
        trial.until_doctor_says("bridge +current")
        for number in NODES:
            site.watch_lists(number)
        trial.operator.run("--compare")
        for _ in range(5):
            trial.measure_lag()
    with ExitStack() as publishing:
        repeat(publishing, trial.publish_through_balancer, 1.0)
        with trial.step("switch", _WATCH_S):
            trial.switch("ss-govern")
            trial.change_titles(*sides)
        with trial.step("bridge killed"):
            trial.kill_bridge()
        with trial.step("switch back", _WATCH_S):
            trial.switch("nacos")
            trial.change_titles(*sides)
        with trial.step("switch again", _WATCH_S):
            trial.switch("ss-govern")
            trial.change_titles(*sides)
    trial.until_no_change_is_lost(*sides)
    with trial.step("finish"):
        trial.finish()
        trial.change_titles(site.ours)
        assert "shop" in trial.operator.run("clients --weak")
        trial.until_no_change_is_lost(site.ours)
        assert not trial.find_planted()


def test_a_company_leaves_nacos(site: LeavingSite, measured: list[str]) -> None:
    """No step loses a change or an instance at our nodes, or does more harm than a mere cut."""
    trial = Trial(site)
    try:
        _play(trial)
    finally:
        measured.append(trial.report())
    control = trial.harm.pop("control")
    for step, harm in trial.harm.items():
        assert not harm.at_nodes, step
        assert harm.calls <= control.calls, step
        assert harm.at_clients <= control.at_clients, step
        # Any cut makes Nacos drop the instances of all gRPC connections. In the control, a few
        # clients are back before it has sent the shorter list, so that count is a little lower.
        assert not trial.left_nacos[step] & {JAVA_14.service, "catalog", "seata-server"}, step
        if step not in ("switch", "switch again"):
            assert harm.at_nacos <= control.at_nacos, step
