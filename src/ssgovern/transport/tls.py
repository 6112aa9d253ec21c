"""A TLS layer between a socket's transport and the application protocol.

Verification policy comes from the caller's SSL contexts. This module is used instead of asyncio's
TLS layer, because our limits need the true write buffer size, and because listeners must reload
certificates and send plaintext clients an error.

Invariants:
- The application protocol sees a connection only after the handshake, and the connection behaves
  like plain TCP.
- Decrypted data is delivered immediately, not buffered.
- A handshake ends within `TLS_HANDSHAKE_MS`. A listener runs at most `TLS_HANDSHAKES_MAX` at a
  time, shared fairly among client addresses.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import NamedTuple, Protocol, cast

from ssgovern import limits
from ssgovern.errors import Cause
from ssgovern.model.hosts import counted_as
from ssgovern.transport.dialling import connect
from ssgovern.transport.shares import Shares

log = logging.getLogger("ssgovern.tls")

_RECORD_BYTES = 16384
_WRITE_BYTES = 4096
"""The size of the records that we send. OpenSSL's buffer never shrinks after a larger write."""
_ALERT, _HANDSHAKE = 0x15, 0x16
"""The first byte of a TLS alert record and of a TLS handshake record (RFC 8446, 5.1)."""
RECORD_HEADER_BYTES = 5
OVERLOAD_ALERT = bytes((_ALERT, 3, 3, 0, 2, 2, 80))
"""The fatal alert `internal_error`, with which a port refuses a client before the handshake."""
HELLO_HEADER = "tls_hello_header"
"""The name of a connection's extra information that holds the header of the first record."""

PlainAnswer = bytes | Callable[[asyncio.Transport, bytes], object]
"""The error for a plaintext client, or a function that takes over its socket and first bytes."""


class TlsError(ConnectionError):
    """A failed handshake or an invalid TLS record, with a user-facing message."""

    cause = Cause.TLS


def is_client_hello(first_bytes: bytes) -> bool:
    """Whether a connection begins with a TLS handshake."""
    return first_bytes[:2] == bytes((_HANDSHAKE, 3))


class Trust(NamedTuple):
    """How a client verifies a server."""

    context: ssl.SSLContext
    name: str
    """The expected name in the certificate, if the context checks host names."""


class TlsDialler(Protocol):
    """Provides the TLS settings for each new outgoing connection."""

    def trust(self, host: str, port: int) -> Trust:
        """Return how to verify the server at this address."""


class _Stage(Enum):
    SHAKING = auto()
    OPEN = auto()
    CLOSING = auto()
    """This side has closed the connection."""
    FAILED = auto()


