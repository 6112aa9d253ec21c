"""A trial of a configuration item with Spring Cloud Alibaba. test_spring_import has the starter."""

from __future__ import annotations

import pytest
from harness.pages import INSTALLED
from harness.programs import START_S_MAX
from support.waiting import wait_until
from test_who_uses import Site, pytestmark, site  # noqa: F401 (the marks and a fixture)

import ssgovern.blocking
from ssgovern import Audience

_ITEM = "orders.properties"
_HOSTS = "10.1.0.5", "10.1.0.6"


@pytest.fixture
def nodes(site: Site) -> Site:  # noqa: F811
    return site


def test_a_trial_reaches_only_its_audience_and_the_console_says_so(nodes: Site) -> None:
    """The item's page warns of a trial that nobody uses. Abandoning and promoting reach all."""

    def until(*wanted: str, shown: str) -> None:
        def state() -> tuple[list[str], str]:
            greetings = [program.last("config").removeprefix("greeting=") for program in programs]
            return greetings, nodes.page(f"/config/default/default/{_ITEM}")

        wait_until(lambda: (now := state())[0] == [*wanted] and shown in now[1], state, START_S_MAX)

    with ssgovern.blocking.connect(nodes.cluster.addresses, timeout=60) as registry:
        items, jar = registry.configuration, INSTALLED / "java/nacos/target/nacos.jar"
        items.publish(_ITEM, "greeting=old")
        programs = [nodes.java(host, host, f"-jar {jar} --server.port=0") for host in _HOSTS]
        until("old", "old", shown=_HOSTS[1])

        items.publish(_ITEM, "greeting=lost", audience=Audience(names=["nosuchhost"]))
        until("old", "old", shown="nothing has tried it")
        for text, end, left in (("bad", items.abandon, "old"), ("new", items.promote, "new")):
            items.publish(_ITEM, f"greeting={text}", audience=Audience(names=[_HOSTS[0]]))
            until(text, "old", shown="Programs that use it: 1 of 2")
            end(_ITEM)
            until(left, left, shown="up to date")
