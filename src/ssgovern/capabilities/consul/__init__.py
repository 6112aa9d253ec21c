"""Serves unmodified Consul clients."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.consul"

CAPABILITY = Capability(
    "consul", settings=f"{_HERE}.settings:ConsulSettings", serve=f"{_HERE}.port:serve"
)
