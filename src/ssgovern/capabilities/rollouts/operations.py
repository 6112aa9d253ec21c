"""The operations on rollouts that the native protocol, the HTTP API and the console share.

Steering a rollout needs the right to publish the item that it writes. The driver then acts with the
node's rights, so where that item needs approval, the plan needs it, once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from ssgovern.capabilities.configuration.guards import APPROVE
from ssgovern.capabilities.rollouts import bodies, guards, limits, preflight, wording
from ssgovern.capabilities.rollouts.ledger import StoredRollout, item_of
from ssgovern.capabilities.rollouts.model import Rollout, RolloutSetup
from ssgovern.capabilities.rollouts.service import RolloutService
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.rollouts.waits import WaitKind
from ssgovern.errors import (
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import Reach, ServiceKey, check_key, check_name
from ssgovern.model.authors import person_of
from ssgovern.model.names import place_options
from ssgovern.sdk.rules.language.items import DocumentName, check_service
from ssgovern.server.service.guards import Actor, Guard

_WRITE_TRIES = 5
_RECENT_MS = 86_400_000
_POLL_S = 0.2


def awaits_approval_by(
    rollout: Rollout, caller: str, allows: Callable[[str, ServiceKey], bool]
) -> bool:
    """Whether a rollout belongs in a caller's inbox."""
    return (
        rollout.state == "proposed"
        and person_of(rollout.setup.author) != person_of(caller)
        and allows(APPROVE.right, changed_item(rollout.key, rollout.plan.config))
    )


