"""The compose files on a real Docker engine: the manual's recipes run as they are printed.

The engine is the test bed's. With `ENGINE=machine` it is this machine's, as in the hosted CI.
"""

from __future__ import annotations

import json
import os
import shlex
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import httpx
import pytest
from bed_hosts import CACHE, ROOT, RUN, Terminal, host, hosts, recipe
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(900)

manual = partial(recipe, "operate/containers.md")
PROJECT = "ss-govern-test"
NACOS, ONE, THREE = (
    f"docker compose -f deploy/compose/{name}.yaml" for name in ("nacos", "one-node", "three-nodes")
)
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

uvicorn.run(ssgovern.asgi.govern(app, service="mapped", port=8000), port=8000)
"""


@pytest.fixture(scope="module")
def engine() -> Iterator[str | None]:
    if os.environ.get("ENGINE") == "machine":
        yield None
        return
    with hosts("engine") as is_new:
        if is_new:
            host("give_images", "engine", "docker")
            host("boot", "engine")
            host("docker", "engine")
        yield "engine"


@pytest.fixture
def docker(engine: str | None, tmp_path: Path) -> Iterator[Terminal]:
    """A project of its own keeps the tests away from other containers and volumes."""
    terminal = Terminal(engine, tmp_path, COMPOSE_PROJECT_NAME=PROJECT)
    if engine:
        pid = int((RUN / "engine/pid").read_text())
        terminal.variables["DOCKER_HOST"] = f"unix:///proc/{pid}/root/run/docker.sock"
        terminal.run(f"""
            mkdir -p bin .docker/cli-plugins
            ln -s {CACHE}/host/usr/bin/docker bin/
            ln -s {CACHE}/tools/bin/docker-compose .docker/cli-plugins/
        """)
    yield terminal
    terminal.run(f"docker compose -p {PROJECT} down --volumes --remove-orphans --timeout 0")


@contextmanager
def running(docker: Terminal, script: str) -> Iterator[None]:
    with docker.start(f"{script} > program.log 2>&1") as process:
        try:
            yield
        finally:
            process.terminate()


def use_nacos(docker: Terminal, password: str = "") -> None:
    """Wait until Nacos's Python client has registered, and has read `greeting=hello`."""
    program = (ROOT / "examples/clients/python/with_nacos_grpc.py").read_text()
    if password:
        program = program.replace(".build()", f'.username("nacos").password({password!r}).build()')
    docker.run("rm -rf .cache program.log")
    variables = "NACOS_ADDR=127.0.0.1:8848 ALIBABA_CLOUD_ECS_METADATA_DISABLED=true"
    output = (docker.folder / "program.log").read_text
    with running(docker, f"{variables} {CACHE}/client/bin/python -c {shlex.quote(program)}"):
        for line in ("orders: 127.0.0.1:8013", "config: greeting=hello"):
            wait_until(lambda line=line: line in output(), output, 180)


def up_with(docker: Terminal, compose: str, service: str, **changes: object) -> None:
    docker.run(f"{compose} -f - up -d --wait", json.dumps({"services": {service: changes}}))


def is_open(docker: Terminal, address: str, port: int) -> bool:
    with docker.network(), socket.socket() as probe:
        return not probe.connect_ex((address, port))


def address_of(docker: Terminal, service: str) -> str:
    """Return a container's own address, because the engine itself accepts at a published port."""
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    return docker.run(f"docker inspect -f '{template}' {PROJECT}-{service}-1").strip()


def test_one_up_replaces_nacos_and_a_backup_is_restored(docker: Terminal) -> None:
    """A real client works without a login, and then with one; a browser finds the console."""
    inside = f"{NACOS} exec nacos"
    password = docker.run(manual("nacos cat admin.password")).split()[-1]
    docker.run(f"{inside} sh -ec '{PUBLISH}'")
    docker.run(f"{inside} curl -fsS http://127.0.0.1:8848/nacos/v1/console/health/readiness")
    use_nacos(docker)
    with (
        docker.network(),
        httpx.Client(trust_env=False, follow_redirects=True, timeout=60) as browser,
    ):
        form = browser.get("http://127.0.0.1:8848/nacos/", headers={"accept": "text/html"})
        assert (form.url.port, form.url.path) == (7421, "/login")
        origin, login = {"origin": "http://127.0.0.1:7421"}, form.url.join("/login")
        page = browser.post(login, data={"user": "admin", "password": password}, headers=origin)
        assert (page.status_code, page.url.path != "/login") == (200, True)

    docker.run(f"{inside} ss-govern backup /var/lib/ss-govern-backups/FILE")
    docker.run(f"{inside} sh -ec '{PUBLISH.replace('hello', 'mistake')}'")
    assert docker.attempt(manual("before-restore").replace("FILE", "MISTYPED"))[0]
    restored = docker.attempt(manual("before-restore"))[1]
    assert "File exists" not in restored, "a mistyped name must move no data"
    assert "GOOD" in restored, restored
    assert "confirm-restore" not in restored, restored
    docker.run(f"{inside} ss-govern doctor")

    logins = {
        "SS_GOVERN_NACOS_ANONYMOUS_ROLES": "",
        "SS_GOVERN_ACCESS_APP_USER": "nacos",
        "SS_GOVERN_ACCESS_APP_PASSWORD": "of-the-applications",
    }
    up_with(docker, NACOS, "nacos", environment=logins)
    use_nacos(docker, "of-the-applications")
    with docker.network():
        url = (
            "http://127.0.0.1:8848/nacos/v1/cs/configs?dataId=orders.properties&group=DEFAULT_GROUP"
        )
        assert httpx.get(url, trust_env=False, timeout=60).status_code == 403
    assert docker.run(f"{inside} cat admin.password").strip() == password
    log = docker.run(f"{NACOS} logs")
    assert not [secret for secret in (password, "of-the-applications") if secret in log]


