"""The session's view of the cluster: the shard map and the connections to nodes.

Decides which nodes are needed, picks the home node, and reacts to map changes and lost nodes. The
home node supplies the map and serves requests that have no key, and it needs frequent heartbeats.
So does any node at which the client has instances. Such a node is therefore preferred as the home
node, which lets the other connections send heartbeats less often.

Invariants: the session is connected as long as any node responds. The map is fetched at most a few
times per second. A node of another cluster is rejected, unless the program gave its address and no
other node is connected.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from ssgovern.errors import (
    ClosedError,
    RemoteProtocolError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import LogPosition, NodeId, ServiceKey, shard_of
from ssgovern.runtime import Runtime
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client.connections.addresses import Address
from ssgovern.sdk.client.connections.credentials import Credential
from ssgovern.sdk.client.connections.links import (
    HELLO_TIMEOUT_S,
    NodeLink,
    NodeLinks,
    decode_or_fail,
)
from ssgovern.sdk.client.connections.node_ranking import NodeRanking
from ssgovern.sdk.client.connections.shard_map import MAP_GAP, ClientMap, MapChange, MapGap
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances
from ssgovern.sdk.client.registrations.reregistration import SPREAD_S, ShardClaims
from ssgovern.sdk.client.subscriptions.feeds import WatchStream
from ssgovern.sdk.client.subscriptions.watches import REBALANCE_FIRST_S, REBALANCE_LAST_S, Watches
from ssgovern.sdk.client.values import ConnectionState
from ssgovern.transport.channel import Channel
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.codec import decode, encode, key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")

GOODBYE_TIMEOUT_S = 1.0
MAP_TIMEOUT_S = 1.0
MAP_PAUSE_S = 0.2
MAP_STUCK_FETCHES = 3
MAP_STUCK_WITHIN_S = 2.0
"""Map fetches count as consecutive only if less than this time passes between them.

