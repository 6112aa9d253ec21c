"""Plays a random history on a node without sockets and disk, and records its results."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple, cast

import random_requests
from google.protobuf.message import Message
from support.builders import secret_of, session_of

from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState, Grant, Role, User
from ssgovern.core.registry.events import RecentEvents
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import SessionTable, SessionTiming
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import TopicChange
from ssgovern.core.replication.proposals import NO_WAITER, Proposal
from ssgovern.core.replication.runs import decode_runs, encode_run
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import LogEntry, encode_records
from ssgovern.core.storage.wal import _note_ends
from ssgovern.errors import DiskFullError, ShardUnavailableError, SsGovernError
from ssgovern.model import ORIGIN, NodeId, ShardId
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.components import make_part
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.membership.standalone import StandaloneMembership
from ssgovern.server.node.session_driver import SessionDriver
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.placement import ShardPlacement
from ssgovern.server.service.access import Principal
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.plans import with_knobs

SHARDS = 8
NODE = NodeId(1)
INSTANCE_LIMITS = {
    "INSTANCE_BYTES_MAX": 16 << 10,
    "INSTANCE_BYTES_SMALL": 8 << 10,
    "METADATA_KEY_BYTES_MAX": 128,
    "METADATA_PAIRS_MAX": 64,
    "METADATA_VALUE_BYTES_MAX": 4096,
}
"""Limits of every history, so that a request at a limit fits into one read."""
SMALL_LIMITS = {
    "BATCH_BYTES_MAX": 400,
    "BATCH_ENTRIES_MAX": 3,
    "CONFIG_CONTENT_BYTES_MAX": 300,
    "CONFIG_PUSH_BYTES_MAX": 100,
    "FRAME_CHUNK_BYTES": 16,
    "HISTORY_CHANGES_PER_SHARD": 3,
    "HOST_BYTES_MAX": 130,
    "INSTANCES_PER_SERVICE_MAX": 12,
    "INSTANCES_PER_SESSION_MAX": 5,
    "INSTANCE_BYTES_MAX": 70,
    "INSTANCE_ID_CHARS_MAX": 200,
    "IN_FLIGHT_PER_CONNECTION_MAX": 4,
    "METADATA_KEY_BYTES_MAX": 4,
    "METADATA_PAIRS_MAX": 2,
    "OUTBOUND_SOFT_BYTES": 60,
    "SERVICE_BYTES_MAX": 1_000,
    "UNCOMMITTED_BYTES_MAX": 900,
    "UNCOMMITTED_ENTRIES_MAX": 10,
    "WEIGHT_MAX": 99,
    "ZONE_BYTES_MAX": 3,
}
"""Limits that a short history reaches. Each history draws a few."""
_ROLE = Role("payers", (Grant("prod", "pay*", ("register", "config-publish")),))


class Seen(NamedTuple):
    """The observable results of a history."""

    answers: list[bytes]
    log: bytes
    changes: list[object]
    audit: list[object]
    state: object
    replica: object
    counters: object


def dump(value: object, numbers: dict[int, int]) -> object:
    """Return a comparable copy of an object graph, with its types, order and identities."""
    if isinstance(value, bytes | bytearray | str | int | float | None):
        return value if type(value) in (bytes, str, int) else repr(value)
    if isinstance(value, Message):
        return value.SerializeToString(deterministic=True)
    name = type(value).__name__
    if isinstance(value, tuple | list | deque):
        return name, [dump(element, numbers) for element in value]
    if hasattr(value, "items") and not hasattr(value, "__dict__"):
        return name, [
            (dump(key, numbers), dump(element, numbers)) for key, element in value.items()
        ]
    if id(value) in numbers:
        return numbers[id(value)]
    numbers[id(value)] = len(numbers)
    slots = [slot for kind in type(value).__mro__ for slot in getattr(kind, "__slots__", ())]
    names = [*slots, *getattr(value, "__dict__", ())]
    return name, {attribute: dump(getattr(value, attribute), numbers) for attribute in names}


class SteppedLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock moves only when the history moves it."""

    now_s = 100.0

    def time(self) -> float:
        return self.now_s


