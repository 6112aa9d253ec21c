"""Each operation needs the same rights at every interface, and leaves one audit entry."""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager, nullcontext
from importlib import import_module
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import GUARDED, Served
from support.interfaces import Answer, Scene, Way
from support.nacos_clients import with_nacos
from support.operation_cases import AREAS, PASSWORD, PROTECTED, Case
from support.ports import free_port
from support.web import Site

import ssgovern
from ssgovern.capabilities.rollouts import limits as rollout_limits
from ssgovern.capabilities.rollouts.observer import TelemetryObserver
from ssgovern.capabilities.rollouts.service import RolloutService
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.http.console.audit_text import describe
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.console.rendering import renderers
from ssgovern.server.api.http.console.site import Site as ConsoleSite
from ssgovern.server.api.http.operations import OPERATIONS
from ssgovern.server.api.http.port.routing import Routes
from ssgovern.server.api.native.access import GUARDS
from ssgovern.server.api.native.capabilities import _operations
from ssgovern.server.service import guards
from ssgovern.server.service.guards import NO_GUARD, Guard
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

pytestmark = pytest.mark.usefixtures("short_caches")

_ROLE = "caller"
_HARMLESS = "nowhere", "*", ["telemetry-read"]


class Trial:
    """Gives one caller various rights, and sends its requests."""

    def __init__(self, scene: Scene) -> None:
        self.scene, self._node = scene, scene.served.node
        self._numbers = itertools.count(100)
        self.entries: list[native_pb2.AuditEntry] = []
        """The audit entries of the latest request, with the nodes' own."""
        self._node.audit.on_entry = self.entries.append

    async def grant(self, rights: Iterable[str], elsewhere: str = "") -> None:
        """Give rights to the prepared names, and the right `elsewhere` in another namespace."""
        grants = [_HARMLESS, *([("other", "*", [elsewhere])] if elsewhere else [])]
        for right in rights:
            is_wide = right in ("admin", "transactions-settle")
            names = "*" if is_wide else f"*/*{self.scene.name}*"
            grants.append(("*" if right == "admin" else "default*", names, [right]))
        await AccessAdministration(self.scene.admin).set_role(_ROLE, grants)

    async def prepare(self, case: Case) -> None:
        self.scene.facts = {"NAME": f"n{next(self._numbers)}"}
        await self.grant(["config-publish"])
        if case.prepare is not None:
            await case.prepare(self.scene)

    async def send(self, way: Way) -> Answer:
        self.entries.clear()
        return await way.send(self.scene)

    def state(self) -> object:
        """Return a value that changes with every write, except for ZooKeeper's sessions."""
        revisions = {
            key: topic.revision
            for shard in self._node.states
            for topics in (shard.services, *(part.topics for part in shard.parts.values()))
            for key, topic in topics.items()
            if not (key.namespace == SYSTEM_NAMESPACE and "zookeeper" in str(key))
        }
        return revisions, self._node.access.state

    async def faults(self, case: Case, way: Way) -> AsyncIterator[str]:
        """Send a request without each of its rights, and then with them."""
        await self.prepare(case)
        # `a|b` is the right a, where a refusal names b.
        rights = {part.partition("|")[0]: part.rpartition("|")[2] for part in case.rights.split()}
        caller = f"token {self.scene.token.split('_')[1]}", way.interface
        for missing, named in rights.items():
            # No role can have `admin` in one namespace.
            for elsewhere in ("",) if missing == "admin" else ("", missing):
                await self.grant(rights.keys() - {missing}, elsewhere)
                before, answer = self.state(), await self.send(way)
                if answer.outcome != "denied" or self.state() != before:
                    yield f"admitted without {missing}: {answer}"
                    return
                if answer.text and f"the right '{named}'" not in answer.text:
                    yield f"the refusal does not name {named}: {answer.text}"
                audited = [(entry.who, entry.way, entry.outcome) for entry in self.entries]
                if audited != [(*caller, "permission_denied")]:
                    yield f"without {missing}, the audit log has {audited}"
        await self.grant(rights)
        if (answer := await self.send(way)).outcome != case.outcome:
            yield f"with its rights: {answer}"
        audited = [
            (entry.who, entry.way, entry.outcome == "ok", entry.operation) for entry in self.entries
        ]
        if audited != [(*caller, case.outcome == "ok", case.operation)]:
            yield f"the audit log has {audited}"
        for entry in self.entries:
            bare = native_pb2.AuditEntry(operation=entry.operation, subject=entry.subject)
            if describe(renderers()["zh"], bare).isascii():
                yield "the console has no phrase for the operation"


