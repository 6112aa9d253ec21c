"""Drives the timetable: runs the checks of the shards this node leads, and proposes new results.

Invariants: a shard's checks run only while this node may answer as its primary; after any
interruption they restart as if the node had just become primary; a node without checks runs no
timer.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern import limits
from ssgovern.capabilities.checks import limits as check_limits
from ssgovern.capabilities.checks.probes import (
    TIMED_OUT,
    NameLookups,
    Resolve,
    is_own_address,
    probe,
    timeout_ms_of,
)
from ssgovern.capabilities.checks.scheduler import (
    CheckChange,
    CheckResult,
    CheckScheduler,
    StallFreeClock,
    TimedCheck,
)
from ssgovern.capabilities.checks.settings import ChecksSettings
from ssgovern.core.registry.health import full_checks
from ssgovern.core.registry.silence import ClientOrigin, origin_of
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import NO_WAITER, Proposal, Waiter
from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import Outcome, ServiceKey, ShardId, check_instance_id, shard_of
from ssgovern.model.health import bounded_output, parse_target
from ssgovern.model.hosts import is_loopback
from ssgovern.runtime import Runtime
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.health import (
    TargetPolicy,
    admit_checks,
    check_state,
    literal_addresses,
)
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2

_logger = logging.getLogger("ssgovern.checks")

_TICK_MS = 250.0
_USUAL_LATENESS_MS = 100.0
_LONG_STALL_MS = 2_000.0
"""If the event loop stalls for this long, the timers of TTL checks are restarted, because clients
may have disconnected and been unable to report.
"""
_LOOKUP_S = 2.0

_CheckName = tuple[ServiceKey, str, str]


class CheckService:
    """The checks of one node. Implements `service.health.CheckRunner`."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._clock = StallFreeClock(_TICK_MS + _USUAL_LATENESS_MS)
        self._lookups = NameLookups()
        self.resolve: Resolve = self._lookups.resolve
        self.timetable = CheckScheduler(lambda: 0.5)
        self.probes = 0
        self._led: dict[ShardId, None] = {}
        self._arriving: dict[ShardId, None] = {}
        """Shards that this node leads, but whose checks are not in the timetable yet."""
        self._in_flight: Counter[_CheckName] = Counter()
        self._has_checks = asyncio.Event()

    def __repr__(self) -> str:
        return f"<CheckService {self.timetable!r} arriving={len(self._arriving)}>"

    def attach(self, policy: TargetPolicy, runtime: Runtime) -> None:
        """Start following the registry. Call once, before the node leads a shard."""
        self.timetable = CheckScheduler(runtime.rng.random, self._registry.sessions.hold)
        self.timetable.describe = self._origin_of
        self._registry.sessions.hold.silence.watch(
            self.timetable.awaiting_reports,
            lambda timed: timed.silence(self._now_ms()),
            self._origin_of,
        )
        self._registry.check_policy = policy
        self._registry.check_runner = self

    def _origin_of(self, timed: TimedCheck) -> ClientOrigin | None:
        key = timed.place[0]
        entry = self._registry.state_of(key).checked.get(timed.place)
        if entry is None:
            return None
        return origin_of(key, model_pb2.Instance.FromString(entry.encoded), "check", timed.via_node)

    # --- shards ----------------------------------------------------------------------------

    def on_became_primary(self, shard: ShardId) -> None:
        """Start running a shard's checks, as its new primary."""
        self._led[shard] = None
        self.timetable.drop_shard(shard)
        if self._registry.state_at(shard).checked:
            self._arriving[shard] = None
            self._has_checks.set()

    def on_lost_primary(self, shard: ShardId) -> None:
        """Stop running a shard's checks."""
        self._led.pop(shard, None)
        self._arriving.pop(shard, None)
        self.timetable.drop_shard(shard)

    def follow(self, state: ShardState) -> None:
        """Update the timetable for the changed instances listed in `state.rechecked`."""
        if state.shard not in self._led or state.shard in self._arriving:
            return
        now_ms = self._now_ms()
        for place in state.rechecked:
            entry = state.checked.get(place)
            checks = [] if entry is None else full_checks(entry.encoded, entry.definitions)
            self.timetable.follow(place, checks, now_ms)
        self._has_checks.set()

    def _take_over(self, now_ms: float) -> None:
        """Add the checks of newly led shards to the timetable, up to a limit per tick."""
        taken = 0
        for shard in list(self._arriving):
            if taken < check_limits.CHECKS_PER_TICK_MAX and self._is_primary(shard):
                del self._arriving[shard]
                for place, entry in self._registry.state_at(shard).checked.items():
                    checks = full_checks(entry.encoded, entry.definitions)
                    self.timetable.follow(place, checks, now_ms, inherited=True)
                    taken += len(checks)

    def _is_primary(self, shard: ShardId) -> bool:
        try:
            self._registry.placement.check_read(shard, replica_too=False)
        except SsGovernError:
            return False
        return True

    # --- requests --------------------------------------------------------------------------

    def check_primary(self, key: ServiceKey) -> None:
        """Raise unless this node may answer as the primary of a service."""
        self._registry.placement.check_read(shard_of(*key), replica_too=False)

    async def admit(self, instance: model_pb2.Instance, origin: str) -> None:
        """Validate an instance's health checks, and store in each check the address from which the
        instance was registered (`origin`).

        Raises if a check's target is not allowed. A host name that does not resolve now is
        accepted, because each probe resolves and checks it again.
        """
        policy = self._registry.check_policy
        admit_checks(instance, origin, policy)
        deadline = asyncio.get_running_loop().time() + _LOOKUP_S
        for check in instance.checks:
            if check.kind == model_pb2.CHECK_KIND_TTL:
                continue
            host = parse_target(check.kind, check.target).address.host
            try:
                async with asyncio.timeout_at(deadline):
                    resolved = literal_addresses(host) or await self.resolve(host)
            except OSError as error:
                _logger.debug("%s was not resolved at registration: %r", host, error)
                continue
            check.origin = policy.origin_for(resolved, check.origin)
            if resolved and not policy.permitted(host, resolved, check.origin):
                raise policy.refusal(check.id, host, check.origin)

    def report(
        self, key: ServiceKey, request: native_pb2.ReportCheckRequest
    ) -> tuple[bytes, CheckChange | None]:
        """Handle a client's report for a TTL check, and restart that check's timer.

        Returns the encoded instance, and the change to propose, or None if the report needs no log
        entry.
        """
        instance_id, check_id = request.instance_id, request.check_id
        check_instance_id(instance_id)
        check_state(request.state)
        self.check_primary(key)
        state = self._registry.state_of(key)
        entry = state.checked.get((key, instance_id))
        checks = () if entry is None else model_pb2.Instance.FromString(entry.encoded).checks
        check = next((candidate for candidate in checks if candidate.id == check_id), None)
        if entry is None or check is None:
            raise NotFoundError(
                f"no instance {instance_id!r} with a check {check_id[:100]!r} in service "
                f"{key.service!r}: register it with that check",
                instance_id=instance_id,
            )
        if check.kind != model_pb2.CHECK_KIND_TTL:
            raise InvalidArgumentError(
                f"check {check_id!r} is probed by the registry: only TTL checks are reported",
                field="check_id",
            )
        output = bounded_output(request.output)
        if state.services[key].size_bytes + len(output) > limits.SERVICE_BYTES_MAX:
            output = ""
        result = CheckResult(request.state, output)
        is_new = self.timetable.on_report(
            (key, instance_id), check, result, self._now_ms(), request.via_node
        )
        # A report that repeats the committed result normally needs no log entry. But it does if an
        # earlier change, such as an expiry, is still uncommitted. Otherwise that change would
        # override this newer report.
        if is_new or (key, instance_id, check_id) in self._in_flight:
            return entry.encoded, CheckChange(key, instance_id, check_id, 0, result)
        return entry.encoded, None

    def propose(self, change: CheckChange, waiter: Waiter) -> None:
        """Propose a check's new result. Raises if the shard accepts no writes now."""
        name = change.key, change.instance_id, change.check_id
        entry = log_pb2.CheckChanged(
            service=key_to_wire(change.key),
            instance_id=change.instance_id,
            check_id=change.check_id,
            check_revision=change.revision,
            state=change.result.state,
            output=change.result.output,
        )
        shard = shard_of(*change.key)
        self._registry.change_check(shard, entry, _CheckWaiter(self._in_flight, name, waiter))
        self._in_flight[name] += 1

    # --- running ---------------------------------------------------------------------------

    async def run(self) -> None:
        """Run checks until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    await self._has_checks.wait()
                    self._clock.tick(_real_ms())
                    while self.timetable or self._arriving:
                        await asyncio.sleep(_TICK_MS / 1000.0)
                        self._tick()
                        self._start_probes(tasks)
                    self._has_checks.clear()
        finally:
            self._lookups.close()

    def _tick(self) -> None:
        stalled_ms = self._clock.tick(_real_ms())
        now_ms = self._now_ms()
        for shard in self.timetable.shards:
            if stalled_ms > _LONG_STALL_MS or not self._is_primary(shard):
                self.on_became_primary(shard)
        self._take_over(now_ms)
        for change in self.timetable.tick(now_ms):
            self._log(change)

    def _start_probes(self, tasks: asyncio.TaskGroup) -> None:
        for timed in self.timetable.take_probes():
            self.probes += 1
            tasks.create_task(self._probe(timed, tasks), name="probe")

    async def _probe(self, timed: TimedCheck, tasks: asyncio.TaskGroup) -> None:
        stalled_ms = self._clock.stalled_ms(_real_ms())
        result = await probe(timed.check, self._registry.check_policy, self.resolve)
        stalled_ms = self._clock.stalled_ms(_real_ms()) - stalled_ms
        has_stalled = stalled_ms > timeout_ms_of(timed.check) / 4
        has_timed_out = result is not None and result.output.startswith(TIMED_OUT)
        is_excused = self.timetable.excuses(timed, self._now_ms(), has_timed_out=has_timed_out)
        if is_excused or (has_stalled and has_timed_out):
            # A stall of this node or a network fault may have caused the timeout, so discard it.
            result = None
        change = self.timetable.on_probed(timed, result, self._now_ms())
        if change is not None:
            self._log(change)
        self._start_probes(tasks)

    def _log(self, change: CheckChange) -> None:
        if (change.key, change.instance_id, change.check_id) in self._in_flight:
            return
        try:
            self.propose(change, NO_WAITER)
        except SsGovernError as error:
            # It is safe to drop the change here: the timetable produces it again until it is
            # committed.
            _logger.debug("check %r of %s: %s", change.check_id, change.instance_id, error)

    def _now_ms(self) -> float:
        return self._clock.now_ms(_real_ms())


class _CheckWaiter:
    """Wraps the waiter for a change to a health check. When the outcome arrives, it subtracts one
    from that check's count of pending changes, and passes the outcome on.
    """

    __slots__ = ("_in_flight", "_name", "_waiter")

    def __init__(self, in_flight: Counter[_CheckName], name: _CheckName, waiter: Waiter) -> None:
        self._in_flight, self._name, self._waiter = in_flight, name, waiter

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._in_flight[self._name] -= 1
        if not self._in_flight[self._name]:
            del self._in_flight[self._name]
        self._waiter.on_outcome(proposal, outcome)


def _real_ms() -> float:
    return asyncio.get_running_loop().time() * 1000.0


@asynccontextmanager
async def run(context: RunContext[CheckService, ChecksSettings]) -> AsyncIterator[None]:
    """Set the addresses that checks may probe, and run the node's checks."""
    config, service = context.config, context.service
    is_one_machine = not config.is_clustered or all(map(is_loopback, config.listen.hosts))
    allowed = filter(None, context.settings.allowed_networks.split(","))
    policy = TargetPolicy(allowed, is_one_machine=is_one_machine, is_own=is_own_address)
    service.attach(policy, context.runtime)
    context.start(service.run(), "probes")
    yield
