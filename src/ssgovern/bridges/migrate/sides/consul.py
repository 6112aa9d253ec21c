"""A Consul agent as one side of a bridge.

Names and fields are translated in the same way as by ss-govern's own Consul-compatible port. Copies
are registered as services of the agent. Each copy has a TTL check that acts as its lease. If the
original instance must not receive traffic, its copy gets a second check, which is always critical.

Consul does not reject a list that the token may not read: it leaves entries out. It marks such an
answer only since version 1.11, and never for a request without a token. So this module also asks
Consul for the token's rights. Invariant: a filtered list never counts as complete.
"""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from ssgovern.bridges.migrate.copies import (
    MARKS,
    SideInstance,
    metadata_for_export,
    with_our_port,
    with_their_port,
)
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.bridges.migrate.sides.shapes import (
    OUR_WEIGHT_OF_ONE,
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
    unexpected,
    weight_in,
)
from ssgovern.bridges.migrate.sides.side import (
    NameFilter,
    OldRegistryDownError,
    OldRegistryError,
    for_each,
    lost_among,
)
from ssgovern.capabilities.election.labels import CREATED, FLAGS
from ssgovern.model import Instance, Status
from ssgovern.model.instance import version_in
from ssgovern.protocols.consul.names import escaped, unescaped

LOCKS_WARNING = (
    "Consul and ss-govern do not share locks or semaphores, so during a bridge ss-govern grants"
    " only those that --move-lock names; add each one when all its users have left Consul"
)
_ITSELF = "consul"
"""The service under which Consul lists its own servers."""
_MAINTENANCE = ("_service_maintenance:", "_node_maintenance")
_NOT_IN_KEY = re.compile(r"[^A-Za-z0-9_-]")
_META_PAIRS_MAX, _META_VALUE_BYTES_MAX = 64, 512
_PLAIN_PREFIX = re.compile(r"[^*?\[]*")
_FILTERED = "X-Consul-Results-Filtered-By-ACLs"
_RIGHTS_AT_ONCE = 64
"""The most rights that Consul checks in one request."""
_NODES = ("node", "*")


