"""Keeps ss-govern and another registry in step while services move from one to the other."""

from __future__ import annotations

from ssgovern.capability import Capability

CAPABILITY = Capability(
    "migrate",
    commands={
        "migrate": (
            "ssgovern.capabilities.migrate.command:migrate",
            "Keep in step with Eureka, Nacos or Consul while services move.",
        ),
    },
)
