"""Finds out whether a lane's `members` select an instance, which its program may not know."""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import ItemsFor, ItemsNode
from ssgovern.model import DEFAULT_GROUP, ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.rules.language.items import item_prefix
from ssgovern.sdk.rules.language.matching import compile_labels
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, LaneRule
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.placement import mask_to_wire
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.configuration_pb2 import ListConfigRequest, ListConfigResponse

_PREFIX = f"{item_prefix(EVERY_SERVICE)}lane."


async def is_member(node: ItemsNode, namespace: str, labels: Mapping[str, str]) -> bool:
    """Read a namespace's lanes, and return whether one has these labels. Raises SsGovernError."""
    # Most nodes never need the parser, which would slow their start.
    from ssgovern.sdk.rules.language.parsing import read_canonical

    items = ItemsFor(node, Actor())
    for name in await _lane_items(node, namespace):
        document = read_canonical((await items.version(name)).compiled).document
        for rule in () if document is None else document.rules:
            if isinstance(rule, LaneRule) and compile_labels(rule.members)(labels):
                return True
    return False


async def _lane_items(node: ItemsNode, namespace: str) -> list[ServiceKey]:
    # All lanes are in one shard, so the failure of another shard does not stop an election.
    topic = topic_of(CONFIG, ServiceKey(namespace, DEFAULT_GROUP, _PREFIX))
    shards = mask_to_wire(1 << shard_of(*topic))
    request = ListConfigRequest(
        namespace=namespace, group=DEFAULT_GROUP, prefix=_PREFIX, shards=shards
    )
    names: list[ServiceKey] = []
    while True:
        page = await node.cluster_client.call(
            MessageType.CAPABILITY,
            request_to(CONFIG, "list", request),
            ListConfigResponse,
            repeatable=True,
            key=topic,
        )
        names += (key_from_wire(line.item) for line in page.items)
        if not page.next_page_token:
            return names
        request.page_token = page.next_page_token
