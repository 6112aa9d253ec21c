"""Stock applications go through faults, a change, a deployment and a stop, and show no secret.

Select a column with `-k cut_off`, and applications with `STOCK=eureka,go`. The seconds are reported
and not asserted, because the machine may be busy; tests/sim/test_unfit_nodes_sim.py holds the node
to its times. fault_table.py writes the contributors' table from the report.
"""

from __future__ import annotations

import base64
import json
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
from faults.eight_faults import (
    FAULT_S,
    OF_ONE_NODE,
    OUTAGES,
    WAIT_S_MAX,
    Fault,
    all_restart,
    enter_network,
)
from faults.fault_table import report
from faults.stock_applications import chosen
from faults.stock_site import LOGS, MACHINES, OPERATOR, Process, StockSite
from faults.stock_watch import CALLS, Watch, repeat
from installers.stock import BUILT
from support.admissions import Event, unadmitted
from support.waiting import wait_until

from ssgovern.model import Status
from ssgovern.protocols.nacos.limits import NACOS_INATTENTIVE_MS

pytestmark = pytest.mark.timeout(2400)

_CALLS_IN_A_ROW = 20
"""After this many calls to one of two instances, the caller has left the other one."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StockSite]:
    is_built = all(
        (BUILT / application.name).exists()
        for application in chosen()
        if application.name != "python"
    )
    if not (is_built and shutil.which("haproxy") and shutil.which("nft")):
        pytest.skip("needs Java, Go, haproxy and nft")
    with ExitStack() as stack:
        hosts = enter_network(stack, MACHINES, OPERATOR)
        yield StockSite(hosts, tmp_path_factory.mktemp("stock"), chosen(), stack)


@contextmanager
def column(site: StockSite, name: str, measured: list[str]) -> Iterator[None]:
    """Report the harm during the block, and fail unless `support.admissions` covers it."""
    for watch in site.watches.values():
        watch.reset()
    print(f"{time.strftime('%T')} {name} begins")
    began_s, site.repaired_s = time.monotonic(), []
    try:
        yield
    finally:
        rows = site.processes if name in ("deployment", "stop") else site.watches
        cells = {row: site.watches[row].cell() for row in rows}
        lines = (f"  {row:12}{cell.text()}" for row, cell in cells.items())
        measured.append("\n".join([f"{name}: delay, failures; health check", *lines]))
        print(measured[-1])
    report(name, cells)
    harm = {row: harm_to(site, row, name, began_s) for row in rows}
    harmed = {row: (kinds, site.watches[row].errors) for row, kinds in harm.items() if kinds}
    assert not harmed, harmed


def harm_to(site: StockSite, client: str, occasion: str, began_s: float) -> list[str]:
    """Return the kinds of a client's failures that are beyond their bounds."""
    failures_s = site.watches[client].failures_s.copy()
    for kind, times_s in failures_s.items():
        last_s = max(times_s) - max(site.repaired_s, default=began_s)
        print(f"{occasion}: {client} {kind}: {len(times_s)}, the last {last_s:.0f} s after the end")
    events_s: dict[Event, list[float]] = {
        "repair": site.repaired_s,
        # A node that is killed closes its connections by itself.
        "switch": [began_s] * (occasion == "killed") + site.switches_s,
        "gap": failures_s.get("unlisted", []),
    }
    return [*unadmitted(client, occasion, failures_s, events_s)]


def test_the_least_rights_are_enough(site: StockSite) -> None:
    """With the roles of `access grant`, the applications start and work without one refusal."""
    site.change()
    site.until_well()
    site.assert_guards_act()
    logs = (path for node in site.cluster.nodes.values() for path in node.data_dir.glob("audit*"))
    entries = [line for path in logs for line in path.read_text().splitlines()]
    assert any("service.default." in entry for entry in entries), "the audit log is read"
    refusals = [entry for entry in entries if re.search("(?i)lacks the right|denied", entry)]
    assert not refusals, "\n".join(refusals)


def test_a_change_arrives(site: StockSite, measured: list[str]) -> None:
    """Without a fault, a change reaches every client, and fails no call and no health check."""
    with column(site, "change", measured):
        site.change()
        site.until_well()


def test_a_change_leaves_other_beans_alone(site: StockSite) -> None:
    """Regression: on Boot 4, any change dropped the values that `@Bean` methods had set."""
    site.change()
    site.until_well()
    for name, process in site.processes.items():
        if process.application.is_full:
            assert process.fetch("currency") == (200, "EUR"), name


