"""`doctor`'s check of the links to other sites."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.bridges.sites.status import STALE_MS, linked_sites
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.server.health.findings import Finding, span


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the sites whose copies are stale, and the links that report problems."""
    for registry in visit.namespaces:
        for site in await linked_sites(registry):
            name = f"the link to the site {site.name} in {registry.namespace}"
            problems = "; ".join(link.problems for link in site.links if link.problems)
            see = f"see `ss-govern sites list -n {registry.namespace}`"
            if (age_ms := site.age_ms(visit.now_ms)) > STALE_MS:
                problem = f"{name} has copied nothing for {span(age_ms)}"
                remedy = f"start `ss-govern sites link` again, or fix what stopped it: {see}."
                yield Finding("site-link", "warning", problem, remedy, problems)
            elif problems:
                yield Finding("site-link", "warning", f"{name} has problems", f"{see}.", problems)
