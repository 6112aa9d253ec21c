"""The client's TLS options.

Loads the files that the caller names; the transport does the dialling. Files are read when the
client is created, so that errors surface early, and again whenever they change. A failed reload is
logged, and the previous context stays in use.
"""

from __future__ import annotations

import logging
import os
import ssl
from dataclasses import dataclass
from typing import TypeAlias

from ssgovern.errors import InvalidArgumentError
from ssgovern.transport.tls import TlsDialler, Trust
from ssgovern.transport.tls_context import Marks, OwnCertificate, dialling_context, marks_of

_logger = logging.getLogger("ssgovern.client")


@dataclass(frozen=True, slots=True)
class Tls:
    """TLS settings with PEM files. A node's certificate must match the dialled name."""

    ca: str | os.PathLike[str] | None = None
    """The CA that signs node certificates. Defaults to the system's trusted CAs."""
    cert: str | os.PathLike[str] | None = None
    """The client certificate with its chain, for nodes that require one (tls.client_auth)."""
    key: str | os.PathLike[str] | None = None
    """The private key of `cert`. If None, the key is read from the `cert` file."""
    server_name: str | None = None
    """The name to verify in node certificates, if it differs from the dialled name."""


TlsOption: TypeAlias = bool | str | os.PathLike[str] | Tls | ssl.SSLContext | TlsDialler
"""The values that the `tls` argument accepts.

False turns TLS off, True trusts the system's CAs, and a path names a CA file to trust. Pass a `Tls`
for any other setting.
"""


def dialler_of(option: TlsOption) -> TlsDialler | None:
    """Return the dialler for an option, or None if TLS is off. Raises InvalidArgumentError."""
    if isinstance(option, bool):
        return FileDialler(Tls()) if option else None
    if isinstance(option, (str, os.PathLike)):
        if not os.fspath(option):
            raise InvalidArgumentError("tls: expected the path of a CA's file", field="tls")
        return FileDialler(Tls(ca=option))
    if isinstance(option, Tls):
        return FileDialler(option)
    if isinstance(option, ssl.SSLContext):
        return _ContextDialler(option)
    return option


class FileDialler:
    """Dials with the current contents of the files that a `Tls` names."""

    def __init__(self, tls: Tls) -> None:
        self._tls = tls
        self._ca = None if tls.ca is None else os.fspath(tls.ca)
        self._own_certificate = _own_certificate(tls)
        self._paths = [
            path for path in (self._ca, *(self._own_certificate or ())) if path is not None
        ]
        self._marks: Marks = marks_of(self._paths)
        self._context = dialling_context(self._ca, self._own_certificate)

    def __repr__(self) -> str:
        return f"<FileDialler {self._tls}>"

    def trust(self, host: str, port: int) -> Trust:
        """Return the TLS context and the name to verify, reloading changed files first."""
        marks = marks_of(self._paths)
        if marks != self._marks:
            self._marks = marks
            try:
                self._context = dialling_context(self._ca, self._own_certificate)
            except InvalidArgumentError as error:
                _logger.warning("cannot reload the TLS files, using the previous ones: %s", error)
        return Trust(self._context, self._tls.server_name or host)


class _ContextDialler:
    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context

    def trust(self, host: str, port: int) -> Trust:
        return Trust(self._context, host)


def _own_certificate(tls: Tls) -> OwnCertificate | None:
    if tls.cert is None:
        if tls.key is not None:
            raise InvalidArgumentError("tls: a key without its certificate", field="cert")
        return None
    return OwnCertificate(os.fspath(tls.cert), os.fspath(tls.cert if tls.key is None else tls.key))