The map counts as stuck once `MAP_STUCK_FETCHES` consecutive fetches have changed nothing.
"""
MAP_SOURCES_MAX = 3
"""While the map is stuck, further nodes are dialled until this many are connected."""
CONNECT_WARNING_S = 0.5
"""A client that is not connected after this long logs a warning."""


class Nodes:
    """A client's view of the cluster: the shard map and the connections to the nodes.

    It implements `LinkOwner` for the connections and `WatchStreamHost` for the watches.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        hello: native_pb2.HelloRequest,
        *,
        runtime: Runtime,
        owned_instances: Callable[[], OwnedInstances],
        watches: Watches,
        on_state: Callable[[ConnectionState], None],
        on_moved: Callable[[str, str], None],
        tls: TlsDialler | None,
        credential: Credential,
    ) -> None:
        self._addresses = tuple(addresses)
        self._runtime = runtime
        self._owned_instances_of = owned_instances
        self._watches = watches
        self._on_state = on_state
        self.on_moved = on_moved
        """Called with the old and the new address when the client's own machine changes address."""
        self.warns_of_waiting = True
        """False for a node's client of itself, whose address cannot be wrong."""
        self.map = ClientMap()
        self.ranking = NodeRanking(hello.session_id, self.map, lambda: owned_instances().shards())
        self.links = NodeLinks(hello, runtime, self, tls, credential)
        self._claims = ShardClaims(owned_instances, self.map, runtime, self.want_map)
        self.home: NodeLink | None = None
        """The node that supplies the map and serves requests that have no key."""
        self._refusals: dict[Address, str] = {}
        """Addresses that rejected the token on the last attempt, with the error message."""
        self._foreign: dict[Address, None] = {}
        """Addresses that last responded with another protocol, or with unexpected TLS."""
        self.principal = ""
        """This client's identity according to the last hello; empty if access control is off."""
        self.changed = asyncio.Event()
        """Wakes requests that are waiting for a connection."""
        self.map_changed = asyncio.Event()
        """Wakes the tasks that wait for a new shard map. Each change installs a fresh event."""
        self._map_wanted = asyncio.Event()
        self._consulted: NodeLink | None = None
        """A node that is being dialled only for its map."""
        self._closed = False
        self._faults = HourlyWarnings(_logger)
        self.state = ConnectionState(connected=False, since=self._now())
        watches.bind(self)

    def __repr__(self) -> str:
        return f"<Nodes {self.map!r} home={self.home!r}>"

    @property
    def is_wrong_protocol(self) -> bool:
        """Whether every known address responded with another protocol."""
        foreign = self._foreign
        return bool(foreign) and all(address in foreign for address in self.known_addresses())

    @property
    def refusal(self) -> str:
        """The message with which a node last rejected this client's token; empty if none did."""
        return next(reversed(self._refusals.values()), "")

    @property
    def is_refused(self) -> bool:
        """Whether every known address rejected the token."""
        refusals = self._refusals
        return bool(refusals) and all(address in refusals for address in self.known_addresses())

    # --- the map ---------------------------------------------------------------------------

    def want_map(self) -> None:
        """Schedule a refresh of the shard map."""
        self._map_wanted.set()

    async def _keep_map(self) -> None:
        """Fetch the map whenever a refresh is requested.

        Prefer a node that reported a newer version, then the home node. If that brings nothing new,
        try the next node, because the home node may be partitioned from the cluster.
        """
        loop = asyncio.get_running_loop()
        turn = fruitless = 0
        while not self._closed:
            waiting_since_s = loop.time()
            await self._map_wanted.wait()
            if loop.time() - waiting_since_s > MAP_STUCK_WITHIN_S:
                fruitless = 0
            self._map_wanted.clear()
            ready = self.links.ready()
            version = self.map.version
            if ready and (not self.map.is_single or not version):
                ready.sort(key=self._map_order)
                link = ready[0 if ready[0].map_version > version else turn % len(ready)]
                channel = link.channel
                assert channel is not None, "just found ready"
                try:
                    await self._fetch_map(link, channel, follow=link is self.home)
                except SsGovernError as error:
                    self._note("no shard map from %s: %s", link.name, str(error))
                    link.map_version = 0
                turn = 0 if self.map.version > version else turn + 1
                fruitless = fruitless + 1 if turn else 0
                if fruitless >= MAP_STUCK_FETCHES:
                    self._consult_another()
                if self.home is not None and not self.home.follows and not self.map.is_single:
                    # The home node pushes map changes only after a map request with `follow` set,
                    # and it has not had one yet. So fetch the map again.
                    self.want_map()
            await asyncio.sleep(MAP_PAUSE_S)

    def _consult_another(self) -> None:
        """Dial one more node to ask for the shard map.

        This is needed because the few connected nodes may all be cut off from the cluster.
        """
        connected = [link.node_id for link in self.links.ready()]
        if len(connected) >= MAP_SOURCES_MAX or self._consulted is not None:
            return
        others = [
            node for node in self.map.nodes if self.map.is_live(node) and node not in connected
        ]
        if others:
            self._consulted = self.links.of(others[self._runtime.rng.randrange(len(others))])
            self.links.ensure(self._consulted)

    def _map_order(self, link: NodeLink) -> tuple[int, bool]:
        newer = max(0, link.map_version - self.map.version)
        return -newer, link is not self.home

    async def _fetch_map(
        self, link: NodeLink, channel: Channel, *, follow: bool, timeout_s: float = MAP_TIMEOUT_S
    ) -> None:
        """Fetch the changes to the map from a node, or the whole map after a gap."""
        known = self.map.version
        while True:
            request = native_pb2.ShardMapRequest(known_version=known, follow=follow)
            deadline = asyncio.get_running_loop().time() + timeout_s
            body = await channel.request(MessageType.SHARD_MAP, encode(request), deadline)
            link.follows = link.follows or follow
            update = decode_or_fail(channel, native_pb2.ShardMapUpdate, body)
            if not update.rows and not known and not self.map.version:
                # The node has no map: it is standalone, or its cluster is not founded yet. In the
                # second case it pushes the map after founding.
                self._assume_single(link)
                return
            outcome = self._apply_update(link, update)
            if outcome is not MAP_GAP or not known:
                return
            known = 0

    def _assume_single(self, link: NodeLink) -> None:
        assert link.address is not None, "a connected link has an address"
        self._on_map_change(self.map.assume_single(link.node_id, link.name, link.address))

    def _apply_update(
        self, link: NodeLink, update: native_pb2.ShardMapUpdate
    ) -> MapChange | MapGap:
        assert link.address is not None, "a connected link has an address"
        link.map_version = update.version
        outcome = self.map.apply(update, link.address)
        self._watches.on_cluster(self.map.cluster_id)
        if outcome is not MAP_GAP:
            self._on_map_change(outcome)
        return outcome

    def _on_map_change(self, change: MapChange) -> None:
        if not change:
            return
        if self._claims.on_led(change.led):
            self._schedule_claims()
        if change.nodes:
            for link in self.links.by_node.values():
                if not self.map.is_live(link.node_id):
                    link.probe()
        self._watches.on_map(None if change.nodes else dict.fromkeys(change.rows))
        self.map_changed.set()
        self.map_changed = asyncio.Event()
        self.changed.set()

    def _schedule_claims(self) -> None:
        """Connect to the primaries of this client's instances, and send the claims that are due.

        New connections are opened after a random delay.
        """
        for node in dict.fromkeys(map(self.map.primary_of, self._owned_instances_of().shards())):
            if node:
                link = self.links.of(node)
                self.links.ensure(link, within_s=SPREAD_S)
                if self._claims.due_at(link):
                    link.leads.set()
                    link.claims_due.set()

    def on_acknowledged(self, key: ServiceKey, position: LogPosition) -> None:
        """Record a committed write.

        If the shard has since moved to a newer epoch, schedule a check (a claim) that its new
        primary still has this client's instances.
        """
        self._watches.on_acknowledged(key, position)
        if not self.map.is_single:
            shard = shard_of(*key)
            link = self.links.by_node.get(self.map.primary_of(shard))
            if (
                link
                and not link.watch_stream.is_wanted
                and self._owned_instances_of().has_shard(shard)
            ):
                # This client has an instance in the shard, so it stays connected to the primary
                # anyway. Moving its subscriptions to the primary may save a connection to another
                # node.
                self._watches.rebalance_later()
            row = self.map.rows.get(shard)
            if row is not None and position.epoch < row.epoch and self._claims.on_led([shard]):
                self._schedule_claims()

    # --- LinkOwner and WatchStreamHost ----------------------------------------------------------

    def is_needed(self, link: NodeLink) -> bool:
        """Return whether a connection to the node is currently needed."""
        return (
            link.waiting > 0
            or link is self._consulted
            or link.watch_stream.is_wanted
            or self._claims.holds_at(link)
            # Keep an idle connection while its node has a newer map.
            or (link.channel is not None and link.map_version > self.map.version)
        )

    def only_follows(self, link: NodeLink) -> bool:
        """Return whether the connection serves only subscriptions.

        That is the case if the client needs it neither for its own instances nor for its shard map.
        """
        return link is not self.home and link.ready is not None and not self._claims.holds_at(link)

    def addresses_of(self, link: NodeLink) -> list[Address]:
        """Return a node's advertised address and the one at which it last responded."""
        advertised = self.map.address_of(link.node_id)
        found = [address for address in (advertised, link.address) if address is not None]
        return list(dict.fromkeys(found)) or list(self._addresses)

    def known_addresses(self) -> list[Address]:
        """Return all known addresses of the cluster's nodes."""
        return list(dict.fromkeys([*self._addresses, *self.map.addresses()]))

    def node_at(self, address: Address) -> NodeId:
        """Return the node expected at an address, or 0 if it is unknown."""
        there = (node.id for node in self.map.nodes.values() if node.address == address)
        return next(there, NodeId(0))

    def watch_stream_for(self, node_id: NodeId) -> WatchStream:
        """Create the object that will run the client's subscriptions at a newly known node."""
        return WatchStream(node_id, self._watches, self._runtime)

    def watch_stream_of(self, node: NodeId) -> WatchStream:
        """Return the object that runs the client's subscriptions at a node.

        The caller must add a subscription (a feed) to it before yielding to the event loop.
        """
        link = self.links.of(node)
        # `ensure` may start a task that closes the link as soon as nothing needs it. That is safe
        # here: the task first runs after the caller has added its subscription.
        self.links.ensure(link)
        return link.watch_stream

    def feeding(self) -> list[NodeId]:
        """Return the nodes from which the client wants updates for its subscriptions."""
        return [node for node, link in self.links.by_node.items() if link.watch_stream.is_wanted]

    def send_reports(self) -> None:
        """Send all nodes the applied positions that they have not been sent."""
        for link in self.links.by_node.values():
            self._send_reports(link)

    def _send_reports(self, link: NodeLink) -> None:
        now_s = asyncio.get_running_loop().time()
        if link.open is not None and (frames := link.watch_stream.applied.all_frames(now_s)):
            link.open.send(frames)

    def on_hello(self, link: NodeLink, address: Address, hello: native_pb2.HelloResponse) -> None:
        """Check that the node belongs to our cluster. Raises UnavailableError otherwise."""
        self._refusals.clear()
        self._foreign.clear()
        self.principal = hello.principal
        link.relays = hello.relays
        self.ranking.on_hello(link.node_id, relays=hello.relays)
        ours = self.map.cluster_id
        if not hello.cluster_id:
            # The cluster is not founded yet, or the node has not learned its id.
            return
        if ours and hello.cluster_id != ours:
            alone = not self.links.open_channels()
            if not alone or address not in self._addresses:
                raise UnavailableError(
                    f"{address} belongs to another cluster, {hello.cluster_id.hex()}; this client "
                    f"is using {ours.hex()}"
                )
            _logger.warning("%s now belongs to another cluster: starting over", address)
            self.map.start_over(hello.cluster_id)
            # Do not trust a node's report that the session was resumed intact. The new cluster may
            # have been restored from a backup. It then knows the session, but may lack the
            # registrations made after the backup.
            for node_link in self.links.by_node.values():
                node_link.unsure = True
        self.map.cluster_id = hello.cluster_id
        self._watches.on_cluster(hello.cluster_id)

    async def prepare(
        self, link: NodeLink, channel: Channel, hello: native_pb2.HelloResponse
    ) -> None:
        """Fetch the map and restore this client's registrations before requests are sent."""
        home = self.home
        if home is None or not self.map or hello.map_version > self.map.version:
            # Allow more time than for other map requests. A timeout here causes a reconnect, which
            # would only add load to a busy node.
            await self._fetch_map(link, channel, follow=home is None, timeout_s=HELLO_TIMEOUT_S)
        await self._claims.restore(link, channel, resumed=hello.resumed)

    def on_ready(self, link: NodeLink) -> None:
        """Resume the subscriptions, claims and requests that wait for this node."""
        if self.home is None:
            self._make_home(link)
        if link is self._consulted:
            self._consulted = None
        link.reason = ""
        self._faults.clear()
        link.watch_stream.on_connected()
        if self._claims.due_at(link):
            link.claims_due.set()
        self.changed.set()

    async def attend(self, link: NodeLink, channel: Channel) -> None:
        """Maintain subscriptions and claims for the lifetime of the connection."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._claims.run(link, channel))
            await link.watch_stream.run(channel)

    def on_lost(self, link: NodeLink, address: Address, cause: SsGovernError | None) -> None:
        """Replace a lost home node, move the node's subscriptions, and redial if still needed."""
        link.reason = "not needed" if cause is None else str(cause)
        if self.home is link:
            self.home = None
            if ready := self.links.ready():
                self._make_home(self.spread_best(ready))
        if cause is not None:
            self._avoid(link)
        else:
            self._watches.on_node_lost(link.watch_stream)
        self._note_disconnected(address, cause)
        if self.is_needed(link):
            self.links.ensure(link)
        self.changed.set()

    def on_unreachable(self, link: NodeLink | None, address: Address, cause: SsGovernError) -> None:
        """Record why an address failed, and move its subscriptions to other nodes."""
        self._refusals.pop(address, None)
        if isinstance(cause, UnauthenticatedError):
            self._refusals[address] = cause.message
            self.changed.set()
            if self.home is None and self.is_refused:
                self._watches.on_rejected_everywhere(cause)
        self._foreign.pop(address, None)
        if isinstance(cause, RemoteProtocolError):
            self._foreign[address] = None
            self.changed.set()
            if self.home is None and self.is_wrong_protocol:
                self._watches.on_rejected_everywhere(
                    UnavailableError(f"no node at {address}: {cause}")
                )
        # Leave the link alone if its node has meanwhile been reached at another address.
        if link is not None and link.open is None:
            known = link.reason == str(cause)
            link.reason = str(cause)
            self._avoid(link)
            if known and self.home is not None:
                return
        self._note_disconnected(address, cause)

    def on_push(self, link: NodeLink, type_: int, body: bytes) -> None:
        """Handle a push from a node."""
        if type_ == MessageType.SHARD_MAP:
            outcome = self._apply_update(link, decode(native_pb2.ShardMapUpdate, body))
            if outcome is MAP_GAP:
                self.want_map()
        elif type_ == MessageType.HEARTBEAT:
            link.probe()
        elif type_ == MessageType.APPLIED:
            # The node wants our applied positions now, because a request on that node is waiting
            # for them.
            self._send_reports(link)
        elif type_ == MessageType.DEREGISTER:
            # Another client removed the instance. Forget it, so that a later claim does not
            # register it again.
            removed = decode(native_pb2.DeregisterRequest, body)
            key = key_from_wire(removed.service)
            # Wait one loop iteration before forgetting the instance. The response to its
            # registration may have just arrived, and the registering task must record the instance
            # before it can be dropped.
            drop = self._owned_instances_of().drop
            asyncio.get_running_loop().call_soon(drop, key, removed.instance_id)
            _logger.info("%s of %s was deregistered by another client", removed.instance_id, key)
        else:
            self._watches.on_push(link.watch_stream, type_, body)

    def on_map_version(self, link: NodeLink, version: int) -> None:
        """Schedule a refresh if the node has a newer map, and reconsider the home node."""
        self._maybe_move_home(link)
        if version > self.map.version and not self.map.is_single:
            self.want_map()

    def spread_best(self, links: list[NodeLink]) -> NodeLink:
        """Return the link to the node that this client ranks highest.

        That node probably also serves the client's subscriptions.
        """
        best = self.ranking.best([link.node_id for link in links])
        return next(link for link in links if link.node_id == best)

    def _avoid(self, link: NodeLink) -> None:
        if link is self._consulted:
            self._consulted = None
        rng = self._runtime.rng
        now_s = asyncio.get_running_loop().time()
        self.ranking.avoid(
            link.node_id, now_s, now_s + rng.uniform(REBALANCE_FIRST_S, REBALANCE_LAST_S)
        )
        if not self._closed:
            self._watches.on_node_lost(link.watch_stream)
            self.want_map()

    # --- state and upkeep ------------------------------------------------------------------

    async def run(self) -> None:
        """Maintain connections until `close`."""
        loop = asyncio.get_running_loop()
        waiting = loop.call_later(CONNECT_WARNING_S, self._warn_if_unconnected)
        try:
            async with asyncio.TaskGroup() as group:
                keeping = group.create_task(self._keep_map(), name="ssgovern shard map")
                try:
                    await self.links.run(group)
                except asyncio.CancelledError:
                    # Close first: a cancelled group accepts no new tasks, such as a redial.
                    self.close(ClosedError("the client was closed"))
                    raise
                keeping.cancel()
        finally:
            waiting.cancel()

    def _warn_if_unconnected(self) -> None:
        if self.warns_of_waiting and self.home is None and not self._closed:
            addresses = ", ".join(map(str, self._addresses))
            reason = self.refusal or self.state.reason or "no answer yet"
            _logger.warning(
                "waiting for a registry at %s (%s): is it started, and is this its address?",
                addresses,
                reason.removeprefix(f"{addresses}: "),
            )

    def _maybe_move_home(self, link: NodeLink) -> None:
        """Make this node the home node if it has our instances and the current home has none."""
        home, holds_at = self.home, self._claims.holds_at
        if home is None or home is link or link.channel is None or not holds_at(link):
            return
        avoided = self.ranking.avoids(link.node_id, asyncio.get_running_loop().time())
        if not avoided and not holds_at(home):
            self._make_home(link)

    def _make_home(self, link: NodeLink) -> None:
        self.home = link
        was = self.state
        self.state = ConnectionState(
            connected=True,
            since=was.since if was.connected else self._now(),
            node_name=link.name,
            address=str(link.address),
        )
        if not link.follows:
            self.want_map()
        self._announce(was)

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._runtime.wall_ms() / 1000.0, UTC)

    def _note_disconnected(self, address: Address, cause: SsGovernError | None) -> None:
        reason = str(cause) if cause is not None else "closed"
        was = self.state
        if self.home is not None:
            if cause is not None and not self._closed:
                self._note("no connection to %s: %s", str(address), reason)
            return
        if was.connected and not self._closed and not isinstance(cause, ClosedError):
            why = reason.removeprefix(f"connection to {address}: ")
            _logger.warning("connection to %s lost: %s", address, why)
        elif not self._closed:
            self._note("no connection to %s: %s", str(address), reason)
        self.state = ConnectionState(
            connected=False,
            since=self._now() if was.connected else was.since,
            node_name=was.node_name,
            address=str(address),
            reason=reason,
        )
        self._announce(was)

    def _note(self, message: str, *arguments: str) -> None:
        self._faults.fault((message, arguments), message, *arguments, level=logging.INFO)

    def _announce(self, was: ConnectionState) -> None:
        if self.state != was:
            self.changed.set()
            self._on_state(self.state)

    # --- shutdown --------------------------------------------------------------------------

    async def send_goodbye(self) -> None:
        """End the session on all nodes, which removes its ephemeral instances. Never raises."""
        self.links.leave()
        deadline = asyncio.get_running_loop().time() + GOODBYE_TIMEOUT_S
        body = encode(native_pb2.GoodbyeRequest())
        answers = [
            channel.send_request(MessageType.GOODBYE, body, deadline)
            for channel in self.links.open_channels()
        ]
        for answer in answers:
            try:
                await answer
            except SsGovernError as error:
                _logger.info("goodbye failed, the session will expire: %s", error)

    def close(self, error: SsGovernError) -> None:
        """Fail pending and future requests; `run` then returns, or may be cancelled."""
        self._closed = True
        self.links.close(error)
        self._map_wanted.set()
        self.map_changed.set()
        self.changed.set()
