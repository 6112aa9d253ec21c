"""Finds the lanes that this process is in, for work that no governed caller routes to it."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol
from urllib.parse import parse_qsl
from weakref import WeakSet

from ssgovern.model import Instance
from ssgovern.sdk.client.connections.client_metadata import RUN_LABELS_VARIABLE
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import LaneRule


class Serving(Protocol):
    """A governor. It imports this module, so that a process without one need not import it."""

    def served_labels(self) -> list[Mapping[str, str]]:
        """Return the labels of each served instance."""

    def lane_rules(self) -> list[LaneRule]:
        """Return the lanes that have arrived with the rules of the served services."""

    async def wait_for_rules(self) -> None:
        """Wait for the first rules of the served services."""


SERVING: WeakSet[Serving] = WeakSet()


async def wait_for_lane_rules() -> None:
    """Wait until a process that has just started knows the lanes' `members`."""
    for governor in list(SERVING):
        await governor.wait_for_rules()


def own_lanes(registered: Collection[Instance], *, is_simulated: bool) -> list[str] | None:
    """Return the lanes that contain all instances of this process; None if it has no instance.

    Its instances are those that a client has `registered`, or else those that it serves under
    `govern` or `ss-govern run`. A simulated process shares neither with the real one.
    """
    governors = [] if is_simulated else list(SERVING)
    rules = [rule for governor in governors for rule in governor.lane_rules()]
    if registered:
        return _common_lanes(map(labels_of, registered), rules)
    of_run = {} if is_simulated else dict(parse_qsl(os.environ.get(RUN_LABELS_VARIABLE, "")))
    served = [{**labels, **of_run} for governor in governors for labels in governor.served_labels()]
    return _common_lanes(served or [of_run], rules) if served or of_run else None


def _common_lanes(instances: Iterable[Mapping[str, str]], rules: Sequence[LaneRule]) -> list[str]:
    common: set[str] | None = None
    for labels in instances:
        lanes = {rule.name for rule in rules if compile_labels(rule.members)(labels)}
        lanes.update(filter(None, [labels.get("lane")]))
        common = lanes if common is None else common & lanes
        if not common:
            break
    return sorted(common or ())
