"""The check of a Nacos. It only reads, on both sides."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from ssgovern.bridges.migrate.check.comparison import lasting
from ssgovern.bridges.migrate.check.differences import differences
from ssgovern.bridges.migrate.check.report import CheckReport, Observation, merged
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.nacos import left_behind
from ssgovern.bridges.migrate.nacos.check import snapshot
from ssgovern.bridges.migrate.nacos.check.access_log import AccessLog
from ssgovern.bridges.migrate.nacos.check.client_survey import ClientSurvey
from ssgovern.bridges.migrate.nacos.check.snapshot import NacosSnapshot, read_nacos
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.users.accounts import read_server
from ssgovern.bridges.migrate.nacos.users.plan import plan_import
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.cli.output import counted
from ssgovern.errors import SsGovernError
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.protocols.nacos.old_tokens import is_forgeable
from ssgovern.sdk.client.operating.access import AccessAdministration
from ssgovern.sdk.client.registering.registration import checked
from ssgovern.server.api.cluster_client import ClusterClient

_LOSSES = ("name", "name-clash", "size", "selector")
"""The codes of the things left behind that would break an application."""
_PATH = "/nacos"


@dataclass(slots=True)
class NacosCheck:
    """The steps of one run, each of which adds to the report. Call `read` first.

    They raise OldRegistryError or SsGovernError if a side cannot be read at all.
    """

    server: OldNacosClient
    credentials: str
    names: NacosNames
    progress: Callable[[str], None]
    report: CheckReport = field(default_factory=CheckReport)
    _nacos: NacosSnapshot = field(init=False)
    _checks_logins: bool = False

    async def read(self, cluster: ClusterClient | None) -> None:
        """Read Nacos, and name what would be refused, changed or left behind."""
        self.progress("reading Nacos's services and items")
        state = await self.server.http.send("GET", "/v1/console/server/state")
        if b'"server":"ss-govern"' in state.body:
            raise OldRegistryError(
                f"{self.server.http.servers[0]} leads to ss-govern; name Nacos's own servers, and"
                " not a load balancer"
            )
        nacos = self._nacos = await read_nacos(self.server, cluster, self.names)
        sizes = (
            counted(len(nacos.namespaces), "namespace"),
            counted(len(nacos.services), "service"),
            counted(sum(len(each.hosts) for each in nacos.services), "instance"),
            counted(len(nacos.items), "item"),
        )
        address = self.server.http.servers[0]
        self.report.summary = f"Nacos at {address}: {', '.join(sizes)}"
        self.report.observations += _left_behind(nacos, self.names)
        if address.path != _PATH:
            remedy = f"rewrite it to {_PATH} at the load balancer"
            self.report.add("blocker", "path", address.path, "we serve no such prefix", remedy)
        unseen = "; ".join(left_behind.UNSEEN)
        self.report.add("unseen", "unlisted", "Nacos does not list", unseen, "")

    async def list_clients(self, log: AccessLog | None = None) -> None:
        """List the programs that use Nacos now."""
        survey = ClientSurvey(self.server, self.credentials, self.report)
        found = await survey.run(self._nacos.services, self._nacos.items, self.progress)
        path = "/v3/client/cs/config" if await self.server.is_v3() else "/v1/cs/configs"
        names = dict.fromkeys(("dataId", "group", "groupName"), "ss-govern-check")
        self._checks_logins = (await self.server.http.send("GET", path, names)).status in (401, 403)
        agents, logins = (log.agents, log.logins) if log else ({}, set())
        self.report.old_clients = merged(
            each._replace(
                version=each.version or agents.get(each.addresses[0], ""),
                logs_in=self._checks_logins or each.addresses[0] in logins,
            )
            for each in found
        )

    async def assess_logins(self, cluster: ClusterClient | None) -> None:
        """Name what an import of users would refuse or change. Call `list_clients` first."""
        report = self.report
        if not self._checks_logins:
            problem = "Nacos checks none, so anybody may register and publish"
            remedy = "`cluster init --leave-nacos without-logins` keeps that until you tighten it"
            report.add("change", "no-logins", "logins", problem, remedy)
            return
        if is_forgeable(self.server.http.secrets.get("token", "")):
            remedy = "change it in Nacos, or use `migrate import-users --accept-well-known-key`"
            problem = "it is a well-known one, so anybody can forge a login"
            report.add("blocker", "well-known-key", "the key of Nacos's tokens", problem, remedy)
        try:
            accounts = await read_server(self.server.http, self.credentials)
        except OldRegistryError as error:
            report.add("unchecked", "users", "users and roles", str(error), "")
            return
        ours = None
        if cluster is not None and report.our_clients is not None:
            ours = (await AccessAdministration(await cluster.registry()).show()).state
        plan = plan_import(accounts, ours, self.names.public)
        for subject, text, remedy, is_refusal in plan.remarks:
            report.add("blocker" if is_refusal else "change", "import", subject, text, remedy)
        for user in () if ours is None else (it for it in plan.users if it.step == "add"):
            remedy = "run `ss-govern migrate import-users`"
            report.add("difference", "user", f"user {user.name}", "it is not imported", remedy)

    async def compare(
        self, cluster: ClusterClient, settle_s: float, our_port: OldNacosClient | None = None
    ) -> None:
        """Add the lasting differences between the sides. Call this right after `read`."""

        async def compare(nacos: NacosSnapshot | None = None) -> list[Observation]:
            nacos = nacos or await read_nacos(self.server, cluster, self.names)
            old, ours = await snapshot.both_holdings(nacos, cluster, self.names)
            found = list(differences("Nacos", old, ours, snapshot.as_copied))
            if our_port is not None:
                found += await snapshot.answer_differences(nacos, self.server, our_port)
            return found

        self.progress("comparing with ss-govern")
        first = await compare(self._nacos)
        self.report.observations += await lasting(first, compare, settle_s, self.progress)
        self.report.is_compared = True


def _left_behind(nacos: NacosSnapshot, names: NacosNames) -> Iterator[Observation]:
    for each in (
        *left_behind.our_keys((it.key for it in nacos.services), names)[1],
        *left_behind.our_keys(nacos.items, names, are_items=True)[1],
        *left_behind.left_of_services(nacos.services),
        *left_behind.left_of_items(nacos.items),
    ):
        yield Observation("blocker" if each.code in _LOSSES else "change", *each)
    for key, hosts, _ in nacos.services:
        for instance in (it for it, _ in hosts if it.port and not origin_of(it)):
            try:
                checked(copy_of(SideInstance(key.name, instance), "nacos").instance)
            except SsGovernError as error:
                subject, remedy = f"{key} at {instance.address}", "change its registration"
                yield Observation("blocker", "instance", subject, error.message, remedy)
    for key in (key for key, item in nacos.items.items() if item.is_secret):
        problem = "it becomes a secret, and is never written back"
        remedy = "give the nodes a key for secrets"
        yield Observation("change", "secret", str(key), problem, remedy)
    if nacos.items:
        remedy = "keep a dump of Nacos's database"
        yield Observation("change", "history", "the items' history", "it stays in Nacos", remedy)
