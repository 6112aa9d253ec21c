"""The real Java, Go and Python clients of Nacos from `examples/clients`, among the models.

`make compat` installs them. Each registers `orders`, and prints that service's list and its
configuration whenever they change. They send no credentials, so the port needs anonymous roles.
"""

import asyncio
import os
import subprocess
from pathlib import Path

from benchmarks.company.fleet import Fleet
from benchmarks.harness.contender import StartError, dying_with_us, free_port
from benchmarks.harness.load import LoadError

_ITEM = "orders.properties"
_WAIT_S_MAX = 300.0
_PYTHON_WITH_TLS = """
import runpy, sys
from v2.nacos import ClientConfigBuilder
from v2.nacos.common.client_config import TLSConfig

program, *files = sys.argv[1:]
build = ClientConfigBuilder.build
ClientConfigBuilder.build = lambda self: build(self.tls_config(TLSConfig(True, True, *files)))
runpy.run_path(program)
"""
"""Unlike the other two, the Python library reads no TLS settings from its environment."""


class RealClients:
    """One program in each language."""

    def __init__(self, fleet: Fleet, installed: Path) -> None:
        self._fleet = fleet
        self._installation = installation = fleet.installation
        self._home = installation.directory / "real-clients"
        self._env = {"PATH": os.environ["PATH"], "HOME": str(self._home)}
        self._env["NACOS_ADDR"] = installation.addresses("nacos")
        java = ["java", "-Xmx160m", "-XX:TieredStopAtLevel=1", f"-Duser.home={self._home}"]
        python = [
            f"{installed}/python/.venv-grpc/bin/python",
            f"{installed}/python/with_nacos_grpc.py",
        ]
        if (ca := installation.ca) is not None:
            prefix = "nacos.remote.client.rpc.tls."
            java += [f"-D{prefix}enable=true", f"-D{prefix}trustCollectionChainPath=file:{ca}"]
            java += [f"-D{prefix}trustAll=false"]
            prefix = prefix.replace(".", "_")
            self._env |= {f"{prefix}enable": "true", f"{prefix}trustCollectionChainPath": str(ca)}
            python[1:1] = "-c", _PYTHON_WITH_TLS
            python += [str(ca.with_name(name)) for name in (ca.name, "node.pem", "node.key")]
        self._commands = {
            "Java": [*java, "-jar", f"{installed}/java/nacos/target/nacos.jar"],
            "Go": [f"{installed}/go/bin/nacos"],
            "Python": python,
        }
        self._listed = dict.fromkeys(self._commands, 0)
        self._configs = dict.fromkeys(self._commands, "")
        self._version = 0

    async def run(self) -> None:
        """Run the programs until cancelled. Raises StartError if one exits."""
        async with self._installation.connect() as registry:
            await registry.configuration.publish(_ITEM, "greeting=v0")
        async with asyncio.TaskGroup() as tasks:
            for language in self._commands:
                tasks.create_task(self._run(language))

    async def _run(self, language: str) -> None:
        folder = self._home / language
        folder.mkdir(parents=True)
        argv, env = self._commands[language], {**self._env, "PORT": str(free_port())}
        with (folder / "output").open("wb") as output, (folder / "output").open("rb") as printed:
            process = subprocess.Popen(
                [*dying_with_us(), *argv], cwd=folder, env=env, stdout=output, stderr=output
            )
            try:
                rest = b""
                while process.poll() is None:
                    *lines, rest = (rest + printed.read()).split(b"\n")
                    for line in lines:
                        self._on_line(language, line.decode(errors="replace"))
                    await asyncio.sleep(0.2)
                raise StartError(f"the {language} client exited: see {output.name}")
            finally:
                process.kill()
                process.wait()

    def _on_line(self, language: str, line: str) -> None:
        subject, _, text = line.partition(":")
        if subject == "config":
            self._configs[language] = text.strip()
        elif subject == "orders":
            if len(text.split()) < self._listed[language]:
                self._fleet.losses[f"lists of the real {language} client"] += 1
            self._listed[language] = len(text.split())

    async def until_current(self) -> None:
        """Wait until each program has the whole list and the newest item. Raises LoadError."""
        wanted = {len(self._commands)}, {f"greeting=v{self._version}"}
        try:
            async with asyncio.timeout(_WAIT_S_MAX):
                while (set(self._listed.values()), set(self._configs.values())) != wanted:
                    await asyncio.sleep(0.2)
        except TimeoutError:
            raise LoadError(f"wanted {wanted}, but saw {self._listed}, {self._configs}") from None

    async def change(self) -> None:
        """Change the item, and wait until each program has it."""
        self._version += 1
        async with self._installation.connect() as registry:
            await registry.configuration.publish(_ITEM, f"greeting=v{self._version}")
        await self.until_current()
