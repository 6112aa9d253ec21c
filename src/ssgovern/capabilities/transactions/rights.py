"""What an initiator may do with a grant of `transactions-begin`.

The pattern `*` covers every transaction of a namespace. Any other pattern matches the resources
that sagas and messages may name. Such a caller also begins transactions that branches join, since
each branch needs its own right, and decides only those that it has begun.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ssgovern.errors import PermissionDeniedError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.transactions.ids import BEGIN
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.wire.pb import transactions_pb2 as pb

_ALL = "*"


class InitiatorRights:
    """The rights of one request's caller. Raises unless it may begin something in the namespace."""

    __slots__ = ("_call", "_namespace", "is_limited")

    def __init__(self, call: NativeRequest[Any]) -> None:
        self._call, self._namespace = call, call.request.namespace
        self.is_limited = not self.allows(_ALL)
        if self.is_limited:
            reach = call.reach_of(BEGIN)
            # A pattern matches its own text, so this asks whether a grant has the namespace.
            own = (
                (key._replace(namespace=self._namespace) for key in reach.patterns) if reach else ()
            )
            if not any(call.allows(BEGIN, key) for key in own):
                self.check([_ALL])

    def allows(self, resource: str) -> bool:
        """Whether the caller's transactions may name a resource."""
        return self._call.allows(BEGIN, ServiceKey(self._namespace, DEFAULT_GROUP, resource))

    def check(self, resources: Iterable[str]) -> None:
        """Raise, and audit that, unless the caller's transactions may name all these resources."""
        for resource in resources if self.is_limited else ():
            try:
                self._call.check(BEGIN, ServiceKey(self._namespace, DEFAULT_GROUP, resource))
            except PermissionDeniedError as error:
                self._call.note(f"{self._namespace}/{resource}", error=error)
                raise

    def check_begin(self, begin: pb.BeginRequest) -> None:
        """Raise unless the caller may begin a transaction; set its owner."""
        begin.owner = self._call.name if self.is_limited else ""
        if begin.pattern != pb.JOINED:
            self.check(_named(begin.check_resource, begin.steps))

    def check_decide(self, transaction: pb.Transaction, *, commit: bool) -> None:
        """Raise unless the caller may decide an unfinished transaction."""
        if transaction.pattern != pb.JOINED:
            self.check(_named(transaction.check_resource, transaction.branches))
            return
        # A participant's nested block undoes the whole when it fails.
        takes_part = not commit and any(
            self.allows(branch.resource) for branch in transaction.branches
        )
        if transaction.owner != self._call.name and not takes_part:
            self.check([_ALL])

    def visible(self, status: pb.Status) -> pb.Status:
        """Remove the results of resources that the caller may not name."""
        if self.is_limited and status.results:
            allowed = [result for result in status.results if self.allows(result.resource)]
            status.ClearField("results")
            status.results.extend(allowed)
        return status


def _named(check_resource: str, steps: Iterable[pb.Step | pb.Branch]) -> list[str]:
    return [
        resource for resource in (check_resource, *(step.resource for step in steps)) if resource
    ]
