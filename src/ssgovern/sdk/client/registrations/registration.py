"""Registrations: the caller's handle, registering in the background, and checks of values.

A background registration lets a program start before the registry is up. A task retries the
registration until a node accepts it or rejects it permanently. Invariants: an instance has its
final id before a request is sent; cancelling a registration contacts no node if no request has been
sent for it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from types import TracebackType
from typing import Literal, Protocol, Self, overload

from ssgovern import limits
from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    LimitExceededError,
    NotOwnerError,
    Retry,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import (
    Instance,
    ServiceKey,
    Status,
    check_instance,
    check_metadata,
    instance_id,
)
from ssgovern.model.health import CheckState
from ssgovern.runtime.backoff import Backoff
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.subscribers import Release
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.registrations.health_checks import valid_checks
from ssgovern.sdk.client.registrations.owned_instances import registration

_logger = logging.getLogger("ssgovern.client")


CONNECT_S = 86_400.0
"""Timeout of one wait for a connection. A background registration repeats the wait forever."""
RETRY_FIRST_S = 0.1
RETRY_MOST_S = 3.0


class _Owner(Protocol):
    """The calls of `Registry` that a registration delegates to."""

    def _seconds(self, timeout: float | None) -> float: ...

    async def deregister(
        self, service: str, instance_id: str, *, group: str, timeout: float | None
    ) -> bool: ...

    async def release(
        self, service: str, instance_id: str, *, group: str, timeout: float | None
    ) -> Release: ...

    async def drain(
        self,
        service: str,
        instance_id: str,
        *,
        group: str,
        deregister: bool,
        grace: float | None,
        timeout: float | None,
    ) -> Release: ...

    async def update(
        self,
        service: str,
        instance_id: str,
        *,
        group: str,
        weight: float | None,
        status: Status | None,
        enabled: bool | None,
        metadata: Mapping[str, str] | None,
        metadata_set: Mapping[str, str] | None,
        metadata_remove: Iterable[str],
        timeout: float | None,
    ) -> Instance: ...

    async def report_check(
        self,
        service: str,
        instance_id: str,
        state: CheckState,
        output: str,
        *,
        check_id: str,
        group: str,
        timeout: float | None,
    ) -> Instance: ...


class Registration:
    """One instance that this client registered and keeps registered.

    As a context manager it deregisters the instance on exit. It is not an error if another process
    has taken over the id by then. A failure to deregister never masks an exception from the block.

    With `wait=False`, the instance may not be registered yet: see `is_registered` and `error`.
    """

    __module__ = "ssgovern"

    __slots__ = ("_pending", "_registry", "instance", "key", "revision")

    def __init__(
        self, registry: _Owner, key: ServiceKey, instance: Instance, revision: int
    ) -> None:
        self._registry = registry
        self.key = key
        self.instance = instance
        """The instance as last registered or updated through this object."""
        self.revision = revision
        """The shard revision of the last registration or update made through this object."""
        self._pending: Pending | None = None

    def __repr__(self) -> str:
        if self.is_registered:
            return f"<Registration {self.key} {self.instance.id} revision={self.revision}>"
        state = "not registered yet" if self.error is None else f"refused: {self.error}"
        return f"<Registration {self.key} {state}>"

    def _begin(self, pending: Pending, timeout_s: float, on_ended: Callable[[], object]) -> None:
        """Register the instance in the background."""
        self._pending = pending
        pending.start(timeout_s, on_ended)

    @property
    def is_registered(self) -> bool:
        """Whether a node has accepted the registration.

        Until then, `instance` may have no host and no id.
        """
        return self._pending is None or (self._pending.has_ended and self.error is None)

    @property
    def error(self) -> SsGovernError | None:
        """The error if the registration was permanently rejected or cancelled; otherwise None."""
        return None if self._pending is None else self._pending.error

    async def wait_registered(self, *, timeout: float | None = None) -> None:
        """Wait until the instance is registered. Raises `error`, or UnavailableError on timeout."""
        if self._pending is not None:
            await self._pending.wait(self._registry._seconds(timeout))

    async def _cancel_pending(self) -> bool:
        """Stop trying to register the instance; return True if no request was ever sent."""
        pending = self._pending
        if pending is None:
            return False
        await pending.cancel()
        return not pending.may_exist

    @overload
    async def deregister(
        self, *, wait: Literal[False] = False, timeout: float | None = None
    ) -> bool: ...

    @overload
    async def deregister(self, *, wait: Literal[True], timeout: float | None = None) -> Release: ...

    async def deregister(
        self, *, wait: bool = False, timeout: float | None = None
    ) -> bool | Release:
        """Remove the instance; return whether it was still there.

        With `wait`, also wait until every live subscriber knows; see `Registry.release`.
        """
        if await self._cancel_pending():
            return self._not_there() if wait else False
        service, name, group = self.key.service, self.instance.id, self.key.group
        if wait:
            return await self._registry.release(service, name, group=group, timeout=timeout)
        return await self._registry.deregister(service, name, group=group, timeout=timeout)

    async def drain(
        self,
        *,
        deregister: bool = True,
        grace: float | None = None,
        timeout: float | None = None,
    ) -> Release:
        """Mark the instance as stopping, wait for subscribers and `grace`, then remove it.

        See `Registry.drain`.
        """
        if await self._cancel_pending():
            return self._not_there()
        if not self.is_registered:
            return await self.deregister(wait=True, timeout=timeout)
        return await self._registry.drain(
            self.key.service,
            self.instance.id,
            group=self.key.group,
            deregister=deregister,
            grace=grace,
            timeout=timeout,
        )

    async def update(
        self,
        *,
        weight: float | None = None,
        status: Status | None = None,
        enabled: bool | None = None,
        metadata: Mapping[str, str] | None = None,
        metadata_set: Mapping[str, str] | None = None,
        metadata_remove: Iterable[str] = (),
        timeout: float | None = None,
    ) -> Instance:
        """Change fields of the instance; see `Registry.update`."""
        await self.wait_registered(timeout=timeout)
        updated = await self._registry.update(
            self.key.service,
            self.instance.id,
            group=self.key.group,
            weight=weight,
            status=status,
            enabled=enabled,
            metadata=metadata,
            metadata_set=metadata_set,
            metadata_remove=metadata_remove,
            timeout=timeout,
        )
        self.instance, self.revision = updated, updated.revision
        return updated

    async def report_check(
        self,
        state: CheckState = CheckState.PASSING,
        output: str = "",
        *,
        check_id: str = "ttl",
        timeout: float | None = None,
    ) -> Instance:
        """Report the result of a TTL check of the instance; see `Registry.report_check`."""
        await self.wait_registered(timeout=timeout)
        return await self._registry.report_check(
            self.key.service,
            self.instance.id,
            state,
            output,
            check_id=check_id,
            group=self.key.group,
            timeout=timeout,
        )

    def _not_there(self) -> Release:
        return Release(self.key, self.instance.id, drained=None, removed=False, gone=None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            await self.deregister()
        except (ClosedError, NotOwnerError) as gone:
            _logger.info("nothing to deregister: %s", gone)
        except SsGovernError as failure:
            if error is None:
                raise
            _logger.warning("%r was not deregistered: %s", self, failure)


Register = Callable[[ServiceKey, Instance, float], Awaitable[Registration]]
"""Registers an instance, retrying until the deadline. Raises SsGovernError."""


class Pending:
    """A background registration. Its task ends when a node accepts or permanently rejects it."""

    def __init__(
        self, session: ClientSession, register: Register, registration: Registration
    ) -> None:
        self._session = session
        self._register = register
        self._registration = registration
        self.error: SsGovernError | None = None
        """The reason for a permanent failure."""
        self.may_exist = False
        """Whether a node might have registered the instance: a request was sent and not rejected.
        """
        self._ended = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Pending {self._registration.key} {'ended' if self.has_ended else 'waits'}>"

    @property
    def has_ended(self) -> bool:
        """Whether the registration was accepted, rejected or cancelled."""
        return self._ended.is_set()

    def start(self, timeout_s: float, on_ended: Callable[[], object]) -> None:
        """Start the task; `timeout_s` applies to each attempt."""
        name = f"ssgovern registering {self._registration.key.service}"
        self._task = asyncio.get_running_loop().create_task(self._run(timeout_s), name=name)
        self._task.add_done_callback(self._on_ended)
        self._task.add_done_callback(lambda _: on_ended())

    async def wait(self, timeout_s: float) -> None:
        """Wait until the instance is registered. Raises on failure or timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._ended.wait()
        except TimeoutError:
            why = self._session.state.reason
            raise UnavailableError(
                f"{self._registration.key} is not registered yet{why and f': {why}'}; it will be "
                "as soon as a node accepts it"
            ) from None
        if self.error is not None:
            raise self.error

    async def cancel(self) -> None:
        """Stop trying to register. A request that was already sent may still have succeeded."""
        if self._task is not None and not self.has_ended:
            self._task.cancel()
            await self._ended.wait()

    async def _run(self, timeout_s: float) -> None:
        session, registration = self._session, self._registration
        loop = asyncio.get_running_loop()
        backoff = Backoff(session.runtime.rng, first_s=RETRY_FIRST_S, most_s=RETRY_MOST_S)
        faults = HourlyWarnings(_logger)
        while True:
            might_exist = self.may_exist
            try:
                channel = await session.connected(loop.time() + CONNECT_S)
                instance = registration.instance
                if not instance.host:
                    instance = replace(instance, host=channel.local_host)
                registration.instance = checked(instance)
                self.may_exist = True
                made = await self._register(
                    registration.key, registration.instance, loop.time() + timeout_s
                )
                registration.instance, registration.revision = made.instance, made.revision
                return
            except SsGovernError as error:
                if error.retry is Retry.NEVER:
                    self.error = error
                    self.may_exist = might_exist
                    _logger.error("%s is not registered: %s", registration.key, error)
                    return
                text = "%s is not registered yet: %s"
                faults.fault(error.code, text, registration.key, error, level=logging.INFO)
            await asyncio.sleep(backoff.next_pause_s())

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        key = self._registration.key
        if task.cancelled():
            self.error = ClosedError(f"{key}: cancelled before it was registered")
        elif (failure := task.exception()) is not None:
            # A bug in the SDK. Fail the waiting callers so that they do not hang.
            _logger.critical("%s is not registered", key, exc_info=failure)
            self.error = ClosedError(f"{key} is not registered: {failure!r}")
        self._ended.set()


