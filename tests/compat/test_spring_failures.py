"""A failure counts as one, whatever status the application's exception handler gives it."""

from __future__ import annotations

import itertools
import json
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import httpx
import pytest
from harness.pages import ROOT
from harness.scripted_service import ScriptedService
from harness.spring_programs import START_S, Program, needs_spring, route_to_stock, spring_site
from installers.spring import RELEASES
from support.proxies import get
from support.telemetry import CollectorProcess
from support.waiting import wait_until
from test_spring_reporting import Watched, becomes

pytestmark = [needs_spring, pytest.mark.timeout(1800)]

_OFTEN = "ssgovern.report.interval=1s"
_BY_CODE = "ssgovern.failures.results=probe.Members.R.code == 500"
_FAULTS = "database", "code", "cast", "stock"
_NO_FAULTS = "login", "password", "input"
_QUICKLY = "--steps", "25%", "--step-time", "20s", "--calls", "50", "--watch", "20s"


@pytest.fixture(scope="module")
def running() -> Iterator[Watched]:
    with spring_site() as spring:
        site = spring.site
        collector = CollectorProcess(site.path / "t", site.node.address, log=site.path / "t.log")
        collector.start()
        try:
            with (found := Watched(spring, ScriptedService(spring), collector)).http:
                yield found
        finally:
            collector.kill()


@pytest.fixture
def watched(running: Watched) -> Iterator[Watched]:
    with running.spring.programs_of_a_test():
        yield running


def members(watched: Watched, name: str, *settings: str, on: str = "boot3 Members") -> Program:
    release, main = on.split()
    return watched.spring.probe(release, main, _OFTEN, f"spring.application.name={name}", *settings)


def answer(watched: Watched, program: Program, path: str) -> tuple[int, str, bool]:
    response = watched.http.get(f"http://127.0.0.1:{program.port}{path}")
    return response.status_code, response.text, "ssg-failed" in response.headers


@pytest.mark.parametrize("main", ["Members", "FluxMembers"])
@pytest.mark.parametrize("release", RELEASES)
def test_only_faults_are_marked_and_counted(watched: Watched, release: str, main: str) -> None:
    """Every answer stays as the application wrote it, apart from the header."""
    name, own = f"{main}-{release}".lower(), "ssgovern.failures.record=probe.Members.OutOfStock"
    app = members(watched, name, _BY_CODE, own, on=f"{release} {main}").registered()
    for prefix, action in itertools.product(("", "/later"), (*_FAULTS, *_NO_FAULTS)):
        body = '{"code":0}' if action == "login" else '{"code":500}'
        assert answer(watched, app, f"{prefix}/{action}") == (200, body, action in _FAULTS), action
    assert answer(watched, app, "/number/x") == (200, '{"code":500}', False)
    becomes(lambda: watched.counts("status", service=name), {"marked": (8, 8), "2xx": (7, 0)})
    assert watched.counts("instance", service=name) == {f"127.0.0.1:{app.port}": (15, 8)}

    def errors() -> set[str]:
        found = watched.ask("traces", service=name, failed="true")["traces"]
        spans = (
            span for trace in found for span in watched.ask(f"traces/{trace['trace_id']}")["spans"]
        )
        return {span["attributes"]["error.type"] for span in spans}

    thrown = {"java.sql.SQLException", "java.lang.ClassCastException", "probe.Members$OutOfStock"}
    becomes(errors, {"marked", *thrown})


_OF_REQUESTS = "/page", "/page?number=x", "/form?tags%5Bx%5D=1"
_IS_FAILURE = {
    "bug": True,
    "rejection": False,
    "jpa-duplicate": False,
    "jpa-missing": False,
    "jpa-null": True,
    "jpa-table": True,
    "mybatis-duplicate": False,
    "mybatis-null": True,
    "mybatis-table": True,
    **{
        f"{client}-{response}": response != "404"
        for client in ("template", "webclient")
        for response in ("unreadable", "html", "404", "500")
    },
}
"""What the probe Origins does in the application, in a database and in a call."""


def origins(watched: Watched, release: str, main: str) -> tuple[str, Program]:
    name = f"{main}-{release}".lower()
    settings = ["spring.jpa.mapping-resources=member.xml", "feign.sentinel.enabled=true"]
    if main == "Origins":
        settings.append("spring.main.sources=probe.OriginsInServlets")
    return name, members(watched, name, *settings, on=f"{release} {main}").registered()


