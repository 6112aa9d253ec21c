"""Seata's clients on the Seata port: scenes of each mode, and banks whose processes fail."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from harness.pages import INSTALLED
from harness.programs import ISOLATED, START_S_MAX, Program, is_listening, until_all
from installers.seata import BUILT
from support.clusters import Cluster, is_whole, until_status
from support.databases import Database, mariadb, postgresql
from support.waiting import wait_until

from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import shard_of_domain
from ssgovern.wire.pb import transactions_pb2 as pb

pytestmark = pytest.mark.skipif(
    not (ISOLATED and (BUILT / "bank/target").exists()),
    reason="needs Java and a network namespace",
)
PORTS = {1: 8091, 2: 8092, 3: 8093}
REGISTRIES = {"nacos": 8848, "eureka": 8761, "consul": 8500}
"""The ports of the first node; the others follow."""
JAVA = (
    "exec java -Xmx200m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xverify:none "
    "-Dstdout.encoding=UTF-8 --add-opens java.base/java.lang=ALL-UNNAMED"
)
ACCOUNTS, BALANCE = 20, 1_000
SCENES = {
    "commit returned [try, confirm 茶]": 90,
    "rollback threw [try, cancel 茶]": 100,
    "time-out threw []": 100,
    "late-join threw []": 100,
    "undone-by-another threw []": 100,
    "locked returned [LockWaitTimeoutException, LockWaitTimeoutException]": 90,
    "dirty threw []": 80,
    "xa-commit returned []": 90,
    "xa-rollback threw []": 100,
    "xa-failed threw []": 100,
    "xa-lost threw [lost]": 100,
    "xa-unreported threw [lost]": 100,
}
"""What each scene prints, and the balance that it leaves of 100."""


@dataclass
class Site:
    """Three nodes, two database servers, and Java programs."""

    cluster: Cluster
    servers: dict[str, Database]
    home: Path
    programs: list[Program]

    def run(self, build: str, name: str, command: str) -> Program:
        log = INSTALLED / "logs" / "seata" / f"{len(self.programs)}-{name}.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        self.programs.append(Program(command, BUILT / build, {"PATH": os.environ["PATH"]}, log))
        return self.programs[-1]

    def start(self, build: str, name: str, arguments: str) -> Program:
        classes = f"{self.home / name}:target/classes:target/dependency/*"
        return self.run(build, name, f"{JAVA} -Duser.home={self.home} -cp '{classes}' {arguments}")

    def database(self, kind: str, name: str) -> Database:
        database = self.servers[kind].create(name)
        blob = "bytea" if kind == "postgresql" else "longblob"
        database.run(
            "create table account (id int primary key, balance int)",
            "create table ledger (id varchar(40) primary key, amount int)",
            "create table undo_log (id serial primary key, branch_id bigint, xid varchar(128),"
            f" context varchar(128), rollback_info {blob}, log_status int,"
            " log_created timestamp(6), log_modified timestamp(6), unique (xid, branch_id))",
        )
        return database

    def unfinished(self) -> list[pb.Seen]:
        async def listed() -> list[pb.Seen]:
            async with self.cluster.connect(namespace="default") as registry:
                coordinator = Coordinator(registry.capability("transactions"))
                listings = await coordinator.listings("list", limit=100)
                return [observation for listing in listings for observation in listing.transactions]

        return asyncio.run(listed())

    def until_whole(self) -> int:
        """Wait for all nodes; return the primary of the transactions."""

        async def primary() -> int:
            async with self.cluster.connect() as registry:
                await until_status(registry, is_whole(3), START_S_MAX)
                shards = (await registry.cluster_status(shards=True)).shards
                return shards[shard_of_domain("default", "")].primary

        found = asyncio.run(primary())
        wait_until(lambda: all(map(is_listening, PORTS.values())), seconds=START_S_MAX)
        return found


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    home = tmp_path_factory.mktemp("seata")
    cluster = Cluster(home, 3)
    for number, node in cluster.nodes.items():
        node.arguments += ("--seata-port", str(PORTS[number]))
        for name, port in REGISTRIES.items():
            node.arguments += (f"--{name}-port", str(port + number - 1))
    cluster.start()
    programs: list[Program] = []
    try:
        with postgresql() as first, mariadb() as second:
            site = Site(cluster, {"postgresql": first, "mysql": second}, home, programs)
            site.until_whole()
            yield site
    finally:
        for program in programs:
            program.kill()
        cluster.kill()


def jdbc(database: Database) -> str:
    options = "&sslMode=DISABLED" * (database.kind == "mysql")
    place = f"{database.host}:{database.port}/{database.name}"
    return f"'jdbc:{database.kind}://{place}?user={database.user}{options}'"


@pytest.mark.parametrize(
    ("build", "kind", "registry"),
    [("oldest", "postgresql", "file"), ("middle", "mysql", "file"), ("newest", "mysql", "consul")],
)
def test_at_tcc_and_xa_commit_and_roll_back(
    site: Site, build: str, kind: str, registry: str
) -> None:
    """The caller of a lost commit gets an exception, and only a dirty row stays locked."""
    at, xa = site.database(kind, f"{build}_at"), site.database(kind, f"{build}_xa")
    (site.home / build).mkdir()
    (site.home / build / "registry.conf").write_text(
        f'registry {{ type = "{registry}", consul.serverAddr = "127.0.0.1:8500" }}\n'
        'config { type = "file", file.name = "file.conf" }\n'
    )
    addresses = ";".join(f"127.0.0.1:{port}" for port in PORTS.values() if registry == "file")
    (site.home / build / "file.conf").write_text(
        f'service {{ vgroupMapping.any_group = "default", default.grouplist = "{addresses}" }}\n'
    )
    program = site.start(build, build, f"Scenes {jdbc(at)} {jdbc(xa)}")
    until_all({build: partial(program.last, "done")}, "yes", START_S_MAX)
    scenes, unfinished = dict(SCENES), [("UNDOING", 1), ("COMMITTING", 1)]
    if build == "oldest":
        # This client would confirm a branch that its database has lost, so its XA joins fail.
        scenes = {scene: left for scene, left in SCENES.items() if not scene.startswith("xa-")}
        scenes |= {f"xa-{name} threw []": 100 for name in ("commit", "rollback", "failed", "lost")}
        # The program swallows the failed join, so a transaction without a branch commits.
        scenes["xa-unreported returned [lost]"], unfinished = 100, unfinished[:1]
        assert any("before 1.5" in node.said() for node in site.cluster.nodes.values())
    assert program.printed("scene") == list(scenes)

    def left() -> list[tuple[str, int]]:
        return [
            (pb.State.Name(observation.status.state), observation.branches)
            for observation in site.unfinished()
        ]

    until_all({"unfinished": left}, unfinished)
    balances = "select balance from account order by id"
    assert [balance for (balance,) in at.run(balances) + xa.run(balances)] == list(scenes.values())
    dirty, *unreported = site.unfinished()
    # 1.4.2 asks for retries for ever, so its transaction is stuck only after five minutes.
    assert dirty.status.stuck == (build != "oldest")

    async def settle() -> None:
        async with site.cluster.connect(namespace="default") as sdk:
            coordinator = Coordinator(sdk.capability("transactions"))
            for observation in (dirty, *unreported):
                await coordinator.intervene(observation.status.id, pb.InterveneRequest.SETTLE)

    asyncio.run(settle())
    program.kill()


class Banks:
    """East has PostgreSQL and uses Eureka. West has MariaDB, and uses Nacos for its settings too.
    The vault is a Python program.
    """

    def __init__(self, site: Site) -> None:
        self._site = site
        self.databases = {
            name: site.database(kind, name)
            for name, kind in (("east", "postgresql"), ("west", "mysql"), ("vault", "postgresql"))
        }
        self.running: dict[str, Program] = {}
        self._started: list[Program] = []
        accounts = ",".join(f"({number}, {BALANCE})" for number in range(ACCOUNTS))
        self.databases["vault"].run("create table held (id text, amount int)")
        for name, database in self.databases.items():
            database.run(f"insert into account values {accounts}")
            self.start(name)

    def start(self, name: str) -> None:
        site, database = self._site, self.databases[name]
        if name == "vault":
            arguments = f"{','.join(site.cluster.addresses)} {database.url} {site.home / 'stop'}"
            self.running[name] = site.run("bank", name, f"{sys.executable} vault.py {arguments}")
        else:
            options = f"--spring.profiles.active={name} --spring.datasource.url={jdbc(database)}"
            self.running[name] = site.start("bank", name, f"probe.Bank {options}")
        self._started.append(self.running[name])

    def committed(self) -> set[str]:
        return {transfer for program in self._started for transfer in program.printed("committed")}

    def until_more(self, transfers: int = 15) -> None:
        """Wait until each bank has committed more transfers."""

        def has_more(program: Program, before: int) -> bool:
            return bool(program.last("committed")) and len(program.printed("committed")) > before

        views: dict[str, Callable[[], object]] = {
            name: partial(has_more, program, len(program.printed("committed")) + transfers)
            for name, program in self.running.items()
        }
        until_all(views, True, START_S_MAX)


@pytest.mark.timeout(1_200)
def test_money_adds_up_while_nodes_and_banks_are_killed_and_paused(
    site: Site, measured: list[str]
) -> None:
    """Every transfer is in both ledgers or in none, and in both if its caller saw a success."""
    banks = Banks(site)
    banks.until_more()

    primary = site.cluster.nodes[site.until_whole()]
    primary.kill()
    banks.until_more()
    primary.start()

    for name in ("west", "vault"):
        banks.running[name].kill()
        banks.start(name)
    banks.until_more()

    failed = len(banks.running["west"].printed("failed"))
    banks.running["east"].send(signal.SIGSTOP)
    wait_until(
        lambda: any(
            "timed out" in line for line in banks.running["west"].printed("failed")[failed:]
        ),
        seconds=START_S_MAX,
    )
    banks.running["east"].send(signal.SIGCONT)
    banks.until_more()

    (site.home / "stop").touch()
    threads = {"east": 2, "west": 2, "vault": 1}
    wait_until(
        lambda: (
            threads == {k: len(program.printed("stopped")) for k, program in banks.running.items()}
        ),
        seconds=START_S_MAX,
    )
    until_all({"unfinished": site.unfinished}, [], START_S_MAX)
    bookings: defaultdict[str, list[int]] = defaultdict(list)
    for database in banks.databases.values():
        ledger = dict(database.run("select * from ledger"))
        total = ACCOUNTS * BALANCE + sum(ledger.values())
        assert database.run("select sum(balance) from account") == [(total,)]
        for transfer, amount in ledger.items():
            bookings[transfer].append(amount)
    assert {transfer: amounts for transfer, amounts in bookings.items() if sum(amounts)} == {}
    assert banks.committed() <= bookings.keys()
    assert banks.databases["vault"].run("select * from held") == []
    measured.append(f"Seata: {len(bookings)} transfers between three banks add up")
