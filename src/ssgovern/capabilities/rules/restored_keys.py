"""Finds the consumers whose API keys a restore from a backup would make valid again."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.rules.checking.harm import gained_keys
from ssgovern.core.registry.state import ShardState
from ssgovern.model import ServiceKey
from ssgovern.model.topics import split_group
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import RuleDocument
from ssgovern.sdk.rules.language.parsing import read_canonical


def revived_keys(restored: Iterable[ShardState], current: Iterable[ShardState]) -> list[str]:
    """Name the consumers with a key that only `restored` accepts, or accepts for longer."""
    kept, now_s = _consumers(current), RealRuntime().wall_ms() / 1000
    names = {
        f"{consumer.name} at {gateway}"
        for gateway, documents in _consumers(restored).items()
        for consumer in gained_keys(documents, kept.get(gateway, ()), now_s).values()
    }
    return sorted(names)


def _consumers(shards: Iterable[ShardState]) -> dict[ServiceKey, list[RuleDocument]]:
    by_gateway: dict[ServiceKey, list[RuleDocument]] = {}
    for shard in shards:
        part = shard.parts.get(CONFIG)
        for topic, item in part.topics.items() if isinstance(part, Items) else ():
            name = DocumentName.from_item(topic.service)
            if name is None or name.kind != "consumer" or item.present is None:
                continue
            if document := read_canonical(item.present.compiled).document:
                gateway = ServiceKey(topic.namespace, split_group(topic.group)[1], name.service)
                by_gateway.setdefault(gateway, []).append(document)
    return by_gateway
