"""`doctor`'s review of the stored items, for the interfaces that cannot show a warning."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator

from ssgovern.capabilities.configuration.guards import APPROVE
from ssgovern.capabilities.configuration.review.warnings import may_warn
from ssgovern.cli.doctor.visit import DoctorVisit, namespaces_of
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import may_be_mistaken
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.hazards import Severity, severity_of
from ssgovern.sdk.configuration.namespaces import (
    holds_anything,
    namespace_names,
    namespaces_with_items,
)
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Give each warning about an item's newest version under its code. A hazard is a fault."""
    # A namespace can have rules, such as a gateway's, without having a service.
    for namespace in sorted(
        {*await namespaces_with_items(visit.namespaces[0])} - {SYSTEM_NAMESPACE}
    ):
        items = in_namespace(visit.namespaces[0], namespace).configuration
        for group in await items.groups():
            asked = [
                reviewed(group, config_item.name, config_item.trial or config_item.version.version)
                for config_item in await items.items(group=group)
                if config_item.trial
                or may_warn(ServiceKey(namespace, group, config_item.name), config_item.version)
            ]
            for code, message, item, _ in await items.review_versions(asked):
                where, remedy = (
                    f"{item or 'an item'} in {namespace}/{group}",
                    "publish a corrected version.",
                )
                if severity_of(code) is Severity.ADVICE:
                    yield Finding(code, "advice", f"{where} has a warning", remedy, message)
                else:
                    yield Finding(code, "warning", f"{where} is unsafe", remedy, message)
    async for finding in _of_namespaces(visit.namespaces[0]):
        yield finding


async def _of_namespaces(registry: Registry) -> AsyncIterator[Finding]:
    """Name the roles and alarms for namespaces that hold nothing, and names that are also ids."""
    names, uses = await namespace_names(registry, fresh=True), defaultdict[str, set[str]](set)
    for role in (await AccessAdministration(registry).show()).state.roles:
        for grant in role.grants:
            kind = "approval rule" if APPROVE.right in grant.actions else "grant"
            uses[grant.namespace].add(f"the {kind} of the role {role.name}")
    for namespace in await namespaces_with_items(registry):
        uses[namespace].add("its rules or alarms")
    for namespace in filter(may_be_mistaken, sorted({*uses, *await namespaces_of(registry)})):
        meant = names.ids_named(namespace)
        if await holds_anything(registry, namespace):
            if meant:
                problem = f"{namespace} is the id of one namespace, and the name of {meant[0]}"
                remedy = f"rename it: `ss-govern namespaces set {meant[0]} --name NAME`."
                yield Finding("namespace-name", "warning", problem, remedy)
        elif uses[namespace]:
            problem = (
                f"the namespace {names.with_id(namespace)} has no service and no configuration, so"
                f" nothing is covered by {', '.join(sorted(uses[namespace]))}"
            )
            remedy = "check the id with `ss-govern namespaces list`, unless the namespace is new."
            if meant:
                remedy = f"{namespace} is only the name of a namespace: use its id, {meant[0]}."
            yield Finding("empty-namespace", "warning" if meant else "advice", problem, remedy)
