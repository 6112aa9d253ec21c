"""A rule's status agrees with real calls, for the SDK, plain `run`, `--proxy` and `--xds`."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from support.callees import RpcCallee
from support.ports import free_port
from support.proxies import Command, Site, get, running_site
from support.waiting import wait_until

import ssgovern.blocking
import ssgovern.httpx

_WSGI = """
import sys, wsgiref.simple_server, ssgovern.wsgi

def app(environ, start_response):
    start_response("200 OK", [])
    return [b"ok"]

governed = ssgovern.wsgi.govern(app, service=sys.argv[2])
wsgiref.simple_server.make_server("127.0.0.1", int(sys.argv[1]), governed).serve_forever()
"""
_DIALLER = """
import socket, sys, time, grpc

call = grpc.insecure_channel("xds:///stock").unary_unary("/shop.Stock/Get")
call(b"", timeout=60)
with socket.create_server(("127.0.0.1", int(sys.argv[1]))):
    time.sleep(600)
"""


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        yield running


def status_of(site: Site, service: str, kind: str) -> dict[str, Any]:
    statuses = json.loads(site.run(f"rules followers {service} --json"))["statuses"]
    return next(
        dict(status) for status in statuses if status["rule"].startswith(f"{service}.{kind}#")
    )


def run(site: Site, service: str, port: int, *options: object, sdk: bool = False) -> Command:
    program = (
        ("-c", _WSGI, port, service) if sdk else ("-m", "http.server", port, "-b", "127.0.0.1")
    )
    place = ("--host", "127.0.0.1", "--port", port, "--grace", 0)
    return site.start("run", service, *place, *options, "--", sys.executable, *program)


def admitted(port: int) -> int:
    return sum(get(port)[0] == 200 for _ in range(5))


@pytest.mark.stage("smoke")
def test_a_limit_is_enforced_only_by_the_instances_that_refuse_calls(site: Site) -> None:
    """Regression: a limit on a program under plain `run` was shown as applied."""
    limit = "{kind: limit, service: mail, rules: [{name: all, rate: 2/h}]}"
    assert "warning: mail.limit" not in site.apply(limit), "having no instances is no fault"
    assert status_of(site, "mail", "limit")["status"] == "unknown"

    plain, sdk, proxied, inbound = (free_port() for _ in range(4))
    unguarded = run(site, "mail", plain).says("takes calls")
    said = site.apply(limit)
    assert "warning: mail.limit#all: not enforced" in said
    assert f"mail at 127.0.0.1:{plain}: nothing in this instance applies limits" in said
    assert "--proxy-port" in said
    applying = f"rules apply {site.path}/rules.yaml"
    assert "no running program enforces mail.limit#all" in site.run(f"{applying} --wait", code=1)
    assert "not enforced" in site.run(applying)
    assert "mail.limit#all: not enforced" in site.run("rules explain --to mail")
    advice = json.loads(site.run("doctor --json"))["findings"]
    assert [finding["level"] for finding in advice if finding["check"] == "rule-not-enforced"] == [
        "advice"
    ]

    with ExitStack() as stack:
        started = [
            run(site, "mail", sdk, sdk=True),
            run(site, "mail", proxied, "--proxy", "--proxy-port", inbound),
        ]
        for command in started:
            stack.callback(command.says("takes calls").end)
        # No request has reached the SDK's instance yet.
        wait_until(lambda: len(status_of(site, "mail", "limit")["enforcing"]) == 2)
        found = status_of(site, "mail", "limit")
        assert found["status"] == "partly-enforced"
        assert {client.split(" at ")[0] for client in found["enforcing"]} == {
            "mail",
            "mail (proxy)",
        }
        assert [shortfall["processes"] for shortfall in found["shortfalls"]] == [
            [f"mail at 127.0.0.1:{plain}"]
        ]
        assert [admitted(port) for port in (plain, sdk, inbound)] == [5, 2, 2]

        unguarded.end()
        assert "mail.limit#all: enforced by mail" in site.apply(limit)


def test_a_lane_warns_of_an_entrance_that_sees_no_requests(site: Site) -> None:
    """Regression: `--proxy` without `--proxy-port` was shown as enforcing the entrance."""
    lane = "{kind: lane, name: vip, enter: [{at: front, match: {headers: {x-tenant: acme}}}]}"
    outbound, other, inbound = (free_port() for _ in range(3))
    with ExitStack() as stack:
        stack.callback(site.run, "rules delete lane.vip")
        stack.callback(run(site, "front", outbound, "--proxy").says("takes calls").end)
        guarded = run(site, "front", other, "--proxy", "--proxy-port", inbound)
        stack.callback(guarded.says("takes calls").end)
        said = site.apply(lane)
        assert f"  front at 127.0.0.1:{outbound}: nothing in this instance checks incoming" in said
        assert f"front at 127.0.0.1:{inbound}" not in said
        assert "lane.vip#vip: partly enforced; enforced by front (proxy)" in said


def test_a_switch_is_enforced_only_by_governed_callers(site: Site) -> None:
    """A client that only subscribes is named, unless the rule is for another caller."""
    switch = "{{kind: switch, service: tax, rules: [{{name: off, on: true, match: {}}}]}}"
    with ExitStack() as stack:
        web, cron = (
            stack.enter_context(ssgovern.blocking.connect(site.node.address, client_name=name))
            for name in ("web", "cron (nightly)")
        )
        cron.register("tax", host="127.0.0.1", port=free_port())
        site.apply(switch.format("{}"))
        http = stack.enter_context(ssgovern.httpx.blocking_client(web))
        assert http.get("http://tax/").status_code == 503
        wait_until(lambda: status_of(site, "tax", "switch")["status"] == "enforced")

        stack.enter_context(cron.subscribe("tax"))
        found = status_of(site, "tax", "switch")
        assert found["status"] == "partly-enforced"
        assert found["shortfalls"][0]["processes"][0].startswith("cron (nightly) at ")
        assert "tax.switch#off: enforced by web" in site.apply(switch.format("{caller: web}"))


def test_an_alarm_needs_a_collector(site: Site) -> None:
    """A node answers for alarms also without a collector, which is no evidence."""
    rule = "{name: a, when: {metric: error-ratio, above: 5%}}"
    said = site.apply(f"{{kind: alarm, service: mail, rules: [{rule}]}}")
    assert "warning: mail.alarm#a: not enforced" in said


def test_a_wait_for_an_alarm_includes_the_collectors_start() -> None:
    """Regression: a script that started a node and then applied its alarms failed."""
    with running_site() as site:
        site.node.kill()
        site.node.arguments += (
            *("--telemetry-start", "always", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", str(free_port()), "--telemetry-grpc-port", "0"),
        )
        file = site.path / "alarm.yaml"
        file.write_text(
            "{kind: alarm, service: mail, rules: [{name: a, when: {metric: instances, below: 1}}]}"
        )
        site.node.start()
        site.env["SS_GOVERN_TIMEOUT"] = "60"
        assert "mail.alarm#a: enforced by" in site.run(f"rules apply {file} --wait 120")


def test_a_short_timeout_under_xds_is_partly_enforced(site: Site) -> None:
    """The agent pads the time-outs of Python's gRPC, and the status says that they are late."""
    call = "{{kind: call, service: stock, rules: [{{timeout: {}}}]}}"
    with ExitStack() as stack:
        stack.callback((callee := RpcCallee("stock", 200)).stop)
        registry = stack.enter_context(ssgovern.blocking.connect(site.node.address))
        registry.register("stock", host="127.0.0.1", port=callee.port)
        options = ("--port", port := free_port(), "--xds", "--grace", 0)
        program = site.start("run", "cart", *options, "--", sys.executable, "-c", _DIALLER, port)
        stack.callback(program.says("takes calls").end)
        said = site.apply(call.format("800ms"))
        assert "stock.call#1: partly enforced" in said
        assert "up to 1 s after the time-out" in said
        assert "stock.call#1: enforced by cart (proxy)" in site.apply(call.format("10s"))
        assert "stock (Python)" in site.run("sessions")

        # Regression: a breaker read "enforced" although a split left it nothing to eject.
        registry.register("stock", host="127.0.0.1", port=free_port(), version="v2")
        breaker = "{kind: breaker, service: stock, rules: [{open-when: {ratio: 50%}}]}"
        assert "of version=v2" not in site.apply(breaker)
        said = site.apply("{kind: route, service: stock, rules: [{to: {version: v2}}]}")
        assert "warning: stock.breaker#1: partly enforced" in said
        assert "failing instance of version=v2" in str(status_of(site, "stock", "breaker"))


