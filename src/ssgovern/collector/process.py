"""Assembles a collector and runs it until it is told to stop.

With several `processes`, the first starts the others. Each is an ordinary collector that shares the
configured ports. Its directory, its id and the HTTP port that it registers are its own.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import resource
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing
from copy import copy
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CollectorState
from ssgovern.capabilities.telemetry.child import Instructions, supervise
from ssgovern.capabilities.telemetry.service import child_id
from ssgovern.capabilities.telemetry.settings import TelemetrySettings, process_directory
from ssgovern.cli.processes.port_claims import claim_port
from ssgovern.collector.admission import collector_admission, priority_of_request
from ssgovern.collector.alarms.assembly import CollectorAlarms
from ssgovern.collector.federation import Federation
from ssgovern.collector.forwarding import OtlpForwarder
from ssgovern.collector.grpc_port import OtlpGrpcPort
from ssgovern.collector.http_port import CollectorApp, body_bytes_max
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.skywalking.port import SkyWalkingPort
from ssgovern.collector.snapshots import CountSnapshots
from ssgovern.collector.store.claims import RequestClaims
from ssgovern.collector.store.counts import FILE, CountStore
from ssgovern.collector.store.directory import IDENTITY_FILE, CollectorDirectory
from ssgovern.collector.store.records import RecordStore
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.collector.store.segments import DuckRecords
from ssgovern.collector.store.takeover import take_over
from ssgovern.collector.store.thinning import RecordThinning
from ssgovern.collector.store.victorialogs import VictoriaRecords, store_id
from ssgovern.collector.thinning import Thinner
from ssgovern.collector.writer import TelemetryWriter
from ssgovern.errors import (
    ConfigError,
    DeadlineExceededError,
    StorageFailedError,
    UnavailableError,
)
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any, is_loopback
from ssgovern.runtime import Runtime
from ssgovern.runtime.container import check_writable, memory_bytes_max
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.runtime.process import resident_bytes
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry.collectors import COLLECTORS, find_collectors
from ssgovern.server.api.http.port.server import Bounds, HttpServer
from ssgovern.server.node.tls.ports import NodeTls
from ssgovern.transport.admission import PortGate
from ssgovern.transport.descriptors import Descriptors
from ssgovern.version import __version__
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress

log = logging.getLogger("ssgovern.telemetry")

_LOCK_TRIES, _LOCK_PAUSE_S = 100, 0.1
"""How long to wait for the directory's lock. The collector of a killed node may need a moment to
release it.
"""
_STORES_DESCRIPTORS = 1_024
_MEMORY_BYTES_MIN = 256 << 20
_QUERY_THREADS = 2


@dataclass(frozen=True, slots=True)
class CollectorPlan:
    """The options with which a collector runs. Its host and directory are in `settings`."""

    settings: TelemetrySettings
    instructions: Instructions
    """Those of a further process also have its `number`, and the first's `id` and `budget`."""
    insecure: bool = False
    """Whether other machines may reach the collector without access control."""
    node_id: int = 0
    """The id of the node that started this collector, or 0.

    A collector that a node started uses any free port if the configured port is busy.
    """
    ephemeral: bool = False


