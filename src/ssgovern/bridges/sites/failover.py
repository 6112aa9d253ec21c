"""Decides which copies of other sites' instances take calls. Pure.

The only input is this site's own list, so failover works while the other sites' registries are
down. Invariants: a copy is enabled only while it is needed, and disabled only after it has not
been needed for `failback_s`. In between it is left as it is, so two links whose timers differ
never undo each other's writes.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.model.copies import site_of


class SwitchCopies(NamedTuple):
    """Enable or disable some copies of one service from one site."""

    service: str
    site: str
    enabled: bool
    copies: list[SideInstance]


class Failover:
    """Enables the copies of one site after another, until a service has enough instances."""

    def __init__(
        self,
        sites: Sequence[str],
        *,
        min_local: int,
        failback_s: float,
        is_always: Callable[[str], bool],
    ) -> None:
        self._sites = sites
        self._min_local = min_local
        self._failback_s = failback_s
        self._is_always = is_always
        self._spare_since_s: dict[tuple[str, str], float] = {}
        """For each service and site, the time since which its copies have not been needed."""

    def plan(self, listed: Iterable[SideInstance], now_s: float) -> list[SwitchCopies]:
        """Return the switches that this site's list of instances calls for, enabling ones first."""
        usable: Counter[str] = Counter()
        copies: dict[str, dict[str, list[SideInstance]]] = {
            site: defaultdict(list) for site in self._sites
        }
        for instance in listed:
            site = site_of(instance.instance)
            if site in copies:
                copies[site][instance.service].append(instance)
            elif not site and instance.instance.available and not _is_in_lane(instance):
                usable[instance.service] += 1

        switches: list[SwitchCopies] = []
        before, self._spare_since_s = self._spare_since_s, {}
        for site, services in copies.items():
            for service, found in services.items():
                is_needed = usable[service] < self._min_local or self._is_always(service)
                usable[service] += sum(map(_could_serve, found)) if is_needed else 0
                if not is_needed:
                    since_s = before.get((service, site), now_s)
                    self._spare_since_s[service, site] = since_s
                    if now_s - since_s < self._failback_s:
                        continue
                if wrong := [
                    instance for instance in found if instance.instance.enabled != is_needed
                ]:
                    switches.append(SwitchCopies(service, site, is_needed, wrong))
        return sorted(switches, key=lambda switch: not switch.enabled)

    def on_unreadable(self) -> None:
        """Restart the timers, because the local instances may have failed unseen."""
        self._spare_since_s = {}


def _could_serve(copy: SideInstance) -> bool:
    return replace(copy.instance, enabled=True).available and not _is_in_lane(copy)


def _is_in_lane(listed: SideInstance) -> bool:
    # Callers prefer any other instance to one in a lane, so it is no reason to keep copies off.
    return bool(listed.instance.metadata.get("lane"))
