"""Answers the steps of candidates, for the SDK and the starter alike. Callers check the rights.

The node follows each election's sessions once, however many candidates wait here. That copy only
saves requests: whatever it shows, `Terms` decides at the primaries.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from weakref import WeakKeyDictionary, WeakValueDictionary

from ssgovern.capabilities.configuration.items_for import ItemsNode
from ssgovern.capabilities.election import limits
from ssgovern.capabilities.election.lanes import is_member
from ssgovern.capabilities.election.terms import Terms, election_of, valid_ms
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.limits import CLIENT_NAME_BYTES_MAX, HTTP_FORWARD_MS
from ssgovern.model import ServiceKey, check_instance_id, check_text, valid_key
from ssgovern.sdk.client.registrations.registrar import LeaseGrant, LeaseRegistrar
from ssgovern.sdk.election.limits import (
    ELECTION_LEASE_MS_MAX,
    ELECTION_LEASE_MS_MIN,
    ELECTION_WAIT_MS,
)
from ssgovern.sdk.rules.language.matching import labels_of
from ssgovern.server.api.foreign.port_topics import CachedServices, PortTopics
from ssgovern.server.api.http.watches import WaitingRequests
from ssgovern.server.api.topics.cache import TopicCache
from ssgovern.server.api.topics.copies import ServiceCopy
from ssgovern.server.service.guards import forwarding
from ssgovern.wire.codec import instance_from_wire, key_from_wire
from ssgovern.wire.pb.election_pb2 import ElectionRequest, ElectionResponse


class _SessionsCopy(ServiceCopy):
    """Names the elections in the message of a full cache."""

    __slots__ = ()
    plural = "elections"


class Candidates:
    """The candidates that ask this node. Methods raise `SsGovernError`s."""

    def __init__(self, node: ItemsNode, cache: TopicCache) -> None:
        self._node = node
        self._cluster = node.cluster_client
        self._terms = Terms(node)
        self._sessions = PortTopics(cache, _SessionsCopy, node.runtime.wall_ms)
        self.waiting = WaitingRequests()
        self._awaited: WeakKeyDictionary[CachedServices, None] = WeakKeyDictionary()
        self._queues: WeakValueDictionary[ServiceKey, asyncio.Lock] = WeakValueDictionary()
        """One candidate of an election tries at a time, so that the next ones see its success."""

    async def notice_outages(self) -> None:
        """End the waits whose copy gets no changes any more, until cancelled."""
        while True:
            await asyncio.sleep(limits.ELECTION_TAKEOVER_MS / 1000.0)
            for topic in [topic for topic in self._awaited if not topic.watch.is_current]:
                topic.notify()

    async def answer(self, request: ElectionRequest, caller: str) -> ElectionResponse:
        """Carry out a step. `caller` is the key of the caller's share of waiting requests."""
        election = election_of(valid_key(*key_from_wire(request.service)))
        if request.instance:
            check_instance_id(request.instance)
        # An election is a program's own work, which is not audited.
        with forwarding(is_guarded=True):
            match request.step:
                case ElectionRequest.WAIT:
                    return ElectionResponse(is_vacant=await self._wait(election, caller))
                case ElectionRequest.ACQUIRE:
                    return await self._acquire(election, request)
                case ElectionRequest.RENEW:
                    return await self._renew(election, request)
                case ElectionRequest.RESIGN:
                    await self._terms.end(election, LeaseGrant(request.secret))
                    return ElectionResponse()
                case _:
                    raise InvalidArgumentError("this node does not know that step", field="step")

    async def _wait(self, election: ServiceKey, caller: str) -> bool:
        topic, changed = await self._sessions.follow(election), asyncio.Event()
        with self.waiting.one_more(changed, caller), suppress(TimeoutError):
            topic.observers[changed.set] = self._awaited[topic] = None
            try:
                async with asyncio.timeout(ELECTION_WAIT_MS / 1000.0):
                    while _has_session(topic, election) and not self.waiting.stopping:
                        changed.clear()
                        await changed.wait()
            finally:
                del topic.observers[changed.set]
        return not _has_session(topic, election)

    async def _acquire(self, election: ServiceKey, request: ElectionRequest) -> ElectionResponse:
        check_text("process", request.process, CLIENT_NAME_BYTES_MAX)
        if not ELECTION_LEASE_MS_MIN <= request.lease_ms <= ELECTION_LEASE_MS_MAX:
            raise InvalidArgumentError(
                f"a leader's lease has {ELECTION_LEASE_MS_MIN} to {ELECTION_LEASE_MS_MAX} ms",
                field="lease_ms",
            )
        ttl_ms = request.lease_ms - limits.ELECTION_TAKEOVER_MS
        # A candidate that has left during a long queue would hold the lock for a whole lease.
        late_s = asyncio.get_running_loop().time() + limits.ELECTION_TAKEOVER_MS / 1000.0
        queue = self._queues.setdefault(election, asyncio.Lock())
        try:
            async with asyncio.timeout_at(late_s):
                await queue.acquire()
        except TimeoutError:
            return ElectionResponse()
        try:
            if _has_session(await self._sessions.follow(election), election):
                return ElectionResponse()
            if obstacle := await self._obstacle(request, HTTP_FORWARD_MS):
                return ElectionResponse(obstacle=obstacle)
            elected = await self._terms.begin(election, request.instance or request.process, ttl_ms)
        finally:
            queue.release()
        if elected is None:
            return ElectionResponse()
        return ElectionResponse(
            valid_ms=valid_ms(ttl_ms), token=elected.token, secret=elected.lease.secret
        )

    async def _renew(self, election: ServiceKey, request: ElectionRequest) -> ElectionResponse:
        ttl_ms = await self._terms.renew(election, LeaseGrant(request.secret))
        response = ElectionResponse(valid_ms=valid_ms(ttl_ms))
        # A failover of the service's shard must not end a term whose lease is in order.
        with suppress(SsGovernError):
            response.obstacle = await self._obstacle(request, limits.ELECTION_INSTANCE_READ_MS)
        return response

    async def _obstacle(self, request: ElectionRequest, timeout_ms: int) -> str:
        """Return why a candidate's instance must not lead, or an empty text."""
        if not request.instance:
            return ""
        registrar = LeaseRegistrar(self._cluster, timeout_ms=timeout_ms)
        key = key_from_wire(request.service)
        if (stored := await registrar.find(key, request.instance)) is None:
            return f"its instance {request.instance} is not registered"
        instance = instance_from_wire(stored)
        labels = labels_of(instance)
        # The lanes are not read at each renewal, because there may be many.
        is_new = request.step == ElectionRequest.ACQUIRE
        if labels.get("lane") or (is_new and await is_member(self._node, key.namespace, labels)):
            return "it is in a lane"
        return "" if instance.available else "its instance is out of traffic"


def _has_session(topic: CachedServices, election: ServiceKey) -> bool:
    """Whether a copy that is up to date shows a leader, or a candidate that is about to be one."""
    is_current = topic.watch.is_current and topic.watch.error is None
    return is_current and any(
        not instance.unhealthy for instance in topic.copy_of(election).messages()
    )
