"""A node's part in telemetry: it admits collectors, lists them and passes queries to one of them.

That collector asks the others and merges their answers, so the node only copies bytes.

Invariant: while access control is on, a collector is used only if its registration proves that a
node has admitted it. So a program cannot obtain tokens or queries merely by registering itself as a
collector.
"""

from __future__ import annotations

import asyncio
import hmac
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypeVar, cast

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.departures import node_of
from ssgovern.capabilities.telemetry.exchange import BACKUP_PATH, QUERY_PATH, AnswerBytes, post
from ssgovern.errors import (
    OverloadedError,
    PermissionDeniedError,
    Retry,
    ShuttingDownError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, Instance, Reach, ServiceKey
from ssgovern.runtime import Runtime
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.access import INTERNAL, Access, Principal
from ssgovern.server.service.registry import RegistryService
from ssgovern.transport.tls import Trust
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import telemetry_pb2 as pb
from ssgovern.wire.pb.health_pb2 import NodeFacts, NoticeFacts

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.alarms.delivery.senders import AlarmSender
    from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
    from ssgovern.capabilities.telemetry.queries import TelemetryQuery
    from ssgovern.server.node.tls.ports import NodeTls

A = TypeVar("A", bound="TelemetryAnswer")

NO_COLLECTOR = (
    "no telemetry collector is running: install the extra `telemetry` and restart a single node, "
    "or run `ss-govern telemetry`"
)
_EVERYTHING = ServiceKey("*", "*", "*")


def child_id(node_id: int) -> str:
    """Return the instance id of the collector that a node runs."""
    return f"node-{node_id}"


_COLLECTORS_KEPT_S = 1.0


@contextmanager
def as_final() -> Iterator[None]:
    """Mark an UnavailableError that the block raises as not retryable.

    Otherwise a native client would blame the node for the error and reconnect.
    """
    try:
        yield
    except UnavailableError as error:
        error.retry = Retry.NEVER
        raise


class TelemetryService:
    """The telemetry service of one node. Use it only from the node's event loop."""

    def __init__(self, registry: RegistryService) -> None:
        self.registry = registry
        self.access: Access
        self.runtime: Runtime
        self.node_id = 0
        self.tls: NodeTls | None = None
        self.has_child = False
        self.has_left: Callable[[int], bool] = lambda _node: False
        """Whether a node has left the cluster for good."""
        self.console_url = ""
        """Where browsers reach this node's console; empty if it has none."""
        self.sender: AlarmSender | None = None
        """Sends the cluster's findings; None without a receivers file."""
        self.notice_facts: Callable[[], NoticeFacts] = NoticeFacts
        self._queries = 0
        self._collectors: tuple[list[pb.CollectorAddress], float] = [], -math.inf
        self._answers = AnswerBytes()

    def add_facts(self, facts: NodeFacts) -> None:
        """Add the receivers that this node would send the cluster's findings to."""
        facts.notices.SetInParent()
        facts.notices.MergeFrom(self.notice_facts())

    # --- collectors ------------------------------------------------------------------------

    def admit(
        self, request: pb.AdmitCollectorRequest, caller: Principal | None
    ) -> pb.AdmitCollectorResponse:
        """Admit a collector.

        Return the proof that it must put into its registration, and the keys that authenticate
        queries to it. The proof ends with the caller's token, and the keys expire.
        """
        if self.has_left(node := node_of(request.id)):
            raise PermissionDeniedError(f"node {node} has left the cluster: stop its collector")
        is_node = caller is not None and caller.credential == INTERNAL
        if self.access.enforced and self.access.is_admin(caller) and not is_node:
            raise PermissionDeniedError(
                "a collector must not hold an admin's token: give it one from `ss-govern access"
                " tokens create --role telemetry-collector`"
            )
        holder = caller.credential.partition(":")[2] if caller else ""
        return pb.AdmitCollectorResponse(
            is_access_controlled=self.access.enforced,
            proof=",".join(self._proofs(request.id, request.host, request.port, holder)),
            query_keys=self._query_keys(),
        )

    def sender_rights(self, token: str) -> pb.SenderRightsResponse:
        """Return the services for which a token may send telemetry."""
        try:
            principal = self.access.authenticate(token)
        except UnauthenticatedError as error:
            return pb.SenderRightsResponse(refusal=error.message)
        patterns: list[ServiceKey] = []
        for action in ("register", "telemetry-write"):
            if principal is None or action in principal.everywhere:
                patterns.append(_EVERYTHING)
            elif action in principal.somewhere:
                patterns += principal.somewhere[action].patterns
        return pb.SenderRightsResponse(services=map(key_to_wire, patterns))

    async def collectors(self, cluster_client: ClusterClient) -> list[pb.CollectorAddress]:
        """Return the admitted collectors by id, including those that are down."""
        registry = await cluster_client.registry(COLLECTORS.namespace)
        instances = await registry.get(COLLECTORS.service, stale_ok=True)
        found = {}
        for instance in instances:
            if self._is_admitted(instance, instance.port) and not self.has_left(
                node_of(instance.id)
            ):
                found[instance.id] = _address_of(instance)
                mapped = _number(instance, "mapped_port")
                if mapped and self._is_admitted(instance, mapped, "mapped_proof"):
                    found[instance.id].mapped_port = mapped
        if self.has_child:
            own = child_id(self.node_id)
            found.setdefault(own, pb.CollectorAddress(id=own, node_id=self.node_id))
        return [found[id_] for id_ in sorted(found)[: limits.TELEMETRY_COLLECTORS_MAX]]

    async def recent_collectors(self, cluster_client: ClusterClient) -> list[pb.CollectorAddress]:
        """Return what `collectors` has returned in the last second, for thousands of programs."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._collectors[1] > _COLLECTORS_KEPT_S:
            self._collectors = await self.collectors(cluster_client), now_s
        return self._collectors[0]

    def _is_admitted(self, instance: Instance, port: int, proof: str = "proof") -> bool:
        if not self.access.enforced:
            return True
        proofs = instance.metadata.get(proof, "").split(",")
        if holder := proofs[0].rpartition("/")[0].strip():
            token = self.access.principal_named(f"token {holder}")
            if token.refusal or not self.access.allows(token, "telemetry-collect", COLLECTORS):
                return False
        return any(
            hmac.compare_digest(shown.encode(), expected.encode())
            for expected in self._proofs(instance.id, instance.host, port, holder)
            for shown in proofs
        )

    def _proofs(self, id_: str, host: str, port: int, holder: str) -> list[str]:
        """`holder` is the id of the collector's token; a node's own collector has none."""
        claim = f"collector {(id_, host.lower(), port)!r}"
        return [f"{holder}/{signature}" for signature in self._sign(f"{claim} of {holder}")]

    def _query_keys(self) -> list[str]:
        """Return the key to send, and then the other keys that a collector must accept."""
        if not self.access.enforced:
            return self._sign("query")
        now = self.runtime.wall_ms() // limits.TELEMETRY_QUERY_KEY_MS
        return [key for period in (now, now - 1, now + 1) for key in self._sign(f"query {period}")]

    def _sign(self, text: str) -> list[str]:
        assert self.access.nodes is not None, "`open_access` gives them to every node"
        # Without access control, any client can obtain a signature. So the signed text differs in
        # that mode, which makes those signatures invalid once access control is turned on.
        purpose = "telemetry" if self.access.enforced else "open telemetry"
        return self.access.nodes.sign(f"ss-govern {purpose} {text}".encode())

    # --- queries ---------------------------------------------------------------------------

    async def ask(
        self, cluster_client: ClusterClient, query: TelemetryQuery[A], reach: Reach | None
    ) -> A:
        """Answer a query for a caller that has the right `query.action` within `reach`.

        Raises UnavailableError if no collector answers, or the collector's error.
        """
        answer = await self.ask_json(cluster_client, query, reach)
        return cast("A", query.answer.model_validate_json(answer))

    async def ask_json(
        self, cluster_client: ClusterClient, query: TelemetryQuery[Any], reach: Reach | None
    ) -> bytes:
        """Like `ask`, but return the answer as JSON without parsing it."""
        visible = None if reach is None else visible_in(reach, query.namespace)
        question = query.question(self.runtime.wall_ms(), visible)
        if self._queries >= limits.TELEMETRY_QUERIES_MAX:
            raise OverloadedError(f"{self._queries} telemetry queries are waiting: try again")
        self._queries += 1
        try:
            return await self.send(cluster_client, question.model_dump_json().encode())
        finally:
            self._queries -= 1

    async def send(self, cluster_client: ClusterClient, question: bytes) -> bytes:
        """Return the answer of the first collector that can be reached."""
        collectors = await self.collectors(cluster_client)
        if not collectors:
            raise UnavailableError(NO_COLLECTOR, collectors="none")
        down = ", ".join(collector.id for collector in collectors)
        why = f"the telemetry collector is starting, down or cut off ({down}): see its log"
        available = [collector for collector in collectors if collector.is_available]
        # Start at a random collector. That spreads the load, and a collector that hangs does not
        # delay every query.
        first = self.runtime.rng.randrange(len(available) or 1)
        for collector in available[first:] + available[:first]:
            try:
                return await self.post(
                    collector, QUERY_PATH, question, 2 * limits.TELEMETRY_QUERY_MS
                )
            except (UnavailableError, UnauthenticatedError, ShuttingDownError) as error:
                why = error.message
        raise UnavailableError(why)

    async def backup_piece(self, client: ClusterClient, request: pb.TelemetryQueryRequest) -> bytes:
        """Pass a request of `telemetry backup` to the collector whose id is its `kind`."""
        with as_final():
            for collector in await self.collectors(client):
                if collector.id == request.kind and collector.is_available:
                    return await self.post(collector, BACKUP_PATH, request.query_json, 10_000)
            raise UnavailableError(f"the collector {request.kind[:100]} is down")

    async def post(
        self, collector: pb.CollectorAddress, path: str, body: bytes, timeout_ms: int
    ) -> bytes:
        """Send one request to one collector, as `exchange.post` does."""
        key, trust = self._query_keys()[0], self._trust(collector)
        with self._answers.share() as reserve:
            return await post(collector, trust, path, key, body, timeout_ms, reserve)

    def _trust(self, collector: pb.CollectorAddress) -> Trust | None:
        if self.tls is None:
            return None
        if collector.node_id == self.node_id:
            return Trust(self.tls.material.myself, collector.host)
        return Trust(self.tls.material.dialling, collector.host)


def lacks_collector(error: SsGovernError) -> bool:
    """Whether a query failed because the cluster has no collector at all."""
    return error.fields.get("collectors") == "none"


def visible_in(reach: Reach, namespace: str) -> list[str]:
    """Return the name patterns of the services in `namespace` that `reach` covers.

    Telemetry has no groups, so a pattern counts if it applies to the default group.
    """
    probe = ServiceKey(namespace, DEFAULT_GROUP, "")
    return [
        key.service for key in reach.patterns if Reach([key._replace(service="")]).matches(probe)
    ]


def _number(instance: Instance, key: str) -> int:
    text = instance.metadata.get(key, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0


def _address_of(instance: Instance) -> pb.CollectorAddress:
    return pb.CollectorAddress(
        id=instance.id,
        host=instance.host,
        port=instance.port,
        is_available=instance.available,
        is_at_node="at_node" in instance.metadata,
        store=instance.metadata.get("store", ""),
        node_id=_number(instance, "node"),
    )
