"""The image runs the compose files, and each port is tried from another network namespace."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from build_image import ROOT, has_engine
from image_site import image, network, tool, use_nacos
from support.alarm_receivers import HookHandler, MockReceiver
from support.containers import DATA, Container, children_of
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(900)

PUBLISH = (
    "echo greeting=hello > /dev/shm/orders.properties;"
    " ss-govern config publish /dev/shm/orders.properties"
)
SERVICE = """
import asyncio, httpx, ssgovern.asgi, uvicorn

async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body"})

uvicorn.run(ssgovern.asgi.govern(app, service="mapped", port=8000), host="0.0.0.0", port=8000)
"""


class Compose:
    """Runs the services of a compose file on host 1. Host 2 is the outside."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack, self.hosts = folder, stack, network(stack, 2)
        self.address = self.hosts.address(1)

    def volume(self, name: str, target: str) -> Path:
        """Like Docker, give a new volume the owner and the mode of the image's folder."""
        path, model = self.folder / f"volume-{name}", Path(f"{image().root}{target}")
        if not path.exists():
            shutil.copytree(model, path)
            os.chown(path, model.stat().st_uid, model.stat().st_gid)
        return path

    def create(self, files: str, name: str, **variables: str) -> tuple[Container, list[str]]:
        """Return a service's container and its command. `files` are names without `.yaml`."""
        paths = (f"--file={ROOT}/deploy/compose/{each}.yaml" for each in files.split())
        described = tool("docker-compose", *paths, "--profile=*", "config", "--format=json")
        service = json.loads(described)["services"][name]
        container = Container(image(), self.folder / name, self.hosts.launcher(1))
        container.variables = {**service.get("environment", {}), **variables}
        container.mounts[DATA] = self.volume(f"of-{name}", DATA)
        for each in service["volumes"]:
            part = each.get("volume", {}).get("subpath", "")
            container.mounts[each["target"]] = self.volume(each["source"], each["target"]) / part
        self.stack.callback(container.kill)
        return container, service.get("command") or ["server"]

    def up(self, files: str, name: str, *flags: str, user: int = 0, **variables: str) -> Container:
        container, command = self.create(files, name, **variables)
        if user:
            container.user = user, user
        container.start(flags or command)
        return container

    def is_open(self, port: int) -> bool:
        with self.hosts.on(2), socket.socket() as probe:
            return not probe.connect_ex((self.address, port))

    def until_open(self, container: Container, *ports: int) -> None:
        wait_until(lambda: all(map(self.is_open, ports)), container.log.read_text, 180)
        container.until_healthy()


@pytest.fixture
def compose(tmp_path: Path) -> Iterator[Compose]:
    with ExitStack() as stack:
        yield Compose(tmp_path, stack)


def test_one_up_replaces_nacos(compose: Compose) -> None:
    """A real client works without a login, and then with one; a browser finds the console."""
    nacos = compose.up("nacos", "nacos")
    compose.until_open(nacos, 8848, 9848, 7421)
    nacos.exec("sh", "-ec", PUBLISH)
    nacos.exec("curl", "-fsS", "http://127.0.0.1:8848/nacos/v1/console/health/readiness")
    nacos.exec("ss-govern", "backup", "/var/lib/ss-govern-backups/first.ssgb")
    outside, address = compose.hosts.launcher(2), f"{compose.address}:8848"
    use_nacos(outside, address, compose.folder)
    password = nacos.exec("cat", "admin.password").strip()
    with (
        compose.hosts.on(2),
        httpx.Client(trust_env=False, follow_redirects=True, timeout=60) as browser,
    ):
        form = browser.get(f"http://{address}/nacos/", headers={"accept": "text/html"})
        assert (form.url.port, form.url.path) == (7421, "/login")
        login = form.url.join("/login")
        origin = {"origin": f"http://{compose.address}:7421"}
        page = browser.post(login, data={"user": "admin", "password": password}, headers=origin)
        assert (page.status_code, page.url.path != "/login") == (200, True)
    assert nacos.stop() == 0

    nacos = compose.up(
        "nacos",
        "nacos",
        SS_GOVERN_NACOS_ANONYMOUS_ROLES="",
        SS_GOVERN_ACCESS_APP_USER="nacos",
        SS_GOVERN_ACCESS_APP_PASSWORD="of-the-applications",
    )
    compose.until_open(nacos, 8848, 9848)
    shutil.rmtree(compose.folder / ".cache")
    use_nacos(outside, address, compose.folder, "of-the-applications")
    with compose.hosts.on(2):
        url = f"http://{address}/nacos/v1/cs/configs?dataId=orders.properties&group=DEFAULT_GROUP"
        assert httpx.get(url, trust_env=False, timeout=60).status_code == 403
    assert password == nacos.exec("cat", "admin.password").strip()
    assert not [e for e in (password, "of-the-applications") if e in nacos.log.read_text()]


