"""Rollouts: move traffic to a new version in steps, and take it back if the version is worse.

In each round, `driver` reads telemetry, `judging/` adds it to the evidence and returns a verdict,
and `states/` makes the transition and derives the route and the marks. `model` has the record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.rollouts.changes
    import ssgovern.capabilities.rollouts.commands.progress
    import ssgovern.capabilities.rollouts.commands.rollout
    import ssgovern.capabilities.rollouts.console
    import ssgovern.capabilities.rollouts.doctor
    import ssgovern.capabilities.rollouts.http
    import ssgovern.capabilities.rollouts.native
    import ssgovern.capabilities.rollouts.service

    here = ssgovern.capabilities.rollouts
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.RolloutService, None]:
    return Capability(
        "rollouts",
        service=lambda: here.service.RolloutService,
        run=lambda: here.service.run,
        operations=lambda: here.native.OPERATIONS,
        http=lambda: here.http.OPERATIONS,
        console=lambda: here.console.CONSOLE,
        changes=lambda: here.changes.SOURCE,
        to_review=lambda: here.commands.progress.to_review,
        doctor=lambda: here.doctor.check,
        commands={
            "rollout": (
                lambda: here.commands.rollout.rollout,
                "Move traffic to a new version in steps; roll back if it is worse.",
            ),
        },
    )


CAPABILITY = _describe()
