"""Finds the instances in lanes, whose figures an alarm leaves out unless it names the lane.

Invariant: a service is read again only after it has changed, and none while there is no lane.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.capabilities.telemetry.alarms.readings import Subject
from ssgovern.model import Instance
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ServiceSummary

_REMEMBERED_MS = 1_800_000
"""The longest window of an alarm. The figures of an instance that has left are read for so long."""


class LaneMembers:
    """The members of one namespace's lanes."""

    def __init__(self) -> None:
        self._labels = LaneLabels()
        self._instances: dict[ServiceSummary, Sequence[Instance]] = {}
        self._members: dict[Subject, tuple[str, int]] = {}
        """The lane of each member, and when the member was last listed."""

    async def read(self, registry: Registry, now_ms: int) -> Mapping[Subject, str]:
        """Return the lanes by service and instance. Telemetry names one by its id or address."""
        await self._labels.refresh(registry, now_ms / 1000)
        listed = await registry.services() if self._labels.has_lanes else []
        known = self._instances = {
            service: self._instances[service] for service in listed if service in self._instances
        }
        for summary in listed:
            if summary not in known:
                known[summary] = await registry.get(summary.service, group=summary.group)
            for instance in known[summary]:
                lane = self._labels.lane_of(instance)
                for name in (instance.id, instance.address):
                    if lane:
                        self._members[summary.service, name] = lane, now_ms
                    else:
                        self._members.pop((summary.service, name), None)
        since_ms = now_ms - _REMEMBERED_MS
        self._members = {
            key: member for key, member in self._members.items() if member[1] > since_ms
        }
        return {key: lane for key, (lane, _) in self._members.items()}
