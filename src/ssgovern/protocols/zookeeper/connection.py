"""A ZooKeeper client's connection: the handshake, authentication, and the order of requests.

Invariants: requests run and are answered in order, one at a time; only pings pass them. If a
request's outcome is unknown the connection closes, which is how ZooKeeper reports that.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Coroutine

from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotOwnerError,
    PermissionDeniedError,
    RemoteProtocolError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.protocols.zookeeper import limits, wire
from ssgovern.protocols.zookeeper.folders import InstanceFolders
from ssgovern.protocols.zookeeper.items import ItemNodes
from ssgovern.protocols.zookeeper.paths import Layout
from ssgovern.protocols.zookeeper.requests import Tree, TreeRequests
from ssgovern.protocols.zookeeper.sessions import ClientSession, session_id_of
from ssgovern.protocols.zookeeper.settings import ZooKeeperSettings
from ssgovern.protocols.zookeeper.watches import Watcher, WatchTable
from ssgovern.protocols.zookeeper.wire import Code, Op, RecordReader, RequestRefusedError
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.connection_leases import ConnectionLeases
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_clients import PortReader, SeenClient
from ssgovern.server.api.foreign.tcp import TcpConnection, TcpPort

_logger = logging.getLogger("ssgovern.node")

_PING = wire.INT.pack(-2) + wire.INT.pack(Op.PING)
_PONG = wire.response(-2)
_FRAME_OVERHEAD_BYTES = 64
_REQUESTS_PER_TURN = 64


class ZooKeeperServer:
    """The state that the connections of one port share."""

    def __init__(self, context: ProtocolContext, settings: ZooKeeperSettings) -> None:
        layout = Layout(settings)
        self.context = context
        self.grace_ms = settings.grace_ms
        self.watches = WatchTable()
        self.leases = ConnectionLeases(context.instance_writer)
        folders = InstanceFolders(context, layout, self.watches, self._close_all)
        self.tree = Tree(context, layout, folders, ItemNodes(context))
        self.connections: dict[ZooKeeperConnection, None] = {}
        self.by_session: dict[int, ZooKeeperConnection] = {}
        self.sent_away: dict[int, float] = {}
        """When this node sent away each session without instances, while it was unfit."""
        self._logged: set[tuple[str, str]] = set()
        context.clients.watchers = lambda: filter(
            None, (connection.as_reader() for connection in self.connections)
        )

    async def close_silent(self) -> None:
        """Close the connections that are silent or must move to another node, until cancelled."""
        while True:
            # Counting ticks instead of time keeps a stall of this node from ending sessions.
            await asyncio.sleep(limits.TICK_MS / 1000.0)
            is_ready = not self.context.backend.not_ready()
            before_s = asyncio.get_running_loop().time() - limits.TIMEOUT_MS_MAX / 1000.0
            self.sent_away = {id_: at_s for id_, at_s in self.sent_away.items() if at_s > before_s}
            for connection in list(self.connections):
                connection.on_tick(is_node_ready=is_ready)

    def log_refusal(
        self, address: str, path: str, reason: str, *, is_audited: bool = False
    ) -> None:
        """Log why a request failed, once for each client and reason."""
        if not is_audited:
            self.context.audit.refused.note(self.context.name, address, reason)
        if (address, reason) in self._logged:
            return
        if len(self._logged) >= limits.REFUSALS_REMEMBERED_MAX:
            self._logged.clear()
        self._logged.add((address, reason))
        # A Dubbo URL can hold a password, so the path is cut where the URL's scheme ends.
        shown = path.partition("%3A")[0][:200]
        _logger.warning("refused the ZooKeeper client %s at %r: %s", address, shown, reason)

    def _close_all(self) -> None:
        for connection in list(self.connections):
            connection.leave("this node's copy of the services has failed")


class ZooKeeperConnection(TcpConnection):
    """One client's connection."""

    def __init__(self, server: ZooKeeperServer, port: TcpPort) -> None:
        super().__init__(port)
        self._server = server
        self._context = server.context
        self._parser = wire.FrameParser()
        self._watcher = Watcher(server.watches, self._send)
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._is_paused = False
        self._is_working = False
        self._has_greeted = False
        self._silent_ms = 0
        self._grace_ms = server.grace_ms
        self._session: ClientSession | None = None
        self._requests: TreeRequests | None = None
        self._authenticated: Caller | None = None
        self._is_admitted = False
        """Whether the client has shown the rights that its session needs."""

    def as_reader(self) -> PortReader | None:
        """Return the client with its watches, once it has a session."""
        if (session := self._session) is None or self._requests is None:
            return None
        names = session.application, self.address, session.stated_address
        return PortReader(*names, self._requests.topics.keys, str(session.id))

    # --- as a `TcpConnection` --------------------------------------------------------------

    def on_opened(self, transport: asyncio.Transport) -> None:
        self._server.connections[self] = None

    def on_closed(self) -> None:
        server, session = self._server, self._session
        del server.connections[self]
        self._watcher.close()
        self._queue.clear()
        self._session = self._requests = None
        if session is not None:
            del server.by_session[session.id]
            server.leases.on_closed(session, min(self._grace_ms, session.timeout_ms) / 1000.0)

    def check_rights(self) -> None:
        if self._is_admitted and self._session is not None and self._requests is not None:
            caller = self._caller()
            self._session.check_rights(caller)
            self._requests.check_rights(caller)

    def close(self, reason: str = "") -> None:
        if reason and self.transport is not None:
            # A peer without a session may be a port scanner.
            level = logging.DEBUG if self._session is None else logging.INFO
            _logger.log(level, "closed the ZooKeeper client %s: %s", self.address, reason)
        self.disconnect()

    def send_away(self) -> None:
        if self._session is not None and not self._session.has_instances:
            self._server.sent_away[self._session.id] = asyncio.get_running_loop().time()
        self.leave("")

    def data_received(self, data: bytes) -> None:
        if self.transport is None:
            return
        parser = self._parser
        parser.receive_data(data)
        if not self._has_greeted and parser.starts_with(b"ruok"):
            self._send(b"imok")
            self.close()
            return
        try:
            while self.transport is not None:
                most = limits.FRAME_BYTES_MAX if self._has_greeted else limits.HANDSHAKE_BYTES_MAX
                if (frame := parser.next_frame(most)) is None:
                    break
                self._has_greeted = True
                self._on_frame(frame, self.transport)
        except RemoteProtocolError as error:
            self.close(error.message)

    def on_tick(self, *, is_node_ready: bool) -> None:
        """Close the connection if the client has been silent for its time-out, or must move."""
        self._silent_ms += 0 if self._is_paused else limits.TICK_MS
        session = self._session
        if self._silent_ms > (limits.HANDSHAKE_MS if session is None else session.timeout_ms):
            self._grace_ms = 0
            self.close("it was silent for its time-out")
        elif session is not None and not is_node_ready:
            session.on_node_not_ready()
        elif self._is_working and not is_node_ready:
            # A client that was sent away may come back, and would wait until its session expires.
            self.leave("this node is not ready, and cannot resume its session in time")

    def _send(self, frame: bytes) -> None:
        if (transport := self.transport) is None or transport.is_closing():
            return
        transport.write(frame)
        if transport.get_write_buffer_size() > limits.UNSENT_BYTES_MAX:
            self.leave("it does not read its responses")

    def _start(self, work: Coroutine[None, None, None]) -> None:
        """Run a task, unless the connection has closed, and so perhaps the port."""
        if self.transport is None:
            work.close()
        else:
            self.port.start(work)

    def leave(self, reason: str) -> None:
        """Close for a fault that is not the client's, which has its whole time-out to resume."""
        self._grace_ms = limits.TIMEOUT_MS_MAX
        self.close(reason)

    # --- the order of requests -------------------------------------------------------------

    def _on_frame(self, frame: bytes, transport: asyncio.Transport) -> None:
        self._silent_ms = 0
        if self._session is not None:
            self._session.heard_s = asyncio.get_running_loop().time()
        if frame == _PING and self._is_admitted:
            self._send(_PONG)
            return
        self._queue.append(frame)
        self._queued_bytes += len(frame) + _FRAME_OVERHEAD_BYTES
        if self._queued_bytes > limits.QUEUED_BYTES_MAX and not self._is_paused:
            self._is_paused = True
            transport.pause_reading()
        if not self._is_working:
            self._is_working = True
            self.port.start(self._work())

    async def _work(self) -> None:
        try:
            served = 0
            while self._queue:
                frame = self._queue.popleft()
                self._queued_bytes -= len(frame) + _FRAME_OVERHEAD_BYTES
                if self._session is None or self._requests is None:
                    await self._greet(wire.read_handshake(frame))
                else:
                    await self._serve(self._session, self._requests, RecordReader(frame))
                if (served := served + 1) % _REQUESTS_PER_TURN == 0:
                    await asyncio.sleep(0)
        except RemoteProtocolError as error:
            self.close(error.message)
        except SsGovernError as error:
            self._context.count("unavailable")
            self.leave(error.message)
        self._is_working = False
        if self._is_paused and self.transport is not None:
            self._is_paused = False
            self.transport.resume_reading()

    async def _greet(self, hello: wire.Handshake) -> None:
        server, password = self._server, hello.password
        timeout_ms = min(max(hello.timeout_ms, limits.TIMEOUT_MS_MIN), limits.TIMEOUT_MS_MAX)
        if not hello.session_id:
            password = self._context.backend.runtime.random_bytes(wire.PASSWORD_BYTES)
        session = ClientSession(
            self._context, password, timeout_ms, self.address, self.leave, self._start
        )
        if hello.session_id and not (
            hello.session_id == session_id_of(password) and await self._resume(session)
        ):
            self._context.count("expired")
            self._send(wire.EXPIRED)
            self.close()
        if self.transport is None:
            return
        if (earlier := server.by_session.get(session.id)) is not None:
            earlier.close()
        server.by_session[session.id] = self
        server.leases.add(session)
        self._session = session
        self._requests = TreeRequests(server.tree, session, self._watcher, self.leave)
        self._send(wire.accepted(timeout_ms, session.id, password))

    async def _resume(self, session: ClientSession) -> bool:
        serving_status = self._context.backend.serving_status
        if serving_status.is_alone and session.id in self._server.sent_away:
            # A reader that has found no better node must be able to go on without a majority.
            return True
        serving_status.check_not_alone()
        return await session.resume(self._server.tree.folders)

    async def _serve(
        self, session: ClientSession, requests: TreeRequests, reader: RecordReader
    ) -> None:
        xid, op = reader.int32(), reader.int32()
        body, code, reason, is_audited = b"", Code.OK, "", False
        try:
            if op == Op.AUTH:
                await self._authenticate(reader)
                await self._admit(session)
            elif op == Op.CLOSE:
                await session.end()
            else:
                if not self._is_admitted:
                    await self._admit(session)
                if op != Op.PING:
                    body = await requests.answer(self._caller(), op, reader)
        except RequestRefusedError as error:
            code, reason = error.code, error.reason
        except (UnauthenticatedError, PermissionDeniedError, NotOwnerError) as error:
            code, reason = Code.AUTH_FAILED if op == Op.AUTH else Code.NO_AUTH, error.message
            if not isinstance(error, NotOwnerError):
                # The path is left out, because a Dubbo URL can hold a password.
                who = None if self._authenticated is None else self._authenticated.principal
                context, is_audited = self._context, True
                context.audit.note(who, self.address, context.name, "request", error=error)
        except (InvalidArgumentError, LimitExceededError) as error:
            code, reason = Code.BAD_ARGUMENTS, error.message
        self._context.count(code.name.lower())
        if reason:
            self._server.log_refusal(self.address, requests.path, reason, is_audited=is_audited)
        self._send(_PONG if op == Op.PING else wire.response(xid, body, code))
        if op == Op.CLOSE or code is Code.AUTH_FAILED:
            self.close()

    # --- rights ----------------------------------------------------------------------------

    def _caller(self) -> Caller:
        caller, access = self._authenticated, self._context.access
        if caller is None or caller.principal is None:
            caller = self._context.callers.by_token("", self.address, is_tls=self.is_tls)
        else:
            # This raises if the credentials have been revoked.
            access.allows(caller.principal, "read", self._server.tree.layout.key("-"))
        if self.seen is None or self.seen.caller != caller:
            self.seen = SeenClient(caller, self.is_tls)
        return caller

    async def _authenticate(self, reader: RecordReader) -> None:
        reader.int32()
        scheme, credentials = reader.text(), reader.buffer().decode(errors="replace")
        if scheme != "digest" and self._context.access.enforced:
            raise UnauthenticatedError("use the scheme digest, with USER:PASSWORD")
        user, _, password = credentials.partition(":")
        self._authenticated = await self._context.callers.by_password(
            user, password, self.address, is_tls=self.is_tls
        )

    async def _admit(self, session: ClientSession) -> None:
        """Check a client's rights; it sends its credentials only after it has resumed."""
        try:
            session.check_rights(self._caller())
        except (UnauthenticatedError, PermissionDeniedError) as error:
            if session.has_instances:
                await session.end()
                self.close(error.message)
            raise
        self._is_admitted = True
        self._start(session.record())
