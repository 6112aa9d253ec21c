"""A node's TLS contexts: the certificate for all its ports, and how it verifies peers.

Builds contexts from files; the transport owns the connections. The files are polled for changes. A
change affects only new connections. Invariants: listeners and diallers always use contexts that
were loaded together; unusable files are logged and ignored; when the node connects to itself, it
checks for its own certificate and ignores the host name.
"""

from __future__ import annotations

import asyncio
import datetime
import logging
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ssgovern import limits
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.model.hosts import folded
from ssgovern.runtime.file_reader import FileReader
from ssgovern.server.node.config.keys import TlsConfig
from ssgovern.server.node.config.topology import is_any, is_loopback
from ssgovern.transport.priority import mark_as_urgent
from ssgovern.transport.tls import TlsListener, Trust
from ssgovern.transport.tls_context import (
    Marks,
    OwnCertificate,
    dialling_context,
    listening_context,
    marks_of,
    pinned_context,
)

if TYPE_CHECKING:
    from ssgovern.server.node.tls.certificates import CertificateFields

log = logging.getLogger("ssgovern.tls")

_NO_CHECK_TIME = 0x200000
"""OpenSSL's flag, which `ssl` does not name. Dates are checked by the node's own clock."""
_VERIFY_MODES = {
    "none": ssl.CERT_NONE,
    "optional": ssl.CERT_OPTIONAL,
    "required": ssl.CERT_REQUIRED,
}
_LOCALHOST = frozenset({"localhost", "127.0.0.1", "::1"})


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """The TLS contexts and the certificate from one load of the files."""

    listening: ssl.SSLContext
    dialling: ssl.SSLContext
    myself: ssl.SSLContext
    facts: CertificateFields
    chain: tuple[CertificateFields, ...]
    """The node's certificate, then those of its issuers that the files hold."""
    http2: ssl.SSLContext
    """Like `listening`, for gRPC, whose clients require ALPN to select `h2`."""
    pem: tuple[bytes, bytes, bytes | None]
    """The key, the certificate and the CAs, for a library that builds its own context."""
    rejection: str
    """Why a client that trusts `tls.ca` rejects the certificate; empty if it accepts it."""


def read_material(config: TlsConfig, wall_ms: int, host: str = "") -> TlsContexts:
    """Read the files and check that they can be used now. Clients dial `host`, if it is known.

    Raises InvalidArgumentError, whose `field` is the key of `[tls]` at fault.
    """
    own = OwnCertificate(config.cert, config.key)
    ca = config.ca or None
    listening = listening_context(own, ca, _VERIFY_MODES[config.client_auth])
    # Imported here, so that a node without TLS starts without loading `cryptography`.
    from ssgovern.server.node.tls.certificates import read_certificates

    facts, *issuers = read_certificates(config.cert)
    now = datetime.datetime.fromtimestamp(wall_ms / 1000.0, datetime.UTC)
    if facts.not_after <= now:
        raise InvalidArgumentError(
            f"{config.cert}: the certificate expired at {facts.not_after:%Y-%m-%d %H:%M} UTC: "
            "replace it with a new one",
            field="cert",
        )
    if facts.not_before > now:
        raise InvalidArgumentError(
            f"{config.cert}: the certificate is not valid before"
            f" {facts.not_before:%Y-%m-%d %H:%M} UTC: is this machine's clock right?",
            field="cert",
        )
    if facts.usages and "server" not in facts.usages:
        raise InvalidArgumentError(
            f"{config.cert}: the certificate may not be used by a server: issue one with the"
            " extended key usages serverAuth and clientAuth",
            field="cert",
        )
    if config.client_auth != "none" and facts.usages and "client" not in facts.usages:
        raise InvalidArgumentError(
            f"{config.cert}: the certificate may not be used by a client, but with "
            "tls.client_auth a node presents it when it connects to itself or to other nodes: "
            "issue one with the extended key usages serverAuth and clientAuth",
            field="cert",
        )
    # OpenSSL has accepted the CAs. A form that only it can parse must not stop the node.
    with suppress(InvalidArgumentError):
        issuers += read_certificates(ca) if ca else []
    chain = _chain(facts, issuers)
    myself = mark_as_urgent(pinned_context(facts.pem, own))
    is_mutual = config.client_auth == "required"
    http2 = listening_context(own, ca, ssl.CERT_REQUIRED if is_mutual else ssl.CERT_NONE)
    http2.set_alpn_protocols(["h2"])
    dialling = mark_as_urgent(dialling_context(ca, own))
    pem = (
        Path(own.key).read_bytes(),
        Path(own.cert).read_bytes(),
        Path(ca).read_bytes() if ca else None,
    )
    rejection = _rejection(listening, dialling_context(ca, own), host)
    return TlsContexts(listening, dialling, myself, facts, chain, http2, pem, rejection)


