"""The zoo's node and its other processes. Each is stopped by its id, and dies with this one."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp

from benchmarks.harness.contender import dying_with_us, free_port

ROOT = Path(__file__).parents[2]
COMMAND = (sys.executable, "-m", "ssgovern.cli.main")
_ONCE = {"connection": "close"}
"""On a busy machine, an idle connection may be closed just as it is used again."""
_API = "/api/v1/namespaces/default"


async def until(condition: Callable[[], Awaitable[object]], seconds: float = 600) -> None:
    """Wait for a condition. Raises TimeoutError."""
    async with asyncio.timeout(seconds):
        while not await condition():
            await asyncio.sleep(2)


class Place:
    """One node with its collector. The output of every process is a file in `folder`."""

    def __init__(self, folder: Path, http: aiohttp.ClientSession) -> None:
        self.folder, self.http = folder, http
        port, self._http_port, otlp_port = free_port(), free_port(), free_port()
        self.address = f"127.0.0.1:{port}"
        self._env = {k: v for k, v in os.environ.items() if not k.startswith("SS_GOVERN")} | {
            "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH")))),
            "SS_GOVERN_SERVER": self.address,
            "SS_GOVERN_TIMEOUT": "60",
            "SS_GOVERN_STATE_DIR": str(folder),
            "XDG_CACHE_HOME": str(folder),
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{otlp_port}",
        }
        self.starting = asyncio.Semaphore(3)
        """Held while something starts, so that the starts do not starve the running services."""
        self._processes: list[subprocess.Popen[bytes]] = []
        self.start(
            "node",
            *(*COMMAND, "server", "--data-dir", "data"),
            SS_GOVERN_LISTEN_PORT=str(port),
            SS_GOVERN_HTTP_PORT=str(self._http_port),
            SS_GOVERN_TELEMETRY_HTTP_PORT=str(otlp_port),
            SS_GOVERN_TELEMETRY_GRPC_PORT=str(free_port()),
        )

    def start(self, name: str, *command: object, **env: str) -> subprocess.Popen[bytes]:
        """Start a process."""
        with (self.folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [*dying_with_us(), *map(str, command)],
                cwd=self.folder,
                env=self._env | env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._processes.append(process)
        return process

    def close(self) -> None:
        """Stop all processes, the node last."""
        for process in self._processes[1:]:
            process.terminate()
        for process in reversed(self._processes):
            stop(process)

    async def get(self, path: str) -> Any:
        """Return an answer of the HTTP API, or an empty one if there is none yet."""
        try:
            url = f"http://127.0.0.1:{self._http_port}{path}"
            async with self.http.get(url, headers=_ONCE) as answer:
                return await answer.json() if answer.ok else {}
        except aiohttp.ClientConnectionError:
            return {}

    async def post(self, path: str, **body: object) -> None:
        """Change something in the namespace. Raises RuntimeError if the node refuses."""
        url = f"http://127.0.0.1:{self._http_port}{_API}{path}"

        async def is_accepted() -> bool:
            async with self.http.post(url, json=body, headers=_ONCE) as answer:
                if not answer.ok and answer.status not in (503, 504):
                    raise RuntimeError(await answer.text())
                return answer.ok

        await until(is_accepted)

    async def rollout(self, service: str) -> Any:
        """Return a service's newest rollout."""
        while not (found := await self.get(f"{_API}/services/default/{service}/rollout")):
            await asyncio.sleep(2)
        return found

    async def runs(self, service: str, version: str | None = None, port: int = 0) -> bool:
        """Whether a healthy instance of a version, or at a port, is listed."""
        found = await self.get(f"{_API}/services/default/{service}")
        healthy = (instance for instance in found.get("instances", ()) if instance["healthy"])
        return any(
            instance["version"] == version or instance["port"] == port for instance in healthy
        )


def stop(process: subprocess.Popen[bytes]) -> None:
    """End a process, by force if it takes long."""
    process.terminate()
    try:
        process.wait(15)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