def test_a_refresh_keeps_consuls_token(site: StockSite) -> None:
    """Regression: a lookup during a refresh had no token, and so got an empty list."""
    if (process := site.processes.get("consul")) is None:
        pytest.skip("STOCK leaves out Consul's client")
    responses: set[tuple[int, str]] = set()

    def look_up() -> None:
        responses.add(process.fetch("instances/catalog"))

    with ExitStack() as lookups:
        repeat(lookups, look_up, 0)
        repeat(lookups, look_up, 0)
        for _ in range(25):
            assert process.fetch("actuator/refresh", "POST")[0] == 200
    assert responses == {(200, f'["{process.watch.wanted["catalog"]}"]')}


@pytest.mark.parametrize("fault", OF_ONE_NODE)
def test_clients_leave_a_faulty_node(site: StockSite, fault: Fault, measured: list[str]) -> None:
    """The only change during the fault reaches every client before the node is repaired."""
    site.gather_clients()
    with column(site, fault.__name__, measured):
        with ExitStack() as repairs:
            fault(site, repairs)
            site.change()
            time.sleep(FAULT_S)
            site.until_none(Watch.behind)
            site.assert_guards_act()
        site.repaired_s = [time.monotonic()]
        site.until_well()
        site.assert_guards_act()


@pytest.mark.parametrize(
    ("client", "occasion", "kind"),
    [("eureka", "change", "reported_down"), ("zookeeper", "restore", "unlisted")],
)
def test_an_admission_hides_no_longer_fault(
    site: StockSite, client: str, occasion: str, kind: str
) -> None:
    """A client that may leave its list for a moment must not do so for 20 s."""
    if (process := site.processes.get(client)) is None:
        pytest.skip(f"STOCK leaves out {client}")
    [(group, instance)] = site.instances_of(process)
    update = partial(site.registry.update, process.application.service, instance, group=group)
    process.watch.reset()
    update(status=Status.DOWN, any_owner=True)
    try:
        wait_until(lambda: len(process.watch.failures_s.get(kind, ())) > 40, seconds=WAIT_S_MAX)
    finally:
        update(status=Status.UP, any_owner=True)
    site.repaired_s = [time.monotonic()]
    assert kind in harm_to(site, client, occasion, 0.0)
    site.until_well()


def restart_python_if_doctor_names_it(site: StockSite, measured: list[str]) -> None:
    """Wait for a change to reach Nacos's Python client, or for `doctor` to say that it cannot.

    A race in the library can end its listeners after an outage. It must not do so in silence.
    """
    if (process := site.processes.get("python")) is None:
        return
    evidence = f"at {process.host}: it has listened to no item since it connected"
    named_from_s = time.monotonic() + NACOS_INATTENTIVE_MS / 1000

    def is_behind() -> bool:
        return "title" in process.watch.behind()

    def is_named() -> bool:
        return time.monotonic() > named_from_s and evidence in site.run("doctor", codes=(0, 1))

    wait_until(lambda: not is_behind() or is_named(), process.watch.behind, WAIT_S_MAX)
    if is_behind():
        process.watch.failures_s["listeners"].append(time.monotonic())
        measured.append("Nacos's Python client lost its listeners; its delay includes a restart.")
        successor = site.start(process.application)
        successor.watch = process.watch
        site.adopt(successor)
        site.stop([process])


@pytest.mark.parametrize("fault", OUTAGES)
def test_clients_outlast_an_outage(site: StockSite, fault: Fault, measured: list[str]) -> None:
    """The only change, made as soon as the cluster accepts it, reaches every client."""
    site.gather_clients()
    with column(site, fault.__name__, measured):
        with ExitStack() as repairs:
            fault(site, repairs)
            time.sleep(FAULT_S)
            site.assert_guards_act()
        site.repaired_s = [time.monotonic()]
        site.change()
        restart_python_if_doctor_names_it(site, measured)
        site.until_well()
        site.assert_guards_act()


