"""The configuration centre: versioned items that programs subscribe to."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.configuration.commands.config
    import ssgovern.capabilities.configuration.commands.namespaces
    import ssgovern.capabilities.configuration.console
    import ssgovern.capabilities.configuration.http.operations
    import ssgovern.capabilities.configuration.lifecycle
    import ssgovern.capabilities.configuration.log
    import ssgovern.capabilities.configuration.metrics
    import ssgovern.capabilities.configuration.native
    import ssgovern.capabilities.configuration.review.doctor
    import ssgovern.capabilities.configuration.service
    import ssgovern.capabilities.configuration.settings

    here = ssgovern.capabilities.configuration
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.ConfigService, here.settings.ConfigurationSettings]:
    return Capability(
        "config",
        actions=("config-read", "config-read-secret", "config-publish", "config-approve"),
        reads="config-read",
        roles={
            "config-reader": ("config-read",),
            "config-publisher": ("config-read", "config-publish"),
        },
        settings=lambda: here.settings.ConfigurationSettings,
        part=lambda: here.log.Items,
        metrics=lambda: here.metrics.families,
        facts=lambda: here.service.ConfigService.add_facts,
        console=lambda: here.console.CONSOLE,
        service=lambda: here.service.ConfigService,
        run=lambda: here.lifecycle.run,
        operations=lambda: here.native.OPERATIONS,
        http=lambda: here.http.operations.OPERATIONS,
        doctor=lambda: here.review.doctor.check,
        commands={
            "config": (
                lambda: here.commands.config.config,
                "Publish, read and follow configuration.",
            ),
            "namespaces": (
                lambda: here.commands.namespaces.namespaces,
                "List and name namespaces.",
            ),
        },
    )


CAPABILITY = _describe()
