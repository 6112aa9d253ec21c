"""Logins across the switch between a real Nacos and us, with Nacos's own Java clients."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from harness.programs import START_S_MAX, Program, is_listening
from installers.tls import BUILT
from servers.real_nacos import ADMIN, ADMIN_PASSWORD, RealNacos, real_nacos
from support.leaving_nacos import NewCluster, new_cluster
from support.nacos_clients import nacos_port
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(1200)

CLIENTS = ("1.4.2", "2.2.1", "2.5.1")
KEY = "nacos.core.auth.plugin.nacos.token.secret.key"
DEFAULT_KEY = "SecretKey012345678901234567890123456789012345678901234567890123456789"
LOGIN = {"SS_GOVERN_MIGRATE_CREDENTIALS": f"{ADMIN}:{ADMIN_PASSWORD}"}
JAVA = "java -Xmx96m -XX:TieredStopAtLevel=1"
SHOP = "shop", "密码"


def _add_shop(nacos: RealNacos) -> None:
    """Add a user with a short password, who may use only `public`."""
    resource = ":*:*" if nacos.major == 2 else "public:*:*"
    for table, form in (
        ("user", {"username": SHOP[0], "password": SHOP[1]}),
        ("role", {"username": SHOP[0], "role": "shops"}),
        ("permission", {"role": "shops", "resource": resource, "action": "rw"}),
    ):
        path = f"/v1/auth/{table}s" if nacos.major == 2 else f"/v3/auth/{table}"
        nacos.http.post(path, data=form).raise_for_status()


def _import(cluster: NewCluster, nacos: RealNacos, *options: str, key: str = "") -> tuple[int, str]:
    variables = {**LOGIN, "SS_GOVERN_MIGRATE_TOKEN_KEY": key}
    done = cluster.run("migrate", "import-users", nacos.url, *options, **variables)
    return done.returncode, done.stdout + done.stderr


@contextmanager
def _pointed(place: Path, front: int, port: int) -> Iterator[None]:
    """Let HAProxy forward both Nacos ports during the block, and then cut all connections."""
    lines = ["defaults", "mode tcp", "timeout connect 2s", "timeout client 5m", "timeout server 5m"]
    for offset in (0, 1000):
        lines += [f"listen port{offset}", f"bind 127.0.0.1:{front + offset}"]
        lines += [f"server only 127.0.0.1:{port + offset}"]
    (place / "haproxy.cfg").write_text("\n".join(lines) + "\n")
    command, variables = "exec haproxy -db -n 500 -f haproxy.cfg", {"PATH": os.environ["PATH"]}
    haproxy = Program(command, place, variables, place / "haproxy.log")
    try:
        wait_until(lambda: is_listening(front + 1000), haproxy.log.read_text)
        yield
    finally:
        haproxy.kill()


@pytest.mark.skipif(
    not ((BUILT / "classes/NacosHolder.class").exists() and shutil.which("haproxy")),
    reason="needs the probes and HAProxy",
)
def test_running_java_clients_keep_their_logins_in_both_directions(tmp_path: Path) -> None:
    """Clients that logged in on either side register and publish on the other, without a login."""
    front, programs = nacos_port(), dict[str, Program]()
    with (
        real_nacos(tmp_path, auth=True) as nacos,
        new_cluster(tmp_path / "cluster") as cluster,
        ExitStack() as running,
    ):
        _add_shop(nacos)
        ours, token = cluster.ports[0], nacos.http.headers["accessToken"]

        def start(origin: str) -> None:
            for version in CLIENTS:
                name, path = f"{origin}-{version}", f"{BUILT}/classes:{BUILT}/nacos-{version}/*"
                java = f"{JAVA} -Duser.home={tmp_path / name} -cp '{path}'"
                command = f"exec {java} NacosHolder 127.0.0.1:{front} {name} {' '.join(SHOP)}"
                variables = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8"}
                programs[name] = Program(command, tmp_path, variables, tmp_path / f"{name}.log")
                running.callback(programs[name].kill)

        def until_all_work_at(port: int) -> None:
            before = {
                name: int(program.last("published") or 0) for name, program in programs.items()
            }

            def works(name: str) -> bool:
                url = f"http://127.0.0.1:{port}/nacos/v1"
                fields = {"dataId": name, "group": "DEFAULT_GROUP", "serviceName": name}
                fields["accessToken"] = token
                item = cluster.http.get(f"{url}/cs/configs", params=fields)
                listed = cluster.http.get(f"{url}/ns/instance/list", params=fields)
                is_new = item.is_success and int(item.text) > before[name] + 1
                return is_new and listed.is_success and bool(listed.json()["hosts"])

            def failures() -> object:
                return {name: program.printed("failed")[-1:] for name, program in programs.items()}

            wait_until(lambda: all(map(works, programs)), failures, START_S_MAX)

        with _pointed(tmp_path, front, nacos.port):
            start("old")
            until_all_work_at(nacos.port)
        assert _import(cluster, nacos, "--without-tokens")[0] == 0
        wait_until(lambda: cluster.status(ours, token) == 403)
        code, said = _import(cluster, nacos, key=nacos.token_key)
        assert code == 0, said
        wait_until(lambda: cluster.status(ours, token) == 200)
        strangers = cluster.place / "node-1/data/audit.strangers.jsonl"
        wait_until(strangers.exists)
        with _pointed(tmp_path, front, ours):
            start("new")
            until_all_work_at(ours)
        with _pointed(tmp_path, front, nacos.port):
            until_all_work_at(nacos.port)
        cluster.stop_issuing()
        with _pointed(tmp_path, front, ours):
            until_all_work_at(ours)
            assert cluster.log_in(ours, *SHOP).startswith("sst.")
        logins = sum(path.read_text().count("/login") for path in nacos.access_logs)
        # The fixture, two imports, and the two services of each client that started there.
        assert logins == 3 + 2 * len(CLIENTS)
        # We refused only this test's own lists, before the key was imported.
        refused = [line for line in strangers.read_text().splitlines() if "/list" not in line]
        assert not refused


@pytest.mark.parametrize("major", [2, 3])
def test_a_well_known_key_needs_the_option(tmp_path: Path, major: int) -> None:
    """Wrong credentials and keys change nothing; afterwards each side takes the other's tokens."""
    with (
        real_nacos(tmp_path, major, auth=True, settings={KEY: DEFAULT_KEY}) as nacos,
        new_cluster(tmp_path / "cluster") as cluster,
    ):
        _add_shop(nacos)
        ours, wrong = cluster.ports[0], {"SS_GOVERN_MIGRATE_CREDENTIALS": "nacos:wrong"}
        assert (
            "rejected the user name"
            in cluster.run("migrate", "import-users", nacos.url, **wrong).stderr
        )
        assert "has not signed" in _import(cluster, nacos, key="A" * 64)[1]
        assert "anybody can forge" in _import(cluster, nacos)[1]
        assert not cluster.log_in(ours, *SHOP)

        code, said = _import(cluster, nacos, "--accept-well-known-key", "1h")
        assert (code, "2 new" in said) == (0, True), said
        theirs = cluster.log_in(nacos.port, *SHOP)
        wait_until(lambda: cluster.status(ours, theirs) == 200)
        issued = cluster.log_in(ours, *SHOP)
        assert issued != theirs
        assert cluster.status(nacos.port, issued) == 200
        assert cluster.status(nacos.port, issued[:-4] + "AAAA") == 403
