"""Builds a TLS context from a client's TLS settings, for probing ejected instances."""

from __future__ import annotations

import functools
import os
import ssl


@functools.lru_cache(16)
def probe_context(trust: bool | str, cert: str | tuple[str, str] | None = None) -> ssl.SSLContext:
    """Return a TLS context for probes.

    `trust` is True to use the system's CAs, False to skip verification, or the path of a file or
    folder of CAs.
    """
    if isinstance(trust, bool):
        context = ssl.create_default_context()
        if not trust:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    elif os.path.isdir(trust):
        context = ssl.create_default_context(capath=trust)
    else:
        context = ssl.create_default_context(cafile=trust)
    if cert:
        context.load_cert_chain(*(cert if isinstance(cert, tuple) else (cert,)))
    return context
