"""Takes the coordinator's orders on behalf of this node's connections, as one worker.

Invariants: the worker offers exactly the resources that open connections have announced; on this
node, all connections that have announced a database belong to one domain.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Protocol

from ssgovern.capabilities.transactions.jdbc_urls import JdbcDatabase, database_of
from ssgovern.errors import InvalidArgumentError, LimitExceededError, SsGovernError
from ssgovern.protocols.seata import limits, wire
from ssgovern.protocols.seata.requests import HIDES_LOST_XA, MODES, SeataClient
from ssgovern.protocols.seata.spellings import check_spellings
from ssgovern.protocols.seata.wire import BranchStatus, FrameKind, Type
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.limits import REQUEST_BYTES_MAX
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.server.api.foreign.port_clients import ClientFaultKind, PortClients
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.node")

_DATABASE = "jdbc:"
_OFFER_PAUSE_S = 0.05
_SEATA_MODES = {ours: theirs for theirs, ours in MODES.items()}
_UNKNOWN_XA = (BranchStatus.CONFIRM_UNKNOWN_XA, BranchStatus.UNDO_UNKNOWN_XA)


class Participant(Protocol):
    """A connection that can carry out orders."""

    def send(self, frame: bytes) -> None:
        """Send a frame, unless the connection has closed."""

    async def order(self, body: bytes) -> wire.Answer:
        """Send an order. If the client does not answer, the status is 0."""


class Participants:
    """The connections that have announced resources. Run `serve`, `offer` and `clean`."""

    def __init__(
        self,
        coordinator: Coordinator,
        wall_ms: Callable[[], int],
        distinct_databases: str,
        clients: PortClients,
    ) -> None:
        self._clients = clients
        self._distinct_databases, self._warnings = distinct_databases, HourlyWarnings(_logger)
        self._coordinator, self._wall_ms = coordinator, wall_ms
        self._worker = Worker(coordinator.client, self._carry_out, room=limits.ORDERS_MAX)
        self.serve = self._worker.run
        self._serving: dict[str, dict[Participant, SeataClient]] = {}
        """By resource, the connection that got an order longest ago first."""
        self._users: dict[JdbcDatabase | str, dict[tuple[Participant, str], SeataClient]] = {}
        """By database, the connections and their spellings of it."""
        self._offered_bytes = 0
        self._changed = asyncio.Event()

    def add(self, participant: Participant, client: SeataClient, resource: str) -> None:
        """Serve a resource through a connection. Raises if that is not allowed."""
        database = database_of(resource)
        other = next(iter(self._users.get(database, {}).values()), client)
        if other.domain != client.domain and resource.startswith(_DATABASE):
            raise InvalidArgumentError(
                f"{client.application} in domain {client.domain!r} has a database that"
                f" {other.application} uses in domain {other.domain!r}, so their locks would not"
                " exclude each other: give both one domain in seata.domains"
            )
        offered_bytes = self._offered_bytes + self._size_of(client, resource)
        if offered_bytes > REQUEST_BYTES_MAX:
            raise LimitExceededError(
                f"the resources of this node's Seata clients exceed {REQUEST_BYTES_MAX} bytes",
                limit=REQUEST_BYTES_MAX,
            )
        self._offered_bytes, client.resources[resource] = offered_bytes, None
        self._serving.setdefault(resource, {})[participant] = client
        self._users.setdefault(database, {})[participant, resource] = client
        self._changed.set()

    def remove(self, participant: Participant, client: SeataClient) -> None:
        """Forget a closed connection."""
        for resource in client.resources:
            self._offered_bytes -= self._size_of(client, resource)
            del self._serving[resource][participant]
            if not self._serving[resource]:
                del self._serving[resource]
            database = database_of(resource)
            del self._users[database][participant, resource]
            if not self._users[database]:
                del self._users[database]
            self._changed.set()

    def _size_of(self, client: SeataClient, resource: str) -> int:
        texts = self._coordinator.namespace, resource, client.application, client.process
        return len("".join(texts).encode()) + limits.OFFER_OVERHEAD_BYTES

    async def offer(self) -> None:
        """Keep the worker's offers up to date, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            for finding in check_spellings(self._serving, self._distinct_databases):
                self._warnings.warn("%s (%s): %s", finding.problem, finding.detail, finding.remedy)
            self._worker.offer(
                pb.Offer(
                    namespace=self._coordinator.namespace,
                    resource=resource,
                    application=client.application,
                    process=client.process,
                )
                for resource, serving in self._serving.items()
                for client in serving.values()
            )
            await asyncio.sleep(_OFFER_PAUSE_S)

    async def clean(self) -> None:
        """Have old undo logs deleted once a day, until cancelled."""
        await asyncio.sleep(limits.UNDO_LOG_FIRST_S)
        while True:
            try:
                # A stuck transaction needs its undo logs, however old they are.
                if self._serving and not await self._coordinator.count_stuck():
                    self._delete_undo_logs()
            except SsGovernError as error:
                _logger.info("old undo logs of Seata clients are kept for another day: %s", error)
            await asyncio.sleep(limits.UNDO_LOG_EVERY_S)

    def _delete_undo_logs(self) -> None:
        for resource, serving in list(self._serving.items()):
            if resource.startswith(_DATABASE) and serving:
                fields = Type.DELETE_UNDO_LOGS, wire.AT, resource, limits.UNDO_LOG_DAYS
                body = wire.pack("hbsh", *fields)
                next(iter(serving)).send(wire.frame(FrameKind.ONE_WAY, 0, body))

    async def _carry_out(self, order: pb.Order) -> pb.Answer:
        type_ = Type.CONFIRM if order.kind == pb.CONFIRM else Type.UNDO
        fields = order.id, order.number, _SEATA_MODES[order.mode], order.resource, order.payload
        body = wire.pack("hsqbsS", type_, *fields)
        answer = wire.Answer(0, "its connection has closed")
        candidates = self._candidates(order)
        if candidates and (order.mode, order.kind) == (pb.XA, pb.CONFIRM):
            # Old and new processes of one application run side by side during its upgrade.
            serving = self._serving[order.resource]
            candidates = [peer for peer in candidates if not serving[peer].hides_lost_xa]
            if not candidates:
                reason = HIDES_LOST_XA.format(order.application)
                return pb.Answer(result=pb.RETRY, reason=reason, finding=pb.NOT_DONE)
        for participant in candidates:
            answer = await participant.order(body)
            if order.mode == pb.TCC and not answer.status:
                client = f"{order.application}, {order.resource} in {order.id}"
                self._clients.note_fault(ClientFaultKind.REPEATS_TCC, client)
            # MySQL shows a prepared branch only to the connection that holds it.
            if answer.status not in _UNKNOWN_XA:
                break
        result, reason = result_of(order, answer, self._wall_ms())
        if result == pb.OK and answer.status in _UNKNOWN_XA:
            reason = (
                f"the database does not know XA branch {order.number}: its work is lost or still"
                f" prepared, unless the log of {order.application} shows its end"
            )
            _logger.warning("transaction %s, %s: %s", order.id, order.resource, reason)
        # With this finding, the primary accepts an unknown branch only after a lost answer.
        has_failed = answer.status not in (0, BranchStatus.CONFIRMED, BranchStatus.UNDONE)
        finding = pb.NOT_DONE if has_failed and order.kind == pb.CONFIRM else pb.NO_FINDING
        return pb.Answer(result=result, reason=reason, finding=finding)

    def _candidates(self, order: pb.Order) -> list[Participant]:
        """Return the connection that joined, else its application's; for AT, else any."""
        serving = self._serving.get(order.resource, {})
        own = [
            participant
            for participant, client in serving.items()
            if client.application == order.application
        ]
        if joined := [
            participant for participant in own if serving[participant].process == order.process
        ]:
            return joined
        found = own or (list(serving) if order.mode == pb.AT else [])
        if found:
            serving[found[0]] = serving.pop(found[0])
        return found


def result_of(order: pb.Order, answer: wire.Answer, wall_ms: int) -> tuple[pb.Result, str]:
    """Translate a participant's answer."""
    done = BranchStatus.CONFIRMED if order.kind == pb.CONFIRM else BranchStatus.UNDONE
    if answer.status == done:
        return pb.OK, ""
    if answer.status in _UNKNOWN_XA:
        # Either the branch has ended already, or it has not prepared yet.
        patience_ms = max(limits.XA_UNKNOWN_MS_MIN, order.deadline_ms - order.began_ms)
        if wall_ms > order.deadline_ms + patience_ms:
            return pb.OK, ""
        return pb.RETRY, "the database does not know this XA branch, which may still prepare"
    if answer.status in (BranchStatus.CONFIRM_NEVER, BranchStatus.UNDO_NEVER):
        is_dirty = order.mode == pb.AT and order.kind == pb.UNDO
        cause = "a row was probably changed outside the transaction" if is_dirty else "it gave up"
        return pb.NEVER, answer.message or f"{cause}: see the log of {order.application}"
    return pb.RETRY, answer.message or f"it failed: see the log of {order.application}"
