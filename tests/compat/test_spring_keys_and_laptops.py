"""The guides to limits by tenant, to laptops and to testing, with Spring Boot applications."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from harness.spring_programs import (
    START_S,
    Program,
    SpringSite,
    needs_spring,
    route_to_stock,
    spring_site,
)
from installers.spring import RELEASES
from support.forked import run_forked
from support.laptops import check_a_pause, environment, listing, through
from support.proxies import get
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_PAGE = "traffic/limit-keys.md"
_NAME = "spring.application.name=orders"


@pytest.fixture
def spring() -> Iterator[SpringSite]:
    with spring_site() as running:
        yield running


def status(program: Program, api_key: str) -> int:
    return get(program.port, "/orders", **{"x-api-key": api_key})[0]


@pytest.mark.parametrize(
    ("release", "main"), [*((release, "Tenants") for release in RELEASES), ("boot3", "FluxTenants")]
)
def test_one_tenant_is_limited(spring: SpringSite, release: str, main: str) -> None:
    """A bean and an argument supply keys, and a process without the key says so."""
    site, orders = spring.site, spring.probe(release, main, _NAME).registered()
    assert "each tenant, acme: enforced by orders" in site.apply(listing(_PAGE, "tenants.yaml"))
    assert [status(orders, "secret-acme") for _ in range(3)] == [200, 200, 429]
    assert [status(orders, "secret-globex") for _ in range(3)] == [200] * 3
    assert get(orders.port, "/orders")[0] == 200
    assert "its bean threw java.lang.NullPointerException" in orders.said()

    # The probe is compiled without the names of its parameters.
    by_position = listing(_PAGE, "users.yaml").replace("key:user", "key:0")
    assert "each user: enforced by orders" in site.apply(by_position)
    assert [get(orders.port, f"/reports/{user}")[0] for user in (1, 2, 1)] == [200, 200, 429]

    site.apply("{kind: limit, service: orders, rules: [{by: key:tenent, rate: 1/h}]}")
    wait_until(lambda: "supplies no key tenent" in site.run("rules followers orders"))
    assert [status(orders, "secret-acme") for _ in range(3)] == [200] * 3


def test_java_and_python_share_a_users_counter(spring: SpringSite) -> None:
    """Both spell a number in the same way."""
    site, orders = spring.site, spring.probe("boot3", "Tenants", _NAME).registered()
    with ssgovern.blocking.connect(site.node.address) as registry:
        report = ssgovern.guard("reports", registry=registry)(lambda user: user)
        report(0)
        site.apply("{kind: limit, service: reports, rules: [{by: key:0, rate: 1/h, shared: true}]}")
        wait_until(lambda: get(orders.port, "/reports/7")[0] == 429)
        with pytest.raises(ssgovern.CallLimitedError):
            report(7)
        assert report(8) == 8


def test_an_imported_parameter_rule_is_enforced(spring: SpringSite) -> None:
    """The value with a count of its own keeps it."""
    site, orders = spring.site, spring.probe("boot3", "Tenants", _NAME).registered()
    (file := site.path / "sentinel.json").write_text(
        '[{"resource": "reports", "paramIdx": 0, "count": 1, "durationInSec": 3600,'
        ' "paramFlowItemList": [{"object": "7", "classType": "long", "count": 2}]}]'
    )
    words = f"rules import --from sentinel {file} --service orders".split()
    site.apply(run_forked(*words, env=site.env).stdout)
    statuses = [get(orders.port, f"/reports/{user}")[0] for user in (1, 1, 7, 7, 7)]
    assert statuses == [200, 429, 200, 200, 429]


def test_a_paused_laptop_keeps_its_lane(spring: SpringSite) -> None:
    """The SDK, the gateway and the starter keep the lane's requests from the shared instance."""
    with environment(spring.site) as callers:
        routes = route_to_stock("boot3", service="orders")
        edge = spring.probe("boot3", "Edge", "spring.application.name=gateway-2", *routes)
        laptop = spring.probe("boot3", "Tenants", _NAME, "ssgovern.metadata.lane=ann")
        lane = listing("services/laptop.md", "ann.yaml").replace("gateway", "[gateway, gateway-2]")
        spring.site.apply(lane, options="")
        callers["starter"] = through(edge.registered().port, "x-developer")
        check_a_pause(spring.site, callers, laptop.registered().process.pid, laptop.port)


def test_a_disabled_starter_needs_no_node(spring: SpringSite) -> None:
    """Its imports are skipped, and guarded methods run."""
    settings = "ssgovern.enabled=false", "spring.config.import=ssgovern:shop.yaml"
    orders = spring.probe("boot3", "Tenants", _NAME, *settings)
    wait_until(lambda: get(orders.port, "/reports/1") == (200, "report"), orders.said, START_S)
    assert spring.instances("orders") == []
