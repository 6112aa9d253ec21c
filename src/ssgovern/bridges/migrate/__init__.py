"""Keeps ss-govern and another registry in step while services move from one to the other."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.bridges.migrate.command
    import ssgovern.bridges.migrate.console
    import ssgovern.bridges.migrate.nacos.doctor

    here = ssgovern.bridges.migrate
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, None]:
    return Capability(
        "migrate",
        console=lambda: here.console.CONSOLE,
        doctor=lambda: here.nacos.doctor.check,
        commands={
            "migrate": (
                lambda: here.command.migrate,
                "Keep in step with Eureka, Nacos or Consul while services move.",
            ),
        },
    )


CAPABILITY = _describe()