def documented_run(entrypoint: str) -> list[str]:
    """Return the command that the manual runs with `docker compose run --entrypoint`."""
    page = (ROOT / "docs/en/operate/containers.md").read_text()
    (arguments,) = re.findall(rf"--entrypoint {entrypoint} \w+ ((?:'[^']*'|[^\n'<])*)", page)
    return [entrypoint, *shlex.split(arguments)]


@pytest.mark.parametrize(("file", "name"), [("nacos", "nacos"), ("one-node", "node")])
def test_a_single_node_is_restored_from_its_own_backup(
    compose: Compose, file: str, name: str
) -> None:
    """The manual's steps bring an item back, and a mistyped file name moves no data."""
    token = "--token-file=admin.token"
    node = compose.up(file, name, SS_GOVERN_BACKUP_INTERVAL_S="10")
    node.until_healthy()
    node.exec("sh", "-ec", f"{PUBLISH} {token}")
    password = node.exec("cat", "admin.password")

    def backups() -> set[str]:
        return {e for e in node.exec(*documented_run("ls")).split() if e.endswith(".ssgb")}

    # The first new backup may have begun before the item was published.
    earlier = backups()
    wait_until(lambda: len(backups() - earlier) > 1, node.log.read_text, 180)
    newest = max(backups())
    node.exec("sh", "-ec", f"{PUBLISH.replace('hello', 'mistake')} {token}")
    assert node.stop() == 0
    with pytest.raises(ConnectionError):
        node.exec(*documented_run("sh"))
    assert "node.json" in node.exec("ls")
    node.exec(*(each.replace("FILE", newest) for each in documented_run("sh")))

    node = compose.up(file, name)
    node.until_healthy()
    assert "greeting=hello" in node.exec("ss-govern", "config", "get", "orders.properties", token)
    assert node.exec("cat", "admin.password") == password
    node.exec("ss-govern", "access", "confirm-restore", token)
    wait_until(lambda: "GOOD" in node.exec("sh", "-c", f"ss-govern doctor {token} || true"))


def test_ports_are_reachable_unless_they_give_rights(compose: Compose) -> None:
    """This holds under any user id, and the health check follows TLS in a file and a flag."""
    assert compose.up("one-node", "node", "tls", "init", "--out=tls", user=4711).ended() == 0
    tls = '[tls]\ncert = "tls/node-1.pem"\nkey = "tls/node-1.key"\nca = "tls/ca.pem"\n'
    (compose.folder / "volume-data/ss-govern.toml").write_text(tls)
    ports = {"nacos": 8848, "eureka": 8761, "zookeeper": 2181, "seata": 8091, "sentinel": 8858}
    ports |= {"spring-config": 8888, "telemetry-skywalking": 11800, "http": 7555}
    flags = [f"--{name}-port={port}" for name, port in ports.items()]
    flags += ["--dns-port=8600", "--dns-anonymous-roles=reader"]
    flags += ["--consul-port=8500", "--consul-host=127.0.0.1"]
    node = compose.up("one-node", "node", "server", *flags, user=4711)
    compose.until_open(node, 7420, 9848, 4317, 4318, *ports.values())
    access = "--token-file=admin.token", "--tls-ca=tls/ca.pem"
    gateway = Container(image(), compose.folder / "gateway", compose.hosts.launcher(1))
    gateway.mounts, gateway.user = node.mounts, node.user
    compose.stack.callback(gateway.kill)
    gateway.start(["gateway", *access])
    gateway.until_healthy()
    assert not any(map(compose.is_open, (8600, 8500, 8080)))
    assert node.log.read_text().count("nobody outside") == 1
    assert "SS_GOVERN_DNS_HOST=0.0.0.0" in node.log.read_text()
    assert "add --host 0.0.0.0" in gateway.log.read_text()
    assert [gateway.stop(), node.stop()] == [0, 0]


