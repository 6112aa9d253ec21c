"""`rules apply` of a folder against a real node."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner
from support.callees import publish_rules
from support.processes import NodeProcess

import ssgovern
from ssgovern.capabilities.rules.commands.rules import rules

PART = "kind: route\nservice: orders\npart: {}\nrules: [{{to: {{version: v1}}}}]\n"
SWITCH = "kind: switch\nservice: stock\nrules: [{{name: rush, on: {}}}]\n"


def test_a_release_changes_all_documents_or_none(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, tmp_path: Path
) -> None:
    """It adds, changes and deletes at once."""
    publish_rules(registry, PART.format("old"), SWITCH.format("true"))
    (tmp_path / "orders.yaml").write_text(PART.format("new"))
    (tmp_path / "stock.yaml").write_text(SWITCH.format("false"))

    def apply() -> str:
        words = [
            "apply",
            str(tmp_path),
            "--prune",
            "--as-release",
            "r1",
            "--wait",
            "--accept=switch-off",
        ]
        done = CliRunner().invoke(rules, [*words, "-s", rules_node.address], catch_exceptions=False)
        return done.output

    said = apply()
    for line in (
        "published orders.route.new version 1",
        "published stock.switch version 2",
        "deleted orders.route.old",
    ):
        assert line in said
    assert len(registry.configuration.released("r1").members) == 3

    before = registry.configuration.items()
    (tmp_path / "orders.yaml").write_text(PART.format("newer"))
    with pytest.raises(ssgovern.SsGovernError, match="r1"):
        apply()
    assert registry.configuration.items() == before


def test_a_command_that_states_an_old_version_changes_nothing(
    rules_node: NodeProcess, service: str, tmp_path: Path
) -> None:
    """The same command succeeds with the newest version."""

    def run(if_version: int, *words: str) -> None:
        options = "--if-version", str(if_version), "-s", rules_node.address
        done = CliRunner().invoke(rules, [*words, *options], catch_exceptions=False)
        assert done.exit_code == 0, done.output

    file, title = tmp_path / "limit.yaml", f"{service}.limit"
    for newest, words in enumerate(
        [("apply", str(file)), ("apply", str(file)), ("restore", title, "1"), ("delete", title)]
    ):
        file.write_text(f"kind: limit\nservice: {service}\nrules: [{{rate: 1{newest}/s}}]\n")
        with pytest.raises(ssgovern.RevisionConflictError):
            run(abs(newest - 1), *words)
        run(newest, *words)


def test_a_misspelt_fallback_is_named_before_an_outage(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, service: str, tmp_path: Path
) -> None:
    """`apply --wait` and `followers` name the caller that lacks it, until the rule is corrected."""
    ssgovern.fallback("unknown-stock")(lambda _: None)
    with ssgovern.guard(service, registry=registry):
        pass

    def said(*words: str) -> str:
        done = CliRunner().invoke(rules, [*words, "-s", rules_node.address], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return done.output

    file = tmp_path / "switch.yaml"
    for name, is_lacked in (("unknown_stock", True), ("unknown-stock", False)):
        file.write_text(
            f"kind: switch\nservice: {service}\nrules: [{{name: rush, fallback: {name}}}]\n"
        )
        for output in (said("apply", str(file), "--wait"), said("followers", service)):
            assert (f"lacks the fallback {name} (has " in output) == is_lacked, output
