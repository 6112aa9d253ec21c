"""The handle that `register` returns to callers without an event loop."""

from __future__ import annotations

import contextlib
from types import TracebackType
from typing import Literal, Self, overload

from ssgovern.blocking.thread import LoopThread
from ssgovern.blocking.waiting import waits
from ssgovern.client.operating.subscribers import Release
from ssgovern.client.registering.registration import Registration as AsyncRegistration
from ssgovern.errors import ClosedError, SsGovernError
from ssgovern.model import Instance, ServiceKey


class Registration:
    """See `ssgovern.Registration`."""

    def __init__(self, thread: LoopThread, registration: AsyncRegistration) -> None:
        self._thread = thread
        self._registration = registration

    def __repr__(self) -> str:
        return repr(self._registration)

    @property
    def key(self) -> ServiceKey:
        """The full name of the service."""
        return self._registration.key

    @property
    def instance(self) -> Instance:
        """The instance as last registered or updated through this object."""
        return self._registration.instance

    @property
    def revision(self) -> int:
        """The shard's revision of that."""
        return self._registration.revision

    @property
    def is_registered(self) -> bool:
        """Whether a node has accepted it. Until then `instance` may lack host and id."""
        return self._registration.is_registered

    @property
    def error(self) -> SsGovernError | None:
        """Why it will not be registered: it was refused for good, or given up. None: it may be."""
        return self._registration.error

    def _opened(self) -> tuple[LoopThread, AsyncRegistration]:
        return self._thread, self._registration

    wait_registered = waits(AsyncRegistration.wait_registered)
    drain = waits(AsyncRegistration.drain)
    update = waits(AsyncRegistration.update)

    @overload
    def deregister(self, *, wait: Literal[False] = False, timeout: float | None = None) -> bool: ...

    @overload
    def deregister(self, *, wait: Literal[True], timeout: float | None = None) -> Release: ...

    def deregister(self, *, wait: bool = False, timeout: float | None = None) -> bool | Release:
        """Remove the instance; with `wait`, wait until every live subscriber knows."""
        if wait:
            return self._thread.call(self._registration.deregister(wait=True, timeout=timeout))
        return self._thread.call(self._registration.deregister(timeout=timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # In a process forked from its own there is nothing to end.
        with contextlib.suppress(ClosedError):
            self._thread.call(self._registration.__aexit__(kind, error, traceback))