def test_apply_names_the_rules_that_it_removes(site: Site) -> None:
    """Regression: a second import replaced a breaker, and the command printed only `published`."""
    document = "{kind: limit, service: tax, rules: [%s]}"
    kept = "{match: {path: /kept}, rate: 1/s}"
    site.apply(document % f"{{name: old, match: {{path: /a}}, rate: 1/s}}, {kept}")
    changed = document % kept.replace("1/s", "2/s")
    planned = site.apply(changed, options="--dry-run --json")
    assert json.loads(planned)["changes"][0]["removed"] == ["tax.limit#old"]
    assert "would remove tax.limit#old" in site.apply(changed, options="--dry-run")
    assert "version 2\n  removed tax.limit#old\n" in site.apply(changed)


def test_a_route_that_a_rollout_overrides_is_not_reported_as_enforced(site: Site) -> None:
    pin = "{kind: route, service: cart, rules: [{name: pin, to: {version: v1}}]}"
    hold = "{kind: route, service: cart, part: rollout, rules: [{order: -1, to: {version: v2}}]}"
    assert "overridden" not in site.apply(pin)
    site.apply(hold)
    statuses = json.loads(site.run("rules followers cart --json"))["statuses"]
    assert {status["rule"]: status["status"] for status in statuses}[
        "cart.route#pin"
    ] == "overridden"
    assert "cart.route#pin: overridden" in site.apply(pin)
