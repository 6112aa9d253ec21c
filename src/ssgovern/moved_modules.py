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


def _each(old: str, new: str, names: str) -> dict[str, str]:
    return {old + name: new + name for name in names.split()}


_OF_POLLING = {
    "rendering": "services.rendering",
    "stand_in": "services.follower",
    "items.handler": "handler",
    "items.operation": "operations",
    "items.stand_in": "items.follower",
}
_OF_MIGRATE = {
    "running": "group_bridge",
    "items": "item_steps",
    "check.command": "check.check_command",
    "check.access_log": "nacos.check.access_log",
    "check.nacos": "nacos.check.steps",
    "check.final": "nacos.check.steps",
    "check.nacos_clients": "nacos.check.client_survey",
    "check.nacos_holdings": "nacos.check.snapshot",
    "sides.nacos": "nacos.one_group",
    "nacos.command": "nacos.move_commands",
    "nacos.running": "nacos.bridge_tasks",
    "nacos.instances": "nacos.cycle",
    "nacos.items": "nacos.item_exchange",
    "nacos.moves": "nacos.switches",
    "nacos.server": "nacos.client",
    "nacos.their_side": "nacos.their_instances",
    "nacos.our_side": "nacos.our_instances",
    "users": "nacos.users",
    "nacos.users.command": "nacos.users.import_command",
    "nacos.users.reading": "nacos.users.accounts",
}
MOVED = {
    **_each("", "core.", "raft replication controller registry storage"),
    **_each("", "server.", "node api service health"),
    "client": "sdk.client",
    **_each("blocking.", "sdk.blocking.", "registration registry subscription thread wrappers"),
    "capabilities.rules.sdk": "sdk.calls",
    "capabilities.rules.hooks": "sdk.hooks",
    **_each("capabilities.rules.", "sdk.rules.", "language enforcers limits"),
    **_each("capabilities.rules.quota.", "sdk.rules.quota.", "bucket estimates share_bucket"),
    "capabilities.configuration.sdk": "sdk.configuration",
    "capabilities.configuration.limits": "sdk.configuration.limits",
    "capabilities.transactions.sdk": "sdk.transactions",
    **_each(
        "capabilities.transactions.", "sdk.transactions.", "client ids limits validation worker"
    ),
    "capabilities.telemetry.sdk": "sdk.telemetry",
    **_each("capabilities.telemetry.", "sdk.telemetry.", "log_text programs quantities trace_ids"),
    "capabilities.telemetry.collector": "collector",
    **_each("capabilities.telemetry.", "collector.", "ingest skywalking store"),
    **_each(
        "capabilities.telemetry.alarms.",
        "collector.alarms.",
        "app_metrics evaluator held_samples holding measuring noticing parts running watching",
    ),
    "capabilities.telemetry.alarms.cluster": "collector.alarms.cluster_adapter",
    "capabilities.proxy": "gateway",
    **_each("capabilities.nacos.grpc.", "transport.", "hpack http2"),
    **_each(
        "capabilities.",
        "protocols.",
        "nacos eureka consul zookeeper dns seata sentinel spring_config",
    ),
    "protocols.polling": "capabilities.polling",
    **{f"capabilities.polling.{o}": f"capabilities.polling.{n}" for o, n in _OF_POLLING.items()},
    **_each("capabilities.", "bridges.", "migrate kubernetes sites"),
    **{f"bridges.migrate.{old}": f"bridges.migrate.{new}" for old, new in _OF_MIGRATE.items()},
    "shop": "cli.demo.shop_services",
    **_each("sdk.calls.", "sdk.calls.selection.", "balancing own_lanes probing routing"),
    **_each("sdk.calls.", "sdk.calls.limiters.", "limited_request limiting shared_limits waiting"),
    **_each("sdk.calls.", "sdk.calls.subscriptions.", "follower following link pairing"),
    **_each("sdk.calls.", "sdk.calls.records.", "counts spans state"),
    **_each(
        "capabilities.rollouts.",
        "capabilities.rollouts.judging.",
        "baseline evidence intervals judge routes signs tally verdicts",
    ),
    **_each(
        "capabilities.rollouts.",
        "capabilities.rollouts.states.",
        "alone machine steering takeover transitions",
    ),
    **_each(
        "capabilities.telemetry.alarms.",
        "capabilities.telemetry.alarms.delivery.",
        "added_receivers messages outbox receiver_file receiver_types receivers sending",
    ),
    **_each(
        "capabilities.telemetry.alarms.",
        "capabilities.telemetry.alarms.findings.",
        "announcing open_findings outages surveying",
    ),
    **_each(
        "capabilities.telemetry.console.",
        "capabilities.telemetry.console.alarm_pages.",
        "alarm_texts alarm_words alarms choices one_alarm receivers",
    ),
    **_each(
        "capabilities.telemetry.console.",
        "capabilities.telemetry.console.metric_pages.",
        "machines measures metric_texts metrics",
    ),
    **_each(
        "capabilities.telemetry.console.",
        "capabilities.telemetry.console.record_pages.",
        "call_tree folding log_texts logs records scans trace_texts waterfall",
    ),
    **_each(
        "capabilities.telemetry.console.",
        "capabilities.telemetry.console.topology_page.",
        "graph layout picture topology",
    ),
    "capabilities.telemetry.rooms": "capabilities.telemetry.quotas",
    "gateway.agent.beside": "gateway.agent.sidecar_setup",
    "gateway.commands.beside": "gateway.commands.sidecar",
    "capabilities.telemetry.console.beside": "capabilities.telemetry.console.inline_figures",
    "protocols.nacos.grpc.attention": "protocols.nacos.grpc.listener_liveness",
    "capabilities.configuration.demanding": "capabilities.configuration.required_rights",
    "collector.ingest.ordinary": "collector.ingest.sampling",
    "sdk.transactions.either": "sdk.transactions.sync_adapter",
    "capabilities.telemetry.console.finding": "capabilities.telemetry.console.search",
    "capabilities.rules.console.sentences": "capabilities.rules.sentences",
    "capabilities.rules.console.finding": "capabilities.rules.console.search",
    "capabilities.telemetry.commands.following": "capabilities.telemetry.commands.log_tail",
    "sdk.telemetry.following": "sdk.telemetry.collector_discovery",
    "sdk.calls.breaking": "sdk.calls.circuit_breakers",
    "asgi.stopping": "asgi.graceful_shutdown",
    "cli.doctor.reaching": "cli.doctor.connectivity",
    "server.api.http.console.connecting": "server.api.http.console.connection_guide",
    "core.replication.primary": "core.replication.proposals",
    "gateway.reporting.settings": "gateway.reporting.envoy_config",
    "capabilities.rollouts.states.alone": "capabilities.rollouts.states.in_place",
    "capabilities.rollouts.judging.signs": "capabilities.rollouts.judging.signals",
    "capabilities.rollouts.judging.verdicts": "capabilities.rollouts.summary",
    "capabilities.rollouts.judging.warming": "capabilities.rollouts.judging.warm_up",
    "capabilities.rollouts.states.caller_blame": "capabilities.rollouts.judging.caller_blame",
    "capabilities.rollouts.observing": "capabilities.rollouts.observer",
    "capabilities.rollouts.reading": "capabilities.rollouts.count_reader",
    "capabilities.rollouts.starting": "capabilities.rollouts.preflight",
    "capabilities.rollouts.commands.following": "capabilities.rollouts.commands.progress",
    "capabilities.rollouts.spelling": "capabilities.rollouts.step_parser",
    "capabilities.telemetry.console.alarm_pages.causes": "capabilities.telemetry.alarms.causes",
    "server.api.http.listening": "server.api.http.cancellation",
    "capabilities.rules.checking.rewriting": "capabilities.rules.checking.yaml_edits",
    "capabilities.rules.checking.takeovers": "capabilities.rules.checking.collisions",
    "server.node.server": "server.node.process",
}
"""The new path of each module or folder that has moved, both below `ssgovern`."""
ORIGINS = {new: old for old, new in MOVED.items()}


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
