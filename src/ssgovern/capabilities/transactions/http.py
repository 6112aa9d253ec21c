"""The HTTP API operations of transactions."""

from __future__ import annotations

from functools import partial
from typing import Literal

from pydantic import Field
from starlette.types import Scope

from ssgovern.capabilities.transactions import bodies, guards
from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.errors import ErrorCode
from ssgovern.limits import HTTP_FORWARD_MS
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import READ
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext, HttpPort
from ssgovern.server.api.http.operation import CHANGING, FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.parameters import Query, RequestBody
from ssgovern.server.api.http.request import WHO, ApiRequest, actor_of

_NAMESPACE = f"{PREFIX}/namespaces/{{namespace}}"
_ONE = f"{_NAMESPACE}/transactions/{{id}}"


class RowLocksQuery(Query):
    """Selects row locks."""

    q: str = Field(default="", max_length=512, description="only those that contain this text")
    limit: int = Field(default=100, ge=1, le=limits.LISTED_MAX, description="the most to list")


class TransactionsQuery(RowLocksQuery):
    """Selects unfinished transactions."""

    stuck: bool = Field(default=False, description="only those that are stuck")


class SettleRequest(RequestBody):
    """Selects what to settle."""

    branch: str = Field(max_length=20, description="a branch's number, or all")
    if_state: Literal["open", "committing", "undoing"] | None = Field(
        default=None, description="only if the transaction is in this state"
    )


async def _operator(context: ApiContext, request: ApiRequest) -> TransactionOperator:
    return await TransactionOperator.for_caller(
        context.backend.cluster_client,
        context.access,
        request.scope.get(WHO),
        request.path["namespace"],
        HTTP_FORWARD_MS,
    )


async def _list(context: ApiContext, request: ApiRequest) -> Answer:
    query, operator = request.query, await _operator(context, request)
    assert isinstance(query, TransactionsQuery), "parsed as the operation declares"
    return Answer(await operator.unfinished(query.q, query.limit, only_stuck=query.stuck))


async def _locks(context: ApiContext, request: ApiRequest) -> Answer:
    query, operator = request.query, await _operator(context, request)
    assert isinstance(query, RowLocksQuery), "parsed as the operation declares"
    return Answer(await operator.locks(query.q, query.limit))


async def _show(context: ApiContext, request: ApiRequest) -> Answer:
    operator = await _operator(context, request)
    return Answer(await operator.show(request.path["id"]))


async def intervene(
    port: HttpPort,
    scope: Scope,
    namespace: str,
    id_: str,
    action: str,
    branch: str,
    if_state: str | None = None,
) -> bodies.TransactionStatus:
    """Retry, abort or settle for a caller of the HTTP API or the console."""
    with guards.admit(actor_of(port.access, scope), action, namespace, id_) as permit:
        registry = await port.backend.cluster_client.registry(namespace)
        operator = TransactionOperator(registry, HTTP_FORWARD_MS / 1000)
        status = await operator.intervene(id_, action, branch, if_state)
        permit.changes = [(f"branch {branch}", "", "settled")] if action == "settle" else []
    return status


async def _intervene(action: str, context: ApiContext, request: ApiRequest) -> Answer:
    namespace, id_ = request.path["namespace"], request.path["id"]
    body = request.body if isinstance(request.body, SettleRequest) else SettleRequest(branch="")
    return Answer(
        await intervene(context, request.scope, namespace, id_, action, body.branch, body.if_state)
    )


def _intervention(action: str, summary: str, body: type[RequestBody] | None = None) -> Operation:
    return Operation(
        f"{action}Transaction",
        f"{_ONE}/{action}",
        summary,
        bodies.TransactionStatus,
        partial(_intervene, action),
        body=body,
        errors=(
            *CHANGING,
            ErrorCode.NOT_FOUND,
            ErrorCode.REVISION_CONFLICT,
            ErrorCode.UNSUPPORTED_TYPE,
        ),
        method="POST",
        guards=(guards.OF_ACTIONS[action],),
        anywhere=True,
    )


OPERATIONS = (
    Operation(
        "listTransactions",
        f"{_NAMESPACE}/transactions",
        "The unfinished transactions, and the resources in use",
        bodies.TransactionList,
        _list,
        TransactionsQuery,
        (*FORWARDED, ErrorCode.UNSUPPORTED_TYPE),
        action=READ,
        anywhere=True,
    ),
    Operation(
        "getTransaction",
        _ONE,
        "A transaction with its branches, or its outcome",
        bodies.TransactionDetail,
        _show,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND, ErrorCode.UNSUPPORTED_TYPE),
        action=READ,
        anywhere=True,
    ),
    Operation(
        "listRowLocks",
        f"{_NAMESPACE}/row-locks",
        "The rows that transactions have locked",
        bodies.RowLockList,
        _locks,
        RowLocksQuery,
        (*FORWARDED, ErrorCode.UNSUPPORTED_TYPE),
        action=READ,
        anywhere=True,
    ),
    _intervention("retry", "Send a transaction's instructions again now"),
    _intervention("abort", "Undo an open transaction"),
    _intervention("settle", "Mark a branch as handled by hand", SettleRequest),
)
