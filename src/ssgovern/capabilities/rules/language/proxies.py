"""The kinds of proxy that obey rules."""

from __future__ import annotations

from typing import Literal

ProxyKind = Literal["gateway", "sidecar", "grpc"]
"""Envoy as the gateway, Envoy beside a program, or a gRPC library that reads xDS itself."""
