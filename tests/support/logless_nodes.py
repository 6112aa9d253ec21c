"""Several nodes in one loop, with real sessions, states, pushes and connections.

There are no logs, disks or controller: proposals commit in the next loop iteration, and the test
edits the shard map in `Lites`. A move copies the shard's state to its holders; replication is
tested elsewhere.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

from ssgovern.core.registry.snapshot import capture, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import ShardMovedError, ShardUnavailableError
from ssgovern.model import SHARDS, Outcome, ServiceKey, ShardId, shard_of
from ssgovern.runtime import Runtime
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.server import ClusterCommand, ClusterStatus, NativeServer
from ssgovern.server.components import make_part, with_entries
from ssgovern.server.node.push_driver import PushDriver
from ssgovern.wire.pb import log_pb2, native_pb2
from ssgovern.wire.records import APPLY_VERSION, Record
from ssgovern_sim.world.runtime import SimRuntime
from support.builders import session_of
from support.node_cores import Rig
from support.nodes import Raw, run_world

TICK_MS = 250.0


class Row:
    """One shard: its primary, its holders, and whether it is active."""

    def __init__(self) -> None:
        self.epoch = 1
        self.primary = 1
        self.holders = [1]
        self.is_idle = False
        self.changed = 1
        """Version of the map in which the row changed last."""


class LitePlacement:
    """One node's view of the shared shard map."""

    def __init__(self, lites: Lites, node_id: int) -> None:
        self._lites = lites
        self._me = node_id

    apply_version = APPLY_VERSION
    capabilities = with_entries()

    @property
    def map_version(self) -> int:
        return self._lites.version

    def check_write(self, shard: ShardId) -> None:
        row = self._lites.rows[shard]
        if row.primary != self._me:
            raise self._moved(shard)
        if row.is_idle:
            raise ShardUnavailableError(f"shard {shard} has no lease", shard=shard)

    def check_read(self, shard: ShardId, *, replica_too: bool) -> None:
        if replica_too and self.holds(shard):
            return
        self.check_write(shard)

    def holds(self, shard: ShardId) -> bool:
        return self._me in self._lites.rows[shard].holders

    def map_update(self, since: int) -> native_pb2.ShardMapUpdate:
        lites = self._lites
        update = native_pb2.ShardMapUpdate(since=since, version=lites.version)
        for node in lites.nodes.values():
            update.nodes.add(
                node_id=node.node_id, address=f"127.0.0.1:{node.port}", live=node.is_up
            )
        for shard, row in enumerate(lites.rows):
            if row.changed > since:
                update.rows.add(
                    shard=shard, epoch=row.epoch, primary=row.primary, holders=row.holders
                )
        return update

    def _moved(self, shard: ShardId) -> ShardMovedError:
        return ShardMovedError(f"shard {shard} moved", shard=shard, map_version=self.map_version)


class LiteRig(Rig):
    """Commits proposals automatically."""

    def __init__(self, on_committed: Callable[[], None]) -> None:
        self._on_committed = on_committed
        self._is_waiting = True
        super().__init__()
        self._is_waiting = False

    def propose(self, shard: ShardId, record: Record, waiter: Waiter) -> Proposal:
        proposal = super().propose(shard, record, waiter)
        if not self._is_waiting:
            self._is_waiting = True
            asyncio.get_running_loop().call_soon(self._commit_soon)
        return proposal

    def _commit_soon(self) -> None:
        self._is_waiting = False
        self.commit()
        self._on_committed()