def test_the_sdk_reports_through_mapped_ports(docker: Terminal) -> None:
    """Regression: the SDK sent its telemetry to the container's own port, which was not mapped."""
    token = docker.run(manual("one-node.yaml up")).split()[-1]
    mapped = """
        services:
          node:
            ports: !override ["127.0.0.1:17420:7420", "127.0.0.1:14318:4318"]
            environment: {SS_GOVERN_TELEMETRY_ADVERTISE_PORT: 14318}
    """
    docker.run(f"{ONE} -f - up -d --wait", mapped)
    docker.variables |= {"SS_GOVERN_SERVER": "127.0.0.1:17420", "SS_GOVERN_TOKEN": token}

    def is_reported() -> bool:
        with docker.network(), socket.create_connection(("127.0.0.1", 8000)) as caller:
            caller.sendall(b"GET /orders HTTP/1.0\r\n\r\n")
            caller.recv(100)
        return (
            "mapped"
            in docker.attempt(f"{ONE} exec node ss-govern telemetry services --token={token}")[1]
        )

    with running(docker, f"python -c {shlex.quote(SERVICE)}"):
        wait_until(is_reported, (docker.folder / "program.log").read_text, 180)


def test_ports_are_reachable_unless_they_give_rights(docker: Terminal) -> None:
    """This holds under any user id, and the health check follows TLS in a file and a flag."""
    tls = '[tls]\ncert = "tls/node-1.pem"\nkey = "tls/node-1.key"\nca = "tls/ca.pem"\n'
    prepare = "cat > ss-govern.toml; ss-govern tls init --out=tls"
    docker.run(f"{ONE} run --rm --user 4711:4711 --entrypoint sh node -ec '{prepare}'", tls)
    ports = {"nacos": 8848, "eureka": 8761, "zookeeper": 2181, "seata": 8091, "sentinel": 8858}
    ports |= {"spring-config": 8888, "telemetry-skywalking": 11800, "http": 7555}
    flags = [f"--{name}-port={port}" for name, port in ports.items()]
    flags += ["--dns-port=8600", "--dns-anonymous-roles=reader"]
    flags += ["--consul-port=8500", "--consul-host=127.0.0.1"]
    up_with(docker, ONE, "node", user="4711:4711", command=["server", *flags])
    is_reached = partial(is_open, docker, address_of(docker, "node"))
    wait_until(lambda: all(map(is_reached, (7420, 9848, 4317, 4318, *ports.values()))), seconds=180)
    gateway = "ss-govern gateway --token-file=admin.token --tls-ca=tls/ca.pem"
    with running(docker, f"{ONE} exec node {gateway}"):
        docker.until(f"{ONE} exec node curl -s 127.0.0.1:8080")
        assert not any(map(is_reached, (8600, 8500, 8080)))
    assert "add --host 0.0.0.0" in docker.run("cat program.log")
    log = docker.run(f"{ONE} logs")
    assert log.count("nobody outside") == 1
    assert "SS_GOVERN_DNS_HOST=0.0.0.0" in log
    assert docker.run(f"{ONE} stop; docker wait {PROJECT}-node-1").split()[-1] == "0"


def test_a_failed_start_says_why_and_an_early_stop_works(docker: Terminal) -> None:
    """Regression: a bind mount of root gave a traceback, and SIGTERM was lost during the start."""
    stopped = docker.run(f"{ONE} up -d; {ONE} stop; docker wait {PROJECT}-node-1")
    assert stopped.split()[-1] in ("0", "143")
    for words in ("server --trusted-network", "access init -d /var/lib/ss-govern", "gateway"):
        of_root = "--network none --tmpfs /var/lib/ss-govern:uid=0,mode=755"
        code, output = docker.attempt(f"docker run --rm {of_root} ss-govern {words}")
        assert (code, "chown -R 10001:10001 /var/lib/ss-govern" in output) == (2, True), output


def test_three_nodes_get_what_machines_get(docker: Terminal) -> None:
    """They have TLS, secret items, telemetry and a gateway, and a second `up` keeps them."""
    docker.run(manual("node-1 ss-govern doctor"))
    docker.run(f"{THREE} exec node-2 sh -ec '{PUBLISH} --secret'")
    docker.run("cat > receivers.toml", '[ops]\ntype = "webhook"\nurl = "http://127.0.0.1:9"\n')
    docker.run(manual("--entrypoint tee"))
    docker.variables["COMPOSE_PROFILES"] = "gateway"
    docker.run(manual("three-nodes-nacos.yaml"))
    ports = 7420, 7421, 7430, 7431, 7440, 7441, 4317, 4318, 8080, 8848, 8849, 8850, 9848, 9849, 9850
    is_reached = partial(is_open, docker, address_of(docker, "network"))
    wait_until(lambda: all(map(is_reached, ports)), seconds=180)
    token = docker.run(f"{THREE} exec node-1 cat /etc/ss-govern/admin.token").strip()
    docker.variables |= {"SS_GOVERN_TLS_CA": "ca.pem", "SS_GOVERN_TOKEN": token}
    assert "greeting=hello" in docker.run("ss-govern config get orders.properties")
    assert "[ops]" in docker.run(f"{THREE} exec node-1 cat /etc/ss-govern/receivers.toml")
    assert "cluster.secret" not in docker.run(f"{THREE} exec gateway ls /etc/ss-govern")
    docker.until(f"{THREE} exec node-1 ls /var/lib/ss-govern-backups | grep ssgb")
