"""Chooses the id of a node with `cluster.peers`, and so whether it founds or joins (ADR 82).

A directory that has joined a cluster keeps its id. Any other id is provisional: if the cluster
rejects it, the node takes a new one and starts again.

Invariants: silence never founds a cluster, because founding needs every one of the peers, and none
of them may belong to a cluster (`candidate.founding`). An id changes only after a node that knows
the cluster secret has described its cluster.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId
from ssgovern.runtime import Disk, Runtime
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.sdk.client.connections.credentials import ChallengeResponder
from ssgovern.sdk.client.connections.tls import Tls
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.node.access.setup import open_access
from ssgovern.server.node.candidate.candidate import RAFT_FOLDERS
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import parse_address, parse_seeds
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets
from ssgovern.server.node.node import Node, open_directory
from ssgovern.server.node.shards.recovery import StartProgress

log = logging.getLogger("ssgovern.node")

_ASK_S = 2.0
_PAUSE_S = 1.0
_ORDINAL = re.compile(r"-(\d{1,3})$")


def founder_id(config: ServerConfig) -> int:
    """Return this node's place in `cluster.peers`, from 1; or 0 if it is not listed."""
    peers = [seed.folded for seed in parse_seeds(config.cluster.peers)]
    own = parse_address(config.listen.advertise).folded
    return peers.index(own) + 1 if own in peers else 0


def with_id(config: ServerConfig, node_id: int) -> ServerConfig:
    """Return the configuration of a founder or of a joining node, whichever has this id."""
    if not config.needs_id:
        return config
    role = {"join": config.cluster.peers}
    if node_id == founder_id(config):
        peers = enumerate(parse_seeds(config.cluster.peers), 1)
        role = {"candidates": ",".join(f"{number}@{address}" for number, address in peers)}
    node = config.node.model_copy(update={"id": node_id})
    return config.model_copy(
        update={"node": node, "cluster": config.cluster.model_copy(update=role)}
    )


def _unused_id(config: ServerConfig, cluster: ClusterStatus) -> int:
    """Pods that start together use the numbers in their names, so that they rarely collide."""
    founders = len(parse_seeds(config.cluster.peers))
    ordinal = int(match[1]) if (match := _ORDINAL.search(config.node.name)) else 0
    pods_before = max(0, ordinal - max(len(cluster.nodes), founders))
    return max(cluster.node_id_next, founders + 1) + pods_before


class NodeBootstrap:
    """Runs a node under an id that its cluster accepts. A configured id is used as it is."""

    def __init__(
        self,
        config: ServerConfig,
        runtime: Runtime,
        on_progress: Callable[[StartProgress], None] | None = None,
    ) -> None:
        self.node: Node | None = None
        self._config = config
        self._runtime = runtime
        self._on_progress = on_progress or (lambda _: None)
        self._stop = asyncio.Event()
        self._obstacle = ""

    def stop(self) -> None:
        """Stop the node gracefully, or stop waiting for an id."""
        self._stop.set()
        if self.node is not None:
            self.node.stop()

    async def run(self, new_node: Callable[[ServerConfig], Node]) -> None:
        """Run the node until it stops. Raises what `Node.run` raises."""
        config = self._config
        if not config.needs_id:
            self.node = new_node(config)
            await self.node.run()
            return
        node_id = await self.first_id()
        while not self._stop.is_set():
            self.node = new_node(with_id(config, node_id))
            async with asyncio.TaskGroup() as tasks:
                rejection = tasks.create_task(self._stop_if_rejected(self.node))
                await self.node.run()
                if rejection.cancel() or not rejection.result():
                    return
            node_id = await self._stored_id(replacement=rejection.result())

    async def first_id(self) -> int:
        """Return the id with which to start; 0 if `stop` was called first."""
        if stored := await self._stored_id():
            return stored
        while not self._stop.is_set():
            if (cluster := await self._ask_peers()) is not None:
                return _unused_id(self._config, cluster)
            if founder := founder_id(self._config):
                return founder
            self._on_progress(StartProgress(f"waiting for a cluster: {self._obstacle}", 0, 0))
            with suppress(TimeoutError):
                await asyncio.wait_for(self._stop.wait(), _PAUSE_S)
        return 0

    async def _stop_if_rejected(self, node: Node) -> int:
        """Return a new id after stopping the node, or 0 once its own id is final."""
        while node.cluster is None or not node.cluster.identity.cluster_id:
            is_rejected = node.cluster is not None and node.cluster.member.is_id_taken
            if is_rejected and (cluster := await self._ask_peers()) is not None:
                node.stop()
                return _unused_id(self._config, cluster)
            await asyncio.sleep(_PAUSE_S)
        return 0

    async def _ask_peers(self) -> ClusterStatus | None:
        """Return the status of the cluster, if a peer is in touch with its controller."""
        config, files = self._config, self._config.tls
        tokens = open_access(config, self._runtime, ClusterSecrets(config)).nodes
        assert tokens is not None, "`open_access` gives them to every node"
        tls = Tls(ca=files.ca or None, cert=files.cert, key=files.key) if files.cert else None
        for number, peer in enumerate(parse_seeds(config.cluster.peers), 1):
            if number == founder_id(config) or self._stop.is_set():
                continue
            try:
                async with connect(
                    str(peer),
                    client_name=NODE_CLIENT_NAME,
                    runtime=self._runtime,
                    timeout=_ASK_S,
                    tls=tls or False,
                    token=ChallengeResponder(tokens.answer),
                ) as registry:
                    status = await registry.cluster_status()
            except SsGovernError as error:
                self._obstacle = error.message
                continue
            if status.nodes and status.controller_heard:
                return status
            self._obstacle = f"{peer} has no controller yet"
        return None

    async def _stored_id(self, replacement: int = 0) -> int:
        """Return the directory's id, or 0. A provisional id is first changed to `replacement`."""
        async with self._opened(self._config.data_dir) as root:
            if identities.FILE not in root.names():
                return 0
            identity = identities.read(root)
            if identity.cluster_id:
                return identity.node_id
            if replacement:
                log.warning(
                    "the id %d is taken, so this new node joins as node %d",
                    identity.node_id,
                    replacement,
                )
                identity = await identities.renumber(root, identity, NodeId(replacement))
            if not identity.candidate:
                # A would-be founder's votes were cast under another id. This step is repeated at
                # every start, because a crash may have interrupted it.
                for folder in RAFT_FOLDERS:
                    async with self._opened(f"{self._config.data_dir}/{folder}") as disk:
                        for name in disk.names():
                            await disk.remove(name)
                        await disk.sync_directory()
            return identity.node_id

    @asynccontextmanager
    async def _opened(self, path: str) -> AsyncIterator[Disk]:
        disk = open_directory(self._runtime, path)
        try:
            yield disk
        finally:
            await disk.close()
