"""The namespaces that have items, for the console's picker."""

from __future__ import annotations

from ssgovern.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.api.http.console.site import Site
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.topics import topic_of


async def with_items(site: Site, call: ConsoleCall) -> dict[str, int]:
    """Return the namespaces in which this node's shards have an item that the caller may read."""
    if site.backend.not_ready() or not is_granted(call, READ):
        return {}
    group = topic_of(CONFIG, ServiceKey("", DEFAULT_GROUP, "")).group
    reach = None if site.access is None else site.access.reach_like(call.who, group)
    directory = site.backend.registry.directories.like(group).part(reach)
    return dict.fromkeys(directory.namespaces("", ""), 0)