class TlsStream(asyncio.Transport, asyncio.Protocol):
    """Encrypts and decrypts the traffic of one TLS connection.

    It acts as an asyncio protocol towards the socket, and as a transport towards the application.
    """

    __slots__ = (
        "_at_eof",
        "_cause",
        "_handshake_ms",
        "_header",
        "_incoming",
        "_is_dialler",
        "_is_paused",
        "_is_within_record",
        "_loop",
        "_make",
        "_may_begin",
        "_name",
        "_on_end",
        "_outgoing",
        "_plain_answer",
        "_protocol",
        "_raw",
        "_ssl",
        "_stage",
        "_timer",
    )

    def __init__(
        self,
        context: ssl.SSLContext,
        make: Callable[[], asyncio.Protocol],
        on_end: Callable[[TlsStream, TlsError | None], None],
        *,
        name: str | None = None,
        plain_answer: PlainAnswer = b"",
        handshake_ms: int = limits.TLS_HANDSHAKE_MS,
        may_begin: Callable[[TlsStream], bool] | None = None,
    ) -> None:
        """Create the client side if the server's `name` is given, and otherwise the server side.

        Raises ValueError if the name is invalid.

        `on_end` is called once with the handshake's result. `may_begin` can reject the connection
        once the peer's address is known.
        """
        super().__init__()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._is_dialler = name is not None
        self._ssl = context.wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=not self._is_dialler,
            # Server names must not have a trailing dot (RFC 6066, 3).
            server_hostname=(name or "").removesuffix(".") or None,
        )
        self._loop = asyncio.get_running_loop()
        self._name = name or ""
        self._make = make
        self._on_end = on_end
        self._plain_answer = plain_answer
        self._handshake_ms = handshake_ms
        self._may_begin = may_begin
        self._stage = _Stage.SHAKING
        self._protocol: asyncio.Protocol | None = None
        self._raw: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._cause: TlsError | None = None
        self._at_eof = False
        self._header = b""
        self._is_paused = False
        """Whether the application has paused reading."""
        self._is_within_record = True
        """Whether OpenSSL may hold the start of a record."""

    def __repr__(self) -> str:
        return f"<TlsStream {self.peer} {self._stage.name.lower()}>"

    @property
    def peer(self) -> str:
        """The other end's address without its port."""
        peer = None if self._raw is None else self._raw.get_extra_info("peername")
        return str(peer[0]) if peer else "?"

    # --- the socket's protocol -------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not derive from asyncio.Transport, hence the cast.
        self._raw = cast("asyncio.Transport", transport)
        if self._may_begin is not None and not self._may_begin(self):
            self._end(TlsError("too many concurrent TLS handshakes from this address"))
            self.abort()
            return
        self._timer = self._loop.call_later(self._handshake_ms / 1000.0, self._on_too_slow)
        if self._is_dialler:
            self._advance_handshake()

    def data_received(self, data: bytes) -> None:
        if self._stage is _Stage.OPEN:
            self._incoming.write(data)
            self._deliver()
        elif self._stage is _Stage.SHAKING:
            if not self._header and data[0] not in (_HANDSHAKE, _ALERT):
                self._on_plain(data)
                return
            self._header = self._header or data[:RECORD_HEADER_BYTES]
            self._incoming.write(data)
            self._advance_handshake()

    def eof_received(self) -> bool | None:
        if self._stage is _Stage.SHAKING:
            self._end(TlsError(_closed_early(dialler=self._is_dialler)))
        elif self._stage is _Stage.OPEN:
            self._on_eof()
        return False

    def pause_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._stage is _Stage.SHAKING:
            reason = str(exc) if exc else _closed_early(dialler=self._is_dialler)
            self._end(TlsError(reason))
        self._stop_timer()
        protocol, self._protocol = self._protocol, None
        if protocol is not None:
            protocol.connection_lost(self._cause or exc)

    # --- handshake -------------------------------------------------------------------------

    def _advance_handshake(self) -> None:
        try:
            self._ssl.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return
        except ssl.SSLError as error:
            # Send the alert, so that the peer learns the reason.
            self._flush()
            self._end(self._error_of(error))
            return
        self._flush()
        self._stop_timer()
        self._stage = _Stage.OPEN
        self._on_end(self, None)
        self._protocol = self._make()
        self._protocol.connection_made(self)
        # Application data may have arrived with the end of the handshake.
        self._deliver()

    def _on_plain(self, first: bytes) -> None:
        if self._is_dialler:
            self._end(TlsError("it does not speak TLS"))
            return
        assert self._raw is not None, "data arrived, so the socket exists"
        error = TlsError("it does not speak TLS, and this port does")
        if isinstance(self._plain_answer, bytes):
            self._raw.write(self._plain_answer)
            self._end(error)
        else:
            self._stage = _Stage.FAILED
            self._stop_timer()
            self._on_end(self, error)
            self._plain_answer(self._raw, first)

    def _on_too_slow(self) -> None:
        self._end(TlsError("the TLS handshake took too long"))
        self.abort()

    def _end(self, error: TlsError) -> None:
        """Fail the handshake.

        A server discards input for a moment before it closes. Closing with unread data would reset
        the connection, and the client would lose the error.
        """
        self._stage = _Stage.FAILED
        self._stop_timer()
        raw = self._raw
        if raw is not None and not raw.is_closing():
            if self._is_dialler:
                raw.close()
            else:
                if raw.can_write_eof():
                    raw.write_eof()
                self._timer = self._loop.call_later(limits.TLS_LINGER_MS / 1000.0, raw.abort)
        self._on_end(self, error)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # --- records ---------------------------------------------------------------------------

    def decrypt(self, data: bytes) -> bytes:
        """Decrypt bytes that were read from the socket while reading was paused.

        An invalid record or the end of the stream takes effect when reading resumes.
        """
        if self._stage is not _Stage.OPEN:
            return b""
        self._incoming.write(data)
        return self._read_records()

    def _read_records(self) -> bytes:
        pieces: list[bytes] = []
        try:
            # OpenSSL takes one record for each read. Reading until it raises costs three times
            # as much for a single small record.
            while (size := self._incoming.pending) and not self._at_eof and self._cause is None:
                # Python allocates the whole size first, and a record never grows by decryption.
                if self._is_within_record or size > _RECORD_BYTES:
                    size = _RECORD_BYTES
                pieces.append(self._ssl.read(size))
                self._at_eof, self._is_within_record = not pieces[-1], False
        except ssl.SSLWantReadError:
            self._is_within_record = True
        except ssl.SSLError as error:
            self._cause = TlsError(self._explain(error))
        if self._outgoing.pending:
            # Reading may have produced a TLS response, for example to a key update. Send it.
            self._flush()
        return b"".join(pieces)

    def _deliver(self) -> None:
        """Decrypt all received data, and pass it to the application in a single call.

        That way, nothing is left behind if the application pauses reading during the call.
        """
        if self._is_paused or self._stage is not _Stage.OPEN:
            return
        received = self._read_records()
        if received and self._protocol is not None:
            self._protocol.data_received(received)
        if self._cause is not None:
            self.abort()
        elif self._at_eof and self._stage is _Stage.OPEN:
            self._on_eof()

    def _on_eof(self) -> None:
        if self._protocol is not None:
            self._protocol.eof_received()
        # Half-closed connections are not supported.
        self.close()

    def _encrypt(self, data: memoryview) -> bytes:
        self._ssl.write(data)
        return self._outgoing.read()

    def _flush(self) -> None:
        assert self._raw is not None, "nothing is encrypted before there is a socket"
        if self._outgoing.pending:
            self._raw.write(self._outgoing.read())

    # --- the application's transport -------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._stage is not _Stage.OPEN or not data:
            return
        assert self._raw is not None, "an open stream has a socket"
        view = memoryview(data)
        try:
            if len(view) <= _WRITE_BYTES:
                records = self._encrypt(view)
            else:
                starts = range(0, len(view), _WRITE_BYTES)
                records = b"".join([self._encrypt(view[at : at + _WRITE_BYTES]) for at in starts])
        except ssl.SSLError as error:
            self._cause = TlsError(self._explain(error))
            self.abort()
        else:
            self._raw.write(records)

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        # Join first, to avoid one TLS record per piece.
        self.write(b"".join(list_of_data))

    def close(self) -> None:
        raw = self._raw
        if raw is None or self._stage not in (_Stage.OPEN, _Stage.SHAKING):
            return
        was_open = self._stage is _Stage.OPEN
        self._stage = _Stage.CLOSING
        self._stop_timer()
        if was_open and not raw.is_closing():
            # `unwrap` sends our close_notify alert, and then raises because the peer's alert has
            # not arrived yet. Ignore that error instead of waiting for the peer.
            with contextlib.suppress(ssl.SSLError):
                self._ssl.unwrap()
            self._flush()
        raw.close()

    def abort(self) -> None:
        if self._stage is _Stage.OPEN:
            self._stage = _Stage.CLOSING
        if self._raw is not None:
            self._raw.abort()

    def is_closing(self) -> bool:
        raw = self._raw
        return self._stage is not _Stage.OPEN or raw is None or raw.is_closing()

    def is_reading(self) -> bool:
        return not self._is_paused and not self.is_closing()

    def pause_reading(self) -> None:
        self._is_paused = True
        if self._raw is not None:
            self._raw.pause_reading()

    def resume_reading(self) -> None:
        if not self._is_paused:
            return
        self._is_paused = False
        if self._raw is not None:
            self._raw.resume_reading()
            # Data may be buffered if the application paused reading in `connection_made`.
            self._loop.call_soon(self._deliver)

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None, "no application protocol is attached"
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast("asyncio.Protocol", protocol)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if self._raw is not None:
            self._raw.set_write_buffer_limits(high, low)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return (0, 0) if self._raw is None else self._raw.get_write_buffer_limits()

    def get_write_buffer_size(self) -> int:
        """Return the number of encrypted bytes in the write buffer."""
        return 0 if self._raw is None else self._raw.get_write_buffer_size()

    def can_write_eof(self) -> bool:
        return False

    def get_extra_info(self, name: str, default: object = None) -> object:
        if name == "sslcontext":
            return self._ssl.context
        if name == "ssl_object":
            return self._ssl
        if name == HELLO_HEADER:
            return self._header
        if name == "peercert":
            return self._ssl.getpeercert()
        return default if self._raw is None else self._raw.get_extra_info(name, default)

    # --- error messages --------------------------------------------------------------------

    def _error_of(self, error: ssl.SSLError) -> TlsError:
        failure = TlsError(self._explain(error))
        if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == _EXPIRED:
            failure.cause = Cause.EXPIRED
        elif _INTERNAL_ERROR in (error.reason or ""):
            failure.cause = Cause.OVERLOADED
        return failure

    def _explain(self, error: ssl.SSLError) -> str:
        """Return a user-facing description of an error, with advice where possible."""
        if isinstance(error, ssl.SSLCertVerificationError):
            return _about_certificate(error, self._name)
        reason = error.reason or ""
        for part, words in _REASONS.items():
            if part in reason:
                return words
        return f"TLS failed: {reason.lower().replace('_', ' ') or error}"


