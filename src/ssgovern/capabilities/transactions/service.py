"""Drives the transactions of the shards that this node leads: orders, deadlines and waits.

Applying an entry only notes the change; one task then updates the dispatcher and answers waiting
requests. Invariants: orders follow committed state only; every held request is answered once; a
node that has never seen a transaction or a worker runs no timer.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.dispatcher import Dispatcher, WorkerId
from ssgovern.capabilities.transactions.log import (
    VERSION_WITH_RESULTS,
    VERSION_WITH_SHARED_LOCKS,
    Transactions,
)
from ssgovern.capabilities.transactions.reasons import TransactionReason, why_no_worker
from ssgovern.capabilities.transactions.settings import MORE_IDS, TransactionsSettings
from ssgovern.capabilities.transactions.timers import Timers
from ssgovern.core.replication.proposals import NO_WAITER, Waiter
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import SHARDS, ShardId
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import TRANSACTIONS, number_min, shard_of_id
from ssgovern.sdk.transactions.validation import check_size, short_reason
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import transactions_pb2 as pb
from ssgovern.wire.records import APPLY_VERSION_WITH_SHARED_LOCKS

_logger = logging.getLogger("ssgovern.transactions")
_PROPOSE_AGAIN_MS = 2_000
_DAY_MS = 86_400_000


class _Wait:
    """A request that waits for a transaction to change."""

    __slots__ = ("call", "is_ready", "key", "resume", "timer")

    def __init__(
        self,
        call: NativeRequest[Any],
        key: str,
        is_ready: Callable[[pb.Transaction], bool],
        resume: Callable[[], None],
    ) -> None:
        self.call, self.key, self.is_ready, self.resume = call, key, is_ready, resume
        self.timer: asyncio.TimerHandle | None = None


class _Poll(NamedTuple):
    call: NativeRequest[Any]
    until_ms: float


class TransactionService:
    """The coordinator on one node. Implements `service.registry.PrimaryObserver`."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self.dispatcher = Dispatcher()
        self.led: dict[ShardId, Transactions] = {}
        """The shards that this node leads, as far as they have been used for transactions."""
        self.ended: Counter[tuple[int, int]] = Counter()
        """How many transactions have ended on this node as primary, by pattern and state."""
        self.lock_conflicts = 0
        self.settings = TransactionsSettings()
        self._warnings = HourlyWarnings(_logger)
        self._arriving: dict[ShardId, list[str]] = {}
        """The transactions of newly led shards that the dispatcher does not know yet."""
        self._changed: dict[str, pb.Transaction] = {}
        self._deadlines: Timers[str] = Timers()
        """When each transaction times out, by the loop's clock, which never steps."""
        self._stalls: Timers[str] = Timers()
        """When each transaction counts as stuck, by the wall clock."""
        self._waits: dict[str, dict[_Wait, None]] = {}
        self._ready: list[_Wait] = []
        self._polls: dict[WorkerId, _Poll] = {}
        self._workers_of: Counter[bytes] = Counter()
        self._answered: NativeRequest[Any] | None = None
        self._unfinished_bytes = 0
        self._forget_at_ms = 0.0
        self._wake = asyncio.Event()
        self._tick_timer: asyncio.TimerHandle | None = None
        self._is_tick_due = self._is_tick_slow = False
        registry.primary_observers.append(self)

    def __repr__(self) -> str:
        return f"<TransactionService shards={len(self.led)} {self.dispatcher!r}>"

    # --- shards ----------------------------------------------------------------------------

    def on_became_primary(self, shard: ShardId) -> None:
        """Take over a shard's transactions, as its new primary."""
        self.on_lost_primary(shard)
        if TRANSACTIONS in self._registry.state_at(shard).parts:
            self._lead(shard)

    def on_lost_primary(self, shard: ShardId) -> None:
        """Stop driving a shard's transactions. Their waiting requests go to the next primary."""
        if (part := self.led.pop(shard, None)) is None:
            return
        self._follow_changes()
        part.on_change = None
        self._arriving.pop(shard, None)
        for key in part.unfinished:
            self.dispatcher.drop(key)
            self._deadlines.cancel(key)
            self._stalls.cancel(key)
            for wait in list(self._waits.get(key, ())):
                self._end_wait(wait)

    def _lead(self, shard: ShardId) -> Transactions:
        part = self._registry.state_at(shard).part(TRANSACTIONS)
        assert isinstance(part, Transactions), "the capability names this class"
        self.led[shard], part.on_change = part, self._on_change
        self._arriving[shard] = list(reversed(part.unfinished))
        self._wake.set()
        return part

    def part(self, shard: ShardId) -> Transactions:
        """Return a shard's transactions. Raises unless this node may answer as its primary."""
        self._registry.placement.check_read(shard, replica_too=False)
        return self.led.get(shard) or self._lead(shard)

    def parts(self, shards: Iterable[ShardId]) -> list[Transactions]:
        """Return the transactions of those shards that have any. Raises as `part` does."""
        found = []
        for shard in shards:
            self._registry.placement.check_read(shard, replica_too=False)
            if shard in self.led:
                found.append(self.led[shard])
        return found

    # --- requests --------------------------------------------------------------------------

    def check_capacity(self, part: Transactions) -> None:
        """Raise unless a shard accepts another transaction or branch."""
        if len(part.unfinished) >= limits.UNFINISHED_MAX:
            what, limit = "transactions in this shard", limits.UNFINISHED_MAX
        elif part.unfinished_bytes >= limits.UNFINISHED_BYTES_MAX:
            what, limit = "bytes of transactions in this shard", limits.UNFINISHED_BYTES_MAX
        elif self._unfinished_bytes >= limits.NODE_UNFINISHED_BYTES_MAX:
            what, limit = "bytes of transactions on this node", limits.NODE_UNFINISHED_BYTES_MAX
        else:
            return
        raise LimitExceededError(
            f"{limit} {what} are unfinished, which is the limit: start the workers that they wait"
            " for; `ss-govern transactions list` shows them",
            limit=limit,
        )

    def check_room_for_id(self, part: Transactions) -> None:
        """Raise unless a shard can remember another id without forgetting one early."""
        if self.ids_used([part]) >= 1:
            settings = self.settings
            raise LimitExceededError(
                f"the ids of the sagas and messages of the last {settings.ids_kept_days:g} days"
                f" have reached the limit of {settings.ids_max}, so this one has not begun:"
                f" {MORE_IDS}",
                limit=settings.ids_max,
            )

    def ids_used(self, parts: Iterable[Transactions]) -> float:
        """Return how much of its share of `ids_max` the fullest shard has used; 1 is all of it."""
        ids = max((len(part.ended_ids) for part in parts), default=0)
        return ids * SHARDS / self.settings.ids_max

    def number_min(self, shard: ShardId) -> int:
        """Return the least number for a new xid or branch."""
        return number_min(shard, self._registry.wall_ms())

    @property
    def entry_version(self) -> int:
        """The newest version of entries that every node knows."""
        apply_version = self._registry.placement.apply_version
        if apply_version >= APPLY_VERSION_WITH_SHARED_LOCKS:
            return VERSION_WITH_SHARED_LOCKS
        return VERSION_WITH_RESULTS

    def propose(self, shard: ShardId, entry: pb.Entry, waiter: Waiter) -> None:
        """Propose an entry. Raises if the shard accepts no writes on this node now."""
        self._registry.placement.check_write(shard)
        if shard not in self.led:
            self.part(shard)
        entry.version = self.entry_version
        body = entry.SerializeToString()
        check_size(len(body))
        self._registry.propose_encoded(shard, len(body), TRANSACTIONS, body, waiter)

    def try_propose(self, shard: ShardId, entry: pb.Entry) -> None:
        """Propose an entry whose cause comes up again if the entry is lost."""
        try:
            self.propose(shard, entry, NO_WAITER)
        except SsGovernError as error:
            _logger.debug("%s in shard %d: %s", entry.WhichOneof("change"), shard, error)

    def wait(
        self,
        call: NativeRequest[Any],
        key: str,
        until_ms: float,
        is_ready: Callable[[pb.Transaction], bool],
        resume: Callable[[], None],
    ) -> None:
        """Call `resume` for a held request once an unfinished transaction is ready, the time has
        come or the shard is lost. If `resume` raises an error, that is the response.
        """
        wait = _Wait(call, key, is_ready, resume)
        self._waits.setdefault(key, {})[wait] = None
        wait.timer = asyncio.get_running_loop().call_at(until_ms / 1000.0, self._end_wait, wait)

    def _end_wait(self, wait: _Wait) -> None:
        waits = self._waits[wait.key]
        del waits[wait]
        if not waits:
            del self._waits[wait.key]
        if wait.timer is not None:
            wait.timer.cancel()
        self._ready.append(wait)
        self._wake.set()

    def poll(
        self, call: NativeRequest[pb.TakeRequest], worker: WorkerId, room: int, wait_ms: int
    ) -> None:
        """Answer a held request as soon as the dispatcher has orders for its worker."""
        if worker in self._polls:
            self._end_poll(worker, b"")
        self._polls[worker] = _Poll(call, call.now_ms + wait_ms)
        self._workers_of[worker[0]] += 1
        self.dispatcher.on_poll(worker, room, call.request.taken)
        self._wake.set()

    def remove_worker(self, worker: WorkerId) -> None:
        """Give the orders of a worker that has gone to other workers."""
        if worker in self._polls:
            self._end_poll(worker, b"")
        if self.dispatcher.offers_of(worker) is not None:
            self.dispatcher.on_disconnected(worker)
        self._wake.set()

    def check_poll(self, worker: WorkerId) -> None:
        """Raise if a session already has as many waiting workers as it may."""
        if self._workers_of[worker[0]] >= limits.WORKERS_PER_SESSION_MAX:
            raise LimitExceededError(
                f"a client has at most {limits.WORKERS_PER_SESSION_MAX} workers: let one worker"
                " serve several resources",
                limit=limits.WORKERS_PER_SESSION_MAX,
            )

    def _end_poll(self, worker: WorkerId, response: bytes) -> None:
        self._answered = self._polls.pop(worker).call
        self._answered.release(response)
        self._workers_of[worker[0]] -= 1
        if not self._workers_of[worker[0]]:
            del self._workers_of[worker[0]]

    def start_afresh(self, shard: ShardId, key: str) -> None:
        """Send a transaction's orders again at once, after an operator's retry."""
        if shard in self.led and (transaction := self.led[shard].find(key)) is not None:
            self.dispatcher.drop(key)
            self._on_change(key, transaction)

    # --- running ---------------------------------------------------------------------------

    async def run(self) -> None:
        """Drive transactions until cancelled."""
        try:
            while True:
                await self._wake.wait()
                self._wake.clear()
                self._step()
                if self._arriving:
                    self._wake.set()
                    await asyncio.sleep(0)
        finally:
            if self._tick_timer is not None:
                self._tick_timer.cancel()

    def _on_change(self, key: str, transaction: pb.Transaction) -> None:
        self._changed[key] = transaction
        self._wake.set()

    def _step(self) -> None:
        now_ms = asyncio.get_running_loop().time() * 1000.0
        self._follow_changes()
        self._take_over()
        if self._is_tick_due:
            self._is_tick_due = False
            self._tick(now_ms)
        ready, self._ready = self._ready, []
        for wait in ready:
            self._answered = wait.call
            try:
                wait.resume()
            except SsGovernError as error:
                wait.call.release(error)
        for worker, response in self.dispatcher.take_deliveries(now_ms).items():
            self._end_poll(worker, response)
        if self._answered is not None:
            self._answered.flush_released()
            self._answered = None
        self._schedule_tick()

    def _follow_changes(self) -> None:
        changed, self._changed = self._changed, {}
        for key, transaction in changed.items():
            self._follow(key, transaction)
            if transaction.state in progress.ENDED:
                self.ended[transaction.pattern, transaction.state] += 1
            if key in self._waits:
                for wait in [
                    waiting for waiting in self._waits[key] if waiting.is_ready(transaction)
                ]:
                    self._end_wait(wait)

    def _follow(self, key: str, transaction: pb.Transaction, *, is_inherited: bool = False) -> None:
        if (
            self.dispatcher.follow(key, transaction, is_inherited=is_inherited)
            and not transaction.stuck
        ):
            self._stalls.set(key, transaction.changed_ms + limits.STUCK_AFTER_MS)
        else:
            self._stalls.cancel(key)
        if progress.can_time_out(transaction):
            # A clock that is behind the one that began the transaction must not prolong its locks.
            wall_ms = max(self._registry.wall_ms(), transaction.began_ms)
            now_ms = asyncio.get_running_loop().time() * 1000.0
            self._deadlines.set(key, now_ms + transaction.deadline_ms - wall_ms)
        else:
            self._deadlines.cancel(key)

    def _take_over(self) -> None:
        left = limits.WORK_PER_TURN_MAX
        for shard, keys in list(self._arriving.items()):
            while keys and left:
                key, left = keys.pop(), left - 1
                if (transaction := self.led[shard].find(key)) is not None:
                    self._follow(key, transaction, is_inherited=True)
            if not keys:
                del self._arriving[shard]

    def _schedule_tick(self) -> None:
        is_busy = bool(
            self._polls or self._deadlines or self._stalls or self.dispatcher.needs_ticks
        )
        if self._tick_timer is not None:
            if not (is_busy and self._is_tick_slow):
                return
            self._tick_timer.cancel()
        if is_busy or self.led:
            self._is_tick_slow = not is_busy
            after_ms = limits.TICK_MS if is_busy else limits.FORGET_EVERY_MS
            self._tick_timer = asyncio.get_running_loop().call_later(
                after_ms / 1000.0, self._on_tick_due
            )

    def _on_tick_due(self) -> None:
        self._tick_timer, self._is_tick_due = None, True
        self._wake.set()

    def _tick(self, now_ms: float) -> None:
        for worker, poll in list(self._polls.items()):
            if not poll.call.is_connected:
                self.remove_worker(worker)
            elif poll.until_ms <= now_ms:
                self._end_poll(worker, b"")
                self.dispatcher.on_poll_ended(worker, now_ms)
        self.dispatcher.tick(now_ms)
        self._unfinished_bytes = sum(part.unfinished_bytes for part in self.led.values())
        wall_ms = self._registry.wall_ms()
        for timers, at_ms in ((self._deadlines, now_ms), (self._stalls, wall_ms)):
            for key in timers.take_due(at_ms, limits.WORK_PER_TURN_MAX):
                timers.set(key, at_ms + _PROPOSE_AGAIN_MS)
                self._on_timer(key, is_deadline=timers is self._deadlines)
        if now_ms >= self._forget_at_ms:
            self._forget_at_ms = now_ms + limits.FORGET_EVERY_MS
            self._forget(wall_ms)

    def _on_timer(self, key: str, *, is_deadline: bool) -> None:
        namespace, _, transaction_id = key.partition(" ")
        shard = shard_of_id(namespace, transaction_id)
        transaction = self.led[shard].find(key)
        assert transaction is not None, "the timer ends with the transaction, or with its shard"
        entry = pb.Entry()
        if is_deadline:
            decide = entry.decide
            decide.namespace, decide.id, decide.cause = namespace, transaction_id, pb.DEADLINE
            seconds = (transaction.deadline_ms - transaction.began_ms) / 1000
            obstacle = self.obstacle(key, transaction)
            reason = TransactionReason.TIMED_OUT(f"{seconds:g} s: {obstacle}")
            decide.reason = short_reason(reason.strip(": "))
        else:
            flag = entry.flag
            flag.namespace, flag.id = namespace, transaction_id
            flag.changed_ms = transaction.changed_ms
            flag.stuck = short_reason(self.obstacle(key, transaction) or "no progress")
        self.try_propose(shard, entry)

    def obstacle(self, key: str, transaction: pb.Transaction) -> str:
        """Say why a transaction's due orders have not been carried out, if that is known."""
        attempts = {order.number: order for order in self.dispatcher.attempts(key)}
        for _, branch in progress.due(transaction):
            if (tried := attempts.get(branch.number)) is None:
                continue
            if not tried.has_worker:
                return why_no_worker(branch.resource, tried)
            if tried.last_error:
                return f"{branch.resource}: {tried.last_error}"
        return ""

    def _forget(self, wall_ms: int) -> None:
        xids_ms = max(wall_ms - limits.XID_KEPT_MS, 0)
        ids_ms = max(wall_ms - round(self.settings.ids_kept_days * _DAY_MS), 0)
        for shard, part in list(self.led.items()):
            if part.ended_xids.has_older(xids_ms) or part.ended_ids.has_older(ids_ms):
                forget = pb.Forget(xids_before_ms=xids_ms, ids_before_ms=ids_ms)
                self.try_propose(shard, pb.Entry(forget=forget))
        if self.ids_used(self.led.values()) >= limits.IDS_USED_WARNING:
            self._warnings.warn(
                "the ids of sagas and messages fill over half of transactions.ids_max, and new ones"
                " are rejected once it is full: %s",
                MORE_IDS,
            )


@asynccontextmanager
async def run(context: RunContext[TransactionService, TransactionsSettings]) -> AsyncIterator[None]:
    """Drive the node's transactions."""
    context.service.settings = context.settings
    context.start(context.service.run(), "dispatcher")
    yield
