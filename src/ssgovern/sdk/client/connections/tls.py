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

from ssgovern.errors import Cause, InvalidArgumentError, UnavailableError
from ssgovern.transport.priority import mark_as_urgent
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


type TlsOption = bool | str | os.PathLike[str] | Tls | ssl.SSLContext | TlsDialler
"""The values that the `tls` argument accepts.

False turns TLS off, True trusts the system's CAs, and a path names a CA file to trust. Pass a `Tls`
for any other setting.
"""


_SWITCH = "SS_GOVERN_TLS"
_FILE_VARIABLES = "SS_GOVERN_TLS_CA", "SS_GOVERN_TLS_CERT", "SS_GOVERN_TLS_KEY"
_ON, _OFF = ("1", "true", "t", "yes", "y", "on"), ("", "0", "false", "f", "no", "n", "off")


def dialler_of(option: TlsOption | None) -> TlsDialler | None:
    """Return the dialler for an option, or None if TLS is off. Raises InvalidArgumentError.

    None stands for the environment's variables, which are those of the command.
    """
    if option is None:
        return _dialler_of_environment()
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


def _dialler_of_environment() -> FileDialler | None:
    switch = os.environ.get(_SWITCH, "").strip().lower()
    if switch not in (*_ON, *_OFF):
        raise InvalidArgumentError(f"{_SWITCH} must be 1 or 0, not {switch!r}", field="tls")
    files = {name: os.environ.get(name) or None for name in _FILE_VARIABLES}
    names = [name for name, file in files.items() if file] or [_SWITCH] * (switch in _ON)
    if not names:
        return None
    origin = f"TLS is set by {', '.join(names)}"
    try:
        return FileDialler(Tls(*files.values()), origin)
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"{error.message} ({origin})", **error.fields) from None


def with_origin(error: UnavailableError, dialler: TlsDialler | None) -> UnavailableError:
    """Name the variables that have turned TLS on in the error of a failed handshake."""
    is_of_tls = error.fields.get("cause") in (Cause.TLS, Cause.EXPIRED)
    if is_of_tls and isinstance(dialler, FileDialler) and dialler.origin:
        return UnavailableError(f"{error.message} ({dialler.origin})", **error.fields)
    return error


class FileDialler:
    """Dials with the current contents of the files that a `Tls` names."""

    def __init__(self, tls: Tls, origin: str = "", *, is_urgent: bool = False) -> None:
        """With `is_urgent`, an overloaded node admits the connections before those of programs."""
        self._is_urgent = is_urgent
        self.origin = origin
        """For messages, the variables that the settings come from."""
        self._tls = tls
        self._ca = None if tls.ca is None else os.fspath(tls.ca)
        self._own_certificate = _own_certificate(tls)
        self._paths = [
            path for path in (self._ca, *(self._own_certificate or ())) if path is not None
        ]
        self._marks: Marks = marks_of(self._paths)
        self._context = self._load()

    def __repr__(self) -> str:
        return f"<FileDialler {self._tls}>"

    def trust(self, host: str, port: int) -> Trust:
        """Return the TLS context and the name to verify, reloading changed files first."""
        marks = marks_of(self._paths)
        if marks != self._marks:
            self._marks = marks
            try:
                self._context = self._load()
            except InvalidArgumentError as error:
                _logger.warning("cannot reload the TLS files, using the previous ones: %s", error)
        return Trust(self._context, self._tls.server_name or host)

    def _load(self) -> ssl.SSLContext:
        context = dialling_context(self._ca, self._own_certificate)
        return mark_as_urgent(context) if self._is_urgent else context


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
