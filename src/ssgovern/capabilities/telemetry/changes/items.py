"""Describes the versions of configuration items and rules as changes, on the node that has them.

Invariant: no content leaves this module, so a secret item's changes can be listed like any other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from heapq import heappush, heappushpop
from itertools import islice
from typing import Annotated

from pydantic import Field

from ssgovern.bilingual import Text
from ssgovern.capabilities.configuration.item import CONFIG, Item
from ssgovern.capabilities.telemetry.changes import limits
from ssgovern.capabilities.telemetry.changes.bodies import (
    ChangeScope,
    SystemChange,
    SystemChanges,
    command_line,
)
from ssgovern.capability import Capability
from ssgovern.components import with_component
from ssgovern.model import SHARDS, ServiceKey, ShardId
from ssgovern.model.namespaces import NAMESPACES_GROUP
from ssgovern.model.topics import SCHEMA, split_group
from ssgovern.sdk.rules.language.items import NAMESPACE_WIDE, DocumentName
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.http.console.rendering import part
from ssgovern.server.service.placement import check_holds, mask_of
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import configuration_pb2 as pb

_SLICE = 25
_COMMENT_CHARS_MAX = 200


class ItemScan(ChangeScope):
    """A request to one node for the changes in some of its shards."""

    shards: list[Annotated[ShardId, Field(ge=0, lt=SHARDS)]]
    limit: int = Field(default=limits.CHANGES_MAX, ge=1, le=limits.CHANGES_MAX)


async def changes_here(registry: RegistryService, scan: ItemScan) -> SystemChanges:
    """Return the newest changes of the items that the services own, and of all shared items."""
    check_holds(registry.placement, mask_of(scan.shards))
    owners = {*scan.services, EVERY_SERVICE, ""}
    held = (registry.state_at(shard).parts.get(CONFIG) for shard in sorted(set(scan.shards)))
    items = [
        item
        for of_shard in held
        if of_shard is not None
        for item in of_shard.topics.values()
        if isinstance(item, Item)
        and item.published_at_ms >= scan.since_ms
        and item.key.namespace == scan.namespace
        and not item.key.service.endswith(SCHEMA)
        and (not scan.services or _owner(item.key.service) in owners)
    ]
    items.sort(key=lambda candidate: -candidate.published_at_ms)
    hiding = [
        source.hides
        for _, source in with_component(Capability, lambda capability: capability.changes)
    ]
    hiding += _is_written_by_dubbo, lambda key, _version: key.group == NAMESPACES_GROUP
    versions = _versions_since(items, scan.since_ms)
    found = []
    # One more than the list has room for. Items are in order, so an older one ends the search.
    newest_ms: list[int] = []
    for count, (item, version) in enumerate(islice(versions, limits.CHANGES_VERSIONS_MAX)):
        if len(newest_ms) > scan.limit and item.published_at_ms <= newest_ms[0]:
            break
        key = item.key._replace(group=split_group(item.key.group)[1])
        if version.published_at_ms < scan.until_ms and not any(
            hides(key, version) for hides in hiding
        ):
            found.append((key, item, version))
            push = heappushpop if len(newest_ms) > scan.limit else heappush
            push(newest_ms, version.published_at_ms)
        if count % _SLICE == 0:
            await asyncio.sleep(0)
    found.sort(key=lambda entry: -entry[2].published_at_ms)
    changes = []
    for count, (key, item, version) in enumerate(found[: scan.limit], 1):
        source = item.decoded(version.restores) if version.restores else None
        was_trial = source is not None and source.HasField("audience")
        replaced = _replaced(item, version)
        changes.append(change_of(key, version, replaced, item.last, was_trial=was_trial))
        if count % _SLICE == 0:
            await asyncio.sleep(0)
    more = len(found) > scan.limit or next(versions, None) is not None
    return SystemChanges(changes=changes, more=more)


def _is_written_by_dubbo(key: ServiceKey, _version: pb.ConfigVersion) -> bool:
    """Dubbo publishes its interfaces at every start, which the list has as a deployment."""
    if key.group == "dubbo":
        return ":provider:" in key.service or ":consumer:" in key.service
    return key.group in ("mapping", "dubbo2-mapping", "dubbo-metadata")


def _versions_since(
    items: Iterable[Item], since_ms: int
) -> Iterator[tuple[Item, pb.ConfigVersion]]:
    for item in items:
        for number in range(item.last, 0, -1):
            version = item.decoded(number)
            if version is None or version.published_at_ms < since_ms:
                break
            yield item, version


def _replaced(item: Item, version: pb.ConfigVersion) -> int | None:
    """Return the version that all programs had before: 0 if none, None if it is no longer kept."""
    for number in range(version.version - 1, 0, -1):
        if (earlier := item.decoded(number)) is None:
            return None
        if not earlier.HasField("audience"):
            return 0 if earlier.deleted else number
    return 0


def _owner(name: str) -> str:
    service = name[1:].rpartition("/")[0] if name.startswith("@") else ""
    return EVERY_SERVICE if service == NAMESPACE_WIDE else service


def change_of(
    key: ServiceKey,
    version: pb.ConfigVersion,
    replaced: int | None,
    newest: int,
    *,
    was_trial: bool = False,
) -> SystemChange:
    """Describe a version of an item. `replaced` is as `_replaced` returns it."""
    document, number = DocumentName.from_item(key.service), version.version
    name = key.service if document is None else document.title
    noun = "config" if document is None else "rules"
    if version.deleted:
        done = Text("deleted", "已删除")
    elif version.HasField("audience"):
        done = Text("put on trial", "开始灰度")
    elif was_trial:
        done = Text(f"promotes trial #{version.restores}", f"全量发布灰度版本 #{version.restores}")
    elif version.restores:
        done = Text(f"restores #{version.restores}", f"回滚到 #{version.restores}")
    else:
        done = Text("published", "已发布")
    page = f"/config/{part(key.namespace)}/{part(key.group)}/{part(key.service)}"
    command = action = ""
    # Whoever undoes a switch's last change means to end it. An earlier one may hide later ones.
    is_switch = document is not None and document.kind == "switch"
    options = ("--accept", "switch-off") if is_switch and number == newest else ()
    if replaced:
        command = command_line(key, f"{noun} restore", name, str(replaced), options=options)
        action = f"/do{page}/restore?version={replaced}&at={0 if version.deleted else number}"
    elif replaced == 0 and not version.deleted:
        command = command_line(key, f"{noun} delete", name, options=options)
        action = f"/do{page}/delete?at={number}"
    return SystemChange(
        id=f"item:{key}#{number}",
        time_ms=version.published_at_ms,
        kind="configuration" if document is None else "switch" if is_switch else "rule",
        namespace=key.namespace,
        group=key.group,
        service=_owner(key.service),
        item=key.service,
        text=f"{name} #{number} {done.en}",
        text_zh=f"{name} #{number} {done.zh}",
        author=version.author,
        approved_by=version.approved_by,
        comment=version.comment[:_COMMENT_CHARS_MAX],
        is_superseded=number < newest,
        path=f"{page}?version={number}" + (f"&against={replaced}" if replaced else ""),
        undo_command=command,
        undo_action=action if number == newest else "",
    )
