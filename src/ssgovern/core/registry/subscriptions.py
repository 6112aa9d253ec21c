"""An index of subscriptions, by exact key and by prefix pattern.

Pure. A subscriber is any object. It is listed once among a service's subscribers (the audience),
however many of its subscriptions match. A pattern can be limited to some shards (the client
subscribes to the rest on other nodes) and to a reach (the services that the client may read).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TypeVar

from ssgovern import limits
from ssgovern.model import SHARDS, Pattern, Reach, ServiceKey, ShardId, shard_of


@dataclass(frozen=True, slots=True)
class MaskedPattern:
    """A pattern limited to some shards; bit i of `shards` stands for shard i."""

    pattern: Pattern
    shards: int
    reach: Reach | None = None
    """The services that the client may read. If set, the pattern matches no other service."""

    def matches(self, key: ServiceKey) -> bool:
        """Whether the pattern covers a service."""
        return (
            self.pattern.matches(key)
            and bool(self.shards >> shard_of(*key) & 1)
            and (self.reach is None or self.reach.matches(key))
        )

    def __str__(self) -> str:
        return f"{self.pattern} in {self.shards.bit_count()} shards"


S = TypeVar("S")
V = TypeVar("V")
Target = ServiceKey | Pattern | MaskedPattern
_Patterns = dict[tuple[str, str], dict[str, dict[S, V]]]
"""Pattern subscriptions, indexed by (namespace, group), then by prefix, then by subscriber.

