"""The reports that links store in their own site, and how old each site's copies are.

A report is a persistent instance in the group `ssg-sites`. It outlives its link and holds the time
of the last success, not a state, so a link that hangs or dies cannot look healthy.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields
from typing import Any, NamedTuple

from ssgovern.model import Instance
from ssgovern.model.names import LINK_REPORTS_GROUP
from ssgovern.sdk.client.registry import Registry

GROUP = LINK_REPORTS_GROUP
STALE_MS = 60_000
_PREFIX = "site-"
_NAMES_MAX = 10


@dataclass(frozen=True, slots=True)
class LinkReport:
    """What one link last reported about one other site. Times are by the link's clock."""

    link: str
    addresses: str = ""
    started_ms: int = 0
    reported_ms: int = 0
    in_step_ms: int = 0
    """When everything was last read and copied; 0 if that never happened."""
    copies: int = 0
    unreachable: int = 0
    """The number of copies whose probe fails."""
    serving: str = ""
    """The first services whose copies are enabled."""
    problems: str = ""
    """The first unresolved problems, one on each line."""

    def age_ms(self, now_ms: int) -> int:
        """Return the time since the link was last in step, or else since it first started."""
        return max(0, now_ms - (self.in_step_ms or self.started_ms))

    def state(self, now_ms: int) -> str:
        """Return `silent` if the reports have stopped, else `stale`, `starting` or `current`."""
        if now_ms - self.reported_ms > STALE_MS:
            return "silent"
        if self.age_ms(now_ms) > STALE_MS:
            return "stale"
        return "current" if self.in_step_ms else "starting"

    def to_instance(self) -> Instance:
        """Return the instance that stores the report. Its address means nothing."""
        metadata = {name: str(value) for name, value in asdict(self).items() if name != "link"}
        return Instance(self.link, "link.invalid", 1, ephemeral=False, metadata=metadata)

    @classmethod
    def from_instance(cls, instance: Instance) -> LinkReport:
        """Read a report. Operators can edit instances, so a malformed number counts as 0."""
        values: dict[str, Any] = {}
        for field in fields(cls)[1:]:
            text = instance.metadata.get(field.name, "")
            is_number = text.isdecimal() and len(text) < 15
            values[field.name] = text if field.default == "" else int(text) if is_number else 0
        return cls(instance.id, **values)


class LinkedSite(NamedTuple):
    """Another site, and the reports of the links that read it. There is at least one."""

    name: str
    links: list[LinkReport]

    def age_ms(self, now_ms: int) -> int:
        """Return the age of the site's copies: one working link keeps them current."""
        if ages := [link.age_ms(now_ms) for link in self.links if link.in_step_ms]:
            return min(ages)
        # A link that keeps restarting under new names must not keep the age low.
        return max(link.age_ms(now_ms) for link in self.links)


def first_names(names: Iterable[str]) -> str:
    """List the first few names for a report, and count the rest."""
    unique = sorted(set(names))
    more = f" (+{len(unique) - _NAMES_MAX})" if len(unique) > _NAMES_MAX else ""
    return ", ".join(unique[:_NAMES_MAX]) + more


def service_of(site: str) -> str:
    """Return the service that holds the reports about a site, and under which alarms fire."""
    return _PREFIX + site


def site_from(site: str, instances: Iterable[Instance]) -> LinkedSite:
    """Return a site with the reports that some instances hold."""
    return LinkedSite(site, [LinkReport.from_instance(instance) for instance in instances])


async def linked_sites(registry: Registry) -> list[LinkedSite]:
    """Return the sites that are linked to the client's namespace, by name."""
    found = [
        site_from(
            service.service.removeprefix(_PREFIX), await registry.get(service.service, group=GROUP)
        )
        for service in await registry.services(_PREFIX, group=GROUP)
    ]
    return sorted((site for site in found if site.links), key=lambda site: site.name)


async def link_ages_s(registry: Registry, now_ms: int) -> dict[str, float]:
    """Return the age of each linked site's copies, by the service under which its alarms fire."""
    sites = await linked_sites(registry)
    return {service_of(site.name): site.age_ms(now_ms) / 1000 for site in sites}
