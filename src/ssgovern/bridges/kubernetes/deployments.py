"""Finds the Deployment that runs a version of a service. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.bridges.kubernetes.objects import (
    SERVICE,
    VERSION_LABELS,
    KubeObject,
    first_label,
)
from ssgovern.errors import ConfigError

_SERVICE_LABELS = (SERVICE, "app.kubernetes.io/name", "app")


def deployment_of(
    deployments: Mapping[str, KubeObject], service: str, version: str, instances: int
) -> str | None:
    """Return its name; None if there is none and none is needed. Raises ConfigError."""
    versions = {
        name: first_label(deployment["spec"]["template"], VERSION_LABELS)
        for name, deployment in sorted(deployments.items())
        if first_label(deployment["spec"]["template"], _SERVICE_LABELS) == service
    }
    names = [name for name, other in versions.items() if other == version]
    if len(names) > 1:
        raise ConfigError(
            f"the Deployments {', '.join(names)} all run {service} {version}: give the pods of all"
            f" but one another label {SERVICE}"
        )
    # If the service has no Deployment at all, the namespace or the labels are wrong.
    if not names and (instances or not versions):
        known = ", ".join(f"{name} ({other or 'no version'})" for name, other in versions.items())
        raise ConfigError(
            f"no Deployment's pods have the labels app.kubernetes.io/name={service} and"
            f" {VERSION_LABELS[0]}={version}; the service's Deployments: {known or 'none'}"
        )
    return names[0] if names else None
