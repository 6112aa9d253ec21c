"""The check of a Nacos. It only reads, on both sides."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from ssgovern.bridges.migrate.check.comparison import (
    SETTLE_S,
    add_our_clients,
    lasting,
    show_progress,
)
from ssgovern.bridges.migrate.check.report import (
    CheckReport,
    Observation,
    SideClient,
    applications_text,
    by_kind,
    merged,
)
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.nacos import left_behind
from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.check.access_log import AccessLog
from ssgovern.bridges.migrate.nacos.check.client_survey import ClientSurvey
from ssgovern.bridges.migrate.nacos.check.snapshot import (
    NacosSnapshot,
    find_differences,
    take_snapshot,
)
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.translation import copy_metadata
from ssgovern.bridges.migrate.nacos.users.accounts import read_server
from ssgovern.bridges.migrate.nacos.users.plan import plan_import
from ssgovern.bridges.migrate.nacos.values import NacosKey
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.cli.output import counted
from ssgovern.errors import SsGovernError
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.protocols.nacos.old_tokens import is_forgeable
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.registrations.registration import checked
from ssgovern.server.api.cluster_client import ClusterClient

_LOSSES = ("name", "name-clash", "size", "selector", "tenants")
"""The codes of the things left behind that would break an application."""
_OBSTACLES = ("name", "name-clash", "tenants", "pollers", "old-logs")
"""The codes that stop `finish` although they are no differences, because they may hide some."""
_PATH = "/nacos"
_METADATA_CHARS_MAX = 1024
"""Nacos's default limit since 2.3, for all keys and values of an instance together."""


@dataclass(slots=True)
class NacosCheck:
    """One run. It raises OldRegistryError or SsGovernError if a side cannot be read at all."""

    client: OldNacosClient
    names: NacosNames
    cluster: ClusterClient | None
    logs: Sequence[Path] = ()
    settle_s: float = SETTLE_S
    report: CheckReport = field(default_factory=CheckReport)
    _checks_logins: bool = False

    async def run(self, our_port: OldNacosClient | None, timeout_s: float) -> CheckReport:
        """Return the report of `migrate check`."""
        report = self.report
        if self.cluster is not None:
            await add_our_clients(report, self.cluster, "nacos", timeout_s)
        await self._survey(our_port)
        await self._assess_logins()
        if not self.logs:
            report.add("unseen", "routes", "the routes in use", "unknown", "give --access-log")
        if self.cluster is not None and our_port is None:
            report.add("unseen", "our-port", "our Nacos port", "it was not asked", "give --our-url")
        problem = "Nacos does not show who uses fuzzy watch, locks, AI registries or access keys"
        report.add("unseen", "features", "features that we lack", problem, "ask your teams")
        return report

    async def obstacles_to_finish(self, note: Callable[[str], None]) -> list[str]:
        """Note what cannot be seen, and return each reason not to leave Nacos for good."""
        await self._survey(None)
        obstacles, unseen = [], []
        for observation in self.report.observations:
            if observation.level in ("difference", "unchecked") or observation.code in _OBSTACLES:
                obstacles.append(observation)
            elif observation.level == "unseen":
                unseen.append(observation)
        for text in by_kind(unseen):
            note(f"warning: not seen: {text}")
        if not (clients := self.report.old_clients):
            return by_kind(obstacles)
        remedy = "move them, and close their connections at the load balancer"
        if self.logs:
            remedy += ". A caller in the access logs counts for ten minutes"
        return [
            *by_kind(obstacles),
            f"Nacos still has clients ({applications_text(clients)}); {remedy}",
        ]

    async def _survey(self, our_port: OldNacosClient | None) -> None:
        client, cluster = self.client, self.cluster
        state = await OldNacosClient(client.http, "").send(NacosRoute.STATE)
        if b'"server":"ss-govern"' in state.body:
            raise OldRegistryError(
                f"{client.http.servers[0]} leads to ss-govern; name Nacos's own servers, and"
                " not a load balancer"
            )
        await client.connect()
        log = AccessLog(client.http.servers[0].path, RealRuntime().wall_ms() / 1000)
        for path in self.logs:
            show_progress(f"reading {path}")
            log.read(path)
        show_progress("reading Nacos's services and items")
        nacos = await take_snapshot(client, cluster, self.names)
        self._describe(nacos)
        if cluster is None:
            self.report.observations += nacos.gaps
        else:

            async def compare_again() -> list[Observation]:
                later = await take_snapshot(client, cluster, self.names)
                return [*nacos.gaps, *await find_differences(later, cluster, self.names, our_port)]

            show_progress("comparing with ss-govern")
            first = await find_differences(nacos, cluster, self.names, our_port)
            self.report.observations += dict.fromkeys(
                await lasting(first, compare_again, self.settle_s)
            )
            self.report.is_compared = True
        await self._list_clients(nacos, log)

    def _describe(self, nacos: NacosSnapshot) -> None:
        """Name what would be refused, changed or left behind."""
        sizes = (
            counted(len(nacos.ids), "namespace"),
            counted(len(nacos.services), "service"),
            counted(sum(len(service.hosts) for service in nacos.services), "instance"),
            counted(len(nacos.items), "item"),
        )
        address = self.client.http.servers[0]
        self.report.summary = f"Nacos at {address}: {', '.join(sizes)}"
        self.report.observations += _left_behind(nacos, self.names)
        if address.path != _PATH:
            remedy = f"rewrite it to {_PATH} at the load balancer"
            self.report.add(
                "blocker", "path", address.path or "/", "we serve no such prefix", remedy
            )
        self.report.add("unseen", "unlisted", "Nacos does not list", left_behind.UNSEEN, "")

    async def _list_clients(self, nacos: NacosSnapshot, log: AccessLog) -> None:
        report = self.report
        clients = await ClientSurvey(nacos, report).run()
        known = {(client.addresses[0], log.agents.get(client.addresses[0])) for client in clients}
        clients += [
            SideClient("", client[1], None, client[:1])
            for client in log.recent
            if client not in known
        ]
        query = NacosKey("public", "ss-govern-check", "ss-govern-check").of_item()
        answer = await replace(self.client, credentials="").send(NacosRoute.SERVED_ITEM, query)
        self._checks_logins = answer.status in (401, 403)
        report.old_clients = merged(
            client._replace(
                version=client.version or log.agents.get(client.addresses[0], ""),
                logs_in=self._checks_logins or client.addresses[0] in log.logins,
            )
            for client in clients
        )
        report.observations += log.observations() if self.logs else ()
        if log.fresh_files < len(nacos.servers):
            code = "old-logs" if self.logs and not log.fresh_files else "pollers"
            problem = (
                f"only access logs show them, and {log.fresh_files} of {len(nacos.servers)} servers"
                " have one from the last five minutes"
            )
            remedy = "give fresh logs of all servers with --access-log"
            report.add(
                "unseen", code, "clients that poll over HTTP, such as APISIX", problem, remedy
            )

    async def _assess_logins(self) -> None:
        """Name what an import of users would refuse or change."""
        report, cluster = self.report, self.cluster
        if not self._checks_logins:
            problem = "Nacos checks none, so anybody may register and publish"
            remedy = "`cluster init --leave-nacos without-logins` keeps that until you tighten it"
            report.add("change", "no-logins", "logins", problem, remedy)
            return
        if is_forgeable(self.client.session.token):
            remedy = "change it in Nacos, or use `migrate import-users --accept-well-known-key`"
            problem = "it is a well-known one, so anybody can forge a login"
            report.add("blocker", "well-known-key", "the key of Nacos's tokens", problem, remedy)
        try:
            accounts = await read_server(self.client)
        except OldRegistryError as error:
            report.add("unchecked", "users", "users and roles", str(error), "")
            return
        ours = None
        if cluster is not None and report.our_clients is not None:
            ours = (await AccessAdministration(await cluster.registry()).show()).state
        plan = plan_import(accounts, ours, self.names.public)
        for subject, text, remedy, is_refusal in plan.remarks:
            report.add("blocker" if is_refusal else "change", "import", subject, text, remedy)
        for user in (
            ()
            if ours is None
            else (planned_user for planned_user in plan.users if planned_user.step == "add")
        ):
            remedy = "run `ss-govern migrate import-users`"
            report.add("difference", "user", f"user {user.name}", "it is not imported", remedy)


