"""The checks of backups. None changes the health rating."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ssgovern.server.health.findings import BackupAge, Finding, found, span
from ssgovern.wire.pb.health_pb2 import NodeFacts

_LATE_SHARE = 1.5


def backup_age(facts: Mapping[int, NodeFacts]) -> BackupAge:
    """Return the youngest age that a node knows: the others may have been down at the time."""
    knowing = [node for node in facts.values() if node.HasField("backup")]
    ages = [
        max(0, node.answered_ms - node.backup.taken_ms) for node in knowing if node.backup.taken_ms
    ]
    return min(ages) if ages else "never" if knowing else "unknown"


def check_backups(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Name a late backup, and the nodes whose scheduled backups fail."""
    age, interval_ms = backup_age(facts), _interval_ms(facts)
    if isinstance(age, int) and 0 < interval_ms * _LATE_SHARE < age:
        yield found("backup-late", "warning", age=span(age), interval=span(interval_ms))
    for node, node_facts in sorted(facts.items()):
        if node_facts.backup.failure:
            wording = "backup-failed"
            if node_facts.backup.lacks_space:
                wording += ".space"
            elif node_facts.backup.lacks_cluster:
                wording += ".cluster"
            yield found(wording, "warning", [node], node_facts.backup.failure)


def advise_backups(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Advise a cluster that has never had a backup, and has none scheduled."""
    is_scheduled = any(node.settings.get("backup.dir") for node in facts.values())
    if backup_age(facts) == "never" and _interval_ms(facts) and not is_scheduled:
        remedy = "set backup.dir on a node for daily backups, or run `ss-govern backup FILE`."
        if any(node.settings.get("cluster.peers") for node in facts.values()):
            remedy += " With the Helm chart, set backups.enabled=true instead."
        yield Finding("backup-none", "advice", "no backup has been recorded", remedy)


def _interval_ms(facts: Mapping[int, NodeFacts]) -> int:
    return 1000 * max(
        (int(node.settings.get("backup.interval_s", 0)) for node in facts.values()), default=0
    )
