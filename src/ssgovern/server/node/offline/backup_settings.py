"""Carries what `ss-govern cluster settings` set through a backup, into the next cluster.

A restore creates a single node, which has no such settings. They wait in `restored.json` until
that node founds a cluster.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.runtime import Disk
from ssgovern.server.node.offline import markers

NAMES = ("copies", "min_in_sync", "moves_max", "fence_after_ms", "lost_after_ms")


def settings_of(source: object) -> dict[str, int]:
    """Return the settings of a cluster's status or metadata, as a manifest stores them."""
    return {name: getattr(source, name) for name in NAMES}


def settings_in(cluster: Mapping[str, object]) -> dict[str, int]:
    """Return the settings in a manifest's `cluster`; none for the backup of a single node."""
    if not cluster.get("candidates"):
        return {}
    return {name: value for name in NAMES if type(value := cluster.get(name)) is int}


def restored_cluster(root: Disk) -> Mapping[str, object]:
    """Return the `cluster` of the backup from which a directory was restored, if any."""
    if markers.RESTORED not in root.names():
        return {}
    cluster = markers.read_marker(root, markers.RESTORED).get("cluster")
    return cluster if isinstance(cluster, dict) else {}


def as_flags(settings: Mapping[str, int]) -> str:
    """Return settings as the options of `ss-govern cluster settings`."""
    return " ".join(f"--{name.replace('_', '-')} {value}" for name, value in settings.items())
