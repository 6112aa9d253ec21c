"""Runs a link: copies from each other site, switches the copies, and reports.

Invariant: failover, renewals and reports run in tasks that never wait for another site.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection
from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.group_bridge import repeat
from ssgovern.bridges.migrate.mirror import Mirror
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.bridges.sites import copies, status
from ssgovern.bridges.sites.failover import Failover, SwitchCopies
from ssgovern.bridges.sites.items import SiteItems
from ssgovern.bridges.sites.sides import OtherSite, SiteReader, ThisSite, selects
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.copies import site_of
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_to_wire

_FAILOVER_S = 0.5
_RENEWAL_S_MAX = 15.0
_ITEM_INTERVALS = 3
_REPORT_INTERVALS = 5
_FORGET_MS = 3_600_000
"""A working link removes the report of a link that has been silent for this long."""
_PROBLEMS_MAX, _PROBLEM_CHARS_MAX = 5, 400


@dataclass(frozen=True, slots=True)
class LinkOptions:
    """The options of `ss-govern sites link`. Times are in seconds."""

    name: str
    services: tuple[str, ...]
    skipped: tuple[str, ...]
    always: tuple[str, ...]
    items: tuple[str, ...]
    min_local: int
    failback: float
    probe: float
    interval: float
    ttl: float
    hold: float

    @property
    def wanted(self) -> NameFilter:
        """The services to copy."""
        return NameFilter(self.services or ("*",), self.skipped)


class SiteLink:
    """Copies the instances and items of one other site, and reports how that goes."""

    def __init__(
        self,
        site: str,
        there: tuple[ClusterClient, Target],
        here: tuple[ClusterClient, Target],
        options: LinkOptions,
    ) -> None:
        self._site = site
        self._there, self._here, self._options = there, here, options
        self.progress = BridgeProgress(as_json=here[1].json, with_time=True, site=site)
        self.target = ThisSite(*here, site, ttl_s=options.ttl, probe_s=options.probe)
        self._source = OtherSite(site, SiteReader(*there))
        mirror = Mirror(copies.origin_of(site), self.target.traits, options.hold)
        self._direction = BridgeDirection(self._source, self.target, mirror)
        self._bridge = Bridge([self._direction], options.wanted, self.progress)
        self._wall_ms = RealRuntime().wall_ms
        self._report = status.LinkReport(options.name, there[1].server, self._wall_ms())
        self._in_step_ms = {"instances": 0} | ({"items": 0} if options.items else {})
        self._has_copied = False

    async def start(self) -> None:
        """Store the first report, so that a token without the rights for it fails at once."""
        registry = await self._here[0].registry()
        for report in await self._reports(registry):
            if report.link == self._report.link:
                # A restart must not make old copies look new.
                self._report = replace(self._report, started_ms=report.started_ms)
                self._in_step_ms = dict.fromkeys(self._in_step_ms, report.in_step_ms)
        await self._store_report(registry)

    async def run(self) -> None:
        """Copy and report until cancelled."""
        options = self._options
        async with asyncio.TaskGroup() as tasks:
            renewal_s = min(options.ttl / 4, _RENEWAL_S_MAX)
            tasks.create_task(self._bridge.keep_alive(self._direction, renewal_s))
            tasks.create_task(repeat(self._copy_instances, options.interval))
            tasks.create_task(repeat(self._send_report, _REPORT_INTERVALS * options.interval))
            if options.items:
                theirs, ours = [
                    (await client.registry()) for client, _ in (self._there, self._here)
                ]
                items = SiteItems(
                    self._site,
                    theirs.configuration,
                    ours.configuration,
                    NameFilter(options.items),
                    self._here[1].group,
                    self.progress,
                )
                copy = partial(self._copy_items, items)
                tasks.create_task(repeat(copy, _ITEM_INTERVALS * options.interval))

    async def _copy_instances(self) -> None:
        began_ms = self._wall_ms()
        await self._bridge.step()
        if not self._bridge.is_in_step:
            return
        if not self._has_copied:
            self._has_copied = True
            self.progress.note(self._bridge.summary())
        self._in_step_ms["instances"] = began_ms
        own = (instance for instance in self.target.listed if not site_of(instance.instance))
        equal = [
            instance
            for instance in own
            if instance.instance.available and instance.key in self._source.addresses
        ]
        if equal:
            names = status.first_names(
                f"{instance.service} {instance.instance.address}" for instance in equal
            )
            text = f"both sites have {names}, so no copy is made; addresses must be unique"
            self.progress.problem("equal", text)
        else:
            self.progress.solved("equal")

    async def _copy_items(self, items: SiteItems) -> None:
        began_ms = self._wall_ms()
        if await items.step():
            self._in_step_ms["items"] = began_ms

    async def _send_report(self) -> None:
        try:
            registry = await self._here[0].registry()
            await self._store_report(registry)
            now_ms = self._wall_ms()
            if min(self._in_step_ms.values()) > now_ms - status.STALE_MS:
                for report in await self._reports(registry):
                    if now_ms - report.reported_ms > _FORGET_MS:
                        await remove_report(registry, self._site, report.link)
        except SsGovernError as error:
            self.progress.problem("report", f"cannot store the link's report: {error}")
        else:
            self.progress.solved("report")

    async def _reports(self, registry: Registry) -> list[status.LinkReport]:
        found = await registry.get(status.service_of(self._site), group=status.GROUP)
        return status.site_from(self._site, found).links

    async def _store_report(self, registry: Registry) -> None:
        held = [
            instance for instance in self.target.listed if site_of(instance.instance) == self._site
        ]
        problems = self.progress.unresolved()[-_PROBLEMS_MAX:]
        report = replace(
            self._report,
            reported_ms=self._wall_ms(),
            in_step_ms=min(self._in_step_ms.values()),
            copies=len(held),
            unreachable=sum(not instance.instance.healthy for instance in held),
            serving=status.first_names(
                instance.service for instance in held if instance.instance.enabled
            ),
            problems="\n".join(problem[:_PROBLEM_CHARS_MAX] for problem in problems),
        )
        # Without a lease or a session, the report stays healthy after the link has ended.
        key = ServiceKey(registry.namespace, status.GROUP, status.service_of(self._site))
        await LeaseRegistrar(self._here[0]).register(
            key, instance_to_wire(report.to_instance()), None
        )


class FailoverDriver:
    """Applies the decisions of `Failover` for all linked sites."""

    def __init__(
        self, links: Mapping[str, SiteLink], reader: SiteReader, options: LinkOptions
    ) -> None:
        self._links = links
        self._reader = reader
        self._lanes, self._has_warned = LaneLabels(), False
        self._wanted = options.wanted
        always = NameFilter(options.always)
        self._failover = Failover(
            list(links),
            min_local=options.min_local,
            failback_s=options.failback,
            is_always=lambda service: selects(always, *copies.unqualified(service)),
        )

    async def run(self) -> None:
        """Switch copies until cancelled."""
        await repeat(self._step, _FAILOVER_S)

    async def _step(self) -> None:
        try:
            listed = await self._reader.read(self._wanted)
        except SsGovernError:
            # Each link reads this site too, and reports the error.
            self._failover.on_unreadable()
            return
        await self._read_lanes()
        listed = [
            replace(instance, instance=self._lanes.labelled(instance.instance))
            for instance in listed
        ]
        switches = self._failover.plan(listed, asyncio.get_running_loop().time())
        await for_each(switches, self._apply)
        for site in self._links.keys() - {switch.site for switch in switches}:
            self._links[site].progress.solved("switch")

    async def _read_lanes(self) -> None:
        """If that fails, failover goes on with the labels and the lanes that were read before."""
        try:
            await self._lanes.refresh(await self._reader.registry(), RealRuntime().wall_ms() / 1000)
        except SsGovernError as error:
            if not self._has_warned:
                text = f"cannot read the lanes, so only the label `lane` marks members: {error}"
                next(iter(self._links.values())).progress.note(text)
            self._has_warned = True

    async def _apply(self, switch: SwitchCopies) -> None:
        link = self._links[switch.site]

        async def apply_one(copy: SideInstance) -> None:
            # The copy may have been removed since it was listed.
            with suppress(NotFoundError):
                await link.target.switch(copy, enabled=switch.enabled)

        verb = "enable" if switch.enabled else "disable"
        try:
            await for_each(switch.copies, apply_one)
        except SsGovernError as error:
            text = f"cannot {verb} the copies of {switch.service}: {error}"
            link.progress.problem("switch", text)
        else:
            count = counted(len(switch.copies), "instance")
            link.progress.note(f"{switch.service}: {verb}d {count} of {switch.site}")


async def remove_report(registry: Registry, site: str, link: str) -> None:
    """Remove the report of one link."""
    await registry.deregister(status.service_of(site), link, group=status.GROUP, any_owner=True)
