"""Keeps the paths under which earlier releases had their modules importable.

An old path gives the same module object as the new one, so classes, pickles and patches agree.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType

MOVED = {
    "raft": "core.raft",
    "replication": "core.replication",
    "controller": "core.controller",
    "registry": "core.registry",
    "storage": "core.storage",
    "node": "server.node",
    "api": "server.api",
    "service": "server.service",
    "health": "server.health",
    "client": "sdk.client",
    "blocking.registration": "sdk.blocking.registration",
    "blocking.registry": "sdk.blocking.registry",
    "blocking.subscription": "sdk.blocking.subscription",
    "blocking.thread": "sdk.blocking.thread",
    "blocking.wrappers": "sdk.blocking.wrappers",
    "capabilities.rules.sdk": "sdk.calls",
    "capabilities.rules.hooks": "sdk.hooks",
    "capabilities.rules.language": "sdk.rules.language",
    "capabilities.rules.enforcers": "sdk.rules.enforcers",
    "capabilities.rules.limits": "sdk.rules.limits",
    "capabilities.rules.quota.bucket": "sdk.rules.quota.bucket",
    "capabilities.rules.quota.estimates": "sdk.rules.quota.estimates",
    "capabilities.rules.quota.share_bucket": "sdk.rules.quota.share_bucket",
    "capabilities.configuration.sdk": "sdk.configuration",
    "capabilities.configuration.limits": "sdk.configuration.limits",
    "capabilities.transactions.sdk": "sdk.transactions",
    "capabilities.transactions.client": "sdk.transactions.client",
    "capabilities.transactions.ids": "sdk.transactions.ids",
    "capabilities.transactions.limits": "sdk.transactions.limits",
    "capabilities.transactions.validation": "sdk.transactions.validation",
    "capabilities.transactions.worker": "sdk.transactions.worker",
    "capabilities.telemetry.sdk": "sdk.telemetry",
    "capabilities.telemetry.log_text": "sdk.telemetry.log_text",
    "capabilities.telemetry.programs": "sdk.telemetry.programs",
    "capabilities.telemetry.quantities": "sdk.telemetry.quantities",
    "capabilities.telemetry.trace_ids": "sdk.telemetry.trace_ids",
    "capabilities.telemetry.collector": "collector",
    "capabilities.telemetry.ingest": "collector.ingest",
    "capabilities.telemetry.skywalking": "collector.skywalking",
    "capabilities.telemetry.store": "collector.store",
    "capabilities.telemetry.alarms.app_metrics": "collector.alarms.app_metrics",
    "capabilities.telemetry.alarms.evaluator": "collector.alarms.evaluator",
    "capabilities.telemetry.alarms.held_samples": "collector.alarms.held_samples",
    "capabilities.telemetry.alarms.holding": "collector.alarms.holding",
    "capabilities.telemetry.alarms.measuring": "collector.alarms.measuring",
    "capabilities.telemetry.alarms.noticing": "collector.alarms.noticing",
    "capabilities.telemetry.alarms.parts": "collector.alarms.parts",
    "capabilities.telemetry.alarms.running": "collector.alarms.running",
    "capabilities.telemetry.alarms.watching": "collector.alarms.watching",
    "capabilities.telemetry.alarms.cluster": "collector.alarms.cluster_adapter",
    "capabilities.proxy": "gateway",
    "capabilities.nacos.grpc.hpack": "transport.hpack",
    "capabilities.nacos.grpc.http2": "transport.http2",
    "capabilities.nacos": "protocols.nacos",
    "capabilities.eureka": "protocols.eureka",
    "capabilities.consul": "protocols.consul",
    "capabilities.zookeeper": "protocols.zookeeper",
    "capabilities.dns": "protocols.dns",
    "capabilities.seata": "protocols.seata",
    "capabilities.sentinel": "protocols.sentinel",
    "capabilities.spring_config": "protocols.spring_config",
    "capabilities.polling": "protocols.polling",
    "capabilities.migrate": "bridges.migrate",
    "capabilities.kubernetes": "bridges.kubernetes",
    "capabilities.sites": "bridges.sites",
    "shop": "cli.demo.shop_services",
    "sdk.calls.balancing": "sdk.calls.selection.balancing",
    "sdk.calls.own_lanes": "sdk.calls.selection.own_lanes",
    "sdk.calls.probing": "sdk.calls.selection.probing",
    "sdk.calls.routing": "sdk.calls.selection.routing",
    "sdk.calls.limited_request": "sdk.calls.limiters.limited_request",
    "sdk.calls.limiting": "sdk.calls.limiters.limiting",
    "sdk.calls.shared_limits": "sdk.calls.limiters.shared_limits",
    "sdk.calls.waiting": "sdk.calls.limiters.waiting",
    "sdk.calls.follower": "sdk.calls.subscriptions.follower",
    "sdk.calls.following": "sdk.calls.subscriptions.following",
    "sdk.calls.link": "sdk.calls.subscriptions.link",
    "sdk.calls.pairing": "sdk.calls.subscriptions.pairing",
    "sdk.calls.counts": "sdk.calls.records.counts",
    "sdk.calls.spans": "sdk.calls.records.spans",
    "sdk.calls.state": "sdk.calls.records.state",
    "capabilities.rollouts.baseline": "capabilities.rollouts.judging.baseline",
    "capabilities.rollouts.evidence": "capabilities.rollouts.judging.evidence",
    "capabilities.rollouts.intervals": "capabilities.rollouts.judging.intervals",
    "capabilities.rollouts.judge": "capabilities.rollouts.judging.judge",
    "capabilities.rollouts.routes": "capabilities.rollouts.judging.routes",
    "capabilities.rollouts.signs": "capabilities.rollouts.judging.signs",
    "capabilities.rollouts.tally": "capabilities.rollouts.judging.tally",
    "capabilities.rollouts.verdicts": "capabilities.rollouts.judging.verdicts",
    "capabilities.rollouts.alone": "capabilities.rollouts.states.alone",
    "capabilities.rollouts.machine": "capabilities.rollouts.states.machine",
    "capabilities.rollouts.steering": "capabilities.rollouts.states.steering",
    "capabilities.rollouts.takeover": "capabilities.rollouts.states.takeover",
    "capabilities.rollouts.transitions": "capabilities.rollouts.states.transitions",
    "capabilities.telemetry.alarms.added_receivers": "capabilities.telemetry.alarms.delivery.added_receivers",
    "capabilities.telemetry.alarms.messages": "capabilities.telemetry.alarms.delivery.messages",
    "capabilities.telemetry.alarms.outbox": "capabilities.telemetry.alarms.delivery.outbox",
    "capabilities.telemetry.alarms.receiver_file": "capabilities.telemetry.alarms.delivery.receiver_file",
    "capabilities.telemetry.alarms.receiver_types": "capabilities.telemetry.alarms.delivery.receiver_types",
    "capabilities.telemetry.alarms.receivers": "capabilities.telemetry.alarms.delivery.receivers",
    "capabilities.telemetry.alarms.sending": "capabilities.telemetry.alarms.delivery.sending",
    "capabilities.telemetry.alarms.announcing": "capabilities.telemetry.alarms.findings.announcing",
    "capabilities.telemetry.alarms.open_findings": "capabilities.telemetry.alarms.findings.open_findings",
    "capabilities.telemetry.alarms.outages": "capabilities.telemetry.alarms.findings.outages",
    "capabilities.telemetry.alarms.surveying": "capabilities.telemetry.alarms.findings.surveying",
    "capabilities.telemetry.console.alarm_texts": "capabilities.telemetry.console.alarm_pages.alarm_texts",
    "capabilities.telemetry.console.alarm_words": "capabilities.telemetry.console.alarm_pages.alarm_words",
    "capabilities.telemetry.console.alarms": "capabilities.telemetry.console.alarm_pages.alarms",
    "capabilities.telemetry.console.choices": "capabilities.telemetry.console.alarm_pages.choices",
    "capabilities.telemetry.console.one_alarm": "capabilities.telemetry.console.alarm_pages.one_alarm",
    "capabilities.telemetry.console.receivers": "capabilities.telemetry.console.alarm_pages.receivers",
    "capabilities.telemetry.console.machines": "capabilities.telemetry.console.metric_pages.machines",
    "capabilities.telemetry.console.measures": "capabilities.telemetry.console.metric_pages.measures",
    "capabilities.telemetry.console.metric_texts": "capabilities.telemetry.console.metric_pages.metric_texts",
    "capabilities.telemetry.console.metrics": "capabilities.telemetry.console.metric_pages.metrics",
    "capabilities.telemetry.console.call_tree": "capabilities.telemetry.console.record_pages.call_tree",
    "capabilities.telemetry.console.folding": "capabilities.telemetry.console.record_pages.folding",
    "capabilities.telemetry.console.log_texts": "capabilities.telemetry.console.record_pages.log_texts",
    "capabilities.telemetry.console.logs": "capabilities.telemetry.console.record_pages.logs",
    "capabilities.telemetry.console.records": "capabilities.telemetry.console.record_pages.records",
    "capabilities.telemetry.console.scans": "capabilities.telemetry.console.record_pages.scans",
    "capabilities.telemetry.console.trace_texts": "capabilities.telemetry.console.record_pages.trace_texts",
    "capabilities.telemetry.console.waterfall": "capabilities.telemetry.console.record_pages.waterfall",
    "capabilities.telemetry.console.graph": "capabilities.telemetry.console.topology_page.graph",
    "capabilities.telemetry.console.layout": "capabilities.telemetry.console.topology_page.layout",
    "capabilities.telemetry.console.picture": "capabilities.telemetry.console.topology_page.picture",
    "capabilities.telemetry.console.topology": "capabilities.telemetry.console.topology_page.topology",
    "core.replication.primary": "core.replication.proposals",
    "gateway.reporting.settings": "gateway.reporting.envoy_config",
    "capabilities.rollouts.spelling": "capabilities.rollouts.step_parser",
    "server.api.http.listening": "server.api.http.cancellation",
    "capabilities.rules.checking.rewriting": "capabilities.rules.checking.yaml_edits",
    "capabilities.rules.checking.takeovers": "capabilities.rules.checking.collisions",
    "server.node.server": "server.node.process",
}
"""The new path of each module or folder that has moved, both below `ssgovern`."""


def translated(name: str, paths: Mapping[str, str] = MOVED) -> str:
    """Apply the longest matching entry to a module's name, until no entry matches."""
    package, *parts = name.split(".")
    if package == "ssgovern":
        for end in range(len(parts), 0, -1):
            if path := paths.get(".".join(parts[:end])):
                return translated(".".join([package, path, *parts[end:]]), paths)
    return name


class OldPaths:
    """The finder and loader of old paths. It ignores every other name."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Return a specification if the name is an old path of a module that still exists."""
        path = translated(name)
        if path == name or (found := find_spec(path)) is None:
            return None
        return ModuleSpec(name, self, origin=found.origin)  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        """Let Python create a placeholder, so that the real module keeps its own `__spec__`."""

    def exec_module(self, placeholder: ModuleType) -> None:
        """Replace the placeholder by the real module."""
        sys.modules[placeholder.__name__] = import_module(translated(placeholder.__name__))
