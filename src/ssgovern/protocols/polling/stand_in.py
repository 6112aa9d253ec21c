"""The SDK client that a node runs in the name of one polling program.

To the cluster it is an ordinary subscriber, so drains, rollouts and publishers wait for it.
Invariant: it acknowledges a state only after the program has named that state's tag.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.gateway.agent.hosts import UnresolvedNames
from ssgovern.gateway.agent.source import (
    AgentContext,
    ServiceSource,
    ServiceState,
    SourceForm,
)
from ssgovern.model import ServiceKey
from ssgovern.model.restores import awaits_owners
from ssgovern.protocols.polling import bodies
from ssgovern.protocols.polling.rendering import service_body
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.rules.enforcers.reports import reported_by_poller

_logger = logging.getLogger("ssgovern.polling")

ABSENT_S = limits.HTTP_FOLLOWED_MS / 1000.0
"""A program that has no poll open for this long counts as gone."""


class _Followed:
    """One service of the program."""

    def __init__(
        self, source: ServiceSource, task: asyncio.Task[None], features: Sequence[str], *, own: bool
    ) -> None:
        self.task = task
        self._features = features
        self._source = source
        self._own = own
        self._rendered: tuple[ServiceState, bodies.FollowedService] | None = None
        self._is_confirmed = False

    def step(
        self, asked: bodies.FollowedAsk, has_unclaimed: Callable[[], bool]
    ) -> bodies.FollowedService | None:
        """Return the service if the program lacks its newest state; else acknowledge that state."""
        state, last = self._source.state(), self._rendered
        if state is None:
            return None
        is_returning = last is None and asked.applied and not self._own
        if is_returning and (awaits_owners(state.listed) if state.listed else has_unclaimed()):
            # After a restore, the program's own list is better than the cluster's.
            return None
        if last is None or state.rules is not last[0].rules or state.listed is not last[0].listed:
            body = service_body(
                asked.service, state.rules, state.listed, own=self._own, features=self._features
            )
            last = self._rendered = state, body
            self._is_confirmed = False
        if last[1].tag != asked.applied:
            return last[1]
        if not self._is_confirmed:
            self._is_confirmed = True
            self._source.confirm(state, "", asked.fault)
        return None


class StandIn:
    """Follows what the program's latest poll has asked for."""

    def __init__(
        self,
        registry: Registry,
        group: str,
        program: bodies.FollowAsk,
        has_unclaimed: Callable[[], bool],
    ) -> None:
        """`has_unclaimed` tells whether any instances await their owners after a restore."""
        self._has_unclaimed = has_unclaimed
        host, labels = program.host or program.id, program.labels
        own = next((each.service for each in program.services if each.own), "")
        self._context = AgentContext(
            registry,
            ServiceKey(registry.namespace, group, own),
            labels,
            reported_by_poller(program.features, serves=own),
            UnresolvedNames(),
            lambda text: _logger.warning("%r: %r", program.name, text),
            AudienceIdentity(host, (program.name,), labels.get("zone", ""), labels),
        )
        self.registry = registry
        """Its session holds the program's shares of limits."""
        self.features = program.features
        self.is_over = False
        self._name = program.name
        self._wanted: dict[tuple[str, bool], None] = {}
        self._followed: dict[tuple[str, bool], _Followed] = {}
        self._changed = asyncio.Event()
        """Wakes `run`."""
        self._poll: asyncio.Event | None = None
        """Wakes the open poll. Only the latest poll counts as open."""

    def __repr__(self) -> str:
        return f"<StandIn {self._name} services={len(self._followed)}>"

    async def run(self) -> None:
        """Keep the subscriptions until the program ends them or stays away."""
        try:
            async with self._context.registry, TaskGroup() as tasks:
                while not self.is_over:
                    self._subscribe(tasks)
                    try:
                        async with asyncio.timeout(ABSENT_S if self._poll is None else None):
                            await self._changed.wait()
                    except TimeoutError:
                        self.is_over = self._poll is None
                    self._changed.clear()
                self._wanted.clear()
                self._subscribe(tasks)
        except* SsGovernError as errors:
            _logger.warning("%r ended: %s", self, errors.exceptions[0])
        finally:
            self.end()

    def end(self) -> None:
        """Stop following. A later poll of the program needs a new stand-in."""
        self.is_over = True
        self._changed.set()
        self._wake_poll()

    def _subscribe(self, tasks: TaskGroup) -> None:
        for name in [each for each in self._followed if each not in self._wanted]:
            self._followed.pop(name).task.cancel()
        for service, own in [each for each in self._wanted if each not in self._followed]:
            form: SourceForm = "own" if own else "callee"
            source = ServiceSource(self._context, service, form, self._wake_poll)
            self._followed[service, own] = _Followed(
                source, tasks.create_task(source.run()), self.features, own=own
            )

    def _wake_poll(self) -> None:
        if self._poll is not None:
            self._poll.set()

    async def poll(
        self,
        asked: Sequence[bodies.FollowedAsk],
        wakeup: asyncio.Event,
        wait_s: float,
        must_end: Callable[[], bool],
    ) -> list[bodies.FollowedService]:
        """Acknowledge what is applied, and wait for services that are not. Ends an earlier poll."""
        self._wake_poll()
        self._poll = wakeup
        self._wanted = {(each.service, each.own): None for each in asked}
        self._changed.set()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while self._poll is wakeup and not self.is_over:
                        wakeup.clear()
                        if (changed := self._step(asked)) or must_end():
                            return changed
                        await wakeup.wait()
            return []
        finally:
            if self._poll is wakeup:
                self._poll = None
                self._changed.set()

    def _step(self, asked: Sequence[bodies.FollowedAsk]) -> list[bodies.FollowedService]:
        return [
            body
            for each in asked
            if (followed := self._followed.get((each.service, each.own)))
            and (body := followed.step(each, self._has_unclaimed))
        ]
