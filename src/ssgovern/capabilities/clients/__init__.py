"""Lists clients: what each one uses, and what is left to tighten on the other protocols' ports."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.clients.command
    import ssgovern.capabilities.clients.console
    import ssgovern.capabilities.clients.doctor
    import ssgovern.capabilities.clients.service

    here = ssgovern.capabilities.clients
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.ClientsService, None]:
    return Capability(
        "clients",
        service=lambda: here.service.ClientsService,
        run=lambda: here.service.run,
        operations=lambda: here.service.OPERATIONS,
        doctor=lambda: here.doctor.check,
        console=lambda: here.console.CONSOLE,
        commands={
            "clients": (
                lambda: here.command.clients,
                "List other protocols' clients, with their logins and TLS.",
            ),
            "uses": (
                lambda: here.command.uses,
                "Show what an address or an application registers and follows.",
            ),
        },
    )


CAPABILITY = _describe()
