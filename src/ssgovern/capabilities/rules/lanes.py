"""Tells which instances are in a lane, for the parts that count or steer the others."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from math import inf

from ssgovern.capabilities.rules.store import RuleStore, rules_for
from ssgovern.model import DEFAULT_GROUP, Instance
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, LaneRule

_FRESH_S = 5.0


class LaneLabels:
    """Gives the label `lane` to the instances that a lane's `members` select."""

    def __init__(self) -> None:
        self._lanes: Sequence[LaneRule] = ()
        self._read_s = -inf

    async def refresh(self, registry: Registry, now_s: float) -> None:
        """Read the lanes of a namespace, unless that was just done. `now_s` is Unix time."""
        if not 0 <= now_s - self._read_s < _FRESH_S:
            store = RuleStore(registry, DEFAULT_GROUP)
            listed = [
                document
                for document in await store.listed(EVERY_SERVICE)
                if document.name.kind == "lane"
            ]
            documents = filter(None, (document.document for document in await store.read(listed)))
            self._lanes, self._read_s = rules_for(EVERY_SERVICE, documents, now_s).lanes, now_s

    @property
    def has_lanes(self) -> bool:
        """Whether the namespace has a lane."""
        return bool(self._lanes)

    def lane_of(self, instance: Instance) -> str:
        """Return the name of the first lane that selects an instance; empty if none does."""
        labels = labels_of(instance)
        return next((lane.name for lane in self._lanes if compile_labels(lane.members)(labels)), "")

    def labelled(self, instance: Instance) -> Instance:
        """Return an instance with the label of its lane, if it is in one."""
        lane = self.lane_of(instance)
        return replace(instance, metadata={**instance.metadata, "lane": lane}) if lane else instance
