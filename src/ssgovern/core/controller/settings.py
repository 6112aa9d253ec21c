"""Validate and change cluster-wide settings. Pure.

`fence_after_ms` has a minimum so that leases stay safe across a controller failover. A lease lasts
`NODE_LEASE_MS` from when the heartbeat was sent. A controller grants a lease only if a majority
confirmed the controller's leadership within the last `CONTROLLER_CONFIRMED_MS`. Any successor is
elected after that confirmation. The successor fences no node until `fence_after_ms` after its
election. By then all old leases have expired with a margin, even if the old controller is
partitioned, paused or slow.
"""

from __future__ import annotations

from dataclasses import fields, replace
from typing import Final

from ssgovern import limits
from ssgovern.core.controller.rows import with_in_sync
from ssgovern.core.controller.safety import Decision, Draft
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import (
    FORMAT_VERSION,
    FORMAT_VERSION_MAX,
    FORMAT_VERSION_MIN,
    ClusterSettings,
    ClusterState,
    Record,
    SettingsChanged,
)
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import ShardId

COPIES_MAX: Final = 7
FENCE_AFTER_MS_MIN: Final = (
    limits.CONTROLLER_CONFIRMED_MS + limits.NODE_LEASE_MS + limits.CONTROLLER_FENCING_MARGIN_MS
)


def check_settings(settings: ClusterSettings) -> None:
    """Raise InvalidArgumentError for settings that cannot work."""
    copies = settings.copies
    rules = {
        "copies": (1 <= copies <= COPIES_MAX, f"1 to {COPIES_MAX}"),
        "min_in_sync": (
            1 <= settings.min_in_sync <= copies,
            f"1 to {copies}, the number of copies",
        ),
        "moves_max": (settings.moves_max >= 1, "1 or more"),
        "nodes_initial": (settings.nodes_initial >= 1, "1 or more"),
        "fence_after_ms": (
            settings.fence_after_ms >= FENCE_AFTER_MS_MIN,
            f"{FENCE_AFTER_MS_MIN} or more, so that leases expire first",
        ),
        "lost_after_ms": (settings.lost_after_ms >= 0, "0 or more"),
        "handover_timeout_ms": (settings.handover_timeout_ms >= 1, "1 or more"),
        "format_version": (
            FORMAT_VERSION <= settings.format_version <= FORMAT_VERSION_MAX,
            f"{FORMAT_VERSION} to {FORMAT_VERSION_MAX}",
        ),
    }
    for field, (holds, allowed) in rules.items():
        if not holds:
            value = getattr(settings, field)
            raise InvalidArgumentError(
                f"{field} = {value} is not allowed: it has to be {allowed}", field=field
            )


def enable_supported_features(draft: Draft, soft: SoftState) -> None:
    """Enable a newer format or a capability once every node has reported support for it.

    Fenced nodes must have reported support too, because they may come back running their old
    release. Lost nodes are ignored, and are rejected if they come back without the required
    support.
    """
    settings = draft.state.settings
    known = [soft.known_by(node.id) for node in draft.state.nodes.values() if not node.lost]
    newest = min(*(version for version, _ in known), FORMAT_VERSION_MAX) if known else 0
    live = [soft.known_by(node.id)[0] for node in draft.state.nodes.values() if node.live]
    if live and min(live) >= FORMAT_VERSION_MIN:
        # A node that is away cannot return with a release that lacks this format.
        newest = max(newest, FORMAT_VERSION_MIN)
    if newest > settings.format_version:
        settings = replace(settings, format_version=newest)
        summary = f"every node understands format {newest}: it is used from now on"
        draft.add(Record(summary, SettingsChanged(settings)))
    by_all = frozenset[str].intersection(*(names for _, names in known)) if known else frozenset()
    if fresh := sorted(by_all - {*settings.capabilities}):
        settings = replace(settings, capabilities=(*settings.capabilities, *fresh))
        summary = f"every node has {', '.join(fresh)}: it may be used from now on"
        draft.add(Record(summary, SettingsChanged(settings)))


def decide_settings(state: ClusterState, settings: ClusterSettings) -> Decision:
    """Change the settings. Raises InvalidArgumentError for values that cannot work."""
    check_settings(settings)
    if settings == state.settings:
        return Decision((), "The settings are unchanged.")
    # A lower `min_in_sync` may let a stalled shard commit again. Its eligible nodes, which are
    # outside the in-sync set, would miss the new entries, so they must stop being eligible.
    changed = tuple(
        (ShardId(shard), with_in_sync(row, row.in_sync, settings.min_in_sync))
        for shard, row in enumerate(state.rows)
        if row.eligible and len(row.in_sync) >= settings.min_in_sync
    )
    summary = ", ".join(
        f"{field.name} from {getattr(state.settings, field.name)}"
        f" to {getattr(settings, field.name)}"
        for field in fields(settings)
        if getattr(state.settings, field.name) != getattr(settings, field.name)
    )
    record = Record(f"changed the settings: {summary}", SettingsChanged(settings), changed)
    return Decision((record,), f"Changed the settings: {summary}.")