_HOST_MISMATCH, _IP_MISMATCH = 62, 64
_EXPIRED, _NOT_YET_VALID = 10, 9
_UNKNOWN_ISSUERS = (2, 18, 19, 20, 21)
"""OpenSSL verification error codes (X509_V_ERR_…)."""


def _about_certificate(error: ssl.SSLCertVerificationError, name: str) -> str:
    code = error.verify_code
    if code in (_HOST_MISMATCH, _IP_MISMATCH):
        return (
            f"its certificate is not for {name}: dial it by a name the certificate has, or have"
            " one made for this name"
        )
    if code == _EXPIRED:
        return "its certificate has expired: it needs a new one"
    if code == _NOT_YET_VALID:
        return "its certificate is not valid yet: is a clock wrong?"
    if code in _UNKNOWN_ISSUERS:
        return (
            "its certificate is not signed by a CA that is trusted here"
            f" ({error.verify_message}): name the CA's file"
        )
    return f"its certificate was refused: {error.verify_message}"


_INTERNAL_ERROR = "ALERT_INTERNAL_ERROR"
_REASONS = {
    _INTERNAL_ERROR: "it is overloaded, and admits new clients slowly: try again",
    "ALERT_CERTIFICATE_REQUIRED": "it wants a certificate from this side: name one, and its key",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it showed no certificate, and needs one here",
    "ALERT_UNKNOWN_CA": "it does not trust the CA that signed this side's certificate",
    "ALERT_CERTIFICATE_EXPIRED": "it says that this side's certificate has expired",
    "ALERT_CERTIFICATE_UNKNOWN": "it does not accept this side's certificate",
    "ALERT_BAD_CERTIFICATE": "it does not accept this side's certificate (is it for this name?)",
    "ALERT_UNSUPPORTED_CERTIFICATE": "it does not accept this kind of certificate from this side",
    "ALERT_PROTOCOL_VERSION": "both sides share no version of TLS: 1.2 is the oldest",
    "UNSUPPORTED_PROTOCOL": "both sides share no version of TLS: 1.2 is the oldest",
    "NO_SHARED_CIPHER": "both sides share no cipher",
    "ALERT_HANDSHAKE_FAILURE": "both sides share no cipher, or it wants a certificate",
    "UNEXPECTED_EOF": "closed by the other side",
}
"""User-facing messages, keyed by a substring of OpenSSL's reason."""


