"""Reads a service's instances with the Dubbo ports of its processes, in whichever group.

A rollout steers both ports of a process, so a Dubbo port gets the version and the lane of its HTTP
port. Invariant: a namesake's instance is never among them.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rules.enforcement.status import named
from ssgovern.capabilities.rules.java.providers import providers_among
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.errors import SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.instance import is_of_dubbo, version_of
from ssgovern.sdk.client.admin.namesakes import GroupPresence, is_one_service
from ssgovern.sdk.client.registry import Registry

_logger = logging.getLogger("ssgovern.rollouts")


class ServicePorts(NamedTuple):
    """The instances of a service, with the lanes and versions by which rules select them."""

    instances: Sequence[Instance] = ()
    doubtful: Sequence[Instance] = ()
    """The Dubbo ports that may belong to processes of several versions."""
    places: Mapping[str, ServiceKey] = {}
    """The service of each instance in another group, by the instance's id."""

    @property
    def doubtful_named(self) -> str:
        """The first few doubtful ports, for a message."""
        return named([instance.address for instance in self.doubtful])

    def with_marked(self, rollout: Rollout) -> list[Instance]:
        """Return the instances. A marked port keeps its version, whatever its HTTP port does."""
        marked = dict.fromkeys(rollout.marks.weights, rollout.plan.to) | {**rollout.marks.disabled}
        return [
            replace(instance, version=marked[instance.id])
            if instance.id in marked and is_of_dubbo(instance.metadata) and not instance.version
            else instance
            for instance in (
                *self.instances,
                *(instance for instance in self.doubtful if instance.id in marked),
            )
        ]


class PortReader:
    """Reads one service. All its state is soft."""

    def __init__(self, lanes: LaneLabels) -> None:
        self._lanes = lanes
        self._keys: list[ServiceKey] = []
        self._listed_ms = -math.inf

    async def maybe_find_groups(self, key: ServiceKey, registry: Registry, now_ms: int) -> None:
        """Look for the service's name in other groups, unless that was just done."""
        if abs(now_ms - self._listed_ms) < limits.ROLLOUT_REST_MS:
            return
        self._listed_ms = now_ms
        try:
            listed = await registry.services(key.service, timeout=limits.ROLLOUT_ROUND_MS / 1000)
        except SsGovernError as error:
            # The list needs every shard, and a rollback must not wait for those of other services.
            _logger.info("the groups of %s are not known yet: %s", key, error.message)
            self._listed_ms -= limits.ROLLOUT_REST_MS - limits.ROLLOUT_ROUTES_READ_MS
        else:
            self._keys = [
                service.key
                for service in listed
                if service.service == key.service and service.key != key
            ]

    def keys_of(self, key: ServiceKey) -> list[ServiceKey]:
        """Return the services that `read` looks at."""
        return [*self._keys, key]

    async def read(self, key: ServiceKey, registry: Registry) -> ServicePorts:
        """Read the service's own group, and the others that were found if they are one service."""
        found = {
            service_key: await registry.get(service_key.service, group=service_key.group)
            for service_key in self.keys_of(key)
        }
        groups = {place.group: GroupPresence.of(listed) for place, listed in found.items()}
        if groups[key.group].is_dubbo_only or not is_one_service(groups):
            found = {key: found[key]}
        # The service's own group comes last, so it wins if an id occurs twice.
        by_id = {
            instance.id: (instance, place) for place, listed in found.items() for instance in listed
        }
        labelled = [self._lanes.labelled(instance) for instance, _ in by_id.values()]
        known = [
            replace(instance, version=version_of(instance))
            for instance in labelled
            if not is_of_dubbo(instance.metadata)
        ]
        doubtful = []
        for provider in providers_among(labelled):
            port, version = provider.instance, provider.label("version")
            if version is None:
                doubtful.append(port)
                continue
            lane = {"lane": name} if (name := provider.label("lane")) else {}
            known.append(replace(port, version=version, metadata={**port.metadata, **lane}))
        places = {id_: place for id_, (_, place) in by_id.items() if place != key}
        return ServicePorts(known, doubtful, places)
