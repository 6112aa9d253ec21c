"""The image's health check: succeeds if this container's node answers."""

from __future__ import annotations

import os
import ssl
import urllib.request

port = os.environ.get("SS_GOVERN_HTTP_PORT") or "7421"
certificate = os.environ.get("SS_GOVERN_TLS_CERT")
context = None
if certificate:
    # Skip verification: this connects over loopback, which the certificate does not name.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(certificate, os.environ.get("SS_GOVERN_TLS_KEY"))
scheme = "https" if certificate else "http"
# No proxy: Docker passes `http_proxy` to containers, and a proxy's loopback is not this one.
opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
)
opener.open(f"{scheme}://127.0.0.1:{port}/healthz/live", timeout=4).close()
