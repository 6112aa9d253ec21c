"""What a site exports, and how its copies look to a `Mirror`. Pure.

Invariant: a copy of another site's instance is never exported, so links cannot form a loop.
Instances that a bridge imported from another kind of registry belong to the site that holds them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ssgovern.bridges.migrate.copies import (
    DIGEST,
    MARKS,
    SideInstance,
    own_copy,
)
from ssgovern.model import DEFAULT_GROUP, Status
from ssgovern.model.copies import SITE_PREFIX, site_of

SITE = "site"
"""The metadata key that names the site of a copy's original, for route rules."""
_GROUP_MARK = "@@"


def origin_of(site: str) -> str:
    """Return the origin that marks the copies of a site's instances and items."""
    return SITE_PREFIX + site


def qualified(group: str, service: str) -> str:
    """Return one name for a group and a service, so that a mirror can cover several groups."""
    return service if group == DEFAULT_GROUP else group + _GROUP_MARK + service


def unqualified(name: str) -> tuple[str, str]:
    """Undo `qualified`."""
    group, _, service = name.rpartition(_GROUP_MARK)
    return group or DEFAULT_GROUP, service


def exported(listed: Iterable[SideInstance], site: str) -> list[SideInstance]:
    """Return a site's own instances, as the originals of copies.

    Failover owns a copy's `enabled`, so a disabled original is exported as stopping.
    """
    originals = []
    for instance in map(
        _as_original,
        (side_instance for side_instance in listed if not site_of(side_instance.instance)),
    ):
        old = instance.instance
        status = old.status if old.enabled else Status.STOPPING
        metadata = {**old.metadata, SITE: site}
        new = replace(old, status=status, enabled=True, metadata=metadata, checks=())
        originals.append(replace(instance, instance=new))
    return originals


def for_mirror(listed: Iterable[SideInstance], site: str, probe_ms: int) -> list[SideInstance]:
    """Return this site's own instances and its copies from `site`, as a mirror compares them.

    Failover and probes change a copy without making it outdated, so their effects are hidden. A
    copy whose probe has another interval than `probe_ms` loses its digest, and is written again.
    """
    found = []
    for instance in listed:
        if not site_of(instance.instance):
            found.append(_as_original(instance))
        elif copy := own_copy(instance, origin_of(site)):
            old = copy.instance
            is_probed_right = sum(check.interval_ms for check in old.checks) == probe_ms
            metadata = old.metadata if is_probed_right else {**old.metadata, DIGEST: ""}
            new = replace(old, enabled=True, healthy=True, metadata=metadata)
            found.append(replace(instance, instance=new))
    return found


def _as_original(listed: SideInstance) -> SideInstance:
    if not listed.origin:
        return listed
    metadata = {key: value for key, value in listed.instance.metadata.items() if key not in MARKS}
    instance = replace(listed.instance, id=listed.original_id, metadata=metadata)
    return replace(listed, instance=instance)
