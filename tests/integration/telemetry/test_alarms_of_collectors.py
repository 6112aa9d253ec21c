"""Alarms with real processes: a node with access control, two collectors and a mock receiver."""

from __future__ import annotations

import asyncio
import json
import signal
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.alarm_receivers import receiving
from support.ports import free_port
from support.processes import NodeProcess
from support.telemetry import CollectorProcess, calls, now_ms, post_report, report
from support.waiting import wait_until
from test_telemetry_collector import run

import ssgovern
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.pb import telemetry_pb2 as pb

pytestmark = pytest.mark.slow

ERRORS = "{name: errors, when: {metric: error-ratio, above: 5%}, for: 0s, tell: [ops]}"
BUSY = "{name: busy, when: {metric: rate, above: 0.5}, for: 0s}"
SLOW = "{name: slow, when: {metric: p99, above: 1s}, for: 0s, tell: [ops, nobody]}"
SWITCHES = """kind: switch
service: tips
rules:
- {name: shed, auto: {alarm: busy, off-after: 0s}}
- {name: manual, auto: {alarm: busy, off-after: 0s}, on: true}
"""


async def ask_for(registry: ssgovern.Registry, operation: str, fields: bytes) -> object:
    return await registry.capability("telemetry").ask(
        operation, pb.AlarmsRequest(request_json=fields), pb.TelemetryQueryResponse, repeatable=True
    )


async def tokens_for(address: str, admin: str) -> list[str]:
    """Return the tokens of a collector, and of an operator of the service `tips` alone."""
    async with ssgovern.connect(address, token=admin) as registry:
        access = AccessAdministration(registry)
        await access.set_role("tips", [("prod", "tips", ["read", "write"])])
        await access.set_role(
            "approver",
            [(namespace, "*", ["config-approve"]) for namespace in ("ssg-system", "bank")],
        )
        roles = ("telemetry-collector", "tips")
        tokens = [(await access.create_token(roles=[role])).token for role in roles]
    async with ssgovern.connect(address, token=tokens[0]) as collector:
        with pytest.raises(PermissionDeniedError):
            await collector.configuration.publish("@a/ssg-rules.call.yaml", "")
        for operation, fields in (
            ("alarm_notices", b'{"kinds": ["publishes"], "shards": [-1]}'),
            ("alarm_changes", b'{"namespace": "", "service": "a", "at_ms": 1800000000000}'),
        ):
            with pytest.raises(InvalidArgumentError):
                await ask_for(collector, operation, fields)
    async with ssgovern.connect(address, token=tokens[1]) as operator:
        with pytest.raises(PermissionDeniedError):
            await ask_for(operator, "alarm_notices", b'{"kinds": ["publishes"]}')
    return tokens