def _closed_early(*, dialler: bool) -> str:
    if dialler:
        return "it closed the connection in the TLS handshake: does it speak TLS?"
    return "it closed the connection in the TLS handshake"


# --- dialling and listening ----------------------------------------------------------------


async def dial_tls[P: asyncio.Protocol](
    make: Callable[[], P], host: str, port: int, dialler: TlsDialler
) -> P:
    """Connect, complete the handshake and return the application protocol.

    Raises TlsError, other OSErrors, and UnicodeError.
    """
    loop = asyncio.get_running_loop()
    opened: asyncio.Future[None] = loop.create_future()
    made: list[P] = []

    def make_one() -> P:
        made.append(make())
        return made[0]

    def on_end(_: TlsStream, error: TlsError | None) -> None:
        if opened.done():
            return
        if error is None:
            opened.set_result(None)
        else:
            opened.set_exception(error)

    trust = dialler.trust(host, port)
    try:
        stream = TlsStream(trust.context, make_one, on_end, name=trust.name)
    except UnicodeError:
        raise
    except ValueError:
        raise TlsError(f"{trust.name!r} cannot be the name of a certificate") from None
    try:
        await connect(lambda: stream, host, port)
        await opened
    except BaseException:
        # Otherwise asyncio would log the end of the handshake as an error that no task retrieved.
        opened.cancel()
        stream.abort()
        raise
    return made[0]


