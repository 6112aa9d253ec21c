"""Keeps ss-govern and the Services of Kubernetes in step, and scales Deployments for rollouts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.bridges.kubernetes.command

    here = ssgovern.bridges.kubernetes
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, None]:
    return Capability(
        "kubernetes",
        commands={
            "kubernetes": (
                lambda: here.command.kubernetes,
                "Import and export Kubernetes Services; scale Deployments.",
            ),
        },
    )


CAPABILITY = _describe()
