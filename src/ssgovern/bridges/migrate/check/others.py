"""The check of a Eureka or a Consul, against one group of our cluster. It only reads."""

from __future__ import annotations

from dataclasses import replace

from ssgovern.bridges.migrate.check.comparison import lasting, show_progress
from ssgovern.bridges.migrate.check.differences import Facts, Inventory, differences
from ssgovern.bridges.migrate.check.report import CheckReport, Observation, SideClient, merged
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.sides.consul import ConsulSide, consul_definition, read_consul
from ssgovern.bridges.migrate.sides.eureka import EurekaSide, eureka_info, read_eureka
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted
from ssgovern.errors import SsGovernError
from ssgovern.model import Instance, valid_key
from ssgovern.sdk.client.registrations.registration import checked
from ssgovern.sdk.configuration.content import check_size
from ssgovern.sdk.configuration.values import ConfigItem
from ssgovern.server.api.cluster_client import ClusterClient

_ONE_WAY = "the bridge copies keys only into ss-govern"


async def check_other(
    side: EurekaSide | ConsulSide, target: Target, cluster: ClusterClient | None, settle_s: float
) -> CheckReport:
    """Assess the old registry, and compare it with `cluster` if there is one."""
    report, title = CheckReport(), side.title
    show_progress(f"reading {title}")
    old = await _read_old(side, target, report)
    report.summary = f"{title}: {counted(len(old.instances), 'instance')}"
    if isinstance(side, ConsulSide):
        report.summary += f", {counted(len(old.others), 'key')}"
    report.old_clients = merged(
        SideClient(instance.service, "", None, (instance.instance.host,))
        for instance in old.instances
        if not instance.origin
    )
    problem = f"{title} lists neither those that only read, nor versions and logins"
    report.add("unseen", "readers", "clients", problem, "look at its access log")
    if cluster is None:
        return report

    async def compare(read: Inventory | None = None) -> list[Observation]:
        there = read or await _read_old(side, target, CheckReport())
        here = await _read_ours(side, target, cluster)
        as_copied = _in_consul if isinstance(side, ConsulSide) else _in_eureka
        return list(differences(title, _folded(there), _folded(here), as_copied))

    show_progress("comparing with ss-govern")
    report.observations += await lasting(await compare(old), compare, settle_s)
    report.is_compared = True
    return report


async def _read_old(
    side: EurekaSide | ConsulSide, target: Target, report: CheckReport
) -> Inventory:
    inventory = Inventory(await side.read(NameFilter()))
    for instance in inventory.instances:
        try:
            valid_key(target.namespace, target.group_name, instance.service)
            checked(copy_of(instance, side.title).instance)
        except SsGovernError as error:
            subject = f"{instance.service} at {instance.instance.address}"
            report.add("blocker", "instance", subject, error.message, "change its registration")
    for item in await side.read_items(NameFilter()) if isinstance(side, ConsulSide) else ():
        try:
            valid_key(target.namespace, item.group, item.name)
            check_size(item.content)
        except SsGovernError as error:
            report.add("blocker", "key", item.name, error.message, "rename or split it")
        inventory.others["key", item.name] = Facts({"content": item.checksum})
    return inventory


async def _read_ours(
    side: EurekaSide | ConsulSide, target: Target, cluster: ClusterClient
) -> Inventory:
    ours = OurSide(
        cluster, target.namespace, target.group_name, ttl_s=0, timeout_s=target.timeout_s
    )
    inventory = Inventory(await ours.read(NameFilter()))
    if isinstance(side, ConsulSide):
        centre, group = (await cluster.registry(target.namespace)).configuration, side.kv_group

        async def read(item: ConfigItem) -> None:
            # Listings omit a secret's checksum.
            found = (
                await centre.get(item.name, group=group) if item.version.secret else item.version
            )
            inventory.others["key", item.name] = Facts({"content": found.checksum}, _ONE_WAY)

        items = await centre.items(group=group)
        await for_each((item for item in items if not item.name.startswith("@")), read)
    return inventory


def _folded(inventory: Inventory) -> Inventory:
    """Lower the names of services, because Eureka and Consul ignore their case."""
    instances = [
        replace(instance, service=instance.service.lower()) for instance in inventory.instances
    ]
    return replace(inventory, instances=instances)


def _in_eureka(ours: SideInstance) -> Instance:
    application = {"name": ours.service, "instance": eureka_info(ours, 1, 0)}
    return read_eureka({"applications": {"application": application}})[0].instance


def _in_consul(ours: SideInstance) -> Instance:
    entry = {"Node": {"Node": ""}, "Service": consul_definition(ours, 1)}
    return read_consul(ours.service, [entry], "")[0].instance