The innermost value is either the subscriber's number of subscriptions or its shard masks.
"""


def within(target: Target, reach: Reach | None) -> Target:
    """Limit a pattern to the services in `reach`.

    A single key is returned unchanged, so the caller must check access to it.
    """
    if reach is None or isinstance(target, ServiceKey):
        return target
    if isinstance(target, Pattern):
        return MaskedPattern(target, (1 << SHARDS) - 1, reach)
    return replace(target, reach=reach)


class SubscriptionTable[S]:
    """All subscriptions of a node, indexed by target."""

    def __init__(self) -> None:
        # Maps each service to its subscribers, and each subscriber to how often it has subscribed.
        self._exact: dict[ServiceKey, dict[S, int]] = {}
        self._exact_of_shard: list[dict[ServiceKey, ServiceKey]] = [{} for _ in range(SHARDS)]
        self._patterns: _Patterns[S, int] = {}
        self._masked: _Patterns[S, list[int]] = {}
        """The pattern subscriptions that are limited to some shards.

        For each pattern and subscriber there is one list. It has the shard mask of each such
        subscription, followed by the union of those masks as its last element.
        """
        self._within: dict[Reach, SubscriptionTable[S]] = {}
        """The subscriptions of clients that may read only some services, in one table per reach.

        A reach is the set of services that a client may read. Because it is the table's key, the
        subscriptions inside the table are stored with `reach=None`.
        """
        self._covering: dict[ServiceKey, list[SubscriptionTable[S]]] = {}
        """A cache that maps a service to the tables in `_within` whose subscribers may read it."""
        self.count = 0

    def __repr__(self) -> str:
        return f"<SubscriptionTable {self.count}>"

    def add(self, subscriber: S, target: Target) -> None:
        """Add one subscription."""
        if isinstance(target, ServiceKey):
            audience = self._exact.get(target)
            if audience is None:
                audience = self._exact[target] = {}
                self._exact_of_shard[shard_of(*target)][target] = target
            audience[subscriber] = audience.get(subscriber, 0) + 1
        elif isinstance(target, Pattern):
            audience = _with_prefix(self._patterns, target)
            audience[subscriber] = audience.get(subscriber, 0) + 1
        elif target.reach is not None:
            if target.reach not in self._within:
                self._within[target.reach] = SubscriptionTable()
                self._covering.clear()
            self._within[target.reach].add(subscriber, replace(target, reach=None))
        else:
            masks = _with_prefix(self._masked, target.pattern).setdefault(subscriber, [0])
            masks.insert(0, target.shards)
            masks[-1] |= target.shards
        self.count += 1

    def remove(self, subscriber: S, target: Target) -> None:
        """Drop one subscription that was added."""
        if isinstance(target, ServiceKey):
            audience = self._exact[target]
            if _drop(audience, subscriber) and not audience:
                del self._exact[target]
                del self._exact_of_shard[shard_of(*target)][target]
        elif isinstance(target, Pattern):
            if _drop(_with_prefix(self._patterns, target), subscriber):
                _forget_empty(self._patterns, target)
        elif target.reach is not None:
            table = self._within[target.reach]
            table.remove(subscriber, replace(target, reach=None))
            if not table.count:
                del self._within[target.reach]
                self._covering.clear()
        else:
            audience_of_masks = _with_prefix(self._masked, target.pattern)
            masks = audience_of_masks[subscriber]
            masks.remove(target.shards)
            masks[-1] = 0
            for mask in masks[:-1]:
                masks[-1] |= mask
            if not masks[-1]:
                del audience_of_masks[subscriber]
                _forget_empty(self._masked, target.pattern)
        self.count -= 1

    def has_audience(self, key: ServiceKey) -> bool:
        """Whether a service has any subscriber."""
        return (
            key in self._exact
            or bool(self._patterns and _matching(self._patterns, key))
            or (bool(self._masked or self._within) and bool(self._in_parts(key)))
        )

    def follows(self, subscriber: S, key: ServiceKey) -> bool:
        """Whether any of a subscriber's subscriptions covers a service."""
        exact = self._exact.get(key)
        if exact is not None and subscriber in exact:
            return True
        if any(subscriber in audience for audience in _matching(self._patterns, key)):
            return True
        return bool(self._masked or self._within) and subscriber in self._in_parts(key)

    def audience(self, key: ServiceKey) -> list[S]:
        """Return a service's subscribers, without duplicates."""
        exact = self._exact.get(key)
        matching = _matching(self._patterns, key)
        in_parts = self._in_parts(key) if self._masked or self._within else None
        if not matching and not in_parts:
            return [] if exact is None else list(exact)
        everyone: dict[S, None] = {} if exact is None else dict.fromkeys(exact)
        for audience in matching:
            everyone.update(dict.fromkeys(audience))
        if in_parts:
            everyone.update(in_parts)
        return list(everyone)

    def shared_key(self, key: ServiceKey) -> ServiceKey:
        """Return the key object that this table already stores for a service, or else `key`.

        Callers that keep the result share one object instead of each holding an equal copy.
        """
        return self._exact_of_shard[shard_of(*key)][key] if key in self._exact else key

    def exact_in(self, shard: ShardId) -> list[ServiceKey]:
        """Return the services of a shard that have a subscription by exact key."""
        return list(self._exact_of_shard[shard])

    def _in_parts(self, key: ServiceKey) -> dict[S, None]:
        """Return the subscribers that match a service through a `MaskedPattern`."""
        bit = 1 << shard_of(*key)
        found = {
            subscriber: None
            for audience in _matching(self._masked, key)
            for subscriber, masks in audience.items()
            if masks[-1] & bit
        }
        for table in self._tables_of(key) if self._within else ():
            found.update(dict.fromkeys(table.audience(key)))
        return found

    def _tables_of(self, key: ServiceKey) -> list[SubscriptionTable[S]]:
        """Return the tables in `_within` whose subscribers may read a service.

        The result is cached, because this is called for every change.
        """
        found = self._covering.get(key)
        if found is None:
            if len(self._covering) >= limits.SERVICES_PER_PATTERN_MAX:
                self._covering.clear()
            found = [table for reach, table in self._within.items() if reach.matches(key)]
            self._covering[key] = found
        return found

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator."""
        audiences = list(self._exact.values())
        for prefixes in self._patterns.values():
            assert prefixes, "an empty pattern namespace was not removed"
            audiences += prefixes.values()
        assert all(audiences), "an empty audience was not removed"
        count = sum(sum(audience.values()) for audience in audiences)
        for masked in self._masked.values():
            assert masked, "an empty masked pattern namespace was not removed"
            for audience in masked.values():
                assert audience, "an empty masked audience was not removed"
                assert all(masks[-1] for masks in audience.values())
                count += sum(len(masks) - 1 for masks in audience.values())
        for table in self._within.values():
            assert table.count, "an unused reach was not removed"
            table.validate()
            count += table.count
        assert self.count == count
        for shard, keys in enumerate(self._exact_of_shard):
            assert all(key in self._exact and shard_of(*key) == shard for key in keys)
        assert sum(map(len, self._exact_of_shard)) == len(self._exact)


def _with_prefix[S, V](patterns: _Patterns[S, V], pattern: Pattern) -> dict[S, V]:
    prefixes = patterns.setdefault((pattern.namespace, pattern.group), {})
    return prefixes.setdefault(pattern.prefix, {})


def _forget_empty[S, V](patterns: _Patterns[S, V], pattern: Pattern) -> None:
    prefixes = patterns[pattern.namespace, pattern.group]
    if not prefixes[pattern.prefix]:
        del prefixes[pattern.prefix]
        if not prefixes:
            del patterns[pattern.namespace, pattern.group]


def _matching[V](patterns: Mapping[tuple[str, str], dict[str, V]], key: ServiceKey) -> list[V]:
    prefixes = patterns.get((key.namespace, key.group))
    if prefixes is None:
        return []
    name = key.service
    if len(prefixes) <= len(name):
        return [audience for prefix, audience in prefixes.items() if name.startswith(prefix)]
    # With many patterns it is cheaper to look up every prefix of the name.
    beginnings = (name[:end] for end in range(len(name) + 1))
    return [prefixes[prefix] for prefix in beginnings if prefix in prefixes]


def _drop[S](audience: dict[S, int], subscriber: S) -> bool:
    if audience[subscriber] > 1:
        audience[subscriber] -= 1
        return False
    del audience[subscriber]
    return True
