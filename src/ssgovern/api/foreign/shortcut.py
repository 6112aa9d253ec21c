"""Registers instances directly in the shards that this node leads, bypassing the gateway.

Invariant: a registration has the same result as it would have through the gateway. Any request or
failure that needs routing, a retry or the sender's identity is left to the gateway.
"""

from __future__ import annotations

import asyncio
from collections import deque

from ssgovern import limits
from ssgovern.api.native.server import NativeServer
from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.model import Outcome, ServiceKey, session_id_of
from ssgovern.replication.primary import Proposal
from ssgovern.wire.pb import model_pb2

Committed = tuple[int, bytes]
"""A registration's revision (0 if nothing changed), and the encoded instance that it replaced."""


class _Commit:
    """The `Waiter` of one registration."""

    __slots__ = ("deadline_s", "result")

    def __init__(self, result: asyncio.Future[Committed | None], deadline_s: float) -> None:
        self.result = result
        self.deadline_s = deadline_s

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        if not self.result.done():
            revision = 0 if outcome.instance_revision else proposal.revision
            self.result.set_result((revision, outcome.before) if outcome.error is None else None)


class Shortcut:
    """Writes registrations straight to this node's log, bypassing the gateway.

    It uses the same timeout as the gateway.
    """

    def __init__(self, server: NativeServer) -> None:
        self._server = server
        self._loop = asyncio.get_running_loop()
        self._commits: deque[_Commit] = deque()
        """The pending registrations, oldest first. One timer serves all their deadlines.

        That is cheaper than a timer for each.
        """
        self._timer: asyncio.TimerHandle | None = None

    async def register(
        self, key: ServiceKey, instance: model_pb2.Instance, secret: bytes, ttl_ms: int
    ) -> Committed | None:
        """Register an instance under the lease with this secret, or without one if `ttl_ms` is 0.

        Return None if the caller must use the gateway instead. Raises DeadlineExceededError.
        """
        if instance.checks:
            return None
        server, now_s = self._server, self._loop.time()
        commit = _Commit(self._loop.create_future(), now_s + limits.HTTP_FORWARD_MS / 1000.0)
        try:
            if ttl_ms:
                lease_id, ends = session_id_of(secret), server.session_end_refused()
                server.registry.leases.register_one(
                    lease_id, ttl_ms, key, instance, commit, ends, now_s * 1000.0
                )
            else:
                server.registry.register_one(None, key, instance, commit)
        except SsGovernError:
            # Fall back to the gateway, which either retries at the primary or raises the same
            # error.
            return None
        self._commits.append(commit)
        if self._timer is None:
            self._timer = self._loop.call_at(commit.deadline_s, self._expire, commit.deadline_s)
        try:
            return await commit.result
        finally:
            self._forget_done()

    def _forget_done(self) -> None:
        commits = self._commits
        while commits and commits[0].result.done():
            commits.popleft()
        if not commits and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expire(self, due_s: float) -> None:
        """Fail the registrations whose deadline has passed, and set the timer for the next one."""
        self._timer = None
        for commit in self._commits:
            if commit.deadline_s > due_s:
                self._timer = self._loop.call_at(commit.deadline_s, self._expire, commit.deadline_s)
                return
            if not commit.result.done():
                commit.result.set_exception(
                    DeadlineExceededError("the registration was not committed")
                )