@pytest.mark.stage("smoke")
def test_an_alarm_is_sent_once_although_its_evaluator_is_killed(tmp_path: Path) -> None:
    """The survivor continues from the ledger: it repeats nothing, and releases the switch."""
    admin = json.loads(run("access", "init", "-d", str(tmp_path / "data"), "--json"))["token"]
    port = free_port()
    node = NodeProcess(tmp_path / "data", "--http-port", str(port))
    with ExitStack() as stack:
        ops, team = (stack.enter_context(receiving()) for _ in range(2))
        http = stack.enter_context(
            httpx.Client(
                base_url=f"http://127.0.0.1:{port}/api/v1/",
                headers={"authorization": f"Bearer {admin}"},
                trust_env=False,
                timeout=60,
            )
        )
        node.start()
        stack.callback(node.kill, signal.SIGTERM)
        collector_token, tips_token = asyncio.run(tokens_for(node.address, admin))
        file, log = tmp_path / "receivers.toml", tmp_path / "collectors.log"
        file.write_text(
            f'[ops]\ntype = "webhook"\nurl = "http://{ops.address}/very-secret"\n'
            f'[team]\ntype = "webhook"\nurl = "http://{team.address}"\nlanguage = "zh-CN"\n'
            'notices = ["publishes", "approvals"]\n'
            f'[vault]\ntype = "webhook"\nurl = "http://{team.address}"\nnamespaces = ["bank"]\n'
            '[vault-2]\nnamespaces = ["bank"]\n'
        )
        collectors = [
            CollectorProcess(tmp_path / name, node.address, "--receivers-file", str(file), log=log)
            for name in "ab"
        ]
        for collector in collectors:
            collector.start(SS_GOVERN_TOKEN=collector_token)
            stack.callback(collector.kill)

        def get(path: str, **options: Any) -> Any:
            return http.get(path, params={"namespace": "prod"}, **options).json()

        def wait(condition: Any) -> None:
            wait_until(condition, lambda: f"{get('alarms')}\n{log.read_text()}", seconds=120)

        def publish(content: str, namespace: str = "prod") -> Any:
            answer = http.post(f"namespaces/{namespace}/rules/default", json={"content": content})
            return answer.raise_for_status().json()

        def notices() -> list[str]:
            return [notice["title"] for post in team.posts for notice in post.document["notices"]]

        def history() -> list[tuple[str, str, list[str]]]:
            events = get("alarms/history")["events"][::-1]
            return [
                (event["name"], event["change"], [m["status"] for m in event["messages"]])
                for event in events
            ]

        def switches() -> str:
            return str(http.get("namespaces/prod/services/default/tips/rules").json()["documents"])

        def both_answer() -> bool:
            with suppress(httpx.TransportError):
                return len(get("telemetry/status").get("collectors", ())) == 2
            return False

        wait(both_answer)
        times_ms = range(now_ms() - 60_000, now_ms() + 280_000, 10_000)
        failing = [calls("orders", [2.0] * 10, time_ms, status_class=5) for time_ms in times_ms]
        for collector in collectors:
            body = report("web", namespace="prod", calls=failing)
            assert post_report(http, f"http://127.0.0.1:{collector.port}", body, admin) == 200
        publish(SWITCHES)
        publish(f"kind: alarm\nservice: orders\nrules: [{ERRORS}, {BUSY}]")
        wait(lambda: ("errors", "firing", ["sent"]) in history() and len(history()) == 3)
        assert switches().count("on: true") == 2

        first = get("alarms")["evaluator"]
        [state] = [
            collector
            for collector in get("telemetry/status")["collectors"]
            if collector["id"] == first
        ]
        [victim] = [
            process for process in collectors if state["http_address"].endswith(f":{process.port}")
        ]
        victim.kill()
        answer = publish(f"kind: alarm\nservice: orders\nrules: [{ERRORS}, {SLOW}]")
        assert [remark["code"] for remark in answer["review"]] == [
            "no-down-alarm",
            "empty-namespace",
            "unknown-receiver",
        ]
        warning = answer["warnings"][-1]
        assert "'nobody', which is no receiver" in warning
        assert "the receivers are ops, team." in warning
        proposal = publish(SWITCHES, "bank")["proposal"]
        wait(lambda: len(history()) == 7)

        assert ops.events() == [("errors", "firing"), ("slow", "firing")]
        link = ops.posts[0].document["events"][0]["url"]
        assert link.startswith(f"http://127.0.0.1:{port}/telemetry/alarm?ns=prod&service=orders")
        wait(lambda: f"bank：tips.switch 的变更申请 {proposal} 等待审批" in notices())
        assert notices().count("prod：orders.alarm #1 已发布") == 1
        assert "name: shed, on: false" in switches()
        assert switches().count("on: true") == 1
        assert get("alarms")["evaluator"] not in ("", first)
        [slow] = [rule for rule in get("alarms")["rules"] if rule["name"] == "slow"]
        assert slow["problem"].endswith("nobody")

        options = ("-s", node.address, "-n", "prod", "--token", admin)
        assert "accepted" in run("alarms", "test", "ops", *options)
        assert ops.events()[2:] == [("test", "firing")]
        assert ops.posts[-1].document["text"].startswith("[ss-govern] TEST: ")
        run("alarms", "silence", "orders", "slow", "--for", "2h", *options)
        assert "firing, silenced" in run("alarms", "list", *options)
        shown = run("alarms", "history", *options)
        assert "ops sent" in shown
        assert "very-secret" not in shown + log.read_text() + node.said()

        tips = {"authorization": f"Bearer {tips_token}"}
        assert get("alarms", headers=tips)["alarms"] == []
        assert get("alarms", headers=tips)["receivers"] == ["ops", "team"]
        assert get("alarms")["receivers"] == ["ops", "team", "vault"]
        assert "vault-2" in run("alarms", "list", "--json", *options)
        assert "vault" not in run("alarms", "list", "--json", *options[:-1], tips_token)
        console = f"http://127.0.0.1:{port}/telemetry"
        for url in ("alarms?namespace=bank", f"{console}/alarms?ns=prod"):
            assert "vault" not in http.get(url, headers=tips).raise_for_status().text
        for namespace in ("bank", "prod"):
            offered = http.get(f"{console}/choices/{namespace}/tips/receivers").text
            assert ("vault" in offered) == (namespace == "bank")
        assert {event["service"] for event in get("alarms/history", headers=tips)["events"]} == {
            "tips"
        }
        for service, status in (("orders", 403), ("*", 403), ("tips", 200)):
            wanted = {"namespace": "prod", "service": service, "duration_ms": 60_000}
            assert http.post("alarms/silences", json=wanted, headers=tips).status_code == status
        of_orders = f"alarms/silences/{get('alarms')['silences'][0]['id']}"
        assert http.delete(of_orders, headers=tips).status_code == 403
        assert [http.delete(of_orders).status_code for _ in range(2)] == [200, 404]
        assert http.post("alarms/receivers/ops/test", headers=tips).status_code == 403
        assert "has ops" in http.post("alarms/receivers/oops/test").json()["error"]
