"""A node's Prometheus metrics for TLS."""

from __future__ import annotations

from ssgovern.server.node.metrics.node import Families, counter, gauge
from ssgovern.server.node.tls.ports import NodeTls


class TlsMetrics:
    """Collects the node's TLS metrics. Used only if TLS is enabled."""

    def __init__(self, tls: NodeTls) -> None:
        self._tls = tls

    def __call__(self) -> Families:
        """Yield the metric families."""
        tls = self._tls
        yield gauge(
            "tls_certificate_expiry_timestamp_seconds",
            "Expiry of the certificate in use, in Unix time",
            tls.material.facts.not_after.timestamp(),
        )
        yield counter("tls_reloads", "Certificate reloads", tls.reloads)
        yield counter(
            "tls_reloads_failed",
            "Times that changed files could not be used, and the old ones were kept",
            tls.reloads_failed,
        )
        yield counter("tls_handshakes", "Handshakes done, on all ports", tls.listener.handshakes)
        yield counter(
            "tls_handshakes_failed",
            "Handshakes that failed, and connections without TLS",
            tls.listener.handshakes_failed,
        )
