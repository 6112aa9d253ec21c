"""Keeps one Envoy running in an agent's directory.

Invariants: Envoy outlives an agent that is killed, and the next agent in the directory takes it
over; a signal goes only to the process that holds the directory's lock for Envoy.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress

import httpx

from ssgovern.errors import ConfigError, UnavailableError
from ssgovern.gateway.envoy.binary import EnvoyBinary
from ssgovern.gateway.envoy.bootstrap import envoy_bootstrap
from ssgovern.gateway.envoy.directory import AgentDirectory, try_lock
from ssgovern.runtime.backoff import Backoff
from ssgovern.runtime.container import cores_max

_POLL_S = 0.1
_RESTART_PAUSE_MAX_S = 5.0
_STABLE_S = 10.0
"""An Envoy that lived this long is restarted at once."""
_ADMIN_S = 10.0
_EXIT_S = 5.0


class EnvoySupervisor:
    """Starts or adopts Envoy, restarts it, and ends it."""

    def __init__(
        self,
        binary: EnvoyBinary,
        directory: AgentDirectory,
        service: str,
        announce: Callable[[str], object],
        *,
        concurrency: int | None = None,
        heap_bytes_max: int = 0,
        log_level: str = "error",
    ) -> None:
        """`concurrency` is the number of Envoy's workers; by default one for each core."""
        self.is_adopted = False
        """Whether the running Envoy was started by an earlier agent."""
        self._binary = binary
        self._directory = directory
        self._service = service
        self._announce = announce
        self._heap_bytes_max = heap_bytes_max
        self._options = ["--log-level", log_level]
        # `--cpuset-threads` ignores a container's CPU quota.
        concurrency = concurrency or min(cores_max(), os.cpu_count() or 1)
        self._options += (
            ["--concurrency", str(concurrency)] if concurrency else ["--cpuset-threads"]
        )
        self._child: subprocess.Popen[bytes] | None = None
        self._adopted: int | None = None

    def __repr__(self) -> str:
        return f"<EnvoySupervisor pid={self.pid}>"

    @property
    def pid(self) -> int | None:
        """The running Envoy's process id, or None."""
        with self._directory.envoy_lock.open("a+") as lock:
            if try_lock(lock.fileno()):
                return None
            lock.seek(0)
            return int(lock.read())

    async def stop_if_drained(self) -> None:
        """End an Envoy whose agent was killed during `drain`: its ports would never open again."""
        if not self._directory.bootstrap.exists():
            await self.stop()

    def start(self) -> None:
        """Adopt the directory's Envoy, or start one. Raises ConfigError."""
        pid = self._adopted = self.pid
        self.is_adopted = pid is not None
        if pid is not None:
            self._announce(f"took over the running Envoy, process {pid}")
            return
        directory, path = self._directory, self._binary.path
        bootstrap = envoy_bootstrap(
            self._service, directory.envoy_socket, directory.admin_socket, self._heap_bytes_max
        )
        directory.bootstrap.write_text(json.dumps(bootstrap))
        command = [
            *(str(path), "--config-path", str(directory.bootstrap), "--disable-hot-restart"),
            *("--drain-strategy", "immediate", "--file-flush-interval-msec", "1000"),
            *self._options,
        ]
        with directory.envoy_lock.open("w") as lock:
            try_lock(lock.fileno())
            try:
                # In a session of its own, Envoy does not receive the terminal's Ctrl-C.
                self._child = subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    pass_fds=[lock.fileno()],
                    start_new_session=True,
                )
            except OSError as error:
                raise ConfigError(f"cannot run {path}: {error.strerror}") from None
            lock.write(str(self._child.pid))
        self._announce(f"Envoy is {path} ({self._binary.origin}), process {self._child.pid}")

    async def keep_running(self) -> None:
        """Restart Envoy whenever it ends. Raises ConfigError if the first never came up."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(first_s=_POLL_S, most_s=_RESTART_PAUSE_MAX_S)
        has_answered = self.is_adopted
        while True:
            started_s = loop.time()
            while not has_answered and self.pid is not None:
                with suppress(UnavailableError):
                    has_answered = bool(await self.admin("/server_info"))
                await asyncio.sleep(_POLL_S)
            await self._ended()
            if not has_answered:
                raise ConfigError(
                    f"{self._binary.path} ended at its start (see above). Name an Envoy of version"
                    " 1.40 or later with --envoy"
                )
            self._announce("Envoy has ended; starting it again")
            if loop.time() - started_s > _STABLE_S:
                backoff.reset()
            else:
                await asyncio.sleep(backoff.next_pause_s())
            try:
                self.start()
            except ConfigError as error:
                self._announce(error.message)

    async def admin(self, path: str, method: str = "GET") -> str:
        """Return the answer of Envoy's admin interface. Raises UnavailableError."""
        transport = httpx.AsyncHTTPTransport(uds=str(self._directory.admin_socket), verify=False)
        try:
            async with httpx.AsyncClient(transport=transport, trust_env=False) as client:
                response = await client.request(method, f"http://envoy{path}", timeout=_ADMIN_S)
                return response.raise_for_status().text
        except httpx.HTTPError as error:
            raise UnavailableError(f"Envoy does not answer {path}: {error!r}") from error

    async def wait_ready(self) -> None:
        """Wait until Envoy has its first configuration and accepts requests."""
        while True:
            with suppress(UnavailableError):
                await self.admin("/ready")
                return
            await asyncio.sleep(_POLL_S)

    async def drain(self, timeout_s: float) -> None:
        """Refuse new connections, and wait for the requests in flight."""
        self._directory.bootstrap.unlink(missing_ok=True)
        try:
            # The first makes each answer close its connection; the second closes the ports.
            await self.admin("/drain_listeners?graceful", "POST")
            await self.admin("/drain_listeners", "POST")
        except UnavailableError as error:
            self._announce(f"Envoy was not drained: {error}")
        else:
            self._directory.leaving.touch()
            await self.wait_idle(timeout_s)

    async def wait_idle(self, timeout_s: float) -> None:
        """Wait until no request is in flight."""
        active = r"/stats?filter=^http\..*\.downstream_rq_active$"
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    # A client may be about to use a connection that is idle now.
                    await asyncio.sleep(2 * _POLL_S)
                    lines = (await self.admin(active)).splitlines()
                    if all(line.endswith(": 0") or "http.admin." in line for line in lines):
                        return
        except TimeoutError:
            self._announce(f"requests are still in flight after {timeout_s:g} s; ending them")
        except UnavailableError as error:
            self._announce(f"Envoy was not drained: {error}")

    async def stop(self) -> None:
        """End Envoy at once. Cancel `keep_running` first."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            if (pid := self.pid) is not None:
                with suppress(ProcessLookupError):
                    os.killpg(pid, number)
            with suppress(TimeoutError):
                async with asyncio.timeout(_EXIT_S):
                    return await self._ended()
        return None

    async def _ended(self) -> None:
        # An Envoy that was adopted is not our child, so there is nothing to wait on.
        while self.pid is not None or (self._child is not None and self._child.poll() is None):
            await asyncio.sleep(_POLL_S)
        # After an upgrade in place it is our child after all, and would remain as a zombie.
        with suppress(ChildProcessError):
            while self._adopted is not None and not os.waitpid(self._adopted, os.WNOHANG)[0]:
                await asyncio.sleep(_POLL_S)
        self._adopted = None