class Collector:
    """One collector process.

    `registry` is a client that has not been opened yet. `tls` is also used to verify the
    certificates of other collectors.
    """

    def __init__(
        self, plan: CollectorPlan, registry: Registry, runtime: Runtime, tls: NodeTls | None
    ) -> None:
        self._plan = plan
        self._runtime = runtime
        self._tls = tls
        self._hosts = plan.settings.host.split(",")
        self._started_ms = runtime.wall_ms()
        self._number: int = plan.instructions.get("number", 1)
        self._is_shared = plan.settings.processes > 1
        self._port_step = self._number if self._is_shared else 0
        self._grpc_port = self._budget_bytes = 0
        self._shared: RemoteSystem | None = None
        """The store of spans and logs, if other collectors may use it too."""
        self.membership = CollectorMembership(registry)
        self._alarms = CollectorAlarms(plan.settings, self.membership, runtime)
        self._thinner: Thinner | None = None
        self.writer: TelemetryWriter
        self.intake: Intake
        self.federation: Federation
        self._shared_ports: tuple[HttpServer, OtlpGrpcPort]

    async def run(self, on_ready: Callable[[CollectorState], None]) -> None:
        """Serve until cancelled. Raises SsGovernError if the collector cannot start."""
        try:
            async with AsyncExitStack() as stores:
                directory = await self._open_stores(stores)
                async with asyncio.TaskGroup() as tasks, AsyncExitStack() as ports:
                    # Keep the writer outside the task group, so that it is not cancelled with the
                    # group. It must run until the ports have finished their requests.
                    writing = asyncio.get_running_loop().create_task(self.intake.run())
                    ports.callback(writing.cancel)
                    tasks.create_task(_failure_of(writing), name="writer")
                    http_port = await self._open_ports(ports, directory)
                    agents = await self._open_skywalking(ports)
                    await ports.enter_async_context(self.membership.registry)
                    await self._join(directory.id, http_port)
                    await self.intake.note_start()
                    if agents is not None:
                        tasks.create_task(agents.backlog.run(), name="agents")
                        copying = tasks.create_task(agents.registrations.run(), name="addresses")
                        ports.push_async_callback(cancelled, copying)
                    if self._thinner is not None:
                        thinning = tasks.create_task(self._thinner.run(), name="thinning")
                        ports.push_async_callback(cancelled, thinning)
                    if self._is_shared:
                        self._start_others(tasks)
                    gc.freeze()
                    gc.set_threshold(50_000, 20, 100)
                    on_ready(self.state())
                    alarms = tasks.create_task(self._alarms.run(self.federation), name="alarms")
                    ports.push_async_callback(cancelled, alarms)
                    await self.membership.run()
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from None

    async def _open_stores(self, stack: AsyncExitStack) -> CollectorDirectory:
        settings, loop = self._plan.settings, asyncio.get_running_loop()
        directory = stack.enter_context(closing(await self._lock(self._number)))
        if self._number == 1:
            await self._take_over_surplus()
        if self._number == 1 and self._is_shared:
            self._claim_ports(stack.enter_context(ExitStack()))
        budget_bytes = self._plan.instructions.get("budget", directory.budget_bytes)
        if not budget_bytes or "disk_bytes" in settings.model_fields_set:
            budget_bytes = settings.disk_bytes
        self._budget_bytes = budget_bytes // settings.processes
        log.info("keeping up to %d MiB: see telemetry.disk_bytes", self._budget_bytes >> 20)
        shares = {"metrics_disk_bytes": settings.metrics_disk_bytes // settings.processes}
        settings = settings.model_copy(update={"disk_bytes": self._budget_bytes, **shares})
        memory_bytes = settings.memory_bytes
        if 0 < (allowed_bytes := memory_bytes_max()) < 2 * memory_bytes:
            memory_bytes = max(allowed_bytes // 2, _MEMORY_BYTES_MIN)
            log.info("the memory limit leaves %d MiB for the databases", memory_bytes >> 20)
        memory_bytes = max(memory_bytes // settings.processes, _MEMORY_BYTES_MIN)
        counts = CountStore(directory.path, memory_bytes // 2, settings.series)
        records: RecordStore
        if settings.victorialogs_url:
            self._shared = RemoteSystem(
                settings.victorialogs_url, settings.victorialogs_headers_file
            )
            agent = settings.victorialogs_write_url
            records = VictoriaRecords(self._shared, directory.path, self._runtime.wall_ms, agent)
        else:
            path = directory.path / "records"
            records = DuckRecords(path, memory_bytes // 2, is_thinned=settings.thinning)
        forwarder = None
        if settings.forward_url:
            receiver = RemoteSystem(settings.forward_url, settings.forward_headers_file)
            forwarder = OtlpForwarder(receiver, settings.forward_signals.split(","))
        claims = RequestClaims(Path(settings.dir), self._number, settings.processes)
        self.writer = TelemetryWriter(
            counts, records, settings, lambda: directory.free_bytes, forwarder, claims
        )
        self.writer.book.collector_ports = lambda: self.membership.ports
        readers = ThreadPoolExecutor(_QUERY_THREADS, "query")
        stack.callback(readers.shutdown, cancel_futures=True)
        thread = stack.enter_context(ThreadPoolExecutor(1, "writer"))
        stack.callback(thread.submit, self.writer.close)
        try:
            origins = await loop.run_in_executor(thread, counts.origins)
        except StorageFailedError as error:
            raise ConfigError(
                f"cannot open {directory.path / FILE}: {error.message}. If the disk is not full, "
                "move the file and its .wal away to start without the counts"
            ) from error
        wall_ms = self._runtime.wall_ms
        await loop.run_in_executor(thread, self.writer.maintain, wall_ms() // 1000)
        self.intake = Intake(self.writer, thread, wall_ms)
        self.federation = Federation(
            self.writer, self.membership, readers, self.state, self._tls, wall_ms
        )
        if isinstance(records, DuckRecords) and settings.thinning:
            thinning = RecordThinning(records.files, settings.slow_ms)
            self._thinner = Thinner(thinning, thread, self.federation.ask)
        self.federation.origins = [directory.id, *origins]
        return directory

    async def _take_over_surplus(self) -> None:
        """Wait for the processes of an earlier run to end, and move the data of surplus ones."""
        settings, now_s = self._plan.settings, self._runtime.wall_ms() // 1000
        for number in range(2, limits.TELEMETRY_COLLECTORS_MAX):
            if process_directory(Path(settings.dir), number).is_dir():
                with closing(await self._lock(number)) as old:
                    if (heir := (number - 1) % settings.processes + 1) != number:
                        new = process_directory(Path(settings.dir), heir)
                        log.info("moving the data of %s into %s", old.path, new)
                        take_over(old, new, settings, now_s)

    def _claim_ports(self, claims: ExitStack) -> None:
        """Keep other collectors off the ports that the processes share."""
        settings, own = self._plan.settings, self._plan.settings.process_ports
        agents = [settings.skywalking_port] if settings.skywalking_port else []
        ports = settings.http_port, settings.grpc_port, *agents, *own
        if not all(0 < number < 65536 for number in ports):
            raise ConfigError("several telemetry.processes need fixed ports, up to 65535")
        for host, port in ((host, port) for host in self._hosts for port in ports):
            try:
                claim_port("0.0.0.0" if host == "::" else host, port, claims)
            except OSError as error:
                needed = f"the processes also need the ports {own[0]} to {own[-1]}"
                raise ConfigError(f"cannot listen on {host}:{port}: {error}; {needed}") from error

    def _start_others(self, tasks: asyncio.TaskGroup) -> None:
        settings, given = self._plan.settings, self._plan.instructions
        tasks.create_task(self._spread_senders(Path(settings.dir, IDENTITY_FILE)))
        first = {"id": self.membership.own.id, "budget": self._budget_bytes * settings.processes}
        for number in range(2, settings.processes + 1) if self._number == 1 else ():
            tasks.create_task(supervise((given | first | {"number": number}).copy))

    async def _spread_senders(self, file: Path) -> None:
        """Make senders reconnect when a later process touches the file, or it would stay idle."""
        os.utime(file)
        (http, grpc), seen_ns = self._shared_ports, os.stat(file).st_mtime_ns
        while True:
            await asyncio.sleep(1.0)
            if seen_ns != (seen_ns := os.stat(file).st_mtime_ns):
                for connection in http.room.all():
                    connection.shutdown()
                for otlp_grpc_connection in grpc.connections:
                    otlp_grpc_connection.go_away()

    async def _lock(self, number: int) -> CollectorDirectory:
        path = process_directory(Path(self._plan.settings.dir), number)
        metrics_bytes = self._plan.settings.metrics_disk_bytes
        check_writable(path)
        for _ in range(_LOCK_TRIES if self._plan.node_id or number > 1 else 1):
            try:
                return CollectorDirectory(path, self._runtime.random_bytes, metrics_bytes)
            except BlockingIOError:
                await asyncio.sleep(_LOCK_PAUSE_S)
        raise ConfigError(f"another collector uses {path}: stop it, or name another directory")

    async def _open_ports(self, stack: AsyncExitStack, directory: CollectorDirectory) -> int:
        settings, tls = self._plan.settings, self._tls
        if tls is not None:
            tls.start()
            stack.callback(tls.stop)
        app = CollectorApp(
            self.intake,
            self.membership,
            self.federation,
            self._alarms.test_json,
            self._alarms.change_json,
            CountSnapshots(self.writer, directory, settings.free_bytes).piece,
        )
        shared_app = copy(app)
        bounds = Bounds(connections_max=limits.TELEMETRY_CONNECTIONS_MAX)
        # Senders must leave descriptors for the stores, which open files at every checkpoint.
        most = max(resource.getrlimit(resource.RLIMIT_NOFILE)[0], 0)
        descriptors = Descriptors(most - min(most // 4, _STORES_DESCRIPTORS))
        admission = collector_admission()
        http, shared = (
            HttpServer(
                collector_app,
                self._runtime.wall_ms,
                bounds,
                descriptors,
                body_bytes_max=body_bytes_max,
                gate=PortGate(admission, "the HTTP port"),
                wrap=self.intake.backpressure.wrap,
                priority_of=priority_of_request,
            )
            for collector_app in (app, shared_app)
        )
        grpc = OtlpGrpcPort(
            self.intake, self.membership, descriptors, PortGate(admission, "the gRPC port")
        )
        for server in (http, shared, grpc):
            stack.push_async_callback(server.stop)

        async def start_http(port: int, server: HttpServer = http) -> int:
            listener = None if tls is None else tls.listener
            address = await server.start(settings.host, port, listener, is_shared=server is shared)
            return address[1]

        async def start_grpc(port: int) -> int:
            return await grpc.start(settings.host, port, tls, is_shared=self._is_shared)

        http_port = await self._listen("http", settings.http_port + self._port_step, start_http)
        self._refuse_loop(http_port)
        if self._is_shared:
            self._refuse_loop(settings.http_port)
            shared_app.is_shared, self._shared_ports = True, (shared, grpc)
            await self._listen("http", settings.http_port, partial(start_http, server=shared))
        self._grpc_port = await self._listen("grpc", settings.grpc_port, start_grpc)
        return http_port

    async def _open_skywalking(self, stack: AsyncExitStack) -> SkyWalkingPort | None:
        if not (wanted := self._plan.settings.skywalking_port):
            return None
        agents = SkyWalkingPort(self.intake, self.membership, is_shared=self._is_shared)
        stack.push_async_callback(agents.stop)
        self.writer.book.registered = agents.registrations.service_at
        port = await self._listen(
            "skywalking", wanted, lambda port: agents.start(self._hosts, port, self._tls)
        )
        log.info("receiving from SkyWalking's agents", extra={"port": port})
        return agents

    def _refuse_loop(self, http_port: int) -> None:
        """Raise ConfigError if the collector would forward to itself, which would loop forever."""
        settings = self._plan.settings
        url = urlsplit(settings.forward_url)
        host = url.hostname or ""
        is_here = host in (*self._hosts, settings.advertise) or (
            host in ("localhost", "127.0.0.1", "::1")
            and any(
                is_any(address) or address in ("localhost", "127.0.0.1") for address in self._hosts
            )
        )
        if url.port == http_port and is_here:
            raise ConfigError(
                f"telemetry.forward_url names this collector's own port {http_port}: give the "
                "collector another telemetry.http_port"
            )

    async def _listen(self, name: str, port: int, start: Callable[[int], Awaitable[int]]) -> int:
        try:
            return await start(port)
        except OSError as error:
            why = f"cannot listen on {self._plan.settings.host}:{port}: {error.strerror or error}"
            if self._is_shared or not (self._plan.node_id and port):
                raise ConfigError(f"{why}; name another port with --{name}-port") from error
        log.warning("%s; taking a free port. Set telemetry.%s_port to choose one", why, name)
        return await self._listen(name, 0, start)

    async def _join(self, own_id: str, port: int) -> None:
        """Register this collector with the cluster, retrying until a node answers."""
        faults = HourlyWarnings(log)
        while True:
            try:
                return await self._try_to_join(own_id, port)
            except (UnavailableError, DeadlineExceededError) as error:
                faults.fault(error.message, "waiting for a node: %s", error)
                await asyncio.sleep(1.0)

    async def _try_to_join(self, own_id: str, port: int) -> None:
        plan, membership = self._plan, self.membership
        host = plan.settings.advertise or next((h for h in self._hosts if not is_any(h)), "")
        if not host:
            host = await membership.registry.capability("telemetry").local_host()
        reached = next((address for address in self._hosts if not is_loopback(address)), "")
        id_ = child_id(plan.node_id) if plan.node_id else own_id
        if self._number > 1:
            id_ = f"{plan.instructions['id']}.{self._number}"
        store = "" if self._shared is None else store_id(self._shared, host)
        mapped = plan.settings.advertise_port and plan.settings.advertise_port + self._port_step
        await membership.admit(
            CollectorAddress(id=id_, host=host, port=port, store=store, mapped_port=mapped),
            needs_access_control="" if plan.insecure else reached,
        )
        wanted = [f"{id_}.{index + 1}" for index in range(plan.settings.processes)]
        for collector in await find_collectors(membership.registry.capability("telemetry")):
            if collector.id.startswith(f"{id_}.") and collector.id not in wanted:
                await membership.registry.deregister(
                    COLLECTORS.service, collector.id, any_owner=True
                )
        metadata = {"grpc_port": str(self._grpc_port)}
        if store:
            metadata["store"] = store
        if plan.node_id:
            metadata["node"] = str(plan.node_id)
        if is_loopback(host) and any(map(is_any, self._hosts)):
            metadata["at_node"] = "true"
        await membership.register(metadata, ephemeral=plan.ephemeral)

    def state(self) -> CollectorState:
        """Return the collector's current state, except for the counts of dropped items."""
        own = self.membership.own
        return CollectorState(
            id=own.id,
            version=__version__,
            http_address=instance_id(own.host, own.port),
            grpc_address=instance_id(own.host, self._grpc_port),
            started_ms=self._started_ms,
            problem=self.writer.problem,
            queued_bytes=self.intake.queued_bytes,
            disk_bytes=self.writer.disk_bytes,
            budget_bytes=self._budget_bytes,
            resident_bytes=resident_bytes(),
            records_hours=self._plan.settings.records_hours,
            **self.writer.records.history._asdict(),
            is_dropping_series=self.writer.is_dropping_series,
            stored=dict(self.writer.stored),
            losses=[],
        )


async def _failure_of(task: asyncio.Task[None]) -> None:
    """Wait for a task and raise its error. Cancelling this wait does not cancel the task."""
    await asyncio.shield(task)
