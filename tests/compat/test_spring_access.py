"""Spring under access control: the tutorial, and Spring Cloud Alibaba's newest releases."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.pages import ROOT
from harness.spring_programs import START_S, Program, SpringSite, spring_site
from installers.spring_config import BUILT
from support.ports import free_port
from support.tutorials import Reader, blocks
from support.waiting import wait_until

from ssgovern.server.service.access import new_token

pytestmark = [
    pytest.mark.skipif(not BUILT.exists(), reason="Spring Cloud Alibaba is not built"),
    pytest.mark.timeout(900),
]

_ADMIN = new_token(lambda count: b"\x07" * count)
_PASSWORD = "correct-horse"
_NACOS_PORT, _OTLP_PORT = free_port(), free_port()
_NODE = (
    *("--nacos-port", str(_NACOS_PORT)),
    *("--access-admin-token-hash", f"{_ADMIN.id}:{_ADMIN.hash.hex()}"),
)


class _Reader(Reader):
    def moved(self, text: str) -> str:
        return re.sub(r":4318\b", f":{_OTLP_PORT}", super().moved(text))


def test_the_tutorial_shows_the_examples_settings() -> None:
    """The settings that the reader copies are those that the next test runs."""
    [shown] = (
        text
        for language, text in blocks("en/tutorials/spring-access.md")
        if language == "properties"
    )
    settings = ROOT / "examples/spring-access/src/main/resources/application.properties"
    assert shown in settings.read_text()


def test_every_command_prints_what_the_page_shows(tmp_path: Path) -> None:
    """The starter works with the page's role."""
    (tmp_path / "target").symlink_to(BUILT / "example/target")
    variables = {
        "NODES_HTTP": "127.0.0.1:7421",
        "JAVA_TOOL_OPTIONS": f"-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home={tmp_path}",
        "SS_GOVERN_REPORT": "",
        "SS_GOVERN_TELEMETRY_START": "auto",
        "SS_GOVERN_TELEMETRY_HTTP_PORT": str(_OTLP_PORT),
        "SS_GOVERN_TELEMETRY_GRPC_PORT": str(free_port()),
    }
    _Reader(tmp_path).follow("en/tutorials/spring-access.md", variables)


@pytest.fixture(scope="module")
def spring() -> Iterator[SpringSite]:
    with spring_site() as found:
        found.site.env["SS_GOVERN_TOKEN"] = _ADMIN.text
        found.restart_node(*_NODE)
        found.site.run("access tokens create --role admin")
        roles = "--role registrar --role config-reader"
        found.site.run(f"access users add orders {roles} --password-stdin", f"{_PASSWORD}\n")
        publish_greeting(found, "one")
        yield found


def publish_greeting(spring: SpringSite, greeting: str) -> None:
    (file := spring.site.path / "orders.properties").write_text(f"greeting={greeting}\n")
    spring.site.run(f"config publish {file}")


def newest(spring: SpringSite, password: str) -> Program:
    """Start Spring Cloud Alibaba 2025.1 on Boot 4, with the newest Nacos client."""
    return spring.spring(
        ["-cp", f"{BUILT}/alibaba/classes:{BUILT}/alibaba/lib/*", "example.Orders"],
        "spring.application.name=orders",
        "spring.cloud.inetutils.ignored-interfaces=.*",
        f"spring.cloud.nacos.server-addr=127.0.0.1:{_NACOS_PORT}",
        "spring.cloud.nacos.username=orders",
        f"spring.cloud.nacos.password={password}",
        "spring.cloud.nacos.discovery.ip=127.0.0.1",
        "spring.config.import=nacos:orders.properties",
    )


def test_the_newest_releases_register_and_follow(spring: SpringSite) -> None:
    """They log in, register, follow instances and configuration, and outlast a node's restart."""

    def until_shown(line: str) -> None:
        wait_until(lambda: f"\n{line}\n" in program.said(), program.said, START_S)

    with spring.programs_of_a_test():
        program = newest(spring, _PASSWORD)
        until_shown("config: greeting=one")
        until_shown(f"orders: 127.0.0.1:{program.port}")
        publish_greeting(spring, "two")
        until_shown("config: greeting=two")

        spring.restart_node(*_NODE)
        publish_greeting(spring, "three")
        until_shown("config: greeting=three")
        before = len(program.said())
        spring.site.run(f"update orders 127.0.0.1:{program.port} --disable")
        wait_until(lambda: "orders: \n" in program.said()[before:], program.said, START_S)
    wait_until(lambda: not spring.instances("orders"), program.said, START_S)


def test_a_wrong_password_is_reported_as_a_failed_login(spring: SpringSite) -> None:
    """The client's log and the node's both name the login. Spring's own error shows no cause."""
    program = newest(spring, "not-the-password")
    assert program.process.wait(START_S)
    said = (spring.site.path / "logs/nacos/config.log").read_text()
    assert "the login from 127.0.0.1 failed" in said
    assert "login of a nacos client at 127.0.0.1 failed" in spring.site.node.said()
