"""The servers with which ours are compared: Nacos, alone or as a cluster, and r-nacos."""

import asyncio
import getpass
import io
import os
import re
import shutil
import signal
import subprocess
import zipfile
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from pathlib import Path

import httpx

from benchmarks.company.plan import Company
from benchmarks.company.servers import BUILT, WAIT_S_MAX, Installation, ServerProcess, serving
from benchmarks.harness.contender import HOST, Place, free_port
from benchmarks.harness.load import LoadError
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.nacos_cases import port_pair

RNACOS, RNACOS_VERSION = "r-nacos", "0.8.8"
_RNACOS_ROOT = BUILT / f"rnacos-{RNACOS_VERSION}"
_SCHEMA = "META-INF/mysql-schema.sql"
_SCHEMA_MODULES = re.compile(r"/nacos-(config|datasource-plugin-mysql)-\d")
_STARTED = "Nacos started successfully"
"""Nacos opens its gRPC port early, and refuses requests until it has printed this."""
_API_STARTED = "Nacos Server API started successfully"
_USER_CACHE_S = 16.0


def _nacos(place: Place, jar: Path, port: int, settings: Mapping[str, object]) -> ServerProcess:
    opened = ("java.lang", "java.lang.reflect", "java.util")
    argv = [
        "java",
        "-Xms2g",
        "-Xmx2g",
        *(f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in opened),
    ]
    argv += [f"-D{prefix}.home={place.directory}" for prefix in ("nacos", "user")]
    argv += [f"-Dnacos.server.ip={HOST}", f"-Dnacos.remote.grpc.listen.ip={HOST}"]
    argv += ["-Ddb.pool.config.connectionTimeout=60000"]
    # Nacos 3 has another name for its port, and would also start a console.
    argv += [f"-Dnacos.server.main.port={port}", "-Dnacos.deployment.type=server"]
    argv += [f"-D{name}={value}" for name, value in settings.items()]
    argv += ["-jar", str(jar.resolve()), f"--server.port={port}", f"--server.address={HOST}"]
    (place.directory / "conf").mkdir(parents=True, exist_ok=True)
    return ServerProcess(argv, place, {"nacos": port})


@asynccontextmanager
async def nacos_server(place: Place, jar: Path) -> AsyncIterator[Installation]:
    """Run `nacos-server.jar` of Nacos 2 or 3 standalone, and let clients in without a login."""
    # Its embedded database fails concurrent inserts while it allocates ids.
    settings = {"nacos.standalone": "true", "derby.language.sequence.preallocator": 1_000_000}
    settings |= {"nacos.core.auth.enabled": "false", **_keys()}
    server = _nacos(place.member(1), jar, port_pair(), settings)
    async with serving(Installation(place.directory, [server])) as running:
        is_2 = nacos_version(jar).startswith("Nacos 2")
        await server.until_logged(_STARTED if is_2 else _API_STARTED)
        yield running


def _keys() -> dict[str, str]:
    """Return the keys without which Nacos 3, or Nacos 2 with logins, does not start."""
    token_key = os.urandom(32).hex()
    return {
        "nacos.core.auth.server.identity.key": "identity",
        "nacos.core.auth.server.identity.value": os.urandom(8).hex(),
        "nacos.core.auth.plugin.nacos.token.secret.key": token_key,
        "nacos.plugin.auth.nacos.token.secret.key": token_key,  # its name in Nacos 3.3
    }


def cluster_settings(ports: list[int], database_port: int) -> dict[str, str]:
    """Return the properties of a cluster with logins, whose database is called `test`."""
    return {
        "nacos.standalone": "false",
        "nacos.core.member.lookup.type": "file",
        "nacos.member.list": ",".join(f"{HOST}:{port}" for port in ports),
        # Without a list of members, Nacos would ask a public host for one.
        "address.server.domain": HOST,
        "nacos.remote.grpc.listen.ip": HOST,
        "spring.sql.init.platform": "mysql",
        "db.num": "1",
        "db.url.0": f"jdbc:mysql://{HOST}:{database_port}/test?useSSL=false",
        "db.user.0": "root",
        "db.password.0": "any",
        "nacos.core.auth.enabled": "true",
        "nacos.core.auth.caching.enabled": "true",
        **_keys(),
    }


def schema_in(jar: Path) -> list[str]:
    """Return the statements that create Nacos's tables."""
    with zipfile.ZipFile(jar) as outer:
        # Newer versions of Nacos 3 have moved the script into the plugin.
        modules = filter(_SCHEMA_MODULES.search, outer.namelist())
        paths = (zipfile.Path(io.BytesIO(outer.read(name)), _SCHEMA) for name in modules)
        script = next(filter(zipfile.Path.exists, paths)).read_text("utf-8")
    return re.findall(r"(?ms)^(?:CREATE|INSERT) .*?;\s*$", script)


