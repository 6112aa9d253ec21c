"""A node's copy of the names of namespaces, and its check of a new name.

Invariants: the names are read only when somebody asks. A page never waits long for them: while
shards are unavailable, it shows the last names that the node has read.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress

from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.input_problems import InputProblem
from ssgovern.model import DEFAULT_NAMESPACE, ServiceKey, check_name
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.namespaces import (
    NAMESPACE_DESCRIPTION_CHARS_MAX,
    NAMESPACE_NAME_CHARS_MAX,
    NAMESPACES_GROUP,
    PRODUCTION_PREFIX,
    NamedNamespace,
    NamespaceNames,
)
from ssgovern.sdk.configuration.namespaces import holds_anything
from ssgovern.server.api.cluster_client import ClusterClient

_logger = logging.getLogger("ssgovern.config")

_FRESH_S = 1.0
_WAIT_S = 1.0
_RECORD_BYTES_MAX = 16 << 10


class NamespaceDirectory:
    """Reads the items that name namespaces."""

    def __init__(self) -> None:
        self.names = NamespaceNames()
        """The last names that were read."""
        self.start: Callable[[Coroutine[None, None, None], str], None] | None = None
        """Runs a background task of the node."""
        self._records: dict[tuple[str, str], NamedNamespace] = {}
        """By id and checksum, so that only changed items are read again."""
        self._read_s = -math.inf
        self._refreshed: asyncio.Event | None = None
        self._is_slow = False

    def is_record(self, key: ServiceKey) -> bool:
        """Whether an item holds the name of a namespace."""
        return key.group == NAMESPACES_GROUP and key.namespace == self.names.home

    def on_published(self, key: ServiceKey) -> None:
        """Read the names again at the next request, if this item affects them."""
        if self.is_record(key) or key.service.startswith(PRODUCTION_PREFIX):
            self._read_s = -math.inf

    async def recent(self, cluster: ClusterClient) -> NamespaceNames:
        """Return names that are about a second old, or else the last ones. Never raises."""
        now_s = asyncio.get_running_loop().time()
        if self._refreshed is None and self.start and now_s - self._read_s > _FRESH_S:
            self._read_s, self._refreshed = now_s, asyncio.Event()
            self.start(self._refresh(cluster, self._refreshed), "names of namespaces")
        if self._refreshed is not None and not self._is_slow:
            try:
                async with asyncio.timeout(_WAIT_S):
                    await self._refreshed.wait()
            except TimeoutError:
                self._is_slow = True
        return self.names

    async def _refresh(self, cluster: ClusterClient, done: asyncio.Event) -> None:
        try:
            await self.read(cluster)
            self._is_slow = False
        except SsGovernError as error:
            _logger.debug("namespaces keep their last known names: %s", error)
        finally:
            self._refreshed = None
            done.set()

    async def read(self, cluster: ClusterClient) -> NamespaceNames:
        """Read the names from the primaries. Raises if a shard is unavailable."""
        home = self.names.home
        items = (await cluster.registry(home)).configuration
        records = {}
        for item in await items.items(group=NAMESPACES_GROUP):
            key, content = (item.name, item.version.checksum), b""
            if key not in self._records and item.version.size_bytes <= _RECORD_BYTES_MAX:
                number = item.version.version
                found = await items.get(item.name, number, group=NAMESPACES_GROUP, masked=True)
                content = found.content or b""
            records[key] = self._records.get(key) or _shown(item.name, content)
        marks = await (await cluster.registry(SYSTEM_NAMESPACE)).configuration.items(
            PRODUCTION_PREFIX
        )
        named = {namespace.id: namespace for namespace in records.values()}
        for id_ in (item.name.removeprefix(PRODUCTION_PREFIX) for item in marks):
            named[id_] = named.get(id_, NamedNamespace(id_))._replace(is_production=True)
        self._records, self.names = records, NamespaceNames(named.values(), home)
        return self.names

    async def check(self, cluster: ClusterClient, id_: str, content: bytes) -> None:
        """Raise InvalidArgumentError unless a namespace may have this record."""
        wanted, names = _parsed(id_, content), await self.read(cluster)
        name, registry = wanted.name, await cluster.registry()
        if len(name) > NAMESPACE_NAME_CHARS_MAX or not name.isprintable():
            problem = f"a name has at most {NAMESPACE_NAME_CHARS_MAX} printable characters"
            raise InvalidArgumentError(problem, field="name")
        if len(wanted.description) > NAMESPACE_DESCRIPTION_CHARS_MAX:
            problem = f"a description has at most {NAMESPACE_DESCRIPTION_CHARS_MAX} characters"
            raise InvalidArgumentError(problem, field="description")
        if id_ not in names and (named := names.ids_named(id_)):
            raise InvalidArgumentError(InputProblem.ID_IS_NAME(id_, named[0]), field="id")
        if name in ("", names.of(id_).name):
            return
        # To Nacos's clients, `public` is the id of the home namespace.
        is_reserved = name in (DEFAULT_NAMESPACE, SYSTEM_NAMESPACE) or (
            name == "public" and id_ != names.home
        )
        if is_reserved or name in names or (_is_id(name) and await holds_anything(registry, name)):
            raise InvalidArgumentError(InputProblem.NAME_IS_ID(name), field="name")


def _is_id(text: str) -> bool:
    with suppress(SsGovernError):
        check_name("namespace", text)
        return True
    return False


def _parsed(id_: str, content: bytes) -> NamedNamespace:
    with suppress(ValueError, RecursionError):
        match json.loads(content) if len(content) <= _RECORD_BYTES_MAX else None:
            case {"name": str(name), **rest} if isinstance(
                text := rest.get("description", ""), str
            ):
                return NamedNamespace(id_, "" if name.strip() == id_ else name.strip(), text)
    raise InvalidArgumentError(
        'the record of a namespace is short JSON: {"name": "…", "description": "…"}', field="name"
    )


def _shown(id_: str, content: bytes) -> NamedNamespace:
    """Read a stored record. The bridge and older nodes store records that `check` would reject."""
    try:
        _, name, description, _ = _parsed(id_, content)
    except InvalidArgumentError:
        return NamedNamespace(id_)
    texts = name[:NAMESPACE_NAME_CHARS_MAX], description[:NAMESPACE_DESCRIPTION_CHARS_MAX]
    name, description = (
        "".join(char if char.isprintable() else " " for char in text) for text in texts
    )
    return NamedNamespace(id_, name, description)
