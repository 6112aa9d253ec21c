"""TLS for the gRPC port, with the node's certificate.

The port cannot share the node's listener: gRPC clients require ALPN to select `h2`, which the HTTP
ports must not offer.
"""

from __future__ import annotations

import logging
import ssl

from ssgovern.api.foreign.context import PortTls
from ssgovern.errors import InvalidArgumentError
from ssgovern.transport.tls import TlsListener
from ssgovern.transport.tls_context import OwnCertificate, listening_context, marks_of

log = logging.getLogger("ssgovern.tls")


def listener_for(tls: PortTls) -> TlsListener:
    """Return a listener that reloads changed certificate files on the next connection."""
    paths = [path for path in (tls.cert, tls.key, tls.ca) if path]
    mode = ssl.CERT_REQUIRED if tls.requires_client_certificate else ssl.CERT_NONE

    def load() -> ssl.SSLContext:
        loaded = listening_context(OwnCertificate(tls.cert, tls.key), tls.ca or None, mode)
        loaded.set_alpn_protocols(["h2"])
        return loaded

    marks, context = marks_of(paths), load()

    def current() -> ssl.SSLContext:
        nonlocal marks, context
        if (found := marks_of(paths)) != marks:
            marks = found
            try:
                context = load()
            except InvalidArgumentError as error:
                log.warning("the Nacos gRPC port keeps its previous certificate: %s", error.message)
        return context

    return TlsListener(current)