@asynccontextmanager
async def nacos_cluster(place: Place, jar: Path, company: Company) -> AsyncIterator[Installation]:
    """Run three servers of Nacos 2 on MariaDB, with a login for each team but without TLS."""
    database = _mariadb(place.member(0), schema_in(jar))
    database.start()
    try:
        await database.until_logged("ready for connections")
        # Nacos also binds the port after its gRPC port.
        ports = [port_pair() for _ in range(6)][::2]
        settings = cluster_settings(ports, database.ports["mysql"])
        servers = [_nacos(place.member(n), jar, port, settings) for n, port in enumerate(ports, 1)]
        async with serving(Installation(place.directory, servers, databases=[database])) as running:
            for server in servers:
                await server.until_logged(_STARTED)
            await _add_nacos_users(running, company)
            yield running
    finally:
        await database.end(signal.SIGKILL)


def _mariadb(place: Place, schema: list[str]) -> ServerProcess:
    home, port = place.directory, free_port()
    home.mkdir()
    statements = ("CREATE DATABASE test;", "USE test;", *schema)
    (home / "init.sql").write_text(
        "".join(" ".join(statement.split()) + "\n" for statement in statements)
    )
    argv = ["/usr/sbin/mariadbd", "--no-defaults", f"--user={getpass.getuser()}", "--socket=socket"]
    argv += [f"--datadir={home}", f"--init-file={home}/init.sql", "--character-set-server=utf8mb4"]
    argv += [f"--bind-address={HOST}", f"--port={port}", "--skip-grant-tables"]
    return ServerProcess(argv, place, {"mysql": port})


async def _add_nacos_users(nacos: Installation, company: Company) -> None:
    url = f"http://{HOST}:{nacos.servers[0].ports['nacos']}/nacos/v1/auth/"
    async with httpx.AsyncClient(base_url=url, trust_env=False, timeout=WAIT_S_MAX) as http:

        async def post(path: str, **form: str) -> httpx.Response:
            return (await http.post(path, data=form)).raise_for_status()

        await post("users/admin", password=nacos.password)
        await asyncio.sleep(_USER_CACHE_S)
        login = await post("users/login", username="nacos", password=nacos.password)
        nacos.admin_token = http.headers["accessToken"] = login.json()["accessToken"]
        for team in dict.fromkeys(service.team for service in company.services):
            await post("users", username=team, password=nacos.password)
            await post("roles", username=team, role="program")
        await post("permissions", role="program", resource="*:*:*", action="rw")
    await asyncio.sleep(_USER_CACHE_S)


def build_rnacos() -> Path:
    """Return r-nacos, and build it from its crate if necessary. Raises FileNotFoundError."""
    if not (program := _RNACOS_ROOT / "bin" / "rnacos").exists():
        if shutil.which("cargo") is None:
            raise FileNotFoundError("r-nacos is built with cargo, which is not installed")
        install = ["cargo", "install", "--locked", f"rnacos@{RNACOS_VERSION}"]
        subprocess.run([*install, "--root", _RNACOS_ROOT], check=True)
    return program


@asynccontextmanager
async def rnacos_server(place: Place) -> AsyncIterator[Installation]:
    """Run r-nacos with one worker, without its console and without access control."""
    port = port_pair()
    settings = {"SDK_HOST": HOST, "HTTP_PORT": port, "HTTP_CONSOLE_PORT": 0, "HTTP_WORKERS": 1}
    variables = [f"RNACOS_{name}={value}" for name, value in settings.items()]
    # By default it logs every request, which the other servers do not.
    argv = ["env", "RUST_LOG=warn", "RNACOS_DATA_DIR=data", *variables, str(build_rnacos())]
    server = ServerProcess(argv, place.member(1), {"nacos": port})
    async with serving(Installation(place.directory, [server])) as running:
        # Until it has elected itself, it acknowledges writes without storing them.
        async with asyncio.timeout(WAIT_S_MAX):
            while not await _accepts_writes(port):
                await asyncio.sleep(0.5)
        yield running


async def _accepts_writes(port: int) -> bool:
    try:
        with closing(await NacosConnection.open((HOST, port), b"config")) as connection:
            await connection.publish(b"ready", b"yes")
            await connection.read(b"ready")
    except LoadError:
        return False
    return True


def nacos_version(jar: Path) -> str:
    """Return the name and version of the server in `nacos-server.jar`."""
    with zipfile.ZipFile(jar) as archive:
        [version] = re.findall(r"/nacos-core-(.+)\.jar", "\n".join(archive.namelist()))
    return f"Nacos {version}"