def start_successors(site: StockSite) -> list[Process]:
    """Start a second instance of each application, as the caller; return the first instances."""
    old = [*site.processes.values()]
    for process in old:
        site.adopt(site.start(process.application))

    def is_called(process: Process) -> bool:
        successor = site.processes[process.application.name]
        hosts = {call: {host for _, host in [*successor.watch.answers[call]]} for call in CALLS}
        # Dubbo gives a new provider few calls, so only Feign must have reached both.
        has_dubbo_come = process.host in hosts["dubbo"] or not process.application.is_alibaba
        return {process.host, successor.host} <= hosts["call"] and has_dubbo_come

    def uncalled() -> list[str]:
        return [old_process.application.name for old_process in old if not is_called(old_process)]

    wait_until(lambda: not uncalled(), uncalled, WAIT_S_MAX)
    site.until_well()
    return old


def until_only_successors_answer(site: StockSite, since_s: float) -> None:
    """Wait until no call goes to an old instance, and report how long that took."""

    def has_moved(process: Process) -> bool:
        moved = True
        for answers in [*process.watch.answers.values()]:
            others = [at_s for at_s, host in [*answers] if host != process.host]
            last_s = max([since_s, *others])
            process.watch.delay_s = max(process.watch.delay_s, last_s - since_s)
            moved &= sum(at_s > last_s for at_s, _ in [*answers]) >= _CALLS_IN_A_ROW
        return moved and process.watch.shown["own"] == f"{process.host}:8080"

    def lagging() -> list[str]:
        return [name for name, process in site.processes.items() if not has_moved(process)]

    wait_until(lambda: not lagging(), lagging, WAIT_S_MAX)


def test_a_stop_under_calls(site: StockSite, measured: list[str]) -> None:
    """An instance deregisters at SIGTERM, and its callers move. With the starter, no call fails."""
    old = start_successors(site)
    with column(site, "stop", measured):
        began_s = time.monotonic()
        site.stop(old)
        site.repaired_s = [time.monotonic()]
        until_only_successors_answer(site, began_s)
        assert not [process.application.name for process in old if site.instances_of(process)]
        site.until_well()


def test_a_deployment_loses_no_call(site: StockSite, measured: list[str]) -> None:
    """Callers leave an instance that is taken out of service, so that it can stop unnoticed.

    No later test may start an instance, because the old addresses stay out of service.
    """
    old = start_successors(site)
    with column(site, "deployment", measured):
        began_s = time.monotonic()
        for process in old:
            for group, instance in site.instances_of(process):
                service = process.application.service
                site.registry.update(service, instance, group=group, enabled=False, any_owner=True)
        until_only_successors_answer(site, began_s)
        site.stop(old)
        site.until_well()


def secrets_in(site: StockSite, text: str) -> list[str]:
    """Return the holders whose token or password is in a text, also as an HTTP login."""

    def forms(secret: str) -> tuple[str, str]:
        # A token's id is public, so its last part alone is the secret.
        return secret[-24:], base64.b64encode(f"shop:{secret}".encode()).decode()

    return [name for name, secret in site.secrets.items() if any(f in text for f in forms(secret))]


def leaks_of_actuator(site: StockSite) -> dict[str, list[str]]:
    leaks = {}
    for name, process in site.processes.items():
        if process.application.is_spring:
            links = json.loads(process.fetch("actuator")[1])["_links"]
            assert {"health", "env", "configprops"} <= links.keys()
            for link in links.values():
                path = link["href"].partition(":8080/")[2]
                if not link["templated"] and path != "actuator/heapdump":
                    status, body = process.fetch(path)
                    assert status, f"{name} {path}: {body}"
                    leaks[f"{name} {path}"] = secrets_in(site, body)
    return {place: holders for place, holders in leaks.items() if holders}


def leaks_of_files(site: StockSite) -> dict[str, list[str]]:
    audits = (path for node in site.cluster.nodes.values() for path in node.data_dir.glob("audit*"))
    leaks = {
        str(path): secrets_in(site, path.read_text(errors="replace"))
        for path in (*LOGS.rglob("*"), *audits)
        if path.is_file() and not path.is_symlink()
    }
    return {place: holders for place, holders in leaks.items() if holders}


def test_no_secret_shows(site: StockSite) -> None:
    """No log, cache or Actuator endpoint has a token or a password, with the nodes up or down."""
    leaks = {"up": leaks_of_actuator(site)}
    with ExitStack() as repairs:
        all_restart(site, repairs)
        # Eureka's client, the slowest, fails and logs within this time.
        time.sleep(35)
        leaks["down"] = leaks_of_actuator(site)
    site.until_well()
    leaks["files"] = leaks_of_files(site)
    assert not any(leaks.values()), leaks
