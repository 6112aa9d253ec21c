"""Answers DNS queries from the node's copy of the services.

DNS ignores case, so a query does not give a service's exact name. The node therefore follows whole
groups, and indexes their services by lower-case name.

Invariants: only an existing group is followed, so arbitrary names cost no memory. While no copy of
the data is reachable, the answer is SERVFAIL. It is never "no such name", because resolvers would
cache that.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, SsGovernError, UnauthenticatedError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name
from ssgovern.protocols.dns import messages
from ssgovern.protocols.dns.messages import THE_QUESTION, DnsQuery, Rcode
from ssgovern.protocols.dns.names import CONSUL, OURS, OtherName, ServiceName, meaning_of
from ssgovern.protocols.dns.records import (
    RecordSet,
    address_record,
    records_of,
    selectors_of,
    start_of_authority,
    type_of,
)
from ssgovern.protocols.dns.settings import DnsSettings
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.own_shards import service_names
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.wire.pb import model_pb2

_SERVED = (messages.A, messages.AAAA, messages.SRV, messages.ANY)
_LISTING_S = 1.0
"""How long the list of a namespace's groups is cached."""
_LISTINGS_MAX = 1_024


class _Group:
    """The services of one group, indexed by their names in lower case, and a cache of their encoded
    DNS records.
    """

    def __init__(self, followed: CachedServices) -> None:
        self.followed = followed
        self.is_used = True
        self.spellings: dict[str, dict[ServiceKey, None]] = {}
        self.packed: dict[str, dict[tuple[int, str, str], RecordSet]] = {}
        """The cached records, by service and then by (record type, domain, zone or tag)."""
        for service in followed.copies():
            self.on_change(service.key, [], [])
        followed.listeners[self.on_change] = None

    def on_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        folded = key.service.lower()
        self.packed.pop(folded, None)
        keys = self.spellings.setdefault(folded, {})
        keys[key] = None
        if self.followed.copy_of(key).is_empty:
            del keys[key]
        if not keys:
            del self.spellings[folded]


class _Listing(NamedTuple):
    until_s: float
    groups: dict[str, str]
    """Each group's spelling, by its name in lower case."""


