"""Finds the instances with which a service's processes have registered Dubbo in other groups.

Dubbo cannot express the rule that keeps calls from a version that has lost, so a rollout must
disable these instances as well. Invariant: a namesake's instance is never among them.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.preflight import labelled_instances
from ssgovern.capabilities.rules.lanes import LaneLabels
from ssgovern.errors import SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.sdk.client.operating.namesakes import GroupPresence, is_one_service
from ssgovern.sdk.client.registry import Registry

_logger = logging.getLogger("ssgovern.rollouts")


class DubboPorts:
    """The instances of one service's name in other groups. All its state is soft."""

    def __init__(self, lanes: LaneLabels) -> None:
        self._lanes = lanes
        self._keys: list[ServiceKey] = []
        self._listed_ms = -math.inf
        self.places: dict[str, ServiceKey] = {}
        """The service of each instance that `beside` has last returned, by the instance's id."""

    async def beside(
        self, own: Sequence[Instance], key: ServiceKey, registry: Registry, now_ms: int
    ) -> list[Instance]:
        """Return the other groups' instances, if they and `own` are one service."""
        if abs(now_ms - self._listed_ms) >= limits.ROLLOUT_REST_MS:
            self._listed_ms = now_ms
            await self._find_groups(key, registry)
        others = {e: await labelled_instances(e, registry, self._lanes) for e in self._keys}
        groups = {e.group: GroupPresence.of(listed) for e, listed in {**others, key: own}.items()}
        if not others or groups[key.group].is_dubbo_only or not is_one_service(groups):
            self.places = {}
            return []
        ids = {each.id for each in own}
        found = {
            each.id: (each, place)
            for place, listed in others.items()
            for each in listed
            if each.id not in ids
        }
        self.places = {id_: place for id_, (_, place) in found.items()}
        return [each for each, _ in found.values()]

    async def _find_groups(self, key: ServiceKey, registry: Registry) -> None:
        try:
            listed = await registry.services(key.service, timeout=limits.ROLLOUT_ROUND_MS / 1000)
        except SsGovernError as error:
            # The list needs every shard, and a rollback must not wait for those of other services.
            _logger.info("the groups of %s are not known yet: %s", key, error.message)
            self._listed_ms -= limits.ROLLOUT_REST_MS - limits.ROLLOUT_ROUTES_READ_MS
        else:
            self._keys = [e.key for e in listed if e.service == key.service and e.key != key]