class ConsulSide:
    """Reads Consul's catalogue and KV store, and writes to one agent."""

    title = "Consul"
    # A write takes a while to show in reads, because the agent passes its changes to Consul's
    # catalogue in the background.
    traits = TargetTraits(lag_s=5.0)

    def __init__(
        self, http: OldRegistryHttp, credentials: str, ttl_s: float, kv_group: str
    ) -> None:
        self._http = http
        self.kv_group = kv_group
        self._ttl_s = math.ceil(ttl_s)
        self._services: list[str] = []
        """The wanted services of the last successful read."""
        self._reports_rights = True
        self._headers: dict[str, str] = {}
        if credentials:
            http.secrets["token"] = self._headers["X-Consul-Token"] = credentials.split(":", 1)[-1]

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances of every wanted service, as Consul's health API lists them."""
        agent = object_in(await self._get("/v1/agent/self"), "agent")
        node = text_in(object_in(agent.get("Config"), "agent").get("NodeName"))
        catalogue = await self._send("GET", "/v1/catalog/services")
        names = object_in(self._http.json_of(catalogue), "services")
        services = [
            name for name in map(text_in, names) if name != _ITSELF and wanted(escaped(name))
        ]
        vanished = [name for name in self._services if name not in names]
        listed = {name.casefold() for name in services}
        patterns = [
            name for name in map(unescaped, wanted.patterns) if name.casefold() not in listed
        ]
        await self._require([_NODES, *(("service", name) for name in (*patterns, *vanished))])
        # A token may be limited to the wanted services, if Consul has confirmed its rights to them.
        if _is_filtered(catalogue) and (wanted == NameFilter() or not self._reports_rights):
            raise _hidden("some services", "service", "*")

        async def read_one(name: str) -> list[SideInstance]:
            answer = await self._send("GET", f"/v1/health/service/{quote(name, safe='')}")
            entries = self._http.json_of(answer)
            if _is_filtered(answer):
                raise _hidden(f"instances of {name}", *_NODES)
            return read_consul(name, entries, node)

        found = [instance for some in await for_each(services, read_one) for instance in some]
        self._services = services
        return found

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy. Consul's maintenance mode is on while the copy is disabled."""
        if copy.service == _ITSELF:
            raise OldRegistryError("Consul reserves this name; leave it out with --skip")
        body = json.dumps(consul_definition(copy, self._ttl_s)).encode()
        query = {"replace-existing-checks": "true"}
        self._http.checked(await self._send("PUT", "/v1/agent/service/register", query, body))
        if not copy.instance.enabled or (previous is not None and not previous.instance.enabled):
            query = {"enable": str(not copy.instance.enabled).lower(), "reason": copy.origin}
            path = f"/v1/agent/service/maintenance/{_id(copy)}"
            self._http.checked(await self._send("PUT", path, query))
        if previous is not None:
            # Consul keeps a check's old status when the check is registered again. The TTL check
            # may have expired, so mark it as passing now.
            await self._pass(copy)
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy."""
        self._check_unless_gone(
            await self._send("PUT", f"/v1/agent/service/deregister/{_id(copy)}")
        )

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Mark the TTL check of each copy as passing."""
        return await lost_among(copies, self._pass)

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Read the KV store. Only keys under each pattern's literal prefix are fetched."""
        found: dict[str, OldItem] = {}
        await self._require([("key", name) for name in wanted.patterns])
        for pattern in wanted.patterns:
            prefix = _prefix(pattern)
            query = None if prefix and prefix == pattern else {"recurse": "true"}
            answer = await self._send("GET", f"/v1/kv/{quote(prefix)}", query)
            if _is_filtered(answer):
                raise _hidden(f"some keys of {pattern!r}", "key", pattern)
            if answer.status != 404:
                found |= read_consul_keys(self._http.json_of(answer), self.kv_group)
        return [item for key, item in found.items() if wanted(key)]

    async def holder_of(self, key: str) -> str:
        """Return a session that holds a key, or a key in the folder that it names; "" if none."""
        await self._require([("key", key)])
        query = {"recurse": "true"} if key.endswith("/") else None
        answer = await self._send("GET", f"/v1/kv/{quote(key)}", query)
        entries = [] if answer.status == 404 else objects_in(self._http.json_of(answer), "keys")
        return next((text_in(entry["Session"]) for entry in entries if entry.get("Session")), "")

    async def _require(self, readable: Sequence[tuple[str, str]]) -> None:
        """Raise if Consul denies the token to read one of these pairs of resource and pattern.

        Consul reads a pattern as a plain name, which only a rule for its prefix covers.
        """
        for start in range(0, len(readable), _RIGHTS_AT_ONCE):
            if not self._reports_rights:
                return
            asked = [
                {"Resource": resource, "Segment": name, "Access": "read"}
                for resource, name in readable[start : start + _RIGHTS_AT_ONCE]
            ]
            body = json.dumps(asked).encode()
            answer = await self._send("POST", "/v1/internal/acl/authorize", body=body)
            if answer.status in (401, 404, 405, 501):
                # ACLs are off (401), or this server lacks the route.
                self._reports_rights = False
                return
            if answer.status == 429 or answer.status >= 500:
                raise OldRegistryDownError(f"Consul answered {answer.status} to {answer.request}")
            for right in objects_in(self._http.json_of(answer), "rights"):
                if right.get("Allow") is not True:
                    resource, name = text_in(right.get("Resource")), text_in(right.get("Segment"))
                    raise _hidden(f"{resource}s", resource, name)

    async def _pass(self, copy: SideInstance) -> bool:
        return self._check_unless_gone(
            await self._send("PUT", f"/v1/agent/check/pass/{_id(copy)}-lease")
        )

    def _check_unless_gone(self, answer: OldAnswer) -> bool:
        # Older versions of Consul answer an unknown id with status 500 instead of 404.
        is_old_miss = answer.status == 500 and (b"Unknown" in answer.body or b"TTL" in answer.body)
        if answer.status == 404 or is_old_miss:
            return False
        self._http.checked(answer)
        return True

    async def _get(self, path: str) -> object:
        return self._http.json_of(await self._send("GET", path))

    async def _send(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: bytes = b""
    ) -> OldAnswer:
        return await self._http.send(method, path, query, body, self._headers)


def read_consul(service: str, entries: object, own_node: str) -> list[SideInstance]:
    """Return a service's instances from Consul's health entries.

    Copies that are registered at other agents are left out, because this bridge cannot change them.
    """
    found = []
    for entry in objects_in(entries, "health entries"):
        node = object_in(entry.get("Node"), "node")
        listing = SideInstance(escaped(service), with_our_port(_instance(entry, node)))
        if not listing.origin or node.get("Node") == own_node:
            found.append(listing)
    return found


