"""The typed client of the coordinator's operations, for the SDK, the Seata port and operators.

Each method retries through failovers for `timeout` seconds, to which its `wait_s` is added. After
UnavailableError or DeadlineExceededError, the request may or may not have taken effect, and may be
repeated.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Literal, TypeVar

from google.protobuf.message import Message

from ssgovern.errors import Retry, SsGovernError, in_doubt
from ssgovern.model import ShardId
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.transactions import limits, validation
from ssgovern.sdk.transactions.ids import (
    NO_ADDRESS,
    lane_tag,
    route_to,
    shard_of_domain,
    shard_of_id,
)
from ssgovern.wire.pb import transactions_pb2 as pb

M = TypeVar("M", bound=Message)


class Coordinator:
    """The transactions of one namespace: `Coordinator(registry.capability("transactions"))`."""

    def __init__(self, client: CapabilityClient, *, timeout: float | None = None) -> None:
        self.client = client
        self.namespace = client.namespace
        self._timeout_s = client.seconds(timeout)

    async def begin(
        self,
        name: str,
        timeout_s: float,
        *,
        initiator: str = "",
        domain: str = "",
        address: str = NO_ADDRESS,
        traceparent: str = "",
    ) -> str:
        """Begin a transaction that branches join; return its xid, which starts with `address`.

        Raises LimitExceededError if too many transactions are unfinished.
        """
        request = pb.BeginRequest(
            namespace=self.namespace,
            name=name,
            timeout_ms=_timeout_ms(timeout_s),
            initiator=initiator or self.client.program_name,
            domain=domain,
            address=address,
            traceparent=traceparent,
        )
        shard = shard_of_domain(self.namespace, domain)
        return (await self.ask("begin", request, pb.Status, shard)).id

    async def begin_steps(
        self,
        transaction_id: str,
        steps: Iterable[tuple[str, bytes]],
        timeout_s: float,
        *,
        check_resource: str = "",
        name: str = "",
        traceparent: str = "",
        lane: str = "",
        wait_s: float = 0.0,
    ) -> pb.Status:
        """Begin a saga or, with `check_resource`, a message. A step is a resource and a payload.

        A known id returns that transaction's status, or raises RevisionConflictError if its steps
        differ; only a dropped message begins again. Raises LimitExceededError as `begin` does.
        """
        request = pb.BeginRequest(
            namespace=self.namespace,
            pattern=pb.MESSAGE if check_resource else pb.SAGA,
            id=transaction_id,
            check_resource=check_resource,
            domain=lane_tag(lane),
            name=name,
            timeout_ms=_timeout_ms(timeout_s),
            initiator=self.client.program_name,
            traceparent=traceparent,
            wait_ms=_wait_ms(wait_s),
            knows_runs=True,
        )
        for resource, payload in steps:
            request.steps.add(resource=resource, payload=payload)
        validation.check_size(request.ByteSize())
        return await self._about(transaction_id, "begin", request, pb.Status, request.wait_ms)

    async def join(
        self,
        xid: str,
        resource: str,
        mode: pb.Mode,
        *,
        payload: bytes = b"",
        rows: Iterable[str] = (),
        application: str = "",
        process: str = "",
        lane: str = "",
        wait_s: float = limits.LOCK_WAIT_MS / 1000,
        will_report: bool = False,
    ) -> pb.JoinResponse:
        """Add a branch and lock its rows. The response has either a `number` or a `conflict`.

        Raises NotFoundError for an unknown xid, and RevisionConflictError, with the field `state`,
        if the transaction is no longer open. Calling this again adds another branch. With
        `will_report`, the transaction cannot commit until the branch is reported as `tried`.
        """
        branch = pb.Branch(
            resource=resource,
            mode=mode,
            payload=payload,
            rows=rows,
            application=application,
            process=process or lane_tag(lane),
            join_key=self.client.runtime.random_bytes(8),
        )
        wait_ms = _wait_ms(wait_s)
        request = pb.JoinRequest(
            namespace=self.namespace,
            id=xid,
            branch=branch,
            wait_ms=wait_ms,
            will_report=will_report,
        )
        validation.check_size(request.ByteSize())
        return await self._about(xid, "join", request, pb.JoinResponse, wait_ms)

    async def report(
        self,
        xid: str,
        number: int,
        resource: str,
        *,
        skip: bool = False,
        payload: bytes | None = None,
        tried: bytes | None = None,
        failure: str = "",
    ) -> None:
        """Replace a branch's payload, `skip` its orders, or end its phase one: with the result that
        it has `tried`, or with a `failure` that rules out a commit.

        Raises as `join` does, but only once the transaction has ended.
        """
        request = pb.ReportRequest(
            namespace=self.namespace,
            id=xid,
            number=number,
            resource=resource,
            skip=skip,
            payload=payload,
            tried=tried is not None,
            result=tried,
            failure=validation.short_reason(failure),
        )
        validation.check_payload(request.payload)
        await self._about(xid, "report", request, pb.Status)

    async def decide(
        self,
        transaction_id: str,
        *,
        commit: bool,
        reason: str = "",
        wait_s: float = 0.0,
        began_ms: int = 0,
    ) -> pb.Status:
        """Ask for a decision. The first one wins, so **read the state**, which may be `UNKNOWN`.

        Raises RevisionConflictError for an open transaction that was restored from a backup.
        """
        request = pb.DecideRequest(
            namespace=self.namespace,
            id=transaction_id,
            commit=commit,
            reason=validation.short_reason(reason),
            began_ms=began_ms,
            wait_ms=_wait_ms(wait_s),
        )
        return await self._about(transaction_id, "decide", request, pb.Status, request.wait_ms)

    async def status(
        self, transaction_id: str, *, wait_s: float = 0.0, resource: str = ""
    ) -> pb.Status:
        """Return a transaction's status. A participant names a `resource` that it may serve."""
        request = pb.StatusRequest(
            namespace=self.namespace, id=transaction_id, wait_ms=_wait_ms(wait_s), resource=resource
        )
        return await self._about(transaction_id, "status", request, pb.Status, request.wait_ms)

    async def check_locks(
        self, resource: str, rows: Iterable[str], *, xid: str = "", domain: str = ""
    ) -> pb.Lock | None:
        """Return a lock on one of the rows that a transaction other than `xid` holds."""
        namespace = self.namespace
        request = pb.CheckLocksRequest(
            namespace=namespace, id=xid, domain=domain, resource=resource, rows=rows
        )
        validation.check_size(request.ByteSize())
        shard = shard_of_id(namespace, xid) if xid else shard_of_domain(namespace, domain)
        response = await self.ask("check_locks", request, pb.JoinResponse, shard)
        return response.conflict if response.HasField("conflict") else None

    async def intervene(
        self, transaction_id: str, action: pb.InterveneRequest.Action, number: int = 0
    ) -> pb.Status:
        """Retry, abort or settle an unfinished transaction, as an operator."""
        request = pb.InterveneRequest(
            namespace=self.namespace, id=transaction_id, action=action, number=number
        )
        return await self._about(transaction_id, "intervene", request, pb.Status)

    async def show(self, transaction_id: str) -> pb.Seen:
        """Return a transaction with its payloads and locks. Raises NotFoundError."""
        request = pb.StatusRequest(namespace=self.namespace, id=transaction_id)
        return await self._about(transaction_id, "show", request, pb.Seen)

    async def listings(
        self,
        operation: Literal["list", "locks", "count_stuck"],
        *,
        text: str = "",
        only_stuck: bool = False,
        limit: int = 0,
    ) -> list[pb.Listing]:
        """Return the listing of each primary. Raises unless all shards are covered."""
        return await self.client.ask_for_all(
            operation,
            lambda _token, shards: pb.ListRequest(
                namespace=self.namespace,
                shards=shards,
                text=text,
                only_stuck=only_stuck,
                limit=limit,
            ),
            pb.Listing,
            lambda listing: (listing,),
            lambda _listing: route_to(ShardId(0)),
            timeout=self._timeout_s,
        )

    async def count_stuck(self) -> Counter[str]:
        """Count the stuck transactions by initiator."""
        return sum(
            (Counter(listing.stuck) for listing in await self.listings("count_stuck")), Counter()
        )

    async def _about(
        self, name: str, operation: str, request: Message, answer: type[M], wait_ms: int = 0
    ) -> M:
        shard = shard_of_id(self.namespace, name)
        return await self.ask(operation, request, answer, shard, wait_ms)

    async def ask(
        self, operation: str, request: Message, answer: type[M], shard: ShardId, wait_ms: int = 0
    ) -> M:
        """Send a request to the primary of a shard."""
        timeout_s = self._timeout_s + wait_ms / 1000
        try:
            return await self.client.ask(
                operation, request, answer, key=route_to(shard), repeatable=True, timeout=timeout_s
            )
        except SsGovernError as error:
            if error.retry is Retry.NEVER:
                raise
            # A node also sends these while a request waits, after its entry has committed.
            raise in_doubt(error) from None


def _wait_ms(wait_s: float) -> int:
    return int(min(max(wait_s, 0.0) * 1000, limits.WAIT_MS_MAX))


def _timeout_ms(timeout_s: float) -> int:
    """Convert a time-out; the node rejects one that is out of range."""
    return round(min(timeout_s * 1000, limits.TIMEOUT_MS_MAX + 1)) if timeout_s > 0 else 0