class TlsListener:
    """Accepts TLS connections for all ports of a process."""

    def __init__(
        self,
        context: Callable[[], ssl.SSLContext],
        *,
        handshakes_max: int = limits.TLS_HANDSHAKES_MAX,
        handshake_ms: int = limits.TLS_HANDSHAKE_MS,
        peers_show_certificates: bool = False,
    ) -> None:
        """`context` is called for each connection, so that certificates can be reloaded."""
        self._context = context
        self.peers_show_certificates = peers_show_certificates
        """Whether other nodes must present a certificate, even if clients do not have to."""
        self._handshakes_max = handshakes_max
        self._handshake_ms = handshake_ms
        self._handshaking: dict[TlsStream, str] = {}
        """The handshakes in progress, each with the client address that it is counted against."""
        self._shares: Shares[str] = Shares(handshakes_max)
        self._logged: dict[tuple[str, str], None] = {}
        self._forget_at_s = 0.0
        self.handshakes = 0
        self.handshakes_failed = 0

    def __repr__(self) -> str:
        return f"<TlsListener shaking={len(self._handshaking)} failed={self.handshakes_failed}>"

    def accepting(
        self, make: Callable[[], asyncio.Protocol], plain_answer: PlainAnswer
    ) -> Callable[[], asyncio.Protocol]:
        """Wrap the protocol factory `make` with TLS.

        `plain_answer` is the error, in the application's protocol, sent to plaintext clients.
        """

        def accept() -> asyncio.Protocol:
            if len(self._handshaking) >= self._handshakes_max:
                self.handshakes_failed += 1
                return _Refusing()
            return TlsStream(
                self._context(),
                make,
                self._on_end,
                plain_answer=plain_answer,
                handshake_ms=self._handshake_ms,
                may_begin=self._may_begin,
            )

        return accept

    def _may_begin(self, stream: TlsStream) -> bool:
        address = counted_as(stream.peer)
        if not self._shares.may_acquire(address):
            return False
        self._shares.acquire(address)
        self._handshaking[stream] = address
        return True

    def stop(self) -> None:
        """Abort all handshakes in progress."""
        for stream in list(self._handshaking):
            stream.abort()

    def _on_end(self, stream: TlsStream, error: TlsError | None) -> None:
        if stream in self._handshaking:
            self._shares.release(self._handshaking.pop(stream))
        if error is None:
            self.handshakes += 1
            return
        self.handshakes_failed += 1
        # Log each error once per address, so that a retrying client cannot flood the log.
        key = (stream.peer, str(error))
        if key not in self._logged:
            if len(self._logged) >= limits.TLS_FAULTS_LOGGED_MAX:
                # Nor can thousands of clients that time out together.
                if (now_s := asyncio.get_running_loop().time()) < self._forget_at_s:
                    return
                self._forget_at_s = now_s + limits.REJECTIONS_LOG_MS / 1000.0
                self._logged.clear()
            self._logged[key] = None
            if key[1] == _closed_early(dialler=False):
                log.info("no TLS connection with %s: %s, as a check of the port does", *key)
            else:
                log.warning("no TLS connection with %s: %s", *key)


class _Refusing(asyncio.Protocol):
    """Aborts a connection that exceeds the handshake limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast("asyncio.Transport", transport).abort()
