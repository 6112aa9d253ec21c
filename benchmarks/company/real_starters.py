"""Real JVMs with the starter among the models: the application in `examples/spring`.

`make compat` builds it for both starters. Each JVM imports an item, and shows its value beside the
answer of `stock`, which this process serves. It gets two requests a second, and none may fail.
"""

import asyncio
import os
import subprocess
from pathlib import Path

import httpx

from benchmarks.company.fleet import Fleet
from benchmarks.harness.contender import HOST, StartError, dying_with_us, free_port
from benchmarks.harness.load import LoadError

JAR = "spring/example/target/cart.jar"
_JVMS = 3
_ITEM = "cart.properties"
_WAIT_S_MAX = 600.0
_PAUSE_S = 0.5
_STOCK = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok"


async def _serve_stock(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.write(_STOCK)
    writer.close()


class RealStarters:
    """A few instances of the service `cart`."""

    def __init__(self, fleet: Fleet, jar: Path) -> None:
        self._fleet, self._installation, self._jar = fleet, fleet.installation, jar
        self._titles = dict.fromkeys((free_port() for _ in range(_JVMS)), "")
        """What each JVM has shown last, by its port. Empty until its first call has succeeded."""
        self._version = 0

    async def run(self) -> None:
        """Run the JVMs until cancelled. Raises StartError if one exits."""
        async with (
            await asyncio.start_server(_serve_stock, HOST, 0) as stock,
            httpx.AsyncClient(trust_env=False, timeout=_WAIT_S_MAX) as web,
            self._installation.connect() as registry,
            asyncio.TaskGroup() as tasks,
        ):
            await registry.configuration.publish(_ITEM, "cart.title=v0")
            await registry.register("stock", host=HOST, port=stock.sockets[0].getsockname()[1])
            for port in self._titles:
                tasks.create_task(self._run(port, web))

    async def _run(self, port: int, web: httpx.AsyncClient) -> None:
        installation = self._installation
        (home := installation.directory / f"real-starter-{port}").mkdir()
        argv = ["java", "-Xmx200m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        argv += [f"-Duser.home={home}", "-jar", str(self._jar), f"--server.port={port}"]
        argv.append(f"--ssgovern.server={installation.addresses('http')}")
        env = {"PATH": os.environ["PATH"], "SS_GOVERN_TOKEN": installation.program_token}
        if installation.ca is not None:
            env["SS_GOVERN_TLS_CA"] = str(installation.ca)
        with (home / "output").open("wb") as output:
            process = subprocess.Popen(
                [*dying_with_us(), *argv], cwd=home, env=env, stdout=output, stderr=output
            )
        try:
            while process.poll() is None:
                await self._call(port, web)
                await asyncio.sleep(_PAUSE_S)
            raise StartError(f"a real starter exited: see {output.name}")
        finally:
            process.kill()
            process.wait()

    async def _call(self, port: int, web: httpx.AsyncClient) -> None:
        try:
            response = (await web.get(f"http://{HOST}:{port}/")).raise_for_status()
        except httpx.HTTPError:
            # Until its first success, the JVM is still starting.
            if self._titles[port]:
                self._fleet.losses["failed calls of real starters"] += 1
        else:
            self._titles[port] = response.text.partition("-")[0]

    async def until_current(self) -> None:
        """Wait until each JVM is registered, and shows the newest item. Raises LoadError."""
        wanted = {f"v{self._version}"}
        try:
            async with asyncio.timeout(_WAIT_S_MAX), self._installation.connect() as registry:
                while {*self._titles.values()} != wanted or len(await registry.get("cart")) < _JVMS:
                    await asyncio.sleep(_PAUSE_S)
        except TimeoutError:
            raise LoadError(f"wanted {_JVMS} instances with {wanted}: {self._titles}") from None

    async def change(self) -> None:
        """Change the item, and wait until each JVM has it."""
        self._version += 1
        async with self._installation.connect() as registry:
            await registry.configuration.publish(_ITEM, f"cart.title=v{self._version}")
        await self.until_current()
