"""The registry: services, their instances, and who keeps them alive."""

from __future__ import annotations

from ssgovern.capability import Capability

CAPABILITY = Capability(
    "",
    actions=("read", "register", "write"),
    reads="read",
    roles={
        "reader": ("read",),
        "registrar": ("read", "register"),
        "operator": ("read", "register", "write"),
    },
    handlers="ssgovern.capabilities.registry.native:HANDLERS",
    http="ssgovern.capabilities.registry.http:OPERATIONS",
    commands={
        "register": (
            "ssgovern.cli.services.instances:register",
            "Register an instance and keep it alive until Ctrl-C.",
        ),
        "run": (
            "ssgovern.cli.run.command:run",
            "Run a program, registered while it can take calls.",
        ),
        "deregister": ("ssgovern.cli.services.instances:deregister", "Remove an instance."),
        "update": (
            "ssgovern.cli.services.instances:update",
            "Change weight, metadata or state of an instance.",
        ),
        "drain": (
            "ssgovern.cli.services.drain:drain",
            "Take an instance out of traffic; return when everybody knows.",
        ),
        "services": ("ssgovern.cli.services.listing:services", "List services."),
        "get": ("ssgovern.cli.services.listing:get", "Show the instances of a service."),
        "subscribers": (
            "ssgovern.cli.services.drain:subscribers",
            "Show who follows a service, and what each has.",
        ),
        "watch": (
            "ssgovern.cli.services.watch:watch",
            "Show changes of a service, or of many, as they happen.",
        ),
    },
)
