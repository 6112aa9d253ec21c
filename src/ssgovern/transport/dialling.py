"""Connect to a host by trying each of its addresses with a short timeout.

The event loop would wait minutes for an unresponsive address, so if a name resolves to several
nodes, one dead machine would keep the client from reaching the others.

Invariants: "connection refused" is reported only if no address timed out. Each name has at most one
lookup in progress, because a hung lookup occupies a resolver thread even after its caller has timed
out.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any
from weakref import WeakKeyDictionary, WeakValueDictionary

from ssgovern import limits

PATIENCE_S = 0.5
"""The connect timeout for every address but the last."""


class _DnsCache:
    """The DNS state of one event loop."""

    def __init__(self) -> None:
        self.lookups: WeakValueDictionary[str, asyncio.Task[list[str]]] = WeakValueDictionary()
        """The latest lookup of each name. Weak references are enough, because the resolver keeps a
        pending lookup alive.
        """
        self.addresses: dict[str, list[str]] = {}
        self.sources: dict[tuple[str, int], str] = {}
        """The address from which each linked peer has connected, by its advertised address."""
        self.earlier_sources: dict[tuple[str, int], str] = {}


_names: WeakKeyDictionary[asyncio.AbstractEventLoop, _DnsCache] = WeakKeyDictionary()


def note_source(host: str, port: int, source: str | None) -> None:
    """Note from where the authenticated peer `host:port` is connected; None if it no longer is.

    DNS caches keep the old address of a replaced pod for a while, so `connect` tries this one too.
    """
    names = _names.setdefault(asyncio.get_running_loop(), _DnsCache())
    if (before := names.sources.pop((host, port), "")) in names.addresses.get(host, ()):
        names.earlier_sources[host, port] = before
    if source is not None:
        names.sources[host, port] = source.removeprefix("::ffff:")


async def connect[P: asyncio.Protocol](make: Callable[[], P], host: str, port: int) -> P:
    """Connect and return the protocol. The caller sets the overall timeout.

    Raises OSError and UnicodeError, like `loop.create_connection`.
    """
    loop = asyncio.get_running_loop()
    *others, last = await _addresses_of(host, port)
    any_silent = False
    for address in others:
        try:
            async with asyncio.timeout(PATIENCE_S):
                return (await loop.create_connection(make, address, port))[1]
        except TimeoutError:
            any_silent = True
        except OSError:
            continue
    try:
        return (await loop.create_connection(make, last, port))[1]
    except ConnectionRefusedError:
        if any_silent:
            raise TimeoutError from None
        raise


async def _addresses_of(host: str, port: int) -> list[str]:
    """Return the addresses to try, in order."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        pass
    else:
        return [host]
    names = _names.setdefault(asyncio.get_running_loop(), _DnsCache())
    try:
        found = await _resolve(names, host, port)
    except socket.gaierror:
        # A name that never resolved is a mistake, which must not be hidden: clients need it too.
        if host not in names.addresses or (host, port) not in names.sources:
            raise
        found = []
    source = names.sources.get((host, port))
    if source is None or source in found:
        return found
    # The source may be that of a proxy, unless the peer used to connect from its name's address.
    has_moved = names.earlier_sources.get((host, port)) in found
    return [source, *found] if has_moved else [*found, source]


async def _resolve(names: _DnsCache, host: str, port: int) -> list[str]:
    """Resolve a host, falling back to its cached addresses if the lookup is slow."""
    lookup = names.lookups.get(host)
    if lookup is None or lookup.done():
        lookup = asyncio.create_task(_look_up(names, host, port), name=f"look up {host}")
        lookup.add_done_callback(_retrieve_exception)
        names.lookups[host] = lookup
    before = names.addresses.get(host)
    try:
        async with asyncio.timeout(None if before is None else PATIENCE_S):
            return await asyncio.shield(lookup)
    except TimeoutError:
        assert before is not None, "there is no timeout without cached addresses"
        return before


async def _look_up(names: _DnsCache, host: str, port: int) -> list[str]:
    loop = asyncio.get_running_loop()
    try:
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except RuntimeError:
        found = await asyncio.wrap_future(_look_up_in_thread(host, port))
    if len(names.addresses) >= limits.HOSTS_REMEMBERED_MAX:
        del names.addresses[next(iter(names.addresses))]
    names.addresses[host] = list(dict.fromkeys(str(address[0]) for *_, address in found))
    return names.addresses[host]


def _retrieve_exception(lookup: asyncio.Task[list[str]]) -> None:
    """Mark a lookup's exception as retrieved, since its callers may have timed out."""
    if not lookup.cancelled():
        lookup.exception()


def _look_up_in_thread(host: str, port: int) -> Future[list[Any]]:
    """Look up a name in a dedicated thread.

    The loop's executor rejects work after the main thread exits, but other threads may keep running
    and need to reconnect.
    """
    found: Future[list[Any]] = Future()

    def look_up() -> None:
        if not found.set_running_or_notify_cancel():
            return
        try:
            found.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        except (OSError, UnicodeError) as error:
            found.set_exception(error)

    try:
        threading.Thread(target=look_up, name="ssgovern names", daemon=True).start()
    except RuntimeError as error:
        # The interpreter is shutting down.
        raise OSError(f"{host} cannot be looked up: {error}") from None
    return found
