"""The data sources that `auto-setup` derives for Sentinel, at a node with TLS."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.spring_programs import (
    START_S,
    Program,
    SpringSite,
    needs_spring,
    spring_site,
)
from support.certificates import Papers
from support.nacos_clients import nacos_port
from support.proxies import get
from support.roles import token_with
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_TLS = "-Dnacos.remote.client.rpc.tls"
_LIMIT = "{kind: limit, service: redis, rules: [{at: caller, rate: 88/s}]}"
"""The starter leaves it to Sentinel, because no client calls that name."""


@pytest.fixture(scope="module")
def spring() -> Iterator[SpringSite]:
    with spring_site() as found:
        site, papers = found.site, Papers(found.site.path / "right")
        site.node.kill()
        made = site.run(f"access init --data-dir {site.path / 'node'} --json")
        site.env["SS_GOVERN_TOKEN"] = json.loads(made)["token"]
        site.env["SS_GOVERN_TLS_CA"] = str(papers.ca)
        found.restart_node(*papers.arguments(), "--nacos-port", str(nacos_port()))
        grants = "default default/* register,read", "default SENTINEL_GROUP/clients-* config-read"
        found.token = token_with(site.env, "clients", *grants)
        site.apply(_LIMIT, options="")
        yield found


def with_sentinel(spring: SpringSite, *options: str) -> Program:
    """Start a program whose starter trusts the right CA. Nacos's `trustAll` keeps its default."""
    spring.site.env["JAVA_TOOL_OPTIONS"] = " ".join((f"{_TLS}.enable=true", *options))
    settings = (
        f"ssgovern.tls-ca={spring.site.env['SS_GOVERN_TLS_CA']}",
        f"ssgovern.nacos-port={spring.site.node.arguments[-1]}",
        "spring.cloud.sentinel.transport.dashboard=",
    )
    return spring.probe("boot3", "Clients", *settings, having="sentinel").registered()


def test_the_starters_ca_is_enough_for_sentinel(spring: SpringSite) -> None:
    """Sentinel logs in and receives a limit, and the log warns of the other Nacos clients."""
    with spring.programs_of_a_test():
        program = with_sentinel(spring)
        wait_until(
            lambda: "resource=redis" in get(program.port, "/sentinel")[1], program.said, START_S
        )
        assert "may accept any certificate" in program.said()


def test_a_wrong_ca_is_refused_and_the_application_runs(spring: SpringSite, tmp_path: Path) -> None:
    """Regression: Nacos's client ignored the CA, and sent the token to any server."""
    wrong = Papers(spring.site.path / "wrong", "another CA").ca
    # Nacos's client would fall back on the rules that an earlier test has left in its snapshot.
    fresh = f"-DJM.SNAPSHOT.PATH={tmp_path}"
    with spring.programs_of_a_test():
        program = with_sentinel(spring, f"{_TLS}.trustCollectionChainPath=file:{wrong}", fresh)

        def logged() -> str:
            files = spring.site.path.glob("logs/nacos/*.log")
            return program.said() + "".join(file.read_text() for file in files)

        wait_until(lambda: "SSLHandshakeException" in logged(), logged, START_S)
        # By then the client has tried to log a failed request with its headers.
        wait_until(lambda: "Client not connected" in logged(), logged, START_S)
        assert get(program.port, "/sentinel") == (200, "[]")
        assert not [line for line in logged().splitlines() if spring.token in line]