@pytest.mark.parametrize("main", ["Origins", "FluxOrigins"])
@pytest.mark.parametrize("release", RELEASES)
def test_a_failure_is_classified_by_where_it_arose(
    watched: Watched, release: str, main: str
) -> None:
    """Every request throws. Only the faults of the service and of its dependencies are marked."""
    name, app = origins(watched, release, main)
    assert answer(watched, app, "/later/jpa-first") == (200, '{"mail":"ann"}', False)
    expected = dict.fromkeys(_OF_REQUESTS, False)
    for way in ("now", "later") if main == "Origins" else ("later",):
        expected |= {f"/{way}/{action}": fails for action, fails in _IS_FAILURE.items()}
    if main == "Origins":
        expected |= {
            f"/feign/{case}": case != "404" for case in ("unreadable", "html", "404", "500")
        }
    answers = {path: answer(watched, app, path) for path in expected}
    assert {path: text for path, (_, text, _) in answers.items() if "thrown" not in text} == {}
    assert {path: is_marked for path, (*_, is_marked) in answers.items()} == expected, answers
    unreadable = watched.http.post(f"http://127.0.0.1:{app.port}/body", json={"count": "many"})
    assert ("thrown" in unreadable.text, "ssg-failed" in unreadable.headers) == (True, False)

    counts = {"/large": (3, 0)}
    for _ in range(3):
        with socket.create_connection(("127.0.0.1", app.port), timeout=60) as leaving:
            leaving.sendall(b"GET /large HTTP/1.1\r\nHost: origins\r\n\r\n")
            assert leaving.recv(12) == b"HTTP/1.1 200"
    if main == "Origins":
        assert answer(watched, app, "/events") == (200, "data:hello\n\n", False)
        counts["/events"] = 1, 0

    def of_writing() -> dict[str, object]:
        routes = watched.counts("route", service=name, side="callee")
        return {route: routes.get(f"GET {route}") for route in counts}

    becomes(of_writing, counts)


@pytest.mark.parametrize("release", RELEASES)
def test_feigns_fallback_reads_a_marked_response(watched: Watched, release: str) -> None:
    """A client without a fallback decodes it, and a checked exception keeps its type in both."""
    _, app = origins(watched, release, "Origins")
    bug, teapot = '{"thrown":"IllegalStateException"}', '{"thrown":"Teapot"}'
    expected = {
        "/spared/now/bug": f"spare 200 {bug}",
        "/spared/now/rejection": '{"thrown":"IllegalArgumentException"}',
        "/plain/bug": bug,
        "/feign/418": teapot,
        "/spared/callee/418": teapot,
    }
    assert {path: answer(watched, app, path)[1] for path in expected} == expected


def test_the_way_back_marks_nothing(watched: Watched) -> None:
    """With `failures.enabled=false`, a call counts by its status."""
    app = members(watched, "unmarked", _BY_CODE, "ssgovern.failures.enabled=false").registered()
    assert [answer(watched, app, f"/{fault}")[2] for fault in _FAULTS] == [False] * 4
    becomes(lambda: watched.counts("status", service="unmarked"), {"2xx": (4, 0)})


@pytest.mark.parametrize(
    ("release", "main"), [*((release, "Edge") for release in RELEASES), ("boot3", "MvcEdge")]
)
def test_a_gateway_obeys_the_mark_and_removes_it(watched: Watched, release: str, main: str) -> None:
    """Its breaker counts marked failures, unless the rule declines."""
    spring, name = watched.spring, f"behind-{main}-{release}".lower()
    app = members(watched, name)
    edge = spring.probe(release, main, _OFTEN, *route_to_stock(release, main, name))
    app.registered()
    wait_until(lambda: get(edge.port, "/login")[0] == 200, edge.said, START_S)
    rule = "{name: b, level: service, open-when: {in-a-row: 3}, open-for: 1m%s}"
    document = f"{{kind: breaker, service: {name}, rules: [{rule}]}}"
    spring.site.apply(document % ", failure: {marked: false}")
    assert {answer(watched, edge, "/database") for _ in range(9)} == {(200, '{"code":500}', False)}
    becomes(lambda: watched.counts("status", service=name, side="callee").get("marked"), (9, 9))
    assert "#b: enforced" in spring.site.apply(document % "")
    assert {get(edge.port, "/password")[0] for _ in range(9)} == {200}
    assert [get(edge.port, "/database")[0] for _ in range(4)] == [200, 200, 200, 503]


