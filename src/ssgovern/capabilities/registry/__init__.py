"""The registry capability: services, instances, sessions and leases."""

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
            "Run a program and keep it registered while it is ready.",
        ),
        "deregister": ("ssgovern.cli.services.instances:deregister", "Remove an instance."),
        "update": (
            "ssgovern.cli.services.instances:update",
            "Change weight, metadata or state of an instance.",
        ),
        "drain": (
            "ssgovern.cli.services.drain:drain",
            "Take an instance out of traffic and wait for all subscribers.",
        ),
        "services": ("ssgovern.cli.services.listing:services", "List services."),
        "get": ("ssgovern.cli.services.listing:get", "Show the instances of a service."),
        "subscribers": (
            "ssgovern.cli.services.drain:subscribers",
            "Show a service's subscribers and their applied revisions.",
        ),
        "watch": (
            "ssgovern.cli.services.watch:watch",
            "Show changes of a service, or of many, as they happen.",
        ),
    },
)
