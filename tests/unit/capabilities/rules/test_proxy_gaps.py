"""What a proxy cannot obey is named: by `check --proxy`, at `apply`, and in the manual."""

from __future__ import annotations

import asyncio
import runpy
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.compiled_rules import rules_of
from support.nodes import config_of, run_world, serving

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.commands.rules import check
from ssgovern.capabilities.rules.enforcement.followers import (
    unable_clients,
)
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.rules.enforcers.reports import ENFORCERS, gaps_of, reported_by
from ssgovern.sdk.rules.language.fields import declared_fields, field_at
from ssgovern.sdk.rules.language.values import Field, duration
from ssgovern_sim.world.runtime import SimRuntime

SPLIT = "split: [{to: {v: 1}, weight: 1}, {to: {v: 2}, weight: 1}]"
CASES = [
    ("route", f"{SPLIT}, sticky: ip, mirror: {{to: {{v: 3}}}}", "", "sticky mirror"),
    ("route", "match: {cookies: {a: b}, not: {rpc: '~a.*'}}", "", "cookies patterns"),
    ("route", "match: {path: '/a/{b}'}, fault: {answer: {body: x}}", "", "patterns answer"),
    ("route", "match: {rpc: [a.B/*, '!a.B/C'], lane: gray}, fault: {answer: {}}", "", ""),
    ("lane", "name: gray, enter: [{at: web}]", "", "enter"),
    ("switch", "name: a, 'on': true, fallback: cheap", "fallback", "fallback"),
    ("call", "timeout: 1s, match: {rpc: a.B/C}, retry: {attempts: 3}", "rpc-retry", ""),
    (
        "call",
        "attempt-timeout: 1s, retry: {'on': [reset], budget: 5%}",
        "retry-timeout",
        "attempt-timeout retry budget",
    ),
    (
        "call",
        "balance: {by: hash, key: ip, warmup: 1s, spill-at: 5%}",
        "spill-at hash-warmup",
        "spill-at balance warmup",
    ),
    ("call", "connections: {max: 2}", "", "connections"),
    ("breaker", "level: service", "breaker-level", "breaker-level"),
    ("breaker", "failure: {slower-than: 1s}, probe: {http: /up}", "failure probe", "failure probe"),
    ("breaker", "open-when: {in-a-row: 2}, answer: {}", "fallback", "fallback in-a-row"),
    ("limit", "rate: 1/s, wait: 1s", "wait", "limit"),
    ("limit", "adaptive: {median: 1s}", "adaptive", "limit"),
    (
        "limit",
        "concurrency: 2, by: ip, answer: {body: x}",
        "concurrency-by concurrency-answer",
        "limit",
    ),
]


@pytest.mark.parametrize(("kind", "text", "in_envoy", "in_grpc"), CASES)
def test_each_gap_is_found(kind: str, text: str, in_envoy: str, in_grpc: str) -> None:
    found = rules_of(**{kind: f"[{{{text}}}]"})
    [rule] = getattr(found, "switches" if kind == "switch" else f"{kind}s")
    assert [gap.name for gap in gaps_of(rule, "sidecar")] == in_envoy.split()
    assert [gap.name for gap in gaps_of(rule, "grpc")] == in_grpc.split()


def test_a_report_fits_its_limit_and_the_manual_has_the_table() -> None:
    both = dict.fromkeys((*reported_by("sidecar", serves="x" * 500), *reported_by("grpc")))
    assert len(" ".join(both)) <= limits.RULE_FEATURES_CHARS_MAX
    script = runpy.run_path(str(Path(__file__).parents[4] / "scripts/rule_fields.py"))
    for path, text in script["pages"]():
        assert path.read_text("utf-8") == text, "run scripts/rule_fields.py"
    assert all(all(field.label) for field in declared_fields().values())


def test_a_field_that_is_only_declared_is_enforced_by_nobody(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(field_at("call", ()).fields, "hedge", Field("timeout_s", duration))
    [rule] = rules_of(call="[{hedge: 1s}]").calls
    assert all(
        {"hedge", "call"} & {gap.name for gap in enforcer.gaps_in(rule)} for enforcer in ENFORCERS
    )


def test_check_lists_the_gaps(tmp_path: Path) -> None:
    path = tmp_path / "orders.yaml"
    path.write_text(f"{{kind: route, service: orders, rules: [{{name: canary, {SPLIT}}}]}}")
    assert "obey every rule" in CliRunner().invoke(check, ["--proxy", str(path)]).output
    path.write_text(path.read_text().replace("canary,", "canary, sticky: path,"))
    said = CliRunner().invoke(check, ["--proxy", str(path)]).output
    assert "orders.route#canary: gRPC cannot obey sticky (the side is random)" in said


def test_publishing_names_only_the_proxies_whose_task_a_rule_is() -> None:
    proxies = {
        "gateway": reported_by("gateway", serves="gateway"),
        "inbound": reported_by("sidecar", serves="orders"),
        "grpc": reported_by("grpc"),
        "sdk": None,
    }

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage, AsyncExitStack() as stack:
            for name, features in proxies.items():
                client = ssgovern.connect(
                    f"127.0.0.1:{stage.ready.port}", client_name=name, runtime=runtime
                )
                await stack.enter_async_context(client)
                key = ServiceKey("default", "default", "orders")
                feed = RuleFeed(client, key, id, features=features)
                await feed.start()
                stack.push_async_callback(feed.close)
            await asyncio.sleep(1.0)

            async def unable(at: str) -> dict[str, str]:
                text = (
                    f"{{kind: limit, service: orders, rules: [{{at: {at}, rate: 1/s, wait: 1s}}]}}"
                )
                found = await unable_clients(RuleStore(client), check_text(text).document)
                return {
                    outdated_client.client.client_name: outdated_client.reason
                    for outdated_client in found
                }

            waits = "it cannot obey wait (a call over the limit is rejected at once)"
            assert await unable("callee") == {"inbound": waits}
            assert await unable("gateway") == {"gateway": waits}
            skips = "it cannot obey limit (the rule is skipped)"
            assert await unable("caller") == {"gateway": waits, "inbound": waits, "grpc": skips}

    run_world(0, life)