def test_an_imported_limit_on_a_route_holds_and_blames_no_service(watched: Watched) -> None:
    """Regression: it limited nothing, and a gateway's refusals were errors of a healthy service."""
    spring, site = watched.spring, watched.spring.site
    route = [
        line.replace("id=limited", "id=shop-route")
        for line in route_to_stock("boot3", "Edge", "limited")
    ]
    app, edge = members(watched, "limited"), spring.probe("boot3", "Edge", _OFTEN, *route)
    app.registered()
    wait_until(lambda: get(edge.port, "/login")[0] == 200, edge.said, START_S)
    flow = {"resource": "shop-route", "resourceMode": 0, "count": 3, "intervalSec": 3600}
    (file := site.path / "flow.json").write_text(json.dumps([flow]))
    (site.path / "routes.yml").write_text("routes: [{id: shop-route, uri: 'lb://limited'}]")
    words = f"rules import --from sentinel --service edge {file} {site.path}/routes.yml --json"
    assert ": enforced" in site.apply(json.loads(site.run(words))["yaml"])
    assert [get(edge.port, "/login")[0] for _ in range(30)] == [200] * 3 + [429] * 27
    becomes(lambda: watched.counts("status", service="limited", side="caller").get("4xx"), (27, 0))


@contextmanager
def users(caller: Program) -> Iterator[set[int]]:
    """Log in through the caller. A fifth of the calls have a wrong password or invalid input."""
    statuses, done = set[int](), threading.Event()

    def send() -> None:
        actions = itertools.cycle(["password", *["login"] * 4, "input", *["login"] * 4])
        with httpx.Client(trust_env=False, timeout=60) as client:
            while not done.wait(0.02):
                url = f"http://127.0.0.1:{caller.port}/flaky/feign/{next(actions)}"
                statuses.add(client.get(url).status_code)

    (thread := threading.Thread(target=send)).start()
    try:
        yield statuses
    finally:
        done.set()
        thread.join()


def test_breakers_alarms_and_rollouts_see_faults_and_only_faults(watched: Watched) -> None:
    """The handler logs nothing, so the marks alone decide."""
    spring, site = watched.spring, watched.spring.site
    page = (ROOT / "docs/en/guides/monitoring/alarms.md").read_text()
    alarms = next(
        block for block in re.findall(r"```yaml\n(.*?)```", page, re.DOTALL) if '"*"' in block
    )
    degrade = {"resource": "GET:http://flaky/{script}", "grade": 1, "count": 0.6, "timeWindow": 5}
    degrade |= {"minRequestAmount": 30, "statIntervalMs": 5000}
    (file := site.path / "degrade.json").write_text(json.dumps([degrade]))
    imported = site.run(f"rules import --from sentinel --service clients {file} --json")
    site.apply(json.loads(imported)["yaml"], re.sub(r", tell: \[ops\]", "", alarms))

    def start(version: str, fault: str = "none") -> Program:
        given = f"spring.application.version={version}", f"members.fault={fault}"
        return members(watched, "flaky", _BY_CODE, *given)

    def roll_out(version: str, fault: str = "none") -> tuple[str, Program]:
        words = "rollout", "start", "flaky", "--to", version, *_QUICKLY, "--grace", "1s", "--wait"
        command = site.start(*words, "--ignore", "slow").says(version)
        program = start(version, fault)
        wait_until(lambda: command.process.poll() is not None, command.said, 2 * START_S)
        print(command.said())
        return command.said(), program

    def alarms_of_flaky(kind: str) -> str:
        return "\n".join(
            line for line in site.run(f"alarms {kind}").splitlines() if "flaky" in line
        )

    first, caller = start("v1"), spring.probe("boot3", "Clients", _OFTEN)
    first.registered()
    with users(caller.registered()) as statuses:
        said, second = roll_out("v2")
        assert "promoted" in said
        first.stop()
        assert "firing" not in alarms_of_flaky("history")
        assert watched.counts("service", service="flaky")["flaky"][1] == 0
        for version, fault in (("v3", "database"), ("v4", "code")):
            said, broken = roll_out(version, fault)
            assert "rolled back" in said
            assert f"{version} fails more calls than v2" in said
            broken.stop()
        assert statuses == {200}
        assert "is open" not in caller.said()
    get(second.port, "/break/database")
    assert {get(second.port, "/login") for _ in range(20)} == {(200, '{"code":500}')}
    becomes(lambda: watched.counts("version", service="flaky", side="callee")["v2"][1], 20)
    with users(caller) as statuses:
        wait_until(lambda: 500 in statuses, caller.said, START_S)
        assert "is open" in caller.said()
        wait_until(lambda: re.search("firing.*errors", alarms_of_flaky("list")), seconds=START_S)
    assert "firing" in alarms_of_flaky("history")