def _left_behind(nacos: NacosSnapshot, names: NacosNames) -> Iterator[Observation]:
    for leftover in (
        *left_behind.our_keys((service.key for service in nacos.services), names)[1],
        *left_behind.our_keys(nacos.items, names, are_items=True)[1],
        *left_behind.left_of_services(nacos.services),
        *left_behind.left_of_items(nacos.items),
        *nacos.left_behind,
    ):
        yield Observation("blocker" if leftover.code in _LOSSES else "change", *leftover)
    for key, hosts, _ in nacos.services:
        for instance in (member for member, _ in hosts if member.port and not origin_of(member)):
            subject = f"{key} at {instance.address}"
            copy = copy_of(SideInstance(key.name, instance), "ss-govern")
            try:
                checked(copy.instance)
            except SsGovernError as error:
                remedy = "change its registration"
                yield Observation("blocker", "instance", subject, error.message, remedy)
            size = sum(len(name + value) for name, value in copy_metadata(copy, 120_000).items())
            if size > _METADATA_CHARS_MAX and nacos.servers[0].client.version >= (2, 3):
                problem = (
                    f"after the switch, its copy in Nacos needs {size:,} characters of metadata,"
                    f" and Nacos rejects more than {_METADATA_CHARS_MAX:,} by default"
                )
                remedy = "shorten it, or raise nacos.naming.service.metadata.length (Nacos 2.4)"
                yield Observation("change", "metadata-size", subject, problem, remedy)
    for key in (key for key, item in nacos.items.items() if item.is_secret):
        problem = "it becomes a secret, and is never written back"
        remedy = "give the nodes a key for secrets"
        yield Observation("change", "secret", str(key), problem, remedy)
    if nacos.items:
        remedy = "keep a dump of Nacos's database"
        yield Observation("change", "history", "the items' history", "it stays in Nacos", remedy)
