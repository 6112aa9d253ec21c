"""PostgreSQL and MariaDB from Debian's packages, each started in a directory of its own.

The servers listen on a free loopback port, ask for no password, and keep their default isolation
levels. They do not sync to disk unless `durable` is set.
"""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from support.ports import free_port
from support.processes import EXIT_S_MAX
from support.waiting import wait_until


@dataclass(frozen=True)
class Database:
    """The address of one database."""

    kind: str
    """`postgresql` or `mysql`."""
    port: int
    user: str
    name: str
    host: str = "127.0.0.1"

    @property
    def url(self) -> str:
        return f"{self.kind}://{self.user}@{self.host}:{self.port}/{self.name}"

    def connect(self, *, autocommit: bool = True) -> Any:
        """Return a DB-API connection, of psycopg or PyMySQL."""
        if self.kind == "postgresql":
            import psycopg

            return psycopg.connect(self.url, autocommit=autocommit)
        import pymysql

        return pymysql.connect(
            host=self.host,
            port=self.port,
            user=self.user,
            database=self.name or None,
            autocommit=autocommit,
            ssl_disabled=True,
        )

    def run(self, *statements: str) -> list[tuple[Any, ...]]:
        """Run and commit each statement; return the rows of the last."""
        with closing(self.connect()) as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []

    def create(self, name: str) -> Database:
        """Create another database in the same server."""
        self.run(f"create database {name}")
        return replace(self, name=name)


@contextmanager
def postgresql(*, durable: bool = False) -> Iterator[Database]:
    """Run PostgreSQL, with prepared transactions enabled; yield its database `postgres`."""
    with crashing_postgresql(durable=durable) as (server, _):
        yield server


@contextmanager
def crashing_postgresql(*, durable: bool = False) -> Iterator[tuple[Database, Callable[[], None]]]:
    """Like `postgresql`, but also yield a function that kills the server and starts it again."""
    initdb = _program("initdb", "postgresql", *sorted(Path("/usr/lib/postgresql").glob("*/bin")))
    server = Database("postgresql", free_port(), "postgres", "postgres")
    with _directory() as (home, owner):
        options = "--auth=trust --username=postgres --encoding=UTF8 --locale=C --no-sync"
        subprocess.run(
            [*owner, initdb, *options.split(), home / "data"],
            check=True,
            stdout=subprocess.DEVNULL,
            cwd=home,
        )
        command = [
            *(initdb.with_name("postgres"), "-D", home / "data", "-k", home),
            *("-h", server.host, "-p", str(server.port), "--max_prepared_transactions=100"),
            f"--fsync={'on' if durable else 'off'}",
        ]
        with _serving(server, [*owner, *command], home, signal.SIGQUIT) as crash:
            yield server, crash


@contextmanager
def mariadb(*, durable: bool = False) -> Iterator[Database]:
    """Run MariaDB, which accepts any user and password; yield its database `test`."""
    mariadbd = _program("mariadbd", "mariadb-server-core", Path("/usr/sbin"))
    server = Database("mysql", free_port(), "root", "")
    with _directory() as (home, owner):
        command = [
            *(mariadbd, "--no-defaults", f"--datadir={home}", f"--socket={home}/socket"),
            *(f"--bind-address={server.host}", f"--port={server.port}", "--skip-grant-tables"),
            *("--innodb-log-file-size=16M", "--innodb-use-native-aio=0"),
            # Debian's default, which --no-defaults drops.
            "--character-set-server=utf8mb4",
            *(() if durable else ("--innodb-flush-log-at-trx-commit=0", "--debug-no-sync")),
        ]
        with _serving(server, [*owner, *command], home, signal.SIGKILL):
            yield server.create("test")


def _program(name: str, package: str, *folders: Path) -> Path:
    found = shutil.which(name, path=os.pathsep.join([*map(str, folders), os.environ["PATH"]]))
    if found is None:
        import pytest

        pytest.skip(f"{name} is not installed: apt-get install {package}")
    return Path(found).resolve()


@contextmanager
def _directory() -> Iterator[tuple[Path, list[str]]]:
    """Yield a directory, and a command prefix that runs a program as its owner.

    Both servers refuse to run as root, and another user cannot enter pytest's directories.
    """
    with tempfile.TemporaryDirectory(prefix="ssg-database-") as home:
        owner: list[str] = []
        if os.geteuid() == 0:
            uid, gid = pwd.getpwnam("nobody")[2:4]
            if Path("/proc/self/uid_map").read_text().split()[2] == "1":
                # The namespace of `make compat` has only one user, so that one gets another id.
                owner = ["unshare", f"--map-user={uid}", f"--map-group={gid}"]
            else:
                os.chown(home, uid, gid)
                owner = ["setpriv", f"--reuid={uid}", f"--regid={gid}", "--clear-groups"]
        yield Path(home), owner


@contextmanager
def _serving(
    server: Database, command: list[Any], home: Path, stop: signal.Signals
) -> Iterator[Callable[[], None]]:
    import psutil
    import psycopg
    import pymysql

    log = home / "server.log"

    def start() -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            return subprocess.Popen(command, stdout=output, stderr=output, cwd=home)

    def crash() -> None:
        nonlocal process
        # A stopped server starts no further child.
        process.send_signal(signal.SIGSTOP)
        children = psutil.Process(process.pid).children()
        for child in children:
            child.kill()
        wait_until(
            lambda: all(descendant.status() == psutil.STATUS_ZOMBIE for descendant in children)
        )
        process.kill()
        process.wait()
        process = start()
        wait_until(answers, log.read_text, seconds=120)

    def answers() -> bool:
        assert process.poll() is None, f"the server ended: {log.read_text()}"
        try:
            return server.run("select 1") == [(1,)]
        except psycopg.OperationalError, pymysql.OperationalError:
            return False

    process = start()
    try:
        wait_until(answers, log.read_text, seconds=120)
        yield crash
    finally:
        process.send_signal(stop)
        process.wait(EXIT_S_MAX)
