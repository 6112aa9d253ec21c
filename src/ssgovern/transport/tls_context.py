"""Build SSL contexts from PEM files.

The minimum version is TLS 1.2. A bad file raises InvalidArgumentError with its path and advice; the
error's `field` is `ca`, `cert` or `key`.
"""

from __future__ import annotations

import codecs
import os
import ssl
from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError

_CERTIFICATE = b"-----BEGIN CERTIFICATE-----"
_KEY = b"PRIVATE KEY-----"


class OwnCertificate(NamedTuple):
    """The paths of this side's certificate chain and private key."""

    cert: str
    key: str


Marks = tuple[tuple[int, int, int] | None, ...]
"""(mtime, inode, size) of each file, or None if it is missing. Used to detect changes."""


def marks_of(paths: Iterable[str]) -> Marks:
    """Return the current (mtime, inode, size) of each file."""
    found: list[tuple[int, int, int] | None] = []
    for path in paths:
        try:
            status = os.stat(path)
        except OSError:
            found.append(None)
        else:
            found.append((status.st_mtime_ns, status.st_ino, status.st_size))
    return tuple(found)


def trusting_context(ca: str | None) -> ssl.SSLContext:
    """Return a client context that trusts the CAs in a file, by default those of the system."""
    context = ssl.create_default_context(cafile=ca)
    # Python turns this on, and then rejects a CA that a plain `openssl req -x509` has made.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def dialling_context(ca: str | None, shown: OwnCertificate | None) -> ssl.SSLContext:
    """Return a client context that verifies the server's name and certificate.

    `ca` defaults to the system's CAs. `shown` is the certificate that the client presents to the
    server, if any.
    """
    if ca is not None:
        _check_pem("ca", ca, _CERTIFICATE)
    try:
        context = trusting_context(ca)
    except ssl.SSLError as error:
        raise _unreadable("ca", ca or "the system's CAs", error) from None
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if shown is not None:
        _load_certificate(context, shown)
    return context


def pinned_context(leaf: str, shown: OwnCertificate) -> ssl.SSLContext:
    """Return a client context pinned to one PEM certificate, with no name or CA check."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=leaf)
    _load_certificate(context, shown)
    return context


def listening_context(
    shown: OwnCertificate, ca: str | None, demand: ssl.VerifyMode = ssl.CERT_NONE
) -> ssl.SSLContext:
    """Return a server context. Verifying client certificates (`demand`) requires `ca`."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_CIPHER_SERVER_PREFERENCE
    # Disable TLS session tickets. If a client closes its socket while the tickets are still unread,
    # the client's kernel resets the connection, and the client's last writes can be lost.
    context.num_tickets = 0
    _load_certificate(context, shown)
    if demand is not ssl.CERT_NONE:
        assert ca is not None, "configuration validation requires a CA here"
        _check_pem("ca", ca, _CERTIFICATE)
        try:
            context.load_verify_locations(ca)
        except ssl.SSLError as error:
            raise _unreadable("ca", ca, error) from None
        context.verify_mode = demand
    return context


def _load_certificate(context: ssl.SSLContext, shown: OwnCertificate) -> None:
    _check_pem("cert", shown.cert, _CERTIFICATE)
    key = _check_pem("key", shown.key, _KEY)
    if b"ENCRYPTED" in key:
        raise InvalidArgumentError(
            f"{shown.key}: the key is encrypted, which is not supported: remove its password "
            "(`openssl pkey -in KEY -out PLAIN`) and make it readable by this user only",
            field="key",
        )
    try:
        # The callback keeps OpenSSL from prompting for a password on the terminal.
        context.load_cert_chain(shown.cert, shown.key, password=lambda: b"")
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise InvalidArgumentError(
                f"{shown.key}: this is not the key of the certificate in {shown.cert}: name the two"
                " that were made together",
                field="key",
            ) from None
        raise _unreadable("cert", f"{shown.cert}, {shown.key}", error) from None


def _check_pem(field: str, path: str, needed: bytes) -> bytes:
    """Return a file's content. Raises InvalidArgumentError if it lacks the expected PEM block."""
    try:
        with open(path, "rb") as file:
            text = file.read()
    except OSError as error:
        raise InvalidArgumentError(
            f"{path}: cannot be read: {error.strerror or error}", field=field
        ) from None
    if needed not in text:
        what = "key" if needed == _KEY else "certificate"
        if text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise InvalidArgumentError(
                f"{path}: is UTF-16 text, as PowerShell writes it, which OpenSSL cannot read: "
                f"save the {what} as ASCII or UTF-8",
                field=field,
            )
        raise InvalidArgumentError(
            f"{path}: holds no {what} in PEM form (-----BEGIN …)", field=field
        )
    return text


def _unreadable(field: str, what: str, error: ssl.SSLError) -> InvalidArgumentError:
    reason = (error.reason or str(error)).lower().replace("_", " ")
    return InvalidArgumentError(f"{what}: not understood: {reason}", field=field)
