"""The long poll `pollServices` on real nodes: what it sends, and who waits for its program."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import httpx
import pytest
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, running_site
from support.waiting import wait_until

_ROUTE = "{{kind: route, service: {}, rules: [{{to: {{version: {}}}}}]}}"


class Program:
    """A program that follows services, and applies an answer only when the test says so."""

    def __init__(self, http: httpx.Client, *services: str, **fields: Any) -> None:
        self.http = http
        self.known: dict[str, dict[str, Any]] = {service: {"tag": ""} for service in services}
        self.fault = ""
        self.fields = {
            "id": secrets.token_hex(8),
            "name": "web at 10.0.0.9",
            "features": ["lane", "switch", "route", "call"],
        } | fields

    def poll(self, wait: str = "30s") -> dict[str, dict[str, Any]]:
        services = [
            {"service": name, "applied": known["tag"], "fault": self.fault}
            for name, known in self.known.items()
        ]
        body = self.fields | {"services": services}
        answer = self.http.post("following/default", params={"wait": wait}, json=body)
        assert answer.status_code == 200, answer.text
        return {service["service"]: service for service in answer.json()["services"]}

    def catch_up(self) -> Program:
        while not all(known["tag"] for known in self.known.values()):
            self.known |= self.poll()
        self.known |= self.poll("0")
        return self

    def during(self, work: Callable[..., Any], *arguments: object, **options: object) -> Any:
        """Keep polling and applying while some work runs."""
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(work, *arguments, **options)
            while not done.done():
                self.known |= self.poll("200ms")
            return done.result()

    def leave(self) -> None:
        self.known.clear()
        self.poll("0")


@contextmanager
def _http(site: Site, token: str = "") -> Iterator[httpx.Client]:
    url = f"http://127.0.0.1:{site.node.arguments[-1]}/api/v1/namespaces/default/"
    headers = {"authorization": f"Bearer {token}"} if token else {}
    with httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=60) as client:
        yield client


def _restart(site: Site, *, with_access: bool = False) -> None:
    site.node.kill()
    if with_access:
        made = run_forked("access", "init", "--json", "-d", str(site.node.data_dir))
        site.env["SS_GOVERN_TOKEN"] = json.loads(made.stdout)["token"]
    site.node.arguments = site.node.arguments or ("--http-port", str(free_port()))
    site.node.start()
    wait_until(lambda: run_forked("status", env=site.env).returncode == 0, site.node.said)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        _restart(running)
        yield running
        assert "Traceback" not in running.node.said()


@pytest.fixture
def http(site: Site) -> Iterator[httpx.Client]:
    with _http(site) as client:
        yield client


def register(http: httpx.Client, service: str, *names: str) -> None:
    for port, name in enumerate(names, start=8000):
        body = {"host": "orders.test", "port": port, "version": name, "ephemeral": False}
        http.put(f"services/default/{service}/instances/{name}", json=body).raise_for_status()


def rules_file(site: Site, text: str) -> str:
    (file := site.path / "polled.yaml").write_text(text)
    return str(file)


@pytest.mark.stage("smoke")
def test_a_drain_waits_for_the_next_poll(site: Site, http: httpx.Client) -> None:
    """Receiving a list is not enough: a drain ends once the program has named its tag."""
    register(http, "drained", "v1", "v2")
    program = Program(http, "drained").catch_up()
    drain = "services/default/drained/instances/v1/drain"
    assert not http.post(drain, json={"timeout_ms": 100}).json()["applied"]
    changed = program.poll()
    assert [instance["id"] for instance in changed["drained"]["instances"]] == ["v2"]
    late = http.post(drain, json={"timeout_ms": 100}).json()
    assert [subscriber["client_name"] for subscriber in late["lacking"]] == ["web at 10.0.0.9"]
    program.known |= changed
    done = program.during(http.post, drain, json={}).json()
    assert (done["applied"], done["subscribers"], done["unconfirmed_ports"]) == (True, 1, [])


def test_apply_waits_and_names_what_the_program_cannot_obey(site: Site, http: httpx.Client) -> None:
    """`--wait` returns with the rule in the program, and gaps and missing kinds are named."""
    register(http, "ruled", "v1")
    program = Program(http, "ruled", features=["route", "call"]).catch_up()
    file = rules_file(site, _ROUTE.format("ruled", "v1"))
    assert "cannot obey" not in program.during(site.run, f"rules apply {file} --wait")
    (route,) = program.known["ruled"]["rules"]["routes"]
    assert route["split"] == [{"to": {"version": ["v1"]}, "weight": 1}]
    for kind, rule, named in (
        ("call", "{timeout: 1s}", "it cannot obey timeouts"),
        ("breaker", "{level: service}", "Upgrade the application's Spring starter"),
        ("switch", "{name: s, on: true}", "its version does not support switch"),
        ("limit", "{rate: 5/s}", ""),
    ):
        file = rules_file(site, f"{{kind: {kind}, service: ruled, rules: [{rule}]}}")
        said = program.during(site.run, f"rules apply {file}")
        assert named in said
        assert ("web at 10.0.0.9" in said) == bool(named), said
    findings = json.loads(site.run("doctor --json"))["findings"]
    awaiting = [
        finding["detail"] for finding in findings if finding["check"] == "rule-awaits-starter"
    ]
    assert [rule_id.partition("#")[0] for rule_id in awaiting if rule_id.startswith("ruled.")] == [
        "ruled.breaker"
    ]


def test_a_program_states_whether_it_obeys_timeouts(site: Site, http: httpx.Client) -> None:
    """The poll carries time-outs and retries, and a later poll may state other features."""
    register(http, "timed", "v1")
    kinds = ["lane", "switch", "route", "call"]
    program = Program(http, "timed", features=[*kinds, "timeouts", "retries"]).catch_up()
    file = rules_file(site, "{kind: call, service: timed, rules: [{timeout: 800ms, retry: {}}]}")
    assert "cannot obey" not in program.during(site.run, f"rules apply {file} --wait")
    (call,) = program.known["timed"]["rules"]["calls"]
    assert (call["timeout_ms"], call["attempt_timeout_ms"]) == (800, None)
    assert (call["retry"]["attempts"], call["retry"]["backoff_ms"]) == (2, 25)

    program.fields["features"] = [*kinds, "timeouts", "retries", "no-retries:RestTemplate"]
    wait_until(
        lambda: "RestTemplate" in program.during(site.run, "rules followers timed --json"),
        site.node.said,
    )


def test_programs_share_a_limit_through_their_polls(site: Site, http: httpx.Client) -> None:
    """Only a program with the feature `full` gets limits, and two divide one counter or rate."""
    site.apply("{kind: limit, service: sold, rules: [{rate: 2/d, shared: true}]}", options="")
    assert Program(http, "sold").catch_up().known["sold"]["rules"]["limits"] == []
    programs = [Program(http, "sold", features=["full"]).catch_up() for _ in range(2)]
    assert programs[0].known["sold"]["rules"]["limits"][0]["rate"]["burst"] == 2

    def share(id_: str, **fields: object) -> httpx.Response:
        body = {"id": id_, "service": "sold", "side": "caller"} | fields
        return http.post("following/default/limits", json=body)

    one, other = (program.fields["id"] for program in programs)
    take = {"counter": "0" * 32, "calls_per_s": 1e-5, "burst": 2}
    answers = [share(program, takes=[take]).json()["decisions"] for program in (one, other, one)]
    assert [decision["admitted"] for (decision,) in answers] == [True, True, False]
    report = {"limit": "0" * 32, "demand": 1_000_000, "held": 0}
    grants = [share(program, reports=[report]).json()["grants"] for program in (one, other)]
    assert [grant["holders"] for (grant,) in grants] == [1, 2]
    assert share(one, takes=[take | {"burst": 0}]).status_code == 400
    # Regression: behind a load balancer, a node without the program's poll refused the request.
    assert share("polls-elsewhere", reports=[report]).json()["grants"][0]["holders"] == 3


def test_a_fault_of_the_program_reaches_the_publisher(site: Site, http: httpx.Client) -> None:
    """A program that skips a rule says so, and `--wait` fails with its reason."""
    program = Program(http, "faulty").catch_up()
    program.fault = "skipped for a reason"
    file = rules_file(site, _ROUTE.format("faulty", "v1"))
    assert program.fault in program.during(site.run, f"rules apply {file} --wait", code=1)


def test_a_trial_selects_on_the_program_and_not_on_the_node(site: Site, http: httpx.Client) -> None:
    """Two programs on one node get different versions of a rule."""
    site.apply(_ROUTE.format("tried", "v1"), options="")
    site.apply(_ROUTE.format("tried", "v2"), options="--to host-b")
    for host, version in (("host-a", "v1"), ("host-b", "v2")):
        (route,) = Program(http, "tried", host=host).catch_up().known["tried"]["rules"]["routes"]
        assert route["split"][0]["to"] == {"version": [version]}


def test_a_program_that_leaves_or_stays_away_is_forgotten(site: Site, http: httpx.Client) -> None:
    """Neither holds up drains for ever."""

    def names() -> list[str]:
        found = http.get("services/default/left/subscribers").json()["subscribers"]
        return sorted(subscriber["client_name"] for subscriber in found)

    polite = Program(http, "left", name="polite").catch_up()
    Program(http, "left", name="killed").catch_up()
    assert names() == ["killed", "polite"]
    polite.leave()
    wait_until(lambda: "polite" not in names())
    wait_until(lambda: not names())


def test_tags_outlive_the_node_and_rights_are_judged_by_service(site: Site) -> None:
    """After a restart nothing is sent again, and one denied or invalid name stops no other."""
    with _http(site) as http:
        register(http, "mine", "v1")
        program = Program(http, "mine").catch_up()
    _restart(site, with_access=True)
    role = ("access", "roles", "set", "web", "--grant", "default default/mine read")
    assert run_forked(*role, env=site.env).returncode == 0
    token = json.loads(site.run("access tokens create --role web --json"))["token"]
    with _http(site, token) as program.http:
        program.known |= {"secret": {"tag": ""}, "": {"tag": ""}}
        refused = program.poll()
        assert {name: bool(entry["problem"]) for name, entry in refused.items()} == {
            "secret": True,
            "": True,
        }
        program.known |= refused
        assert program.poll("500ms") == {}
        for service, side, status in (
            ("mine", "caller", 200),
            ("mine", "callee", 403),
            ("secret", "caller", 403),
        ):
            body = {"id": program.fields["id"], "service": service, "side": side}
            assert program.http.post("following/default/limits", json=body).status_code == status
    with _http(site) as http:
        assert http.post("following/default", json=program.fields).status_code == 401
    with _http(site, site.env["SS_GOVERN_TOKEN"]) as http:
        audit = http.get("../../audit").text
    assert audit.count("/following/") == 3, "only the refused requests are audited"


def test_a_program_learns_its_own_report_settings(site: Site) -> None:
    """A service's item wins, a bad item is named, and another service's settings are refused."""
    if "SS_GOVERN_TOKEN" not in site.env:
        _restart(site, with_access=True)
    for owner, text in (("ssg-all", "trace_share=5%\nlog_level=error"), ("cart", "log-level=info")):
        site.run(f"config publish - --as @{owner}/ssg-report.properties", text)
    role = ("access", "roles", "set", "cart", "--grant", "default default/cart register")
    assert run_forked(*role, env=site.env).returncode == 0
    token = json.loads(site.run("access tokens create --role cart --json"))["token"]
    with _http(site, token) as http:
        found = http.get("reporting/cart").json()
        assert found["settings"] == {"trace_share": "0.05", "log_level": "20"}
        assert (found["collectors"], found["tls"], found["problem"]) == ([], False, "")
        assert http.get("reporting/stock").status_code == 403
        site.run("config publish - --as @cart/ssg-report.properties", "log_level=loud")
        assert "@cart/ssg-report.properties is ignored" in http.get("reporting/cart").text
