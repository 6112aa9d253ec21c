"""Keeps a program's instance registered while it serves, and drains it before it exits.

The caller reports when the program is ready or stopping; this module updates the registry.
Invariants: a registry outage delays updates but never fails the program; after `drain` the instance
is not registered again.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from logging import DEBUG, INFO, WARNING
from types import TracebackType
from typing import Self, TypedDict, Unpack

from ssgovern.errors import (
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import DEFAULT_GROUP, Instance, ServiceKey, Status, check_key
from ssgovern.model.health import HealthCheck
from ssgovern.model.names import place_options
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern.sdk.client.registrations.handover import begin_handover, end_handover
from ssgovern.sdk.client.registrations.registration import Registration, checked
from ssgovern.sdk.client.registrations.stop_pause import (
    GRACE_PERIOD,
    GRACE_S,
    grace_period_s,
    stop_pause,
)
from ssgovern.sdk.client.registry import Registry

DRAIN_S = 5.0
"""How long a drain waits for subscribers; below the 10 s that Docker allows for stopping."""
_PAUSE_S = 2.0
_AWAY_S = 2.0
"""How long shutdown waits for a connection; enough for a node to restart."""
_LATE_S = 0.5
"""How long an exiting worker waits for its first registration; it delays the next worker."""
_KEPT_OUT_S = 3.0
"""A rollout disables a new instance of a version that is kept out within this time."""


class Place(TypedDict, total=False):
    """The arguments of `Registry.register` other than the service, the port and the status."""

    host: str | None
    instance_id: str | None
    group: str
    ephemeral: bool
    weight: float
    zone: str | None
    version: str
    metadata: Mapping[str, str] | None
    checks: Sequence[HealthCheck]


class AutoRegistration:
    """Keeps one instance of a program registered.

    Use with `async with`; leaving the block removes the instance. Unless `owns_registry` is false,
    the block also opens and closes the client.

    `log` receives a `logging` level and a message for operators. `listens_at` checks whether the
    program is reachable at a local address. The constructor raises the errors that `register` would
    raise for the same arguments.

    `on_rejected` is called if the first attempt to register fails because of the token. A later
    rejection is retried like an outage, so that it never ends a program that is serving.
    """

    def __init__(
        self,
        registry: Registry,
        service: str,
        port: int,
        log: Callable[[int, str], None],
        listens_at: Callable[[str], Awaitable[bool]],
        *,
        owns_registry: bool = True,
        on_rejected: Callable[[SsGovernError], object] = lambda _: None,
        **place: Unpack[Place],
    ) -> None:
        check_key(ServiceKey(registry.namespace, place.get("group", DEFAULT_GROUP), service))
        instance = checked(
            Instance(
                id=place.get("instance_id") or "",
                host=place.get("host") or "127.0.0.1",
                port=port,
                weight=place.get("weight", 100.0),
                zone=place.get("zone") or "",
                version=place.get("version", ""),
                metadata=place.get("metadata") or {},
                checks=arguments.checks("checks", place.get("checks", ())),
            )
        )
        self._registry = registry
        self._owns_registry = owns_registry
        self._on_rejected = on_rejected
        self._service = service
        self.port = instance.port
        self._log = log
        self._place = place
        self._wanted: Status | None = None
        self._listens_at = listens_at
        self._changed = asyncio.Event()
        self._in_flight = asyncio.Lock()
        """Held while a request is in flight."""
        self._registration: Registration | None = None
        self._registered = asyncio.Event()
        self._keeping: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<AutoRegistration {self._service} port={self.port} {self._registration!r}>"

    @property
    def registration(self) -> Registration | None:
        """The instance as a node acknowledged it, or None if it is not registered yet."""
        return self._registration

    async def __aenter__(self) -> Self:
        if self._owns_registry:
            await self._registry.open()
        self._keeping = asyncio.create_task(self._keep(), name=f"ssgovern {self._service}")
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            # If the client is shared, wait for a registration that is still in flight. That client
            # stays open, so the instance would otherwise remain registered.
            await self._stop_keeping(wait_s=0.0 if self._owns_registry else _AWAY_S)
        finally:
            if self._owns_registry:
                await self._registry.close()
            elif self._registration is not None:
                try:
                    await self._registration.deregister(timeout=_AWAY_S)
                except SsGovernError as failure:
                    self._log(WARNING, f"{self._service} was not deregistered: {failure}")

    def want(self, status: Status) -> None:
        """Set the desired status; it is registered as soon as a node is reachable."""
        self._wanted = status
        self._changed.set()

    async def cancel_handover(self) -> None:
        """End an earlier process's handover, because no process will follow. Never raises."""
        if self._registration is None:
            # The instance's id may depend on the connection, and registering ends the handover.
            await self._hurry(Status.STOPPING)
        elif self._registry.connection.connected:
            await self._end_handover(self._registration)

    async def _hurry(self, status: Status) -> None:
        self.want(status)
        with suppress(TimeoutError):
            async with asyncio.timeout(_LATE_S):
                await self._registered.wait()

    async def hand_over(self) -> None:
        """Keep the instance in traffic after this object stops, for the next process.

        Registry errors are reported through `log`, never raised.
        """
        if not self._registered.is_set():
            # A busy server may replace each worker before it has registered.
            await self._hurry(Status.UP)
        if self._registration is not None and self._registry.connection.connected:
            try:
                await begin_handover(self._registry, self._registration)
            except SsGovernError as error:
                self._log(WARNING, f"{self._service} is unlisted until the next worker: {error}")

    async def drain(
        self, *, timeout: float = DRAIN_S, grace: float | None = None, killed_s: float = math.inf
    ) -> None:
        """Take the instance out of traffic; return when no caller sends calls to it any more.

        Without `grace`, the pause after the drain depends on the callers. `killed_s` is the time
        after which the program's own server kills this process. Registry errors are reported
        through `log`, never raised.
        """
        loop = asyncio.get_running_loop()
        killed_at_s = loop.time() + min(killed_s, grace_period_s())
        await self._stop_keeping(wait_s=min(timeout, _AWAY_S))
        held = self._registration
        if held is None:
            return
        name = f"{self._service} {held.instance.id}"
        try:
            await self._registry.wait_connected(timeout=min(timeout, _AWAY_S))
        except SsGovernError:
            self._log(
                WARNING, f"the registry is unreachable: subscribers do not know that {name} stops"
            )
            return
        try:
            release = await held.drain(deregister=False, grace=0.0, timeout=timeout)
        except SsGovernError as error:
            self._log(WARNING, f"{name} was not drained: {error}")
            return
        if release.drained is not None and not release.complete:
            self._log(WARNING, f"after {timeout:g} s {_lacking(release.drained)} that {name} stops")
        if grace is None:
            grace = self._pause_s(name, release.drained, killed_at_s - loop.time())
        await asyncio.sleep(grace)

    def _pause_s(self, name: str, drained: Delivery | None, left_s: float) -> float:
        if drained is None:
            return GRACE_S
        pause, ports = stop_pause(drained, left_s), drained.unconfirmed_ports
        serves = f"{name} serves {pause.seconds:.0f} s more for the callers at {', '.join(ports)}"
        if pause.seconds < pause.needed_s:
            self._log(
                WARNING,
                f"{serves}, whose caches need {pause.needed_s:.0f} s, so they may lose calls: allow"
                f" the process more time to stop, and state that time in {GRACE_PERIOD}",
            )
        elif ports:
            self._log(INFO, f"{serves}, which confirm no drain")
        return pause.seconds

    async def _end_handover(self, held: Registration) -> None:
        try:
            await end_handover(self._registry, held)
        except SsGovernError as error:
            self._log(INFO, f"an earlier worker's lease on {self._service} may remain: {error}")

    async def _stop_keeping(self, *, wait_s: float) -> None:
        try:
            if wait_s and self._registry.connection.connected:
                # Wait for a request in flight: it may already have registered the instance.
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s), self._in_flight:
                        pass
        finally:
            task, self._keeping = self._keeping, None
            if task is not None:
                await cancelled(task)

    async def _keep(self) -> None:
        """Bring the registry up to date whenever the wanted status changes."""
        has_failed = False
        while True:
            await self._changed.wait()
            self._changed.clear()
            assert self._wanted is not None, "it is set before the event"
            try:
                async with self._in_flight:
                    held = await self._apply(status := self._wanted)
                has_failed = False
                await self._report(held, status)
            except SsGovernError as error:
                if not (has_failed or self._registered.is_set()):
                    self._maybe_report_rejection(error)
                if not has_failed:
                    self._log(
                        WARNING,
                        f"{self._service} is not registered yet, retrying: {error}",
                    )
                has_failed = True
                self._changed.set()
                await asyncio.sleep(_PAUSE_S)

    def _maybe_report_rejection(self, error: SsGovernError) -> None:
        if isinstance(error, (UnauthenticatedError, PermissionDeniedError)):
            self._on_rejected(error)
        elif refusal := self._registry._session.refusal:
            # The reachable nodes reject the token, and the request has waited for the others.
            self._on_rejected(UnauthenticatedError(refusal))

    async def _apply(self, status: Status) -> Registration:
        held = self._registration
        if held is not None:
            try:
                await held.update(status=status)
            except NotFoundError:
                # An operator removed the instance: register it again below, with the new status.
                held = self._registration = None
        if held is None:
            self._registration = held = await self._registry.register(
                self._service, port=self.port, status=status, **self._place
            )
            await self._end_handover(held)
            self._registered.set()
            if not await self._listens_at(held.instance.host):
                self._log(
                    WARNING,
                    f"callers are sent to {held.instance.address}, and {self._service} does not "
                    "listen there: let it listen at 0.0.0.0, or specify another host",
                )
        return held

    async def _report(self, held: Registration, status: Status) -> None:
        """Log whether the instance takes calls, which also depends on operators and rollouts."""
        name = f"{self._service} {held.instance.id}"
        if status is not Status.UP:
            self._log(INFO, f"{name} is registered and is out of traffic")
            return
        if not await self._is_disabled(held):
            self._log(INFO, f"{name} is registered and takes calls")
            with suppress(TimeoutError):
                async with asyncio.timeout(_KEPT_OUT_S):
                    await self._changed.wait()
            if self._changed.is_set() or not await self._is_disabled(held):
                return
        place = place_options(held.key.namespace, held.key.group)
        self._log(
            WARNING,
            f"{name} is registered, but it is disabled and gets no calls. After a drain, run"
            f" `ss-govern update {name} --enable{place}`; if a rollout keeps its version out, run"
            f" `ss-govern rollout admit {self._service} VERSION{place}`",
        )

    async def _is_disabled(self, held: Registration) -> bool:
        try:
            listed = await self._registry.get(self._service, group=held.key.group, timeout=_LATE_S)
        except SsGovernError as error:
            self._log(DEBUG, f"cannot tell whether {self._service} is disabled: {error}")
            return False
        return any(instance.id == held.instance.id and not instance.enabled for instance in listed)


def _lacking(delivery: Delivery) -> str:
    if delivery.rejected_total:
        return f"{delivery.rejected_total} of {delivery.subscribers} subscribers rejected the news"
    if not delivery.lacking_total:
        reasons = "".join(f" ({reason})" for reason in delivery.explain_doubts())
        return f"not every node{reasons} has confirmed that its subscribers know"
    names = ", ".join(
        f"{subscriber.client_name} at {subscriber.address}" for subscriber in delivery.lacking[:3]
    )
    count = delivery.lacking_total
    return f"{count} subscriber{'' if count == 1 else 's'}{names and f' ({names})'} did not know"