def read_consul_keys(entries: object, group: str) -> dict[str, OldItem]:
    """Convert Consul's key-value entries into configuration items, indexed by Consul key.

    Keys that are currently locked are left out.
    """
    found = {}
    for entry in objects_in(entries, "keys"):
        key = text_in(entry.get("Key"))
        try:
            content = base64.b64decode(text_in(entry.get("Value")), validate=True)
        except ValueError:
            raise unexpected("value") from None
        if not entry.get("Session"):
            labels = {CREATED: "true"}
            if entry.get("Flags"):
                labels[FLAGS] = text_in(entry["Flags"])
            found[key] = OldItem(group, escaped(key), content, labels=labels)
    return found


def consul_definition(copy: SideInstance, ttl_s: int) -> dict[str, Any]:
    """Return the service definition of a copy."""
    instance = with_their_port(copy.instance)
    metadata = metadata_for_export(instance)
    tags = metadata.pop("tags", "")
    checks = [
        {
            "CheckID": f"{instance.id}-lease",
            "Name": "Kept alive by ss-govern migrate",
            "TTL": f"{ttl_s}s",
            "Status": "passing",
            "DeregisterCriticalServiceAfter": "1m",
        }
    ]
    if not instance.healthy or instance.status is not Status.UP or instance.weight <= 0.0:
        name = "The original takes no traffic"
        checks.append(
            {"CheckID": f"{instance.id}-state", "Name": name, "TTL": "1h", "Status": "critical"}
        )
    return {
        "ID": instance.id,
        "Name": unescaped(copy.service),
        "Address": instance.host,
        "Port": instance.port,
        "Tags": [tag for tag in tags.split(",") if tag],
        "Meta": _meta(metadata),
        "Weights": {
            "Passing": max(1, math.ceil(instance.weight / OUR_WEIGHT_OF_ONE)),
            "Warning": 1,
        },
        "Checks": checks,
    }


def _meta(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata in a form that Consul accepts.

    If there are too many keys, the bridge's own keys (`MARKS`) are kept in preference to the
    others.
    """
    keys = sorted(metadata, key=lambda key: (key not in MARKS, key))
    pairs = [(_NOT_IN_KEY.sub("_", key), metadata[key]) for key in keys]
    allowed = [
        (key, value)
        for key, value in pairs
        if not key.startswith("consul-") and len(value.encode()) <= _META_VALUE_BYTES_MAX
    ]
    # Replacing invalid characters may have given another key the same name as one of the bridge's
    # own keys (`MARKS`). Reverse the order, so that the bridge's key comes last and wins in the
    # dict.
    return dict(reversed(allowed[:_META_PAIRS_MAX]))


def _instance(entry: dict[str, Any], node: dict[str, Any]) -> Instance:
    service = object_in(entry.get("Service"), "service")
    metadata = pairs_in(service.get("Meta"))
    tags = service.get("Tags")
    if isinstance(tags, list) and tags:
        metadata["tags"] = ",".join(map(text_in, tags))
    checks = objects_in(entry.get("Checks") or [], "checks")
    critical = [
        text_in(check.get("CheckID")) for check in checks if check.get("Status") == "critical"
    ]
    return Instance(
        id=text_in(service.get("ID")),
        host=text_in(service.get("Address")) or text_in(node.get("Address")),
        port=int(number_in(service.get("Port"), 0)),
        weight=weight_in(pairs_in(service.get("Weights")).get("Passing")),
        healthy=all(check_id.startswith(_MAINTENANCE) for check_id in critical),
        enabled=not any(check_id.startswith(_MAINTENANCE) for check_id in critical),
        zone=metadata.get("zone", ""),
        version=version_in(metadata),
        metadata=metadata,
    )


def _prefix(pattern: str) -> str:
    return str(_PLAIN_PREFIX.findall(pattern)[0])


def _is_filtered(answer: OldAnswer) -> bool:
    return "true" in answer.headers.get_list(_FILTERED)


def _hidden(entries: str, resource: str, pattern: str) -> OldRegistryError:
    options = {"service": "--service or --skip", "key": "--config"}.get(resource)
    return OldRegistryError(
        f"Consul's ACLs hide {entries} from the bridge; give it a token that may read all of"
        f' `{resource}_prefix "{_prefix(pattern)}"`'
        + (f", or select fewer with {options}" if options else "")
    )


def _id(copy: SideInstance) -> str:
    return quote(copy.instance.id, safe="")
