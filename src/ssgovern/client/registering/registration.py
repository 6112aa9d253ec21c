"""The caller's handle on an instance that this client registered, and the checks of its values.

`Registry` sends the requests.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import TracebackType
from typing import TYPE_CHECKING, Literal, Self, overload

from ssgovern import limits
from ssgovern.client import arguments
from ssgovern.client.operating.subscribers import Release
from ssgovern.client.registering.holdings import registration
from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    LimitExceededError,
    NotOwnerError,
    SsGovernError,
)
from ssgovern.model import (
    Instance,
    ServiceKey,
    Status,
    check_instance,
    check_metadata,
    instance_id,
)

if TYPE_CHECKING:
    from ssgovern.client.registering.background import Pending
    from ssgovern.client.registry import Registry

_logger = logging.getLogger("ssgovern.client")


class Registration:
    """One instance that this client registered and keeps registered.

    As a context manager it deregisters the instance at the end. If another process has its id by
    then, that is no error. An exception that ended the block is not replaced by a failure here.

    Made with `wait=False` it may not be registered yet: see `is_registered` and `error`.
    """

    __slots__ = ("_pending", "_registry", "instance", "key", "revision")

    def __init__(
        self, registry: Registry, key: ServiceKey, instance: Instance, revision: int
    ) -> None:
        self._registry = registry
        self.key = key
        self.instance = instance
        """As last registered or updated through this object."""
        self.revision = revision
        """The shard's revision of that."""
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
        """Whether a node has accepted it. Until then `instance` may lack host and id."""
        return self._pending is None or (self._pending.has_ended and self.error is None)

    @property
    def error(self) -> SsGovernError | None:
        """Why it will not be registered: it was refused for good, or given up. None: it may be."""
        return None if self._pending is None else self._pending.error

    async def wait_registered(self, *, timeout: float | None = None) -> None:
        """Wait until it is registered. Raises `error`; UnavailableError if that takes too long."""
        if self._pending is not None:
            await self._pending.wait(self._registry._seconds(timeout))

    async def _gives_up(self) -> bool:
        """Stop trying to register it; return True if no request was ever sent."""
        pending = self._pending
        if pending is None:
            return False
        await pending.cancel()
        return not pending.may_be_there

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

        With `wait`: until every live subscriber knows; see `Registry.release`.
        """
        if await self._gives_up():
            return self._not_there() if wait else False
        service, name, group = self.key.service, self.instance.id, self.key.group
        if wait:
            return await self._registry.release(service, name, group=group, timeout=timeout)
        return await self._registry.deregister(service, name, group=group, timeout=timeout)

    async def drain(
        self,
        *,
        deregister: bool = True,
        grace: float = 0.0,
        timeout: float | None = None,
    ) -> Release:
        """Say that the instance is stopping, wait until every live subscriber knows, finish for
        `grace` seconds, remove it and wait for that, too; see `Registry.drain`.
        """
        if await self._gives_up():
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


def check_pairs(metadata: Mapping[str, str]) -> None:
    """Raise unless these pairs, which are text, may be sent."""
    for key, value in metadata.items():
        if not _is_encodable(value):
            # Text made of bytes that are not UTF-8, which protobuf refuses without naming it.
            raise InvalidArgumentError(
                f"metadata {key!r}: {value!r} is no text that UTF-8 has", field="metadata"
            )
    check_metadata(metadata)


def _is_encodable(text: str) -> bool:
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def checked_revision(revision: int) -> int:
    """Check the revision of a condition and return it; 0: none. Raises InvalidArgumentError."""
    revision = arguments.whole("if_revision", revision)
    if not 0 <= revision < 1 << 64:
        raise InvalidArgumentError(
            f"revision {revision}: allowed are 0 to {(1 << 64) - 1}", field="if_revision"
        )
    return revision


def checked(instance: Instance) -> Instance:
    """Return an instance with its id, or raise the error that a node would answer with."""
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
    encoded_bytes = registration(ServiceKey("", "", ""), instance).instance.ByteSize()
    if encoded_bytes > limits.INSTANCE_BYTES_MAX:
        raise LimitExceededError(
            f"instance {instance.id!r} takes {encoded_bytes} bytes: at most "
            f"{limits.INSTANCE_BYTES_MAX} are allowed",
            field="metadata",
            limit=limits.INSTANCE_BYTES_MAX,
        )
    return instance