class Resolver:
    """Answers the queries of one port."""

    def __init__(self, context: ProtocolContext, settings: DnsSettings, datacenter: str) -> None:
        self._datacenter = datacenter.lower()
        self._context = context
        self._namespace = settings.namespace
        self._ttl_s = settings.ttl_s
        self._draw = context.backend.runtime.rng.random
        self._authority = {zone: start_of_authority(zone, self._ttl_s) for zone in (OURS, CONSUL)}
        self._groups: dict[tuple[str, str], _Group] = {}
        self._listings: dict[str, _Listing] = {}

    def answer_now(self, query: DnsQuery, *, over_tcp: bool, address: str = "?") -> bytes | None:
        """Return the response, or None if the caller must use `answer_later`."""
        if query.fault:
            return self.failure(query, query.fault, over_tcp=over_tcp)
        name = _meaning_of(query.name, self._datacenter)
        if name is None:
            return self.failure(query, Rcode.REFUSED, over_tcp=over_tcp)
        if isinstance(name, OtherName):
            return self._other(query, name, over_tcp=over_tcp)
        try:
            principal = self._context.callers.by_token("", "").principal
        except UnauthenticatedError:
            self._context.audit.refused.note("dns", address, "dns.anonymous_roles is not set")
            return self.failure(query, Rcode.REFUSED, over_tcp=over_tcp)
        group = self._groups.get(self._place_of(name))
        if group is None or group.followed.watch.error is not None:
            return None
        group.is_used = True
        service, selector = name.service, ""
        while service not in group.spellings and "." in service:
            # A tag or zone may have dots too, as in `v1.2.orders`.
            service = service.partition(".")[2]
            selector = name.service.removesuffix(f".{service}")
        keys = group.spellings.get(service)
        # Services whose names differ only in case share their records, so the caller must be
        # allowed to read all of them.
        if not keys or not all(self._context.access.allows(principal, "read", key) for key in keys):
            return self._negative(query, name.domain, name.is_also_parent, over_tcp=over_tcp)
        for key in keys:
            self._context.service_cache.note_reader(group.followed, key.service)
        if address != "?":
            self._context.clients.note_read(("", address, ""), keys)
        records = self._records(group, service, selector, query.type, name.domain)
        answers, additional = ([], ()) if records is None else records.rotated(self._draw())
        if not answers:
            cache = self._context.service_cache
            if any(cache.withholds(group.followed.copy_of(key)) for key in keys):
                return self.failure(query, Rcode.SERVFAIL, over_tcp=over_tcp)
            return self._negative(query, name.domain, exists=True, over_tcp=over_tcp)
        self._context.count("noerror")
        return messages.response(
            query, Rcode.NOERROR, over_tcp=over_tcp, answers=answers, additional=additional
        )

    async def answer_later(self, query: DnsQuery, *, over_tcp: bool) -> bytes:
        """Answer a query for a group that is not loaded yet: start following the group, wait for
        its services, and return the response.
        """
        name = _meaning_of(query.name, self._datacenter)
        assert isinstance(name, ServiceName), "`answer_now` answers all other names"
        place = namespace, folded = self._place_of(name)
        try:
            group = await self._spelling_of(namespace, folded)
            if group is None:
                return self._negative(query, name.domain, exists=False, over_tcp=over_tcp)
            followed = await self._context.service_cache.group(namespace, group)
        except InvalidArgumentError:
            return self._negative(query, name.domain, exists=False, over_tcp=over_tcp)
        except SsGovernError:
            return self.failure(query, Rcode.SERVFAIL, over_tcp=over_tcp)
        if place not in self._groups or self._groups[place].followed is not followed:
            self._groups[place] = _Group(followed)
        found = self.answer_now(query, over_tcp=over_tcp)
        return found or self.failure(query, Rcode.SERVFAIL, over_tcp=over_tcp)

    def failure(self, query: DnsQuery, rcode: Rcode, *, over_tcp: bool) -> bytes:
        """Return a response without records."""
        self._context.count(rcode.name.lower())
        return messages.response(query, rcode, over_tcp=over_tcp)

    async def run(self) -> None:
        """Stop following the groups that nobody asks for, until cancelled."""
        while True:
            await asyncio.sleep(limits.FOREIGN_UNUSED_MS / 1000.0)
            for place, group in list(self._groups.items()):
                if not group.is_used:
                    del self._groups[place], group.followed.listeners[group.on_change]
                group.is_used = False

    # --- finding records -------------------------------------------------------------------

    def _place_of(self, name: ServiceName) -> tuple[str, str]:
        is_configured = name.namespace in ("", self._namespace.lower())
        return self._namespace if is_configured else name.namespace, name.group

    async def _spelling_of(self, namespace: str, folded: str) -> str | None:
        """Return a group's real spelling, given its lower-case name; None if it does not exist."""
        if (namespace, folded) == (self._namespace, DEFAULT_GROUP):
            return folded
        loop = asyncio.get_running_loop()
        listing = self._listings.get(namespace)
        if listing is None or listing.until_s < loop.time():
            check_name("namespace", namespace)
            keys = await service_names(self._context.backend, namespace, "", limits.FOREIGN_LOAD_MS)
            if len(self._listings) >= _LISTINGS_MAX:
                self._listings.clear()
            groups = {key.group.lower(): key.group for key in keys}
            listing = self._listings[namespace] = _Listing(loop.time() + _LISTING_S, groups)
        return listing.groups.get(folded)

    def _records(
        self, group: _Group, service: str, selector: str, type_: int, domain: str
    ) -> RecordSet | None:
        packed = group.packed.setdefault(service, {})
        found = packed.get((type_, domain, selector))
        if found is None and type_ in _SERVED:
            instances = [
                instance
                for key in group.spellings[service]
                for instance in group.followed.copy_of(key).messages()
                if not selector or selector in selectors_of(instance, domain)
            ]
            # Do not cache selectors that match nothing, or the cache would grow without bound.
            if instances:
                found = records_of(instances, type_, domain, self._ttl_s)
                packed[type_, domain, selector] = found
        return found

    def _other(self, query: DnsQuery, name: OtherName, *, over_tcp: bool) -> bytes:
        address = name.address
        if address is not None and query.type in (type_of(address), messages.ANY):
            answer = address_record(THE_QUESTION, address, self._ttl_s)
        elif query.type == messages.SOA and len(query.name) == len(name.domain) + 2:
            answer = self._authority[name.domain]
        else:
            return self._negative(query, name.domain, name.exists, over_tcp=over_tcp)
        self._context.count("noerror")
        return messages.response(query, Rcode.NOERROR, over_tcp=over_tcp, answers=[answer])

    def _negative(self, query: DnsQuery, domain: str, exists: bool, *, over_tcp: bool) -> bytes:
        self._context.count("nodata" if exists else "nxdomain")
        rcode = Rcode.NOERROR if exists else Rcode.NXDOMAIN
        return messages.response(query, rcode, over_tcp=over_tcp, authority=self._authority[domain])


@lru_cache(maxsize=16_384)
def _meaning_of(name: bytes, datacenter: str) -> ServiceName | OtherName | None:
    return meaning_of(messages.labels_of(name), datacenter)
