"""Rules, configuration, monitoring and rollouts go through the eight faults in one run.

Every program has TLS, its least rights and its libraries' defaults. Each file in company/ says what
it checks. Select a fault with `-k cut_off`, and parts with `PARTS=Routing,Alarms`.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psutil
import pytest
from company.alarms import Alarms
from company.alibaba import Alibaba
from company.applications import start_applications
from company.configuration import Configuration
from company.credentials import Credentials
from company.guards import Guards
from company.http_api import HttpApi
from company.rollouts import Rollouts
from company.routing import Routing
from company.second_site import SecondSite
from company.sign_on import SignOn
from company.site import MACHINE, CompanySite, Part
from company.telemetry import Telemetry
from company.transactions import Transactions
from faults.eight_faults import FAULT_S, OF_ONE_NODE, OUTAGES, Fault, enter_network
from installers.stock import BUILT

pytestmark = pytest.mark.timeout(1800)

WITH_APPLICATIONS = (
    Routing,
    Guards,
    Credentials,
    Configuration,
    Telemetry,
    Alarms,
    Rollouts,
    SecondSite,
)
PARTS = (*WITH_APPLICATIONS, Alibaba, HttpApi, Transactions, SignOn)
_TOOLS = (
    "nft",
    "nginx",
    "haproxy",
    "curl",
    "redis-server",
    "prometheus",
    "prometheus-alertmanager",
)


class Company:
    """The site with the chosen parts."""

    def __init__(self, site: CompanySite) -> None:
        names = os.environ.get("PARTS", "").replace(",", " ").split()
        self.site = site
        self.parts = [part(site) for part in PARTS if part.__name__ in names or not names]
        assert len(self.parts) >= len(names), f"PARTS must be some of {PARTS}"
        if any(isinstance(part, WITH_APPLICATIONS) for part in self.parts):
            start_applications(site)

    def do(self, *steps: str, at_once: int = len(PARTS)) -> None:
        """Run some steps of every part, and report all parts that fail."""

        def run(part: Part) -> None:
            for step in steps:
                getattr(part, step)()
            print(f"{time.strftime('%T')} {self.site.fault}: {type(part).__name__} passed {step}")

        with ThreadPoolExecutor(at_once) as threads:
            runs = [threads.submit(run, part) for part in self.parts]
        errors = [error for future in runs if (error := future.exception())]
        if self.site.failures:
            errors.append(AssertionError("\n".join(self.site.failures[:20])))
        if errors:
            raise BaseExceptionGroup(f"{self.site.fault}: {steps}", errors)


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    if not ((BUILT / "front").exists() and all(map(shutil.which, _TOOLS))):
        pytest.skip(f"needs Java, Go, {', '.join(_TOOLS)}")
    with ExitStack() as stack:
        hosts = enter_network(stack, MACHINE, MACHINE)
        company = Company(CompanySite(hosts, tmp_path_factory.mktemp("company"), stack))
        # All parts' commands and JVMs, started together, would starve the nodes on two cores.
        company.do("start", at_once=3)
        company.do("change", "check_repaired")
        yield company


def killed_collector(site: CompanySite, _repairs: ExitStack) -> None:
    """The node starts another collector by itself."""
    # `process_iter` tolerates another child that has just exited, unlike `Process.cmdline`.
    processes = psutil.process_iter(["ppid", "cmdline"], ad_value=())
    children = (
        process for process in processes if process.info["ppid"] == site.cluster.nodes[1].pid
    )
    [collector] = [child for child in children if "collector" in " ".join(child.info["cmdline"])]
    collector.kill()


@pytest.mark.parametrize("fault", [*OF_ONE_NODE, killed_collector, *OUTAGES])
def test_a_company_works_through_a_fault(company: Company, fault: Fault) -> None:
    """No call fails, rules hold, and changes arrive: during the fault if there is a majority."""
    site = company.site
    site.next_fault = fault.__name__
    with site.only_node_1():
        company.do("prepare")
    site.fault = fault.__name__
    with ExitStack() as repairs:
        fault(site, repairs)
        ends_s = time.monotonic() + FAULT_S
        if fault not in OUTAGES:
            company.do("change")
        time.sleep(max(0.0, ends_s - time.monotonic()))
        company.do("check_in_fault")
    if fault in OUTAGES:
        company.do("change")
    site.until_whole()
    company.do("check_repaired")


def test_long_work_ends_rightly(company: Company) -> None:
    """Rollouts that met the faults reach the right verdict, and no alarm was falsely resolved."""
    company.do("finish")
