"""An operator's view of one namespace, for the commands, the HTTP API and the console.

It acts with the rights of its client. A node's cluster client has all, so `for_caller` checks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capabilities.transactions import bodies, progress
from ssgovern.capabilities.transactions.reasons import why_no_worker
from ssgovern.errors import InvalidArgumentError, RevisionConflictError
from ssgovern.model import DEFAULT_GROUP, check_name
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import READ, TRANSACTIONS
from ssgovern.wire.pb import transactions_pb2 as pb

if TYPE_CHECKING:
    from ssgovern.sdk.client.registry import Registry
    from ssgovern.server.api.cluster_client import ClusterClient
    from ssgovern.server.service.access import Access, Principal

_ACTIONS = {
    "retry": pb.InterveneRequest.RETRY,
    "abort": pb.InterveneRequest.ABORT,
    "settle": pb.InterveneRequest.SETTLE,
}
ALL_BRANCHES = "all"


class TransactionOperator:
    """Lists, shows and resolves transactions. Methods raise `SsGovernError`s."""

    def __init__(self, registry: Registry, timeout_s: float | None = None) -> None:
        self._coordinator = Coordinator(registry.capability(TRANSACTIONS), timeout=timeout_s)

    @classmethod
    async def for_caller(
        cls,
        cluster_client: ClusterClient,
        access: Access | None,
        principal: Principal | None,
        namespace: str,
        timeout_ms: int,
    ) -> TransactionOperator:
        """Read for a caller of a node's port. Raises unless it has that right in the namespace."""
        check_name("namespace", namespace)
        if access is not None:
            access.check(principal, READ, namespace, DEFAULT_GROUP, "*")
        return cls(await cluster_client.registry(namespace), timeout_ms / 1000)

    async def unfinished(
        self, text: str, limit: int, *, only_stuck: bool
    ) -> bodies.TransactionList:
        """List the unfinished transactions that contain a text."""
        found = await self._coordinator.listings(
            "list", text=text, only_stuck=only_stuck, limit=limit
        )
        seen = [observation for listing in found for observation in listing.transactions]
        seen.sort(
            key=lambda observation: (
                not observation.status.stuck,
                observation.transaction.began_ms,
                observation.status.id,
            )
        )
        resources: dict[str, tuple[int, int]] = {}
        for use in (resource for listing in found for resource in listing.resources):
            workers, locks = resources.get(use.resource, (0, 0))
            # Every worker asks every node.
            resources[use.resource] = max(workers, use.workers), locks + use.locks
        return bodies.TransactionList(
            transactions=list(map(_unfinished, seen[:limit])),
            total=sum(listing.total for listing in found),
            stuck=sum(sum(listing.stuck.values()) for listing in found),
            resources=[
                bodies.TransactionResource(name=name, workers=workers, locks=locks)
                for name, (workers, locks) in sorted(resources.items())
            ],
        )

    async def ids_used(self) -> float:
        """Return the use of `transactions.ids_max` in the cluster's fullest shard."""
        listings = await self._coordinator.listings("count_stuck")
        return max((listing.ids_used for listing in listings), default=0.0)

    async def locks(self, text: str, limit: int) -> bodies.RowLockList:
        """List the locks whose resource, row or holder contains a text."""
        found = await self._coordinator.listings("locks", text=text, limit=limit)
        locks = [lock for listing in found for lock in listing.locks]
        locks.sort(key=lambda lock: (lock.resource, lock.row))
        return bodies.RowLockList(
            locks=[
                bodies.RowLock(
                    resource=lock.resource,
                    row=lock.row,
                    holder=lock.holder,
                    holder_state=pb.State.Name(lock.holder_state).lower(),
                )
                for lock in locks[:limit]
            ],
            total=sum(listing.total for listing in found),
        )

    async def show(self, transaction_id: str) -> bodies.TransactionDetail:
        """Return a transaction with its branches."""
        seen = await self._coordinator.show(transaction_id)
        transaction, due = seen.transaction, {order.number: order for order in seen.due}
        can_settle = transaction.state != pb.OPEN or progress.may_have_committed(transaction)
        left = {branch.number for branch in progress.remaining(transaction) if can_settle}
        return bodies.TransactionDetail(
            status=_status(seen.status),
            unfinished=_unfinished(seen) if seen.HasField("transaction") else None,
            branches=[
                _branch(branch, due.get(branch.number), can_settle=branch.number in left)
                for branch in transaction.branches
            ],
        )

    async def intervene(
        self, transaction_id: str, action: str, branch: str = "", if_state: str | None = None
    ) -> bodies.TransactionStatus:
        """Retry, abort or settle. To settle, `branch` is a branch's number or `ALL_BRANCHES`.

        Raises RevisionConflictError if the transaction is in another state than `if_state`.
        """
        if action not in _ACTIONS:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")
        number = 0
        if action == "settle" and branch != ALL_BRANCHES:
            number = (
                int(branch) if branch.isascii() and branch.isdigit() and len(branch) < 20 else 0
            )
            if not number:
                raise InvalidArgumentError(
                    f"name the branch to settle by its number, or {ALL_BRANCHES!r}", field="branch"
                )
        if if_state and (state := (await self.show(transaction_id)).status.state) != if_state:
            raise RevisionConflictError(
                f"{transaction_id} is {state}, not {if_state}: check what its branches need now"
            )
        return _status(await self._coordinator.intervene(transaction_id, _ACTIONS[action], number))


def _status(status: pb.Status) -> bodies.TransactionStatus:
    return bodies.TransactionStatus(
        id=status.id,
        state=pb.State.Name(status.state).lower(),
        cause=pb.Cause.Name(status.cause).lower() if status.cause else "",
        reason=status.reason,
        stuck=status.stuck,
    )


def _unfinished(seen: pb.Seen) -> bodies.UnfinishedTransaction:
    transaction = seen.transaction
    return bodies.UnfinishedTransaction(
        **dict(_status(seen.status)),
        name=transaction.name,
        initiator=transaction.initiator,
        pattern=pb.Pattern.Name(transaction.pattern).lower(),
        began_ms=transaction.began_ms,
        deadline_ms=transaction.deadline_ms,
        branch_count=seen.branches,
        held=transaction.held,
        may_have_committed=progress.may_have_committed(transaction),
        problem=seen.obstacle or transaction.stuck,
        trace_id=transaction.traceparent[3:35],
    )


def _branch(
    branch: pb.Branch, due: pb.DueOrder | None, *, can_settle: bool
) -> bodies.TransactionBranch:
    problem = branch.failure
    if due is not None:
        problem = due.last_error if due.has_worker else why_no_worker(branch.resource, due)
    return bodies.TransactionBranch(
        number=str(branch.number),
        resource=branch.resource,
        mode=pb.Mode.Name(branch.mode) if branch.mode else "step",
        state=pb.BranchState.Name(branch.state).removeprefix("BRANCH_").lower(),
        application=branch.application,
        process=branch.process,
        payload=branch.payload.decode(errors="backslashreplace"),
        result=branch.result.decode(errors="backslashreplace"),
        rows=list(branch.rows),
        order="" if due is None else pb.OrderKind.Name(due.kind).lower(),
        failures=0 if due is None else due.failures,
        problem=problem,
        can_settle=can_settle,
    )
