"""Lists the clients of the other protocols' ports, and what is left to tighten for each."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.clients.command
    import ssgovern.capabilities.clients.console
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
        console=lambda: here.console.CONSOLE,
        commands={
            "clients": (
                lambda: here.command.clients,
                "List other protocols' clients, with their logins and TLS.",
            ),
        },
    )


CAPABILITY = _describe()
