"""`doctor`'s review of the stored items, for the interfaces that cannot show a warning."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.configuration.review.warnings import may_warn
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Give each warning about an item's newest version as advice, under its code."""
    for registry in visit.namespaces:
        items, namespace = registry.configuration, registry.namespace
        for group in await items.groups():
            asked = [
                reviewed(group, each.name, each.trial or each.version.version)
                for each in await items.items(group=group)
                if each.trial or may_warn(ServiceKey(namespace, group, each.name), each.version)
            ]
            for code, message, item in await items.review_versions(asked):
                problem = f"{item or 'an item'} in {namespace}/{group} has a warning"
                yield Finding(code, "advice", problem, "publish a corrected version.", message)
