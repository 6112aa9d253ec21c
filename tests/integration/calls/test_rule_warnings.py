"""What the commands and the HTTP API say about rules that do not fit the running instances."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner, Result
from support.ports import free_port
from support.processes import NodeProcess

import ssgovern
from ssgovern.capabilities.rules.commands.rules import rules
from ssgovern.capabilities.rules.consumers import digest_of
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.items import DocumentName

ROUTES = """\
kind: route
service: stock
rules:
- {name: fine, match: {caller: a}, to: {version: v1}, mirror: {to: {version: v9}}}
- {name: resting, on: false, to: {version: v8}}
- {name: disabled, match: {caller: b}, to: {version: v2}}
- name: strict
  split: [{to: {app: stock}, weight: 1}, {to: {version: v7}, weight: 0}]
  otherwise: fail
"""


@pytest.fixture(scope="module")
def rules_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data", "--http-port", str(free_port()))
    node.start()
    yield node
    node.kill()


def run(node: NodeProcess, *words: str, text: str = "") -> Result:
    words = (*words, "-s", node.address)
    return CliRunner().invoke(rules, words, input=text, catch_exceptions=False)


@pytest.fixture(autouse=True)
def _instances(registry: ssgovern.blocking.Registry) -> None:
    registry.register("stock", host="127.0.0.1", port=1, version="v1", metadata={"team": "a"})
    registry.register("stock", host="127.0.0.1", port=2, version="v2", weight=0)
    registry.register("billing", host="127.0.0.1", port=3, group="money", metadata={"lane": "gray"})


@pytest.mark.parametrize("command", [["diff"], ["apply", "--dry-run"], ["apply"]])
def test_selections_without_an_instance(rules_node: NodeProcess, command: list[str]) -> None:
    """Each is named with its effect and with the labels that exist, and is no error."""
    done = run(rules_node, *command, "-", "--json", text=ROUTES)
    assert json.loads(done.stdout)["warnings"] == [
        (
            "the mirror of stock.route#fine selects no running instance by version=v9: nothing is "
            "copied. Instances have version=v1|v2 team=a"
        ),
        (
            "stock.route#disabled selects no running instance by version=v2: these calls go to "
            "any instance. The matching instances are unhealthy, drained, disabled or of weight 0"
        ),
        (
            "stock.route#strict selects no running instance by app=stock: these calls fail. "
            "Instances have team=a version=v1|v2"
        ),
    ]
    assert done.stderr.count("warning: ") == 3


def test_the_version_of_a_dubbo_provider_counts(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry
) -> None:
    """Dubbo obeys a route by `application.version`, so that route gets no warning."""
    registry.register("shop", host="127.0.0.1", port=4, metadata={"application.version": "v2"})
    route = "{kind: route, service: shop, rules: [{to: {version: v2}}]}"
    assert json.loads(run(rules_node, "diff", "-", "--json", text=route).stdout)["warnings"] == []


def test_publishing_by_http_warns_too(rules_node: NodeProcess) -> None:
    """A dry run returns the same warnings as the command."""
    url = f"http://127.0.0.1:{rules_node.arguments[1]}/api/v1/namespaces/default/rules/default"
    answer = httpx.post(url, json={"content": ROUTES, "dry_run": True}, trust_env=False, timeout=60)
    said = json.loads(run(rules_node, "diff", "-", "--json", text=ROUTES).stdout)
    assert answer.json()["warnings"] == said["warnings"] != []


@pytest.mark.parametrize(
    ("document", "warning"),
    [
        ("{kind: lane, name: gray}", ""),
        ("{kind: lane, name: grey}", "leave the lane. Instances have lane=gray"),
        ("{kind: route, service: '*', rules: [{to: {version: v1}}]}", ""),
        ("{kind: route, service: new, rules: [{to: {version: v1}}]}", "knows no instance of new"),
        ("{kind: call, service: Stok, rules: [{timeout: 1s}]}", "did you mean stock?"),
        ("{kind: call, service: billing, rules: [{timeout: 1s}]}", "billing in the group money"),
        ("{kind: call, service: api.stripe.com, rules: [{timeout: 1s}]}", ""),
        ("{kind: call, service: 'pay.example:8443', rules: []}", "write pay.example"),
        ("{kind: call, service: '10.0.0.7:80', rules: []}", "to an IP address"),
        ("{kind: limit, service: stock-db, rules: [{concurrency: 5}]}", ""),
        ("{kind: limit, service: mysql, rules: [{concurrency: 5}]}", ""),
        (
            "{kind: call, service: stock, rules: [{match: {path: '/a/<int:id>'}}]}",
            "matched literally",
        ),
        ("{kind: call, service: stock, rules: [{match: {path: '/v1/{id}:undo'}}]}", ""),
        ("{kind: call, service: stock, rules: [{balance: {by: hash, key: ip}}]}", "reads 'ip'"),
        ("{kind: limit, service: stock, rules: [{by: ip, rate: 5/s}]}", "not enforced"),
        ("{kind: limit, service: later, rules: [{by: ip, rate: 5/s}]}", ""),
    ],
)
def test_only_likely_mistakes_warn(
    rules_node: NodeProcess, tmp_path: Path, document: str, warning: str
) -> None:
    """Outside hosts and guarded blocks have no instances, and lanes span all groups."""
    (tmp_path / "rules.yaml").write_text(document)
    said = run(rules_node, "apply", str(tmp_path), "--dry-run").stderr
    assert warning in said if warning else not said


def test_explain_names_near_services(rules_node: NodeProcess) -> None:
    """A mistyped service is not just a service without instances."""
    assert "did you mean stock?" in run(rules_node, "explain", "--to", "stocks").stderr
    assert not run(rules_node, "explain", "--to", "stock").stderr


def test_explain_knows_outside_hosts(rules_node: NodeProcess) -> None:
    """Their limits act at the caller, and they need no instance and get no retry."""
    limit = "{kind: limit, service: pay.example, rules: [{rate: 5/s}]}"
    done = run(
        rules_node, "explain", "--to", "pay.example", "--rules", "-", "--live", "--json", text=limit
    )
    found = json.loads(done.stdout)
    assert [(step["step"], step["rule"]) for step in found["steps"]] == [
        ("switch", ""),
        ("limit", "pay.example.limit#1"),
        ("attempt", ""),
    ]
    assert found["steps"][-1]["outcome"] == "no retry"
    assert (found["result"].endswith("is an outside host)"), done.stderr) == (True, "")


def test_a_misspelt_forward_is_named_by_each_interface(rules_node: NodeProcess) -> None:
    """Regression: the HTTP API published an entry for a service that does not exist in silence."""
    text = "{kind: entry, service: edge, rules: [{forward: stok}]}"
    url = f"http://127.0.0.1:{rules_node.arguments[1]}/api/v1/namespaces/default/rules/default"
    answer = httpx.post(url, json={"content": text, "dry_run": True}, trust_env=False, timeout=60)
    assert ["knows no instance of stok" in warning for warning in answer.json()["warnings"]] == [
        True
    ]
    assert "did you mean stock?" in run(rules_node, "apply", "-", "--dry-run", text=text).stderr


@pytest.mark.parametrize(
    "later", ["keys: []", "keys: [KEY], on: false", "keys: [KEY], until: 2020-01-01"]
)
def test_a_restore_revives_a_key_only_on_request(
    rules_node: NodeProcess, registry: ssgovern.blocking.Registry, later: str
) -> None:
    """Regression: rolling the consumers back made revoked keys valid again."""
    name = DocumentName(f"edge{len(later)}", "consumer")
    for fields in ("keys: [KEY]", "keys: [KEY], note: changed", later):
        rule = fields.replace("KEY", f"'{digest_of('secret')}'")
        text = f"{{kind: consumer, service: {name.service}, rules: [{{name: ann, {rule}}}]}}"
        assert run(rules_node, "apply", "-", text=text).exit_code == 0
    with pytest.raises(InvalidArgumentError, match="#ann gets a revoked API key back"):
        run(rules_node, "restore", name.title, "1")
    run(rules_node, "delete", name.title)
    with pytest.raises(InvalidArgumentError, match="--accept key-revived"):
        registry.configuration.restore(name.item, 2)
    for words in (["3"], ["2", "--revive-keys"], ["1"]):
        assert "published" in run(rules_node, "restore", name.title, *words).stdout