def check_pairs(metadata: Mapping[str, str]) -> None:
    """Raise unless the metadata is valid UTF-8 and within the limits."""
    for key, value in metadata.items():
        if not _is_encodable(value):
            # Protobuf would reject lone surrogates without naming the field.
            raise InvalidArgumentError(
                f"metadata {key!r}: {value!r} is not valid UTF-8 text", field="metadata"
            )
    check_metadata(metadata)


def _is_encodable(text: str) -> bool:
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def checked_revision(revision: int) -> int:
    """Check and return `if_revision`, where 0 means no condition. Raises InvalidArgumentError."""
    revision = arguments.whole("if_revision", revision)
    if not 0 <= revision < 1 << 64:
        raise InvalidArgumentError(
            f"revision {revision}: allowed are 0 to {(1 << 64) - 1}", field="if_revision"
        )
    return revision


def checked(instance: Instance) -> Instance:
    """Validate an instance as a node would, and fill in its default id."""
    instance = arguments.typed(instance)
    if not instance.id:
        instance = replace(instance, id=instance_id(instance.host, instance.port))
    check_instance(
        instance.id,
        instance.host,
        instance.port,
        instance.weight,
        instance.zone,
        instance.version,
    )
    check_pairs(instance.metadata)
    if instance.checks:
        instance = replace(instance, checks=valid_checks(instance))
    encoded_bytes = registration(ServiceKey("", "", ""), instance).instance.ByteSize()
    if encoded_bytes > limits.INSTANCE_BYTES_MAX:
        raise LimitExceededError(
            f"instance {instance.id!r} takes {encoded_bytes} bytes: at most "
            f"{limits.INSTANCE_BYTES_MAX} are allowed",
            field="metadata",
            limit=limits.INSTANCE_BYTES_MAX,
        )
    return instance
