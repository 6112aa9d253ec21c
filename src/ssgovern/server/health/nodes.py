"""The checks of the nodes' own facts: keys, certificates, clocks, disks, links and settings.

Invariants: a node that does not answer is bad news, but one that is merely older is not. No state
that an upgrade, a rotation or a rolling change of settings passes through changes the rating.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from ssgovern import limits
from ssgovern.server.health.backups import check_backups
from ssgovern.server.health.causes import WITHDRAWALS
from ssgovern.server.health.findings import Finding, by_node, found, grouped, span
from ssgovern.server.health.links import check_links, check_packet_loss
from ssgovern.server.health.polling import check_polling_room, check_polling_spread, check_streams
from ssgovern.wire.pb.health_pb2 import CertificateFacts, NodeFacts, NodeReport

Facts = Mapping[int, NodeFacts]

_SKEW_MS_MAX = 2_000
_FREE_BYTES_MIN = 512 << 20
"""Twice the size at which the log is compacted by default."""
_CERTIFICATE_LEFT_MS_MIN = 15 * 60_000
_FULL_SHARE = 0.9
_PROTECTION_SHOWN_MS = 600_000
_MAY_DIFFER = (
    *("node.*", "listen.*", "log.*", "storage.*", "data_dir", "processes", "*_file", "*.host"),
    *("*.advertise", "*.ca", "tls.cert", "tls.key", "http.public_url", "telemetry.start"),
    *("telemetry.dir", "telemetry.*_port", "telemetry.*_bytes", "cluster.join"),
    *("cluster.peers", "in_container"),
    *("backup.dir", "backup.kept", "backup.free_bytes"),
    # These count only when a cluster is founded.
    *("cluster.copies", "cluster.min_in_sync"),
    # These have checks of their own.
    *("cluster.secret", "config.keys"),
)


def facts_of(reports: Sequence[NodeReport]) -> dict[int, NodeFacts]:
    """Return the facts of the nodes that have answered."""
    return {report.node_id: report.facts for report in reports if not report.error}


def versions_of(reports: Sequence[NodeReport]) -> dict[int, str]:
    """Return the software version of each node that has answered."""
    return {report.node_id: report.facts.status.version for report in reports if not report.error}


def check_nodes(reports: Sequence[NodeReport], live: Sequence[int]) -> Iterator[Finding]:
    """Check the reports. `live` are the nodes that the controller counts as live."""
    facts = facts_of(reports)
    yield from check_links(reports, facts, live)
    yield from check_packet_loss(facts)
    yield from check_keys(facts)
    yield from _certificates(facts)
    yield from _clocks([node_report for node_report in reports if node_report.node_id in facts])
    for report in reports:
        if not report.error:
            yield from _resources(report.node_id, report.facts)
    yield from _ended_protection(facts)
    yield from check_polling_room(facts)
    yield from check_polling_spread(facts)
    yield from check_streams(facts)
    yield from _secrets(facts)
    yield from _settings(facts)
    yield from check_backups(facts)
    if len(grouped(versions := versions_of(reports))) > 1:
        yield found("versions-differ", "advice", detail=by_node(versions))


def check_withdrawn(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    """Say why nodes that run have given up their roles."""
    for node, facts in facts_of(reports).items():
        findings = _resources(node, facts)
        yield from (finding for finding in findings if finding.check in WITHDRAWALS)


def _ended_protection(facts: Facts) -> Iterator[Finding]:
    periods = {
        node: own.protection
        for node, own in facts.items()
        if own.HasField("protection") and own.protection.ended_ago_ms < _PROTECTION_SHOWN_MS
    }
    if periods and not any(own.status.sessions_protected for own in facts.values()):
        ago = span(min(period.ended_ago_ms for period in periods.values()))
        lasted = span(max(period.lasted_ms for period in periods.values()))
        yield found("mass-expiry-ended", "advice", periods, ago=ago, lasted=lasted)


def check_keys(facts: Facts) -> Iterator[Finding]:
    """Check that every node can decrypt what is stored, and what any node would encrypt."""
    held = {node: list(node_facts.keys.held) for node, node_facts in facts.items()}
    used = {key for node in facts.values() for key in node.keys.used}
    first = {keys[0] for keys in held.values() if keys}
    detail = "key ids of " + by_node({node: " ".join(keys) for node, keys in held.items()})
    if lacking := [node for node, keys in held.items() if not used <= set(keys)]:
        yield found("keys-missing", "bad", lacking, f"{detail}; in use: {' '.join(sorted(used))}")
    elif any(keys and not first <= set(keys) for keys in held.values()):
        yield found("keys-differ", "degraded", detail=detail)
    elif first and not all(held.values()):
        # Nodes get their first key by restarts, one at a time.
        yield found("keys-differ", "warning", detail=detail)
    elif len({tuple(keys) for keys in held.values()}) > 1:
        yield found("keys-differ.rotating", "warning", detail=detail)


def _certificates(facts: Facts) -> Iterator[Finding]:
    ending: dict[str, dict[int, tuple[int, str]]] = {}
    for node, node_facts in facts.items():
        for position, certificate in enumerate(node_facts.certificates):
            left_ms = certificate.not_after_ms - node_facts.answered_ms
            if left_ms <= _renewal_due_ms(certificate):
                wording = "certificate-expiry" + (".issuer" if position else "")
                wording += ".over" if left_ms <= 0 else ""
                ending.setdefault(wording, {})[node] = left_ms, certificate.subject
    for wording, nodes in ending.items():
        yield found(
            wording,
            "bad" if wording.endswith(".over") else "degraded",
            nodes,
            by_node({node: subject for node, (_, subject) in nodes.items()}),
            left=span(min(nodes.values())[0]),
        )


def _renewal_due_ms(certificate: CertificateFacts) -> float:
    """Short-lived certificates are routinely renewed when a third or half of their life is left."""
    quarter_ms = (certificate.not_after_ms - certificate.not_before_ms) / 4
    warn_ms = min(limits.TLS_EXPIRY_WARN_DAYS * 86_400_000, quarter_ms)
    return max(warn_ms, _CERTIFICATE_LEFT_MS_MIN)


def _clocks(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    """Compare each clock with the median. A slow response widens the bounds, and is no skew."""
    ordered = sorted(
        reports, key=lambda node_report: node_report.ahead_ms_min + node_report.ahead_ms_max
    )
    for report in reports:
        median = ordered[(len(ordered) - 1) // 2]
        ahead_ms = report.ahead_ms_min - median.ahead_ms_max
        behind_ms = median.ahead_ms_min - report.ahead_ms_max
        if (skew_ms := max(ahead_ms, behind_ms)) > _SKEW_MS_MAX:
            wording = "clock-skew.ahead" if ahead_ms > 0 else "clock-skew.behind"
            yield found(wording, "degraded", [report.node_id], by=span(skew_ms), of=median.node_id)


def _resources(node: int, facts: NodeFacts) -> Iterator[Finding]:
    status = facts.status
    if status.writes_refused:
        yield found("disk-full", "bad", [node], status.writes_refused)
    if facts.disk_fault:
        yield found("disk-unusable", "degraded", [node], facts.disk_fault)
    elif facts.disk_free_bytes < _FREE_BYTES_MIN and not status.writes_refused:
        if free := facts.disk_free_bytes >> 20:
            yield found("disk-full.soon", "degraded", [node], status.data_dir, free=free)
        else:
            # A small write that fits into the log's last block clears `writes_refused`.
            yield found("disk-full", "bad", [node], status.data_dir)
    if facts.slow:
        yield found("node-slow", "degraded", [node])
    shortages = _shortages(facts)
    if "cpu" in shortages:
        yield found("overloaded", "degraded", [node], shortages["cpu"])
    usable = facts.descriptors_max - limits.DESCRIPTORS_LAST
    if "descriptors" in shortages:
        yield found("descriptors", "degraded", [node], shortages["descriptors"])
    elif facts.descriptors_max and facts.descriptors_open >= usable * _FULL_SHARE:
        detail = f"{facts.descriptors_open} of {facts.descriptors_max}"
        yield found("descriptors", "degraded", [node], detail)
    most = int(facts.settings.get("limits.connections_max", limits.CONNECTIONS_MAX))
    if "connections" in shortages:
        yield found("connections.refused", "degraded", [node], shortages["connections"])
    elif status.connections >= most * _FULL_SHARE:
        yield found("connections", "degraded", [node], f"{status.connections} of {most}")
    for key, why in sorted(facts.rejected_files.items()):
        yield found("file-rejected", "degraded", [node], why, key=key)


def _shortages(facts: NodeFacts) -> dict[str, str]:
    """Describe what each recent shortage has done to clients."""
    effects: dict[str, list[str]] = {}
    for node_facts in facts.overloads:
        effect = f"clients waited for over {span(limits.OVERLOAD_DELAY_MS)}"
        if node_facts.port:
            effect = f"{node_facts.port} turned away {node_facts.turned_away} attempts"
        effects.setdefault(node_facts.shortage, []).append(effect)
    return {shortage: "; ".join(texts) for shortage, texts in effects.items()}


def _secrets(facts: Facts) -> Iterator[Finding]:
    marks = {node: " ".join(node_facts.secrets.marks) for node, node_facts in facts.items()}
    if len(grouped(marks)) > 1:
        yield found("secrets-differ", "warning", detail=f"fingerprints of {by_node(marks)}")


def _settings(facts: Facts) -> Iterator[Finding]:
    # A machine's further processes derive their settings from its first, which has the lowest id.
    machines: dict[str | int, int] = {}
    for node, node_facts in sorted(facts.items()):
        machines.setdefault(node_facts.settings.get("node.machine") or node, node)
    settings = {node: facts[node].settings for node in machines.values()}
    for key in sorted({key for scalar_map in settings.values() for key in scalar_map}):
        if any(fnmatchcase(key, pattern) for pattern in _MAY_DIFFER):
            continue
        values = {
            node: scalar_map[key]
            for node, scalar_map in settings.items()
            if _applies(key, scalar_map)
        }
        if key.endswith(".port"):
            values = {node: "off" if port == "0" else "on" for node, port in values.items()}
        if len({_comparable(value) for value in values.values()}) > 1:
            yield found("settings-differ", "warning", detail=by_node(values), key=key)


def _applies(key: str, settings: Mapping[str, str]) -> bool:
    """Whether a node knows a setting, and runs the part that uses it."""
    section = key.partition(".")[0]
    if key not in settings or (key == "cluster.candidates" and not settings[key]):
        return False
    if section == "telemetry":
        return settings.get("telemetry.start") == "always"
    if section == "sso":
        return settings.get("http.port") != "0"
    return key.endswith(".port") or settings.get(f"{section}.port") != "0"


def _comparable(value: str) -> frozenset[str]:
    return frozenset(part.strip() for part in value.split(","))
