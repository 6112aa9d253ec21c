"""The commands warn when a change does not reach Dubbo's consumers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner
from kazoo.client import KazooClient
from support.ports import free_port
from support.processes import NodeProcess

import ssgovern
from ssgovern.capabilities.configuration.commands.config import config
from ssgovern.capabilities.rules.commands.rules import rules

APPLICATION = {"dubbo.metadata.revision": "1", "dubbo.endpoints": '[{"port": 2}]'}
CALL = "{attempt-timeout: 1s}"


@pytest.fixture(scope="module")
def rules_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    data = tmp_path_factory.mktemp("node") / "data"
    node = NodeProcess(data, "--zookeeper-port", str(free_port()))
    node.start()
    yield node
    node.kill()


@pytest.mark.parametrize("has_application", [True, False])
def test_a_split_names_the_consumers_that_cannot_read_it(
    rules_node: NodeProcess,
    registry: ssgovern.blocking.Registry,
    service: str,
    has_application: bool,
) -> None:
    """Regression: only the manual said that Dubbo 2.7 ignores a rule with a split."""
    interface = f"com.shop.{service}::"
    if has_application:
        registry.register(service, host="127.0.0.1", port=1, metadata=APPLICATION)
    registry.register(f"providers:{interface}", host="h", port=1, metadata={"application": service})
    for host, release in (("old", "2.7.23"), ("new", "3.3.4")):
        metadata = {"application": "web", "release": release}
        registry.register(f"consumers:{interface}", host=host, port=1, metadata=metadata)

    def applied(rule: str, kind: str = "route") -> str:
        text = f"{{kind: {kind}, service: {service}, rules: [{rule}]}}"
        words = ["apply", "-", "-s", rules_node.address]
        return CliRunner().invoke(rules, words, input=text).output

    said = applied("{split: [{to: {version: v1}, weight: 1}, {to: {version: v2}, weight: 4}]}")
    assert "web at old: Dubbo before 3.3 cannot read a split" in said
    assert "web at new" not in said
    assert "web at old" in applied("{name: stop, on: true, match: {rpc: com.shop.A/b}}", "switch")
    assert "before 3.3" not in applied("{to: {version: v1}}")


def test_headers_and_lanes_name_the_consumers_that_ignore_them(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, service: str
) -> None:
    """Regression: Dubbo 2.7 sent ordinary calls into a lane, and nothing said so."""
    interface = f"com.shop.{service}::"
    registry.register(service, host="127.0.0.1", port=1, metadata=APPLICATION)
    registry.register(f"providers:{interface}", host="h", port=1, metadata={"application": service})
    for host, release in (("old", "2.7.23"), ("new", "3.2.0")):
        metadata = {"application": "web", "release": release}
        registry.register(f"consumers:{interface}", host=host, port=1, metadata=metadata)
    words = ["apply", "-", "--dry-run", "-s", rules_node.address]
    rule = "{match: {headers: {x-user: qa}}, to: {version: v2}}"
    for text, expected in (
        (f"{{kind: route, service: {service}, rules: [{rule}]}}", "cannot match `headers`"),
        ("{kind: lane, name: gray}", "ignores lanes"),
    ):
        said = CliRunner().invoke(rules, words, input=text).output
        assert f"web at old: Dubbo before 3.2 {expected}" in said
        assert "web at new" not in said


def test_a_published_rule_shows_for_an_application_that_registers_only_interfaces(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, service: str
) -> None:
    """Regression: the item hid the rule of a Dubbo 2.7 provider without a warning."""
    interface = f"com.shop.{service}::"
    registry.register(f"providers:{interface}", host="h", port=1, metadata={"application": service})
    registry.configuration.publish(f"{interface}.configurators", "a: 1", group="dubbo")
    text = f"{{kind: call, service: {service}, rules: [{CALL}]}}"
    said = CliRunner().invoke(rules, ["apply", "-", "-s", rules_node.address], input=text).output
    assert f"the published item {interface}.configurators instead" in said


def test_a_dubbo_rule_in_the_default_group_warns(rules_node: NodeProcess) -> None:
    """Regression: a rule that was copied from ZooKeeper without `-g dubbo` did nothing."""
    words = ["publish", "-", "--as", "web.condition-router", "-s", rules_node.address]
    rule = "{key: web, conditions: ['=> zone = a']}"
    assert "`-g dubbo`" in CliRunner().invoke(config, words, input=rule).stderr
    assert not CliRunner().invoke(config, [*words, "-g", "dubbo"], input=rule).stderr


@pytest.mark.parametrize(
    ("ending", "rule", "warning"),
    [
        ("condition-router", "conditons: ['=> zone = a']", "did you mean `conditions`?"),
        ("condition-router", "conditions: => zone = a", "it has no list `conditions`"),
        ("condition-router", "conditions:\n- a\n b: c", "cannot read this rule: not valid yaml"),
        ("tag-router", "tags: [{name: gray, adresses: [a]}]", "did you mean `addresses`?"),
        ("configurators", "configs: [{parameter: {timeout: 9}}]", "did you mean `parameters`?"),
        ("configurators", "configs: [{side: consumer, parameters: {timeout: 9}}]", ""),
        ("configurators", '["override://0.0.0.0/com.shop.Own?timeout=9"]', ""),
    ],
)
def test_a_misspelt_dubbo_rule_warns(
    rules_node: NodeProcess, service: str, tmp_path: Path, ending: str, rule: str, warning: str
) -> None:
    """Regression: the command said only "published", while Dubbo could not use the rule."""
    (file := tmp_path / f"{service}.{ending}").write_text(rule)
    for words in (["apply", str(tmp_path), "--dry-run"], ["publish", str(file)]):
        result = CliRunner().invoke(config, [*words, "-g", "dubbo", "-s", rules_node.address])
        assert result.exit_code == 0
        assert warning in result.stderr
        assert ("warning:" in result.stderr) == bool(warning)


def test_a_published_rule_of_dubbo_shows_in_the_status(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, service: str
) -> None:
    """Regression: an item from ZooKeeper hid a new route, and the status did not say so."""
    registry.register(service, host="127.0.0.1", port=1, metadata=APPLICATION)
    for interface, application in (("com.shop.Own", service), ("com.shop.Other", "other")):
        registry.configuration.publish(interface, application, group="mapping")
        registry.configuration.publish(f"{interface}::.condition-router", "a: 1", group="dubbo")
    port = int(rules_node.arguments[1])
    with closing(KazooClient(f"127.0.0.1:{port}", timeout=30)) as consumer:
        consumer.start(60)
        try:
            consumer.get_children(f"/services/{service}", watch=lambda _: None)
            said = {
                kind: CliRunner()
                .invoke(
                    rules,
                    ["apply", "-", "-s", rules_node.address],
                    input=f"{{kind: {kind}, service: {service}, rules: [{rule}]}}",
                )
                .output
                for kind, rule in (("route", "{to: {version: v1}}"), ("call", CALL))
            }
        finally:
            consumer.stop()
    assert "the published item com.shop.Own::.condition-router instead" in said["route"]
    assert "Dubbo can read the rule" in said["call"]
