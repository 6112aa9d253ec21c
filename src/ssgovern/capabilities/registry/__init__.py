"""The registry capability: services, instances, sessions and leases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.registry.doctor
    import ssgovern.capabilities.registry.http
    import ssgovern.capabilities.registry.native
    import ssgovern.cli.run.command
    import ssgovern.cli.services.drain
    import ssgovern.cli.services.instances
    import ssgovern.cli.services.listing
    import ssgovern.cli.services.watch

    here, cli = ssgovern.capabilities.registry, ssgovern.cli
else:
    here, cli = LazyModule(__name__), LazyModule("ssgovern.cli")


def _describe() -> Capability[None, None]:
    return Capability(
        "",
        actions=("read", "register", "write"),
        reads="read",
        roles={
            "reader": ("read",),
            "registrar": ("read", "register"),
            "operator": ("read", "register", "write"),
        },
        handlers=lambda: here.native.HANDLERS,
        http=lambda: here.http.OPERATIONS,
        doctor=lambda: here.doctor.check,
        commands={
            "register": (
                lambda: cli.services.instances.register,
                "Register an instance and keep it alive until Ctrl-C.",
            ),
            "run": (
                lambda: cli.run.command.run,
                "Run a program and keep it registered while it is ready.",
            ),
            "deregister": (lambda: cli.services.instances.deregister, "Remove an instance."),
            "update": (
                lambda: cli.services.instances.update,
                "Change weight, metadata or state of an instance.",
            ),
            "drain": (
                lambda: cli.services.drain.drain,
                "Take an instance out of traffic and wait for all subscribers.",
            ),
            "services": (lambda: cli.services.listing.services, "List services."),
            "get": (lambda: cli.services.listing.get, "Show the instances of a service."),
            "subscribers": (
                lambda: cli.services.drain.subscribers,
                "Show a service's subscribers and their applied revisions.",
            ),
            "watch": (
                lambda: cli.services.watch.watch,
                "Show changes of a service, or of many, as they happen.",
            ),
        },
    )


CAPABILITY = _describe()