def _rejection(listening: ssl.SSLContext, dialling: ssl.SSLContext, host: str) -> str:
    """Shake hands in memory until the client has judged the certificate. Modifies `dialling`."""
    dialling.check_hostname = bool(host)
    dialling.verify_flags |= _NO_CHECK_TIME
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = dialling.wrap_bio(to_client, to_server, server_hostname=host or None)
    server = listening.wrap_bio(to_server, to_client, server_side=True)
    try:
        for side in (client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", error.reason))
    return ""


def _chain(own: CertificateFields, known: list[CertificateFields]) -> tuple[CertificateFields, ...]:
    """Follow the issuers by name. Of a renewed CA, the longest-lived certificate counts."""
    by_subject = {
        fields.subject: fields for fields in sorted(known, key=lambda fields: fields.not_after)
    }
    chain = [own]
    while issuer := by_subject.pop(chain[-1].issuer, None):
        chain.append(issuer)
    return tuple(chain)


class NodeTls:
    """Provides TLS for a node's outgoing connections, and owns the listener of all its ports."""

    def __init__(self, config: TlsConfig, wall_ms: Callable[[], int], host: str = "") -> None:
        """Load the certificate, key and CA files. Raises ConfigError if they are unusable.

        `host` is the name by which peers dial this node, if it has peers.
        """
        self._config = config
        self._wall_ms = wall_ms
        self._paths = [path for path in (config.cert, config.key, config.ca) if path]
        self._marks: Marks = marks_of(self._paths)
        self._seen = self._marks
        self._marks_reader = FileReader(lambda: marks_of(self._paths))
        self._material_reader = FileReader(
            lambda: (marks_of(self._paths), read_material(config, wall_ms(), host))
        )
        self.fault = ""
        """Why the files, as they are now, are not in use; empty if they are."""
        try:
            self.material = read_material(config, wall_ms(), host)
        except InvalidArgumentError as error:
            raise ConfigError(f"tls.{error.fields.get('field', 'cert')}: {error.message}") from None
        self.listener = TlsListener(
            lambda: self.material.listening,
            # If clients are asked for a certificate at all, even optionally, then other nodes must
            # present one.
            peers_show_certificates=config.client_auth != "none",
        )
        self.reloads = 0
        self.reloads_failed = 0
        self._ports: tuple[int, ...] = ()
        self._hosts: tuple[str, ...] = ()
        self._timer: asyncio.TimerHandle | None = None
        self._warned_ms = 0

    def __repr__(self) -> str:
        return f"<NodeTls {self._config.cert} until {self.material.facts.not_after:%Y-%m-%d}>"

    @property
    def has_expired(self) -> bool:
        """Whether the certificate in use has expired."""
        return self.material.facts.not_after.timestamp() * 1000.0 <= self._wall_ms()

    def set_here(self, port: int, hosts: Iterable[str], *more_ports: int) -> None:
        """Record the ports and hosts at which this node's own certificate is shown."""
        self._ports, self._hosts = (port, *more_ports), tuple(map(folded, hosts))

    def trust(self, host: str, port: int) -> Trust:
        """Return how to verify the server at an address (`transport.tls.TlsDialler`)."""
        hosts = self._hosts
        # Any other loopback address may be a peer's, unless this node listens on all addresses.
        is_localhost = folded(host) in _LOCALHOST and not _LOCALHOST.isdisjoint(hosts)
        near = is_localhost or (is_loopback(host) and any(map(is_any, hosts)))
        if port in self._ports and (near or folded(host) in hosts):
            return Trust(self.material.myself, host)
        return Trust(self.material.dialling, host)

    # --- reloading -------------------------------------------------------------------------

    def start(self) -> None:
        """Poll the files until `stop` is called."""
        self.poll()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(limits.TLS_POLL_MS / 1000.0, self.start)

    def stop(self) -> None:
        """Stop polling, and close connections that have not completed the handshake."""
        if self._timer is not None:
            self._timer.cancel()
        self.listener.stop()

    def poll(self) -> None:
        """Check the files for changes.

        Reloads only after two polls see the same change, because the certificate and the key are
        not replaced atomically.
        """
        try:
            marks = self._marks_reader.read()
            if marks != self._seen or marks == self._marks:
                self._seen, self.fault = marks, ""
            else:
                self._reload()
        except OSError as error:
            self.fault = f"{self._config.cert}: cannot be read: {error.strerror}"
        self._warn_of_expiry()

    def _check_accepted(self, material: TlsContexts) -> None:
        # If `tls.ca` rejects the present certificate too, it is only meant for those of clients.
        if material.rejection and not self.material.rejection:
            raise InvalidArgumentError(
                f"{self._config.cert}: clients that trust {self._config.ca or 'the system CAs'}"
                f" would reject this certificate ({material.rejection}): issue it with the"
                " cluster's CA for this node's hosts, or first add its CA to tls.ca everywhere"
            )

    def _reload(self) -> None:
        try:
            marks, material = self._material_reader.read()
            self._check_accepted(material)
        except InvalidArgumentError as error:
            # Log each error only once. The load is retried on every poll, because a certificate
            # that is not valid yet may become valid.
            if error.message != self.fault:
                self.fault = error.message
                self.reloads_failed += 1
                log.error("the changed TLS files are not used: %s", error.message)
            return
        self.material, self._marks, self.fault = material, marks, ""
        self.reloads += 1
        self._warned_ms = 0
        facts = self.material.facts
        log.info("new certificate: %s, until %s", facts.subject, facts.not_after)

    def _warn_of_expiry(self) -> None:
        now_ms = self._wall_ms()
        facts = self.material.facts
        left_ms = facts.not_after.timestamp() * 1000.0 - now_ms
        # Warn only in the last quarter of the certificate's lifetime. Short-lived certificates are
        # routinely renewed when a third or half of it is left, and should cause no warning.
        life = facts.not_after - facts.not_before
        warn_ms = min(limits.TLS_EXPIRY_WARN_DAYS * 86_400.0, life.total_seconds() / 4) * 1000.0
        if left_ms > warn_ms:
            return
        if self._warned_ms and now_ms - self._warned_ms < limits.TLS_EXPIRY_WARN_MS:
            return
        self._warned_ms = now_ms
        verb = "ends" if left_ms > 0 else "ended"
        log.warning(
            "the certificate in %s %s at %s: replace the file; no restart is needed",
            self._config.cert,
            verb,
            facts.not_after,
        )