class _Ends:
    """Waits for session ends, which are never rejected here."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        assert outcome.error is None


class Lite:
    """One node."""

    def __init__(
        self,
        lites: Lites,
        node_id: int,
        *,
        status: ClusterStatus | None = None,
        command: ClusterCommand | None = None,
    ) -> None:
        self._lites = lites
        self.node_id = node_id
        self.port = 0
        self.is_up = True
        self.rig = LiteRig(self._on_committed)
        self.rig.registry.placement = LitePlacement(lites, node_id)
        self._push_driver = PushDriver(self.rig.push)
        self._cluster_client = ClusterClient(self._connect)
        self.server = NativeServer(
            self.rig.registry,
            self.rig.push,
            hello=native_pb2.HelloResponse(
                node_id=node_id, session_ttl_ms=5000, wants_applied=True
            ),
            status=lambda _request: native_pb2.StatusResponse(),
            end_refused=_Ends(),
            wake_push=self._push_driver.wake,
            offloader=Offloader(lites.runtime, self._cluster_client),
            cluster_status=status,
            cluster_command=command,
        )

    async def run(self) -> None:
        """Serve until cancelled."""
        _, self.port = await self.server.listen("127.0.0.1", 0)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.server.run())
                tasks.create_task(self._push_driver.run(self.server))
                tasks.create_task(self._tick())
        finally:
            await self._cluster_client.close()
            self.crash()

    def _connect(self) -> Registry:
        """Return this node's own client."""
        address = f"127.0.0.1:{self.port}"
        return connect(address, client_name="node", runtime=self._lites.runtime)

    def crash(self) -> None:
        """Stop abruptly."""
        self.is_up = False
        self.server.stop_accepting()
        for connection in list(self.server._connections):
            connection.abort()

    def ids(self, key: ServiceKey) -> list[str]:
        return self.rig.ids(key)

    async def client(self, name: str, **hello: Any) -> Raw:
        """Return a connection of the session called `name`."""
        raw = await self._lites.connect(self.node_id, name)
        await raw.hello(**hello)
        return raw

    def has_session(self, name: str) -> bool:
        return self.rig.sessions.find(session_of(name)) is not None

    def _on_committed(self) -> None:
        self.server.flush()
        self._push_driver.wake()

    async def _tick(self) -> None:
        registry, sessions = self.rig.registry, self.rig.sessions
        while self.is_up:
            await asyncio.sleep(TICK_MS / 1000.0)
            registry.retry_ends()
            for session in sessions.tick(asyncio.get_running_loop().time() * 1000.0):
                registry.end_session(session, log_pb2.SESSION_END_EXPIRED, _Ends())


class Lites:
    """All nodes, and the map."""

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.nodes: dict[int, Lite] = {}
        self.rows = [Row() for _ in range(SHARDS)]
        self.version = 1
        self.opened: list[Raw] = []

    async def connect(self, node_id: int, name: str) -> Raw:
        """Open a connection to a node that has not said hello."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.nodes[node_id].port)
        raw = Raw(reader, writer, name)
        self.opened.append(raw)
        return raw

    def place(self, key: ServiceKey, primary: int, *replicas: int) -> ShardId:
        """Assign a primary and replicas to a service's shard, and copy its state to them."""
        shard = shard_of(*key)
        self.move(shard, primary, *replicas)
        return shard

    def move(self, shard: ShardId, primary: int, *replicas: int) -> None:
        """As `place`, for a shard."""
        row = self.rows[shard]
        state = self.nodes[row.primary].rig.states[shard]
        before = row.primary
        row.epoch += 1
        row.primary, row.holders = primary, [primary, *replicas]
        self.version += 1
        row.changed = self.version
        for node in self.nodes.values():
            registry = node.rig.registry
            if node.node_id not in row.holders:
                registry.drop_shard(shard)
            elif node.node_id != before:
                registry.adopt_shard(shard, _copy(state))
            if node.node_id == primary:
                node.rig.begin_epoch(shard)
                registry.become_primary((shard,), asyncio.get_running_loop().time() * 1000.0)
            else:
                registry.lose_primary((shard,))
            node.server.push_map()


def _copy(state: ShardState) -> ShardState:
    copy = ShardState(state.shard, make_part)
    restore(copy, state.position, encode_chunks(capture(state)))
    return copy


@asynccontextmanager
async def lites_of(count: int, runtime: Runtime, **first: Any) -> AsyncIterator[Lites]:
    """Run nodes 1 to `count` for as long as the context lasts; `first` is for node 1."""
    lites = Lites(runtime)
    tasks: list[asyncio.Task[None]] = []
    for node_id in range(1, count + 1):
        node = lites.nodes[node_id] = Lite(lites, node_id, **(first if node_id == 1 else {}))
        tasks.append(asyncio.get_running_loop().create_task(node.run()))
    while not all(node.port for node in lites.nodes.values()):
        await asyncio.sleep(0)
    try:
        yield lites
        assert not any(task.done() for task in tasks), "a node died"
        for node in lites.nodes.values():
            node.rig.validate()
    finally:
        for raw in lites.opened:
            raw.close()
        for task in tasks:
            task.cancel()
        for task in tasks:
            try:
                await task
            except asyncio.CancelledError:
                continue
        await asyncio.sleep(0.01)


def simulate_lites(
    count: int, body: Callable[[Lites], Coroutine[Any, Any, None]], **first: Any
) -> None:
    """Run `body` with this many nodes on the simulated loop."""

    async def life(runtime: SimRuntime) -> None:
        async with lites_of(count, runtime, **first) as lites:
            await body(lites)

    run_world(0, life)
