"""The handle that `register` returns to callers without an event loop."""

from __future__ import annotations

import contextlib
from types import TracebackType
from typing import Literal, Self, overload

from ssgovern.errors import ClosedError, SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.sdk.blocking.wrappers import Attribute, Wrapper, reads, waits
from ssgovern.sdk.client.admin.subscribers import Release
from ssgovern.sdk.client.registrations.registration import Registration as AsyncRegistration


class Registration(Wrapper[AsyncRegistration]):
    """A blocking handle on one registered instance. See `ssgovern.Registration`."""

    key: Attribute[ServiceKey] = reads(AsyncRegistration, "key")
    instance: Attribute[Instance] = reads(AsyncRegistration, "instance")
    revision: Attribute[int] = reads(AsyncRegistration, "revision")
    is_registered: Attribute[bool] = reads(AsyncRegistration, "is_registered")
    error: Attribute[SsGovernError | None] = reads(AsyncRegistration, "error")
    wait_registered = waits(AsyncRegistration.wait_registered)
    drain = waits(AsyncRegistration.drain)
    update = waits(AsyncRegistration.update)
    report_check = waits(AsyncRegistration.report_check)

    @overload
    def deregister(self, *, wait: Literal[False] = False, timeout: float | None = None) -> bool: ...

    @overload
    def deregister(self, *, wait: Literal[True], timeout: float | None = None) -> Release: ...

    def deregister(self, *, wait: bool = False, timeout: float | None = None) -> bool | Release:
        """Remove the instance; with `wait`, wait until every live subscriber knows."""
        if wait:
            return self._thread.call(self._inner.deregister(wait=True, timeout=timeout))
        return self._thread.call(self._inner.deregister(timeout=timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # A forked child must not deregister its parent's instance.
        with contextlib.suppress(ClosedError):
            self._thread.call(self._inner.__aexit__(kind, error, traceback))
