"""What all modelled clients share: how they connect, and what they report."""

import asyncio
import socket
import ssl
from collections import Counter, deque
from collections.abc import Callable, Hashable
from typing import TypeVar

from benchmarks.company.plan import CompanyProgram
from benchmarks.company.servers import Installation
from benchmarks.harness.contender import HOST
from benchmarks.harness.load import LoadError
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.transport.tls import TlsError, TlsStream

P = TypeVar("P", bound=asyncio.Protocol)

FAILURES = (OSError, LoadError, TimeoutError, EOFError)
"""The errors after which a client retries."""
LOST_FROM_LIST = "lists that lost an instance"
_ATTEMPTS_PER_TURN = 16


class Fleet:
    """The clients of one run."""

    def __init__(self, installation: Installation) -> None:
        self.installation = installation
        self.unserved: set[Hashable] = set()
        """The clients that are not connected, or lack something that they asked for."""
        self.subscribed: set[int] = set()
        """The programs that have registered, and have subscribed to their callees."""
        self.pollers: list[Hashable] = []
        """The HTTP clients, which notice a restart only at their next request."""
        self.losses: Counter[str] = Counter()
        """How often a running instance was lost, by the way in which that was seen."""
        self.failures: Counter[str] = Counter()
        self.last_failure = ""
        self.connections: Counter[int] = Counter()
        """The number of Nacos gRPC connections, or of starters, by the index of the server."""
        self.tickets: dict[int, str] = {}
        """What each program's Nacos login returned."""
        self.items_read = 0
        self.grown_s: list[float] = []
        """When a starter's list has gained instances, each time."""
        self.sizes: dict[str, int] = {}
        """The number of instances of each service that does not have the usual five."""
        self.sends_reports = False
        self.reports_stored = 0
        self.shard_map = ClientMap()
        """The native clients share one map."""
        self._attempts: deque[asyncio.Future[None]] = deque()
        self.tls = self._grpc_tls = None
        if installation.ca is not None:
            # The JDK's `HttpURLConnection` offers no ALPN protocol.
            self.tls, self._grpc_tls = _client_context(), _client_context()
            self._grpc_tls.set_alpn_protocols(["h2"])

    def count_failure(self, what: str, error: Exception) -> None:
        """Count one of the failed `connections` or `requests`."""
        self.failures[f"{what} {'timed out' if isinstance(error, TimeoutError) else 'failed'}"] += 1
        self.last_failure = repr(error)

    def port(self, name: str, turn: int) -> int:
        """Return a port of the server whose turn it is in a client's list."""
        servers = self.installation.servers
        return servers[turn % len(servers)].ports[name]

    async def until_turn(self) -> None:
        """Wait before an attempt's timeout begins, so that the load's own delay does not count."""
        loop = asyncio.get_running_loop()
        if not self._attempts:
            loop.call_soon(self._start_attempts)
        self._attempts.append(turn := loop.create_future())
        await turn

    def _start_attempts(self) -> None:
        for _ in range(min(len(self._attempts), _ATTEMPTS_PER_TURN)):
            if not (turn := self._attempts.popleft()).cancelled():
                turn.set_result(None)
        if self._attempts:
            asyncio.get_running_loop().call_soon(self._start_attempts)

    async def dial(
        self, program: CompanyProgram, port: int, make: Callable[[], P], *, is_grpc: bool = False
    ) -> P:
        """Connect from a program's own address. Raises OSError."""
        loop, sock = asyncio.get_running_loop(), socket.socket()
        try:
            sock.settimeout(0.0)
            sock.bind((program.host, 0))
            sock.connect_ex((HOST, port))
            # On loopback a refusal is immediate. Thousands of clients retry while a node is down.
            if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise ConnectionRefusedError
            if (tls := self._grpc_tls if is_grpc else self.tls) is None:
                return (await loop.create_connection(make, sock=sock))[1]
            return await _with_tls(tls, sock, make())
        except BaseException:
            sock.close()
            raise


def _client_context() -> ssl.SSLContext:
    # Verifying would cost only the load, which shares one core among all clients.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    # Otherwise the machine's OpenSSL settings would choose, which Java does not read.
    # Java offers X25519 and P-256; a handshake with P-384 costs a node six times as much.
    context.set_ecdh_curve("prime256v1")
    return context


async def _with_tls[P: asyncio.Protocol](
    context: ssl.SSLContext, sock: socket.socket, protocol: P
) -> P:
    results: asyncio.Queue[TlsError | None] = asyncio.Queue()
    stream = TlsStream(
        context, lambda: protocol, lambda _, error: results.put_nowait(error), name=HOST
    )
    try:
        await asyncio.get_running_loop().create_connection(lambda: stream, sock=sock)
        if (error := await results.get()) is not None:
            raise error
    except BaseException:
        stream.abort()
        raise
    return protocol