class RolloutOperations:
    """The operations of one caller."""

    def __init__(self, service: RolloutService, actor: Actor) -> None:
        self._service = service
        self._ledger = service.ledger
        self._actor = actor
        self._caller = actor.name

    async def newest(self, key: ServiceKey) -> Rollout:
        """Return a service's newest rollout. Raises NotFoundError."""
        return self._shown((await self._newest(key)).rollout)

    async def history(self, key: ServiceKey) -> list[Rollout]:
        """Return the rollouts of a service."""
        if (found := await self._read(key)) is None:
            return []
        past = [
            rollout
            for rollout in await self._ledger.past(key)
            if rollout.number < found.rollout.number
        ]
        return [*map(self._shown, (found.rollout, *past))]

    async def recent(self, namespace: str, reach: Reach | None) -> list[Rollout]:
        """Return the newest rollout of each service that had one in the last day."""
        check_name("namespace", namespace)
        since_ms = self._service.runtime.wall_ms() - _RECENT_MS
        found = await self._ledger.changed_since(namespace, since_ms)
        return [
            self._shown(rollout) for rollout in found if reach is None or reach.matches(rollout.key)
        ]

    async def to_approve(self, reach: Reach | None) -> list[Rollout]:
        """Return the proposed rollouts of all namespaces that the caller may approve."""
        found = await self._ledger.changed_since("", self._service.runtime.wall_ms())
        return [
            self._shown(rollout)
            for rollout in found
            if (reach is None or reach.matches(rollout.key))
            and awaits_approval_by(rollout, self._caller, self._actor.allows)
        ]

    async def start(self, key: ServiceKey, request: bodies.StartRolloutRequest) -> Rollout:
        """Start a rollout, and wait a moment for callers to have its first rule.

        If the last rollout has the same plan and is running, or has promoted this version, return
        that one.
        """
        with guards.START.admit(self._actor, key, right="read") as permit:
            rollout = await self._stored(partial(self._start, key, request))
            permit.detail = wording.title(rollout)
        return rollout

    async def _start(self, key: ServiceKey, request: bodies.StartRolloutRequest) -> StoredRollout:
        service, plan = self._service, preflight.completed(request)
        found = await self._read(key)
        check_service(key.service)
        guards.START.check(self._actor, changed_item(key, plan.config))
        if not plan.config:
            self._actor.check("write", key)
        for other in filter(None, (alarm.rpartition("/")[0] for alarm in plan.fail_on)):
            self._actor.check("read", key._replace(service=other))
        last = None if found is None else found.rollout
        now_ms = service.runtime.wall_ms()
        registry = await service.cluster.registry(key.namespace)
        ports = await preflight.ports_of(key, registry, now_ms)
        if found is not None and preflight.is_repeat(found.rollout, plan, ports.instances):
            return found
        # A rollout that waits for a healthy instance of its winner must not keep a hotfix away.
        if last is not None and not last.is_over and last.wait.kind is not WaitKind.WINNER:
            raise RevisionConflictError(
                f"rollout {last.number} of {key.service} is {wording.state(last)}: wait for it "
                f"with `ss-govern rollout status {key.service} --wait"
                f"{place_options(key.namespace, key.group)}`"
                f"{'' if last.is_decided else ', or abort it'}"
            )
        if last is not None and not last.marks.is_tidy and plan.config:
            raise RevisionConflictError(
                f"instances that lost rollout {last.number} of {key.service} still run: stop them"
            )
        rollout = Rollout(*key, 1 if last is None else last.number + 1, plan, now_ms, now_ms)
        rollout.setup = RolloutSetup(now_ms, self._caller, request.comment)
        if last is not None:
            marks = last.marks._replace(cohort=[], last_cohort=[], is_tidy=False)
            rollout.marks = marks._replace(takeover=last.hold)
        is_approved = await preflight.survey(rollout, last, ports, registry, service.observer)
        if plan.config:
            may_read = partial(self._may_read, key)
            await preflight.survey_readers(rollout, registry, service.observer, may_read)
        if is_approved or not service.config.is_protected(changed_item(key, plan.config)):
            machine.begin(rollout, now_ms, self._caller)
        else:
            machine.propose(rollout, now_ms, self._caller)
        if last is not None:
            await self._ledger.archive(last)
        return StoredRollout(0 if found is None else found.version, rollout)

    async def command(self, key: ServiceKey, request: bodies.RolloutCommandRequest) -> Rollout:
        """Apply a command. The driver carries it out within a second."""
        guard = guards.OF_COMMANDS[request.command.removesuffix("-all")]

        async def apply_command() -> StoredRollout:
            found = await self._newest(key)
            self._check_command(guard, found.rollout, request)
            now_ms = self._service.runtime.wall_ms()
            if request.command == "admit":
                machine.admit(found.rollout, request.version)
            else:
                machine.apply_command(found.rollout, request.command, self._caller, now_ms)
            return found

        with guard.admit(self._actor, key, right="read") as permit:
            rollout = await self._stored(apply_command)
            is_admitted = request.command == "admit"
            permit.detail = rollout.marks.admitted[-1] if is_admitted else wording.title(rollout)
        return rollout

    async def _stored(self, change: Callable[[], Awaitable[StoredRollout]]) -> Rollout:
        """Store the result of a change, which is made again if the driver has written meanwhile."""
        for tries_left in reversed(range(_WRITE_TRIES)):
            version, rollout = await change()
            try:
                await self._ledger.write(rollout, version)
            except RevisionConflictError:
                if not tries_left:
                    raise
            else:
                return await self._started(self._shown(rollout))
        raise AssertionError("the last try returns or raises")

    def _check_command(
        self, guard: Guard, rollout: Rollout, request: bodies.RolloutCommandRequest
    ) -> None:
        is_approval = request.command == "approve"
        item = changed_item(rollout.key, rollout.plan.config)
        if request.command == "admit":
            item = changed_item(rollout.key)
            self._actor.check("write", rollout.key)
        if request.command != "abort" or not self._may_abort(guard, rollout, item):
            guard.check(self._actor, item)
        if request.command == "admit" and self._service.config.is_protected(item):
            raise PermissionDeniedError(
                "the service's rules need approval: let the version in with a rollout to it",
                action="config-approve",
            )
        if is_approval and person_of(self._caller) == person_of(rollout.setup.author):
            raise PermissionDeniedError(
                "somebody else has to approve your rollout", action="config-approve"
            )
        if (
            request.number not in (0, rollout.number)
            or request.step not in (None, rollout.step)
            or request.stopped not in (None, rollout.can_resume)
            # The last step keeps its number, and a further `promote` would skip the drain's wait.
            or (request.stopped is not None and rollout.is_decided)
        ):
            raise RevisionConflictError("the rollout has changed in the meantime: check its status")

    def _shown(self, rollout: Rollout) -> Rollout:
        return rollout.seen_by(partial(self._actor.allows, "read"))

    def _may_read(self, beside: ServiceKey, service: str) -> bool:
        return self._actor.allows("read", beside._replace(service=service))

    def _may_abort(self, guard: Guard, rollout: Rollout, item: ServiceKey) -> bool:
        """Whether a caller can end a rollout without the right to publish its item."""
        if rollout.state == "proposed" and self._actor.allows(APPROVE.right, item):
            return True
        # A service has one rollout at a time, so another team's item must not block it.
        return bool(rollout.plan.config) and self._actor.allows(guard.other_right, rollout.key)

    async def _started(self, rollout: Rollout) -> Rollout:
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.ROLLOUT_START_MS / 1000):
                while rollout.state == "starting":
                    await asyncio.sleep(_POLL_S)
                    rollout = await self.newest(rollout.key)
        return rollout

    async def _read(self, key: ServiceKey) -> StoredRollout | None:
        check_key(key)
        self._actor.check("read", key)
        return await self._ledger.read(item_of(key))

    async def _newest(self, key: ServiceKey) -> StoredRollout:
        if (found := await self._read(key)) is None:
            raise NotFoundError(
                f"{key.service} has had no rollout: see `ss-govern rollout start --help`"
            )
        return found


def changed_item(key: ServiceKey, config: str = "") -> ServiceKey:
    """Return the item whose rights and approval hold for a service's rollout."""
    return key._replace(service=config or DocumentName.of_rollout(key.service).item)
