"""The limits, the event loop and the memory of a server's process."""

from __future__ import annotations

import asyncio
import os
import resource
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ssgovern import limits


def allow_connections() -> int:
    """Raise this process's limit on file descriptors, and return the new limit.

    The usual default of 1,024 is too low for client connections. Some descriptors are held in
    reserve for storage.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = limits.CONNECTIONS_MAX if hard == resource.RLIM_INFINITY else hard
    # This call can fail on macOS, which reports no hard limit but enforces one.
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (most - limits.DESCRIPTORS_SPARED, hard))
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    """Return the fastest event loop that is installed."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def resident_bytes() -> int:
    """Return this process's resident memory, or 0 if the system does not report it."""
    try:
        pages = Path("/proc/self/statm").read_text(encoding="ascii").split()[1]
    except FileNotFoundError:
        return 0
    return int(pages) * os.sysconf("SC_PAGE_SIZE")