@asynccontextmanager
async def _trial(served: Served, http_port: int) -> AsyncIterator[Trial]:
    access = AccessAdministration(served.registry)
    await access.set_role("approvers", [("default", f"*/*{PROTECTED}", ["config-approve"])])
    await access.set_role(_ROLE, [_HARMLESS])
    token = (await access.create_token(roles=[_ROLE])).token
    url = f"http://127.0.0.1:{http_port}"
    async with (
        httpx.AsyncClient(base_url=url, trust_env=False, timeout=60) as api,
        ssgovern.connect(f"127.0.0.1:{served.node.server.address[1]}", token=token) as sdk,
    ):
        yield Trial(Scene(served, api, token, sdk))


Play = Callable[..., None]


@pytest.fixture
def play(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Play:
    """Run a trial at a node with all ports. It has no collector, and drives no rollout."""
    monkeypatch.setattr(RolloutService, "drive", lambda _: asyncio.Event().wait())
    monkeypatch.setattr(TelemetryObserver, "counts", lambda *_: asyncio.sleep(0, []))
    monkeypatch.setattr(rollout_limits, "ROLLOUT_START_MS", 0)

    def run(body: Callable[[Trial], Awaitable[None]], *, is_cluster: bool = False) -> None:
        names = "listen", "http", "eureka", "consul", "zookeeper", "spring-config"
        settings = {f"{name}.port": str(free_port()) for name in names} | GUARDED
        settings["config.keys"] = "0f" * 32
        if is_cluster:
            settings["cluster.candidates"] = f"1@127.0.0.1:{settings['listen.port']}"
            settings |= {"node.id": "1", "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9"}

        async def main(served: Served) -> None:
            async with _trial(served, int(settings["http.port"])) as trial:
                await body(trial)

        with_nacos(tmp_path, main, settings)

    return run


@pytest.mark.parametrize("area", AREAS)
def test_all_interfaces_agree(area: str, play: Play) -> None:
    """Each least right is needed, in its namespace, and one entry names operation and caller."""
    faults: list[str] = []

    async def body(trial: Trial) -> None:
        for case in AREAS[area]:
            for way in case.ways:
                cell = f"{case.operation} by {way.interface} {way.route}"
                faults.extend([f"{cell}: {fault}" async for fault in trial.faults(case, way)])

    play(body, is_cluster=area == "admins")
    assert not faults, "\n".join(dict.fromkeys(faults))


@pytest.mark.parametrize("area", AREAS)
def test_a_missing_check_is_found(area: str, play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the check in one guard, each interface lets the request in, so none has a copy."""
    check, removed, opened = Guard.check, [""], set()

    def maybe_check(guard: Guard, *arguments: Any, **options: Any) -> None:
        if guard.operation != removed[0]:
            check(guard, *arguments, **options)

    async def body(trial: Trial) -> None:
        for case in AREAS[area]:
            removed[0] = case.operation.replace("propose", "publish")
            for way in (
                route for route in case.ways if (case.operation, route.interface) not in opened
            ):
                async with aclosing(trial.faults(case, way)) as faults:
                    if (await anext(faults, "")).startswith("admitted without"):
                        opened.add((case.operation, way.interface))

    monkeypatch.setattr(Guard, "check", maybe_check)
    play(body, is_cluster=area == "admins")
    assert opened == {(case.operation, way.interface) for case in AREAS[area] for way in case.ways}


@pytest.mark.parametrize("area", AREAS)
def test_a_change_outside_a_guard_is_refused(
    area: str, play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a handler of the HTTP API or the console forgets its guard, it can change nothing."""

    async def body(trial: Trial) -> None:
        for case in (
            candidate
            for candidate in AREAS[area]
            if candidate.outcome == "ok" and "secret" not in candidate.rights
        ):
            for way in (route for route in case.ways if route.interface in ("http", "console")):
                await trial.prepare(case)
                await trial.grant(part.partition("|")[0] for part in case.rights.split())
                with monkeypatch.context() as patch:
                    patch.setattr(guards, "forwarding", lambda **_: nullcontext())
                    before, answer = trial.state(), await trial.send(way)
                assert NO_GUARD in answer.text, way
                assert trial.state() == before, way

    play(body, is_cluster=area == "admins")


_WAYS = [way for cases in AREAS.values() for case in cases for way in case.ways]
_NATIVE_READS = """
    SHARD_MAP STATUS CLUSTER_STATUS HEALTH NODE_FACTS GET LIST_SERVICES NAMESPACES FIND_INSTANCES
    CHANGES SUBSCRIBE UNSUBSCRIBE SUBSCRIBERS AWAIT_APPLIED READ_SHARD SESSIONS EVENTS AUDIT
    config.check config.review config.proposals config.list config.find config.count config.groups
    config.read_release clients.list rollouts.newest rollouts.history rollouts.recent
    rollouts.to_approve clients.uses clients.names clients.lost clients.faults
    config.namespaces config.namespace_names
    telemetry.alarm_documents telemetry.alarm_notices telemetry.alarm_changes telemetry.alarms
    telemetry.alarm_history telemetry.changes telemetry.item_changes telemetry.item_clients
    telemetry.collectors telemetry.clients telemetry.query telemetry.admit telemetry.sender_rights
    transactions.status transactions.check_locks transactions.show transactions.list
    transactions.locks transactions.count_stuck checks.admit telemetry.backup
"""
_CLIENTS_OWN = """
    HELLO REGISTER CLAIM RENEW GOODBYE checks.report backup.taken
    rules.share-at-callee rules.take-at-callee rules.share-at-caller rules.take-at-caller
    transactions.begin transactions.decide transactions.join transactions.report transactions.take
    transactions.finish renewInstance renewLeases reportCheck pollServices shareLimits pollItems
    pollAll polling.moved election.step electLeader
"""
"""A program's own work, which is not audited."""


def test_no_operation_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    """The table has each guard, each native request, and each writing route of the HTTP port."""
    routes, wanted = Routes[str](), set[str]()

    def add(method: str, path: str, name: str) -> None:
        if method != "GET" and not path.startswith("/review/"):
            routes.add(method, path, name)
            wanted.add(name)

    for operation in OPERATIONS:
        add(operation.method, operation.path, operation.id)
    monkeypatch.setattr(ConsoleSite, "on", lambda _, method, path, __: add(method, path, path))
    Console(Site(), int)
    wanted |= {MessageType(guard).name for guard in GUARDS if guard != MessageType.CAPABILITY}
    wanted |= set(map(".".join, _operations()))
    # `test_own_password` has the one operation that needs no right.
    covered = {*_NATIVE_READS.split(), *_CLIENTS_OWN.split(), "/do/me/password"}
    for way in _WAYS:
        if way.interface == "native":
            covered.update(way.route.split())
        elif way.interface in ("http", "console"):
            method, path = way.route.partition("?")[0].split()
            covered.add(routes.find(path).by_method[method])
    assert covered == wanted
    operations = {case.operation for cases in AREAS.values() for case in cases}
    assert operations == {*_guarded_operations(), "config.propose"}


def _guarded_operations() -> Iterator[str]:
    source = Path(ssgovern.__file__).parent
    for path in source.rglob("*.py"):
        if re.search(rb"\bGuard\(", path.read_bytes()):
            name = ".".join(path.relative_to(source.parent).with_suffix("").parts)
            for value in vars(import_module(name)).values():
                held = value.values() if isinstance(value, dict) else [value]
                yield from (guard.operation for guard in held if isinstance(guard, Guard))


def test_own_password(play: Play) -> None:
    """The present password stands for the right, and each attempt leaves one entry."""

    async def body(trial: Trial) -> None:
        access, api = AccessAdministration(trial.scene.admin), trial.scene.api
        await access.set_user("ann", create=True, password=PASSWORD, roles=["reader"])
        await api.post("/login", data={"user": "ann", "password": PASSWORD})
        [csrf] = re.findall(r'csrf[^>]*?"([0-9a-f]{64})"', (await api.get("/services")).text)
        headers = {"x-ss-govern-console": "1", "x-csrf-token": csrf}
        for current, outcome in (("a wrong one", "invalid_argument"), (PASSWORD, "ok")):
            trial.entries.clear()
            form = {"current": current, "password": "another long one"}
            await api.post("/do/me/password", data=form, headers=headers)
            audited = [(entry.who, entry.operation, entry.outcome) for entry in trial.entries]
            assert audited == [("ann", "access.own_password", outcome)]

    play(body)


def test_only_a_node_can_say_that_it_has_audited_a_request(play: Play) -> None:
    """A client that sets the mark of a forwarded request is audited all the same."""

    async def body(trial: Trial) -> None:
        trial.scene.sdk._session.before_call = lambda message: setattr(message, "audited", True)
        for case in (AREAS["instances"][1], AREAS["items"][0], AREAS["admins"][-2]):
            assert not [fault async for fault in trial.faults(case, case.ways[0])]

    play(body)
