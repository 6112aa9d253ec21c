"""A Spring application shows its SQL statements and Redis commands, with each kind of pool."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from harness.spring_programs import Program, SpringSite, agent_settings, spring_site
from installers.spring import JAVA_8
from installers.spring_field import BUILT, OF_THE_FIELD, Version
from installers.telemetry import is_installed
from servers.brokers import started
from support.databases import Database, mariadb, postgresql
from support.ports import free_port
from support.proxies import get
from support.telemetry import CollectorProcess
from support.tutorials import blocks
from support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="the applications are not built"),
    pytest.mark.timeout(1200),
]

_SLOW = "select count(*) from orders where note <> ? and sleep(?) = ?"
_IN_A_LOOP = "select note from orders where id = ?"
_POOLS = {
    "hikari": ("druid|dynamic-datasource", "com.zaxxer.hikari.HikariDataSource"),
    "druid": ("dynamic-datasource", "com.alibaba.druid.pool.DruidDataSource"),
    "dynamic": ("druid-spring", "com.baomidou.dynamic.datasource.DynamicRoutingDataSource"),
    "routing": (
        "druid|dynamic-datasource",
        "org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource",
    ),
}
"""For each, the libraries that the application lacks, and the class of its data source."""


class Shop(NamedTuple):
    spring: SpringSite
    collector: CollectorProcess
    first: Database
    second: Database
    redis_port: int

    def start(self, version: Version, pool: str, service: str, **env: str) -> Program:
        first = f"jdbc:mariadb://127.0.0.1:{self.first.port}/test?user=root&password=hush"
        second = f"jdbc:postgresql://127.0.0.1:{self.second.port}/postgres?user=postgres"
        dynamic = "spring.datasource.dynamic.datasource"
        sources = {
            "dynamic": [f"{dynamic}.master.url={first}", f"{dynamic}.second.url={second}"],
            "routing": [f"routing.first={first}", f"routing.second={second}"],
        }
        redis = "spring.redis" if version.is_of(2) else "spring.data.redis"
        folder = BUILT / str(version) / "databases"
        jars = [jar for jar in folder.glob("lib/*") if not re.search(_POOLS[pool][0], jar.name)]
        path = ":".join(map(str, [folder / "classes", BUILT / "starter/*", *sorted(jars)]))
        return self.spring.spring(
            ["-cp", path, "field.Orders"],
            *sources.get(pool, [f"spring.datasource.url={first}"]),
            *(f"{redis}.host=127.0.0.1", f"{redis}.port={self.redis_port}"),
            *(f"{redis}.password=hush", f"spring.application.name={service}"),
            *("ssgovern.report.interval=1s", "management.endpoints.web.exposure.include=metrics"),
            "spring.cloud.inetutils.ignored-interfaces=.*",
            java=str(JAVA_8) if version.is_of(2) and JAVA_8.exists() else "java",
            **env,
        ).registered()

    def ask(self, words: str) -> Any:
        return json.loads(self.spring.site.run(f"telemetry {words} --json"))

    def calls_of(self, service: str) -> dict[str, tuple[int, int]]:
        """Return the calls and errors of each edge to a database."""
        edges = (edge for edge in self.ask("topology")["edges"] if edge["caller"] == service)
        return {edge["callee"]: (edge["calls"], edge["errors"]) for edge in edges}


@pytest.fixture(scope="module")
def running() -> Iterator[Shop]:
    with spring_site() as spring, mariadb() as first, postgresql() as second:
        first.run("create table orders (id int primary key, note text)")
        first.run("insert into orders values (1, 'first')")
        port, site = free_port(), spring.site
        redis = "redis-server", "--port", port, "--bind", "127.0.0.1", "--save", ""
        started(spring.start(port, *redis, "--requirepass", "hush"), "Ready to accept")
        collector = CollectorProcess(site.path / "t", site.node.address, log=site.path / "t.log")
        collector.start()
        try:
            yield Shop(spring, collector, first, second, port)
        finally:
            collector.kill()


@pytest.fixture
def shop(running: Shop) -> Iterator[Shop]:
    with running.spring.programs_of_a_test():
        yield running


def follow_the_guide(shop: Shop, service: str) -> None:
    """Its commands and the service's page lead to the slow query's request, and to the loop."""
    [(_, console)] = blocks("en/guides/monitoring/statements.md")[1:]
    commands = re.findall(r"^\$ ss-govern (telemetry .*)", console, re.MULTILINE)
    slowest, frequent = (
        shop.spring.site.run(command.replace("orders", service)).splitlines()[1]
        for command in commands
    )
    assert slowest.endswith(_SLOW)
    assert frequent.endswith(_IN_A_LOOP)
    [trace] = re.findall("[0-9a-f]{32}", slowest)
    shown = shop.spring.site.run(f"telemetry trace {trace}")
    assert re.search(f"GET /report.*SET.*GET.*{re.escape(_SLOW)}", shown, re.DOTALL), shown

    def first_link(title: str) -> tuple[str, str]:
        page = get(shop.spring.http_port, f"/telemetry/services/default/{service}")[1]
        link = re.search(f'<th>{title} statements.*?href="([^"]*)">([^<]*)<', page, re.DOTALL)
        return (html.unescape(link[1]), html.unescape(link[2])) if link else ("", "")

    # The page leaves out the latest seconds, whose counts may be incomplete.
    wait_until(lambda: first_link("Slow")[1] == _SLOW, lambda: first_link("Slow"))
    assert first_link("Frequent")[1] == _IN_A_LOOP
    trace_page = get(shop.spring.http_port, first_link("Slow")[0])[1]
    assert "GET /report" in trace_page.replace("<wbr>", "")


@pytest.mark.parametrize("pool", _POOLS)
@pytest.mark.parametrize("version", OF_THE_FIELD, ids=str)
def test_a_planted_slow_query_is_found(shop: Shop, version: Version, pool: str) -> None:
    """Each call counts once for its database, no value is stored, and beans keep their types."""
    service = f"{pool}-{version.boot[0]}"
    program = shop.start(version, pool, service)
    paths = "/mistakes", "/second", "/items?count=10000", "/report"
    assert [get(program.port, path)[1] for path in paths] == ["1", "4", "10000", "1"]
    assert get(program.port, f"/is?type={_POOLS[pool][1]}")[1] == '{"same":true}'
    if pool == "hikari" and not version.is_of(2):
        meter = json.loads(get(program.port, "/actuator/metrics/jdbc.connections.idle")[1])
        assert meter["measurements"][0]["value"] > 0

    first, second = (
        f"mariadb@127.0.0.1:{shop.first.port}",
        f"postgresql@127.0.0.1:{shop.second.port}",
    )
    has_second = pool in ("dynamic", "routing")
    expected = {first: (10_004 + (not has_second), 1), f"redis@127.0.0.1:{shop.redis_port}": (2, 0)}
    expected |= {second: (1, 0)} if has_second else {}
    wait_until(lambda: shop.calls_of(service) == expected, lambda: shop.calls_of(service), 30)
    follow_the_guide(shop, service)

    for row in shop.ask(f"statements --caller {service}")["statements"]:
        trace = shop.ask(f"trace {row['trace_id']}")
        assert "hush" not in json.dumps([row, trace["spans"]])
        assert row["statement"] != _IN_A_LOOP or 100 < len(trace["spans"]) <= 121


@pytest.mark.skipif(not is_installed("java"), reason="OpenTelemetry's agent is not installed")
def test_nothing_counts_twice_beside_the_agent(shop: Shop) -> None:
    """The agent's calls and another service's counted calls add up at their database."""
    version, database = OF_THE_FIELD[1], f"mariadb@127.0.0.1:{shop.first.port}"
    agent = agent_settings(shop.collector.port) | {"OTEL_SERVICE_NAME": "traced"}
    programs = (
        shop.start(version, "hikari", "traced", **agent),
        shop.start(version, "hikari", "plain"),
    )
    for program, count in zip(programs, (70, 30), strict=True):
        assert get(program.port, f"/items?count={count}")[1] == str(count)

    def counted() -> set[tuple[str, int, bool]]:
        rows = shop.ask(f"statements {database} --caller traced")["statements"]
        return {(row["statement"], row["calls"], bool(row["route"])) for row in rows}

    wait_until(
        lambda: (_IN_A_LOOP, 70, False) in counted(), lambda: shop.ask("statements --caller traced")
    )
    wait_until(lambda: shop.calls_of("plain") == {database: (30, 0)}, programs[1].said)
    # The agent also sees the driver's own statements.
    assert not any(is_counted for _, _, is_counted in counted())
    assert shop.calls_of("traced") == {database: (sum(calls for _, calls, _ in counted()), 0)}
    topology = shop.ask("topology")
    [total] = (row["calls"] for row in topology["services"] if row["service"] == database)
    assert total == sum(edge["calls"] for edge in topology["edges"] if edge["callee"] == database)