class RecordingWal:
    """A log in memory, whose disk can be full."""

    def __init__(self) -> None:
        self.encoded = bytearray()
        self.entries: list[LogEntry] = []
        self.is_full = False

    async def append(self, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
        await asyncio.sleep(0)
        if self.is_full:
            raise DiskFullError("no space")
        lsn = 2**32 - 5_000 + len(self.encoded)
        self.encoded += encode_records(entries, lsn, lsn - 7, 0xFFFF_FF00)
        self.entries += entries
        self.encoded += repr(_note_ends(entries, {})).encode()

    async def mark(self) -> None: ...


class RecordingTransport(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.sent = bytearray()
        self.closing = False

    def write(self, data: Any) -> None:
        self.sent += data + b"|"

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        self.closing = True

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...


class InlineWorker:
    """Stands in for the helper process, so that its results arrive at the same step every time."""

    def run_in_worker(
        self, function: Callable[..., object], *args: object
    ) -> asyncio.Future[object]:
        future: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        try:
            future.set_result(function(*args))
        except SsGovernError as error:
            future.set_exception(error)
        return future


class ShiftingPlacement(ShardPlacement):
    """Rejects writes to one shard, as a node of a cluster may."""

    unavailable = -1

    def check_write(self, shard: ShardId) -> None:
        if shard == self.unavailable:
            raise ShardUnavailableError("not now", shard=shard)


def _hosted() -> HostedShards:
    states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
    logs = [ShardLog(ShardId(shard), ORIGIN) for shard in range(SHARDS)]
    return HostedShards(NODE, Metadata(), states, logs, {}, exclusive=True)


class HistoryNode:
    """The production cores and drivers between connections and the WAL."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.loop = cast("SteppedLoop", asyncio.get_running_loop())
        self.shards = shards = _hosted()
        identity = Identity(bytes(16), NODE, bytes(16))
        membership = StandaloneMembership("", identity, cast("Any", None), shards, EMPTY_ACCESS)
        self.wal = RecordingWal()
        self.log = LogDriver(
            cast("Any", self.wal), shards.primaries, NODE, failpoint=lambda _: None
        )
        table = SessionTable(SessionTiming(quiet_ms=5_000), Protection(ProtectionPolicy()))
        self.placement = ShiftingPlacement(shards)
        self.registry = RegistryService(
            shards.states, table, self.log, self.wall_ms, self.placement
        )
        events = RecentEvents(rng.choice((4, 1_000)), rng.choice((400, 10**6)))
        for state in shards.states:
            state.events = events
        self.changes: list[object] = []
        self.audit: list[object] = []
        self.server = NativeServer(
            self.registry,
            PushService(self.registry),
            hello=native_pb2.HelloResponse(),
            status=lambda _: native_pb2.StatusResponse(),
            end_refused=SessionDriver(self.registry, 250.0),
            wake_push=lambda: None,
            offloader=Offloader(cast("Any", InlineWorker())),
            audit=Audit(self.wall_ms),
        )
        self.server.audit.on_entry = self.audit.append
        self.config = self.server.services["config"]
        self.config.versions_kept = rng.choice((1, 6, 100))
        self.config.kept_after_ms = rng.choice((lambda: 0, lambda: self.wall_ms() - 300))
        self.config.keys = Keys("ab" * 32)
        self.host = ShardHost(
            shards,
            self.log,
            Applier(shards, self.registry, self._on_changes),
            cast("Any", None),
            links=membership.links,
            ask_controller=membership.ask_controller,
            flush_replies=self.server.flush,
            wall_ms=self.wall_ms,
        )
        self.connections: list[tuple[NativeConnection, RecordingTransport]] = []
        self.principals: list[Principal] = []

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.loop.now_s * 1000)

    def _on_changes(self, changes: list[TopicChange]) -> None:
        for change in changes:
            names = [name for name in TopicChange.__slots__ if name != "topic"]
            self.changes.append((change.topic.key, [dump(getattr(change, n), {}) for n in names]))

    def connect(self) -> None:
        name = f"client-{self.rng.randrange(8)}"
        connection, transport = NativeConnection(self.server), RecordingTransport()
        self.connections.append((connection, transport))
        connection.connection_made(transport)
        hello = native_pb2.HelloRequest(
            version_min=1,
            version_max=1,
            session_id=session_of(name),
            session_secret=secret_of(name),
        )
        access = self.server.access
        enforced, access.enforced = access.enforced, False
        connection.data_received(
            encode_frame(Kind.REQUEST, MessageType.HELLO, 1, hello.SerializeToString())
        )
        access.enforced = enforced
        if enforced and self.rng.random() < 0.9:
            connection.principal = self.rng.choice(self.principals)

    def send(self) -> None:
        rng = self.rng
        connection, transport = rng.choice(self.connections[-3:])
        if transport.closing and rng.random() < 0.8:
            self.connect()
            return
        if rng.random() < 0.15:
            connection.data_received(random_requests.heartbeat(rng))
            return
        sent = b"".join(random_requests.frame(rng) for _ in range(rng.choice((1, 1, 3, 12))))
        cuts = sorted(rng.randrange(len(sent) + 1) for _ in range(rng.choice((0, 0, 2))))
        for start, end in zip((0, *cuts), (*cuts, len(sent)), strict=True):
            connection.data_received(sent[start:end])

    def disturb(self) -> None:
        rng = self.rng
        connection, _ = rng.choice(self.connections[-3:])
        match rng.randrange(7):
            case 0:
                self.wal.is_full = True
            case 1:
                self.placement.unavailable = rng.randrange(SHARDS)
            case 2:
                connection.pause_writing()
            case 3:
                self.server.stopping = True
            case 4 if connection.principal is not None:
                connection.principal.refusal = "revoked"
            case 5:
                self.config.is_protected = lambda _: True
            case _:
                self.connect()
                # Only a session that owns nothing can become quiet.
                for _ in range(6):
                    self.connections[-1][0].data_received(random_requests.heartbeat(rng))

    def heal(self) -> None:
        self.wal.is_full = self.server.stopping = False
        self.placement.unavailable = -1
        self.config.is_protected = lambda _: False
        for connection, _ in self.connections:
            connection.resume_writing()
        for principal in self.principals:
            principal.refusal = ""

    async def play(self, steps: int, *, is_guarded: bool) -> Seen:
        rng = self.rng
        writing = asyncio.create_task(self.host.run_log())
        await self.host.lead_all(1)
        if is_guarded:
            users = {"root": User("root", "hash", ("admin",))}
            self.server.access.replace(AccessState(users, roles={_ROLE.name: _ROLE}))
            self.principals = [self.server.access.anonymous(role) for role in ("admin", "payers")]
        self.connect()
        for _ in range(steps):
            self.loop.now_s += 0.01
            draw = rng.random()
            if draw < 0.6:
                self.send()
            elif draw < 0.66:
                self.disturb()
            elif draw < 0.78:
                self.heal()
            else:
                for _ in range(rng.choice((1, 4))):
                    await asyncio.sleep(0)
        self.heal()
        await self.log.drain()
        await writing
        for state in self.shards.states:
            state.validate()
        return Seen(
            [bytes(transport.sent) for _, transport in self.connections],
            bytes(self.wal.encoded),
            self.changes,
            self.audit,
            dump(self.shards.states, {}),
            dump(self._replica(), {}),
            self._counters(),
        )

    def _replica(self) -> list[ShardState]:
        """Send the whole log to a replica in runs, and return the states that it builds."""
        shards = _hosted()
        registry = RegistryService(
            shards.states, self.registry.sessions, self.log, self.wall_ms, self.placement
        )
        applier = Applier(shards, registry, self._on_changes)
        for shard in range(SHARDS):
            proposals = [
                Proposal(ShardId(shard), epoch, revision, body, cast("Any", None), NO_WAITER)
                for of, epoch, revision, body, _ in self.wal.entries
                if of == shard
            ]
            encoded = encode_run((ShardId(shard), proposals[0].epoch, 0, 0, proposals))
            applier.apply_runs([(run[0], run[4]) for run in decode_runs(encoded)])
        return shards.states

    def _counters(self) -> object:
        sessions = [connection.session for connection, _ in self.connections]
        return (
            (self.registry.registrations, self.config.publishes, self.server.heartbeats),
            (self.log.entries, self.log.batches, self.log.uncommitted),
            [connection.in_flight for connection, _ in self.connections],
            [
                (session.shards, session.last_heard_ms, session.quiet_ms)
                for session in sessions
                if session
            ],
        )


def play(seed: int, steps: int = 120) -> Seen:
    """Play the history of a seed."""
    rng = random.Random(seed)
    knobs = INSTANCE_LIMITS | dict(rng.sample(sorted(SMALL_LIMITS.items()), rng.choice((0, 1, 3))))

    async def main() -> Seen:
        return await HistoryNode(rng).play(steps, is_guarded=seed % 3 == 1)

    with ExitStack() as stack:
        stack.enter_context(few_shards(SHARDS))
        stack.enter_context(with_knobs(knobs))
        return stack.enter_context(asyncio.Runner(loop_factory=SteppedLoop)).run(main())
