"""Sagas, TCC, messages, and Seata's AT and XA move money while PostgreSQL crashes in every fault.

One thread for each kind moves money from an eastern to a western database, and prints
`KIND: OUTCOME ID`. It pauses inside its transactions, so that a crash meets one despite the low
rate. A fifth of the transfers are refused after their bookings.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

from harness.pages import ROOT
from installers.seata import BUILT
from support.databases import Database, crashing_postgresql

from company.site import NODES, PROGRAMS, Part, eventually, expect

_KINDS = {"saga": "python", "tcc": "python", "message": "python", "at": "at", "xa": "xa"}
"""The prefix of each kind's databases."""
_TABLES = (
    "create table account (id int primary key, balance int)",
    "insert into account select generate_series(0, 999), 0",
    "create table ledger (id serial primary key, transfer text, amount int)",
    (
        "create table undo_log (id serial primary key, branch_id bigint, xid varchar(128),"
        " context varchar(128), rollback_info bytea, log_status int,"
        " log_created timestamp(6), log_modified timestamp(6), unique (xid, branch_id))"
    ),
)
_JAVA = (
    "exec java -Xmx200m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home=$HOME"
    " -Dnacos.remote.client.rpc.tls.enable=true -Dnacos.remote.client.rpc.tls.trustAll=false"
    " -Dnacos.remote.client.rpc.tls.trustCollectionChainPath=file:$SS_GOVERN_TLS_CA"
    f" -cp '{BUILT}/bank/target/classes:{BUILT}/bank/target/dependency/*' company.Transfers"
    " --spring.config.location=seata.yaml --spring.application.name=teller"
    " --spring.main.web-application-type=none"
)


class Transactions(Part):
    """Each transfer is in both databases or in neither, as its caller was told."""

    def start(self) -> None:
        site = self.site
        self._server, self._crash = site.stack.enter_context(crashing_postgresql())
        self._databases = {
            prefix: [self._server.create(f"{prefix}_{side}") for side in ("east", "west")]
            for prefix in dict.fromkeys(_KINDS.values())
        }
        for pair in self._databases.values():
            for database in pair:
                database.run(*_TABLES)
        page = (ROOT / "docs/en/guides/transactions/seata.md").read_text()
        settings = re.findall("```yaml\n(.*?)```", page, re.DOTALL)[0]
        (site.home("teller") / "seata.yaml").write_text(settings.replace("node", NODES[0][:-1]))
        self._idle = site.root / "idle"
        env = {"PGHOST": "127.0.0.1", "PGPORT": str(self._server.port), "PGUSER": "postgres"}
        env["IDLE_FILE"] = str(self._idle)
        token = site.grant("bank", "--uses transactions")
        python = site.start("bank", f"exec python {PROGRAMS}/with_databases.py", token, **env)
        token = site.grant("teller", "--uses seata")
        java = site.start("teller", _JAVA, spas_accessKey=token, spas_secretKey="unused", **env)
        self._programs = {
            kind: python if language == "python" else java for kind, language in _KINDS.items()
        }
        self._until_each("committed")

    def _told(self, kind: str) -> list[tuple[str, str]]:
        return [line.partition(" ")[::2] for line in self._programs[kind].printed(kind)]

    def _until_each(self, outcome: str) -> None:
        seen = {kind: len(self._told(kind)) for kind in _KINDS}
        expect(
            lambda: [
                kind for kind in _KINDS if outcome not in dict(self._told(kind)[seen[kind] :])
            ],
            [],
        )

    def prepare(self) -> None:
        """A restore loses the transactions that begin after its backup, so the tellers pause."""
        if self.site.next_fault == "restore":
            self._idle.touch()
            self._until_each("idle")
            expect(
                lambda: [
                    transaction
                    for transaction in self._unfinished()
                    if transaction["state"] == "open"
                ],
                [],
            )
            # This lock keeps a saga between its two steps until the database crashes.
            blocker = self._databases["python"][1].connect(autocommit=False)
            self.site.stack.callback(blocker.close)
            blocker.execute("lock table ledger")
            move = {"kind": "saga", "id": "in-backup", "amount": 1}
            self.site.registry.saga("in-backup", [("bank.east", move), ("bank.west", move)], wait=0)

    def change(self) -> None:
        self._crash()
        if self.site.fault == "restore":
            self.site.run("transactions retry --all")
            assert self.site.registry.transaction_outcome("in-backup", wait=120).committed
        self._until_each("committed")

    def check_in_fault(self) -> None:
        self._crash()
        self._idle.unlink(missing_ok=True)

    def check_repaired(self) -> None:
        self._until_each("committed")

    def _unfinished(self) -> list[Any]:
        return list(self.site.query("namespaces/default/transactions")["transactions"])

    def finish(self) -> None:
        self._idle.touch()
        self._until_each("idle")
        eventually(self._check_books)

    def _check_books(self) -> None:
        # An XA branch that its database does not know waits for an operator, and its caller threw.
        left = {transaction["id"]: transaction["state"] for transaction in self._unfinished()}
        for xid, state in left.items():
            assert (state, ("unknown", xid) in self._told("xa")) == ("committing", True), xid
        assert self._server.run("select gid from pg_prepared_xacts") == []
        for kind, prefix in _KINDS.items():
            east, west = map(_booked, self._databases[prefix])
            for transfer in (east | west).keys() - left.keys():
                assert east.get(transfer, 0) + west.get(transfer, 0) == 0, (kind, transfer)
            told = self._told(kind)
            for outcome, transfer in told:
                right = "committed" if transfer in west else "undone"
                assert outcome in ("idle", "unknown", right), (kind, transfer)
            print(kind, dict(Counter(outcome for outcome, _ in told if outcome != "idle")))


def _booked(database: Database) -> dict[str, int]:
    """Return the amount of each transfer that has changed a balance."""
    sums = dict(database.run("select transfer, sum(amount) from ledger group by transfer"))
    assert database.run("select sum(balance) from account") == [(sum(sums.values()),)]
    return {transfer: amount for transfer, amount in sums.items() if amount}