def test_the_sdk_reports_through_mapped_ports(compose: Compose) -> None:
    """Regression: the SDK sent its telemetry to the container's own port, which was not mapped."""
    rules = """
        add table nat
        add chain nat mapping { type nat hook prerouting priority -100; }
        add rule nat mapping tcp dport 17420 redirect to :7420
        add rule nat mapping tcp dport 14318 redirect to :4318
        add rule nat mapping tcp dport { 7420, 4318 } redirect to :1
    """
    subprocess.run([*compose.hosts.launcher(1), "nft", "-f-"], input=rules.encode(), check=True)
    node = compose.up("one-node", "node", SS_GOVERN_TELEMETRY_ADVERTISE_PORT="14318")
    compose.until_open(node, 17420, 14318)
    assert not compose.is_open(4318)
    token = node.exec("cat", "admin.token").strip()
    variables = f"SS_GOVERN_SERVER={compose.address}:17420", f"SS_GOVERN_TOKEN={token}"
    command = [*compose.hosts.launcher(2), "env", "-i", *variables, sys.executable, "-c", SERVICE]
    compose.stack.callback(compose.stack.enter_context(subprocess.Popen(command)).kill)

    def is_reported() -> bool:
        with compose.hosts.on(2), socket.create_connection(("127.0.0.1", 8000)) as caller:
            caller.sendall(b"GET /orders HTTP/1.0\r\n\r\n")
            caller.recv(100)
        return "mapped" in node.exec("ss-govern", "telemetry", "services", f"--token={token}")

    wait_until(is_reported, node.log.read_text, 120)


def test_a_failed_start_says_why_and_an_early_stop_works(compose: Compose) -> None:
    """Regression: a bind mount of root gave a traceback, and SIGTERM was lost during the start."""
    node = compose.up("one-node", "node")
    wait_until(lambda: any(_runs_python(each) for each in node.first_process()))
    assert node.stop() in (0, 143)
    shutil.rmtree(compose.folder / "volume-data")
    (compose.folder / "volume-data").mkdir(mode=0o700)
    for count, words in enumerate(("server", f"access init -d {DATA}", "gateway"), 1):
        assert compose.up("one-node", "node", *words.split()).ended() == 2
        assert node.log.read_text().count(f"chown -R 10001:10001 {DATA}") == count


def _runs_python(first: int) -> bool:
    return Path(f"/proc/{first}/comm").read_text() == "tini\n" and bool(children_of(first))


def test_three_nodes_get_what_machines_get(compose: Compose) -> None:
    """They have TLS, secret items, telemetry and a gateway, and a second `up` changes nothing."""
    assert [compose.up("three-nodes", "setup").ended() for _ in range(2)] == [0, 0]
    files = "three-nodes three-nodes-nacos"
    started = [compose.up(files, e) for e in ("node-1", "node-2", "node-3", "gateway")]
    for container, port in zip(started, (7421, 7431, 7441, 8080), strict=True):
        compose.until_open(container, port, 7420, 7430, 7440, 4317, 4318)
    compose.until_open(started[0], 8848, 8849, 8850, 9848, 9849, 9850)
    with compose.hosts.on(2):
        hook = MockReceiver(HookHandler, None, compose.hosts.address(2))
    with hook, ThreadPoolExecutor(1) as thread, ExitStack() as serving:
        thread.submit(hook.serve_forever)
        serving.callback(hook.shutdown)
        receiver = f'[ops]\ntype = "webhook"\nurl = "http://{hook.address}"\n'
        compose.create("three-nodes", "setup")[0].exec(*documented_run("tee"), given=receiver)
        wait_until(lambda: bool(started[0].exec("ss-govern", "alarms", "test", "ops")))
    started[1].exec("sh", "-ec", f"{PUBLISH} --secret")
    wait_until(lambda: started[2].exec("ss-govern", "doctor"), seconds=180)
    wait_until(lambda: list(compose.folder.glob("volume-backups/*.ssgb")), seconds=180)
    assert "cluster.secret" not in started[3].exec("ls", "/etc/ss-govern")


@pytest.mark.parametrize("file", ["nacos", "one-node", "three-nodes"] if has_engine() else [])
def test_an_engine_runs_the_file(file: str, tmp_path: Path) -> None:
    """Every container becomes healthy after one `up`."""
    project = "docker-compose", "-p", "ss-govern-test", "-f", ROOT / f"deploy/compose/{file}.yaml"
    try:
        tool(*project, "up", "--no-build", "--wait")
        if file == "nacos":
            tool(*project, "exec", "-T", "nacos", "sh", "-ec", PUBLISH)
            use_nacos((), "127.0.0.1:8848", tmp_path)
    finally:
        tool(*project, "down", "--volumes")
