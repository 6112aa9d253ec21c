"""Finds and counts a node's items across namespaces and groups, for the console.

Invariants: one request scans a bounded number of items and bytes. The system's namespace is covered
only by a request that names it, because the caller's rights (`reach`) do not express that it is
closed. The same holds for the group of the items that name namespaces, which have their own page.
"""

from __future__ import annotations

from collections import Counter

from ssgovern import limits
from ssgovern.capabilities.configuration.content import text_search
from ssgovern.capabilities.configuration.item import (
    CONFIG,
    PRESENT,
    TRIAL,
    Item,
    clear_content,
    without_content,
)
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.proposal_reads import ProposalReads
from ssgovern.capabilities.configuration.requests import check_search
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import SHARDS, Reach, ServiceKey, ShardId, check_prefix, shard_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import NAMESPACES_GROUP
from ssgovern.model.topics import split_group, topic_of
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire, mask_to_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_ANY_GROUP = topic_of(CONFIG, ServiceKey("", "", "")).group
_OF_NAMES = topic_of(CONFIG, ServiceKey("", NAMESPACES_GROUP, "")).group


def find_items(
    registry: RegistryService, request: pb.FindConfigRequest, reach: Reach | None
) -> pb.FindConfigResponse:
    """Return a page of the matching items, sorted by namespace, group and name."""
    check_prefix("namespace", request.namespace)
    check_prefix("group", request.group)
    check_search(request.search)
    if len(request.name) > limits.NAME_CHARS_MAX:
        raise InvalidArgumentError("the text is longer than any name", field="name")
    shards = mask_from_wire(request.shards) or ALL_SHARDS
    check_holds(registry.placement, shards)
    size = min(request.page_size or limits.LIST_PAGE_MAX, limits.LIST_PAGE_MAX)
    namespace, parts = (
        request.namespace,
        [piece for piece in request.name.lower().split("*") if piece],
    )
    first = topic_of(CONFIG, ServiceKey(namespace, request.group, ""))
    after = topic_of(CONFIG, key_from_wire(request.after))
    start = max(first, after._replace(service=f"{after.service}\0"))
    response = pb.FindConfigResponse()
    filled_bytes = searched_bytes = 0
    directory = registry.directories.like(_ANY_GROUP).part(reach)
    for scanned, key in enumerate(directory.after(start)):
        is_in_group = not request.group or key.group == first.group
        if namespace and not (key.namespace == namespace and is_in_group):
            break
        if (
            is_in_group
            and _has_in_order(key.service.lower(), parts)
            and (namespace or key.namespace != SYSTEM_NAMESPACE)
            and (request.group or key.group != _OF_NAMES)
            and shards >> (shard := shard_of(*key)) & 1
        ):
            part = _part(registry, shard)
            assert part is not None, f"{key} is in the directory"
            line, cost_bytes = _line_of(part.topics[key], request.search)
            searched_bytes += cost_bytes
            if line is not None:
                (response.left_out if line.left_out else response.items).append(line)
                filled_bytes += line.ByteSize()
        if (
            len(response.items) == size
            or scanned == limits.LIST_SCAN_MAX
            or filled_bytes > config_limits.CONFIG_PAGE_BYTES_MAX
            or searched_bytes > config_limits.CONFIG_SEARCH_BYTES_MAX
        ):
            response.looked_at.CopyFrom(key_to_wire(_name_of(key)))
            break
    return response


def _has_in_order(name: str, parts: list[str]) -> bool:
    for part in parts:
        _, found, name = name.partition(part)
        if not found:
            return False
    return True


def _line_of(item: Item, search: str) -> tuple[pb.ConfigItem | None, int]:
    """Return an item's line if it matches or cannot be searched, and the search's cost in bytes."""
    version = item.present
    if version is None:
        return None, 0
    found, left_out, cost_bytes = None, "", 0
    if search:
        found, left_out, cost_bytes = text_search.search_version(version, search)
        if found is None and not left_out and item.number_of(TRIAL):
            left_out = "trial"
        if found is None and not left_out:
            return None, cost_bytes
    line = pb.ConfigItem(
        item=key_to_wire(_name_of(item.key)),
        version=without_content(version),
        trial=item.number_of(TRIAL),
        left_out=left_out,
    )
    if found is not None:
        line.found_line, line.found_text = found
    return line, cost_bytes


def count_items(
    registry: RegistryService,
    reads: ProposalReads,
    request: pb.CountConfigRequest,
    reach: Reach | None,
) -> pb.CountConfigResponse:
    """Count the items of some of the requested shards by group, and list their proposals."""
    shards = mask_from_wire(request.shards) or ALL_SHARDS
    check_holds(registry.placement, shards)
    shards &= ~int.from_bytes(request.counted, "little")
    response = pb.CountConfigResponse()
    counts = Counter[tuple[str, str]]()
    counted = scanned = filled_bytes = 0

    def is_visible(key: ServiceKey) -> bool:
        is_own = key.namespace == SYSTEM_NAMESPACE or key.group == _OF_NAMES
        return not is_own and (reach is None or reach.matches(key))

    for shard in (ShardId(index) for index in range(SHARDS) if shards >> index & 1):
        counted |= 1 << shard
        if (part := _part(registry, shard)) is None:
            continue
        counts.update(
            key[:2]
            for key, item in part.topics.items()
            if PRESENT in item.documents and is_visible(key)
        )
        for key, proposals in part.proposals:
            for proposal in proposals if is_visible(key) else ():
                line = reads.described(part, proposal)
                clear_content(line.version)
                response.proposals.append(line)
                filled_bytes += line.ByteSize()
        scanned += len(part.topics)
        is_full = len(counts) > limits.LIST_PAGE_MAX
        if (
            is_full
            or scanned > limits.LIST_SCAN_MAX
            or filled_bytes > config_limits.CONFIG_PAGE_BYTES_MAX
        ):
            break
    for (namespace, group), items in counts.items():
        response.groups.add(namespace=namespace, group=split_group(group)[1], items=items)
    response.counted = mask_to_wire(counted)
    return response


def _name_of(topic: ServiceKey) -> ServiceKey:
    return topic._replace(group=split_group(topic.group)[1])


def _part(registry: RegistryService, shard: ShardId) -> Items | None:
    part = registry.state_at(shard).parts.get(CONFIG)
    return part if isinstance(part, Items) else None
