"""Resolves the host names of instances, because Envoy accepts only addresses as endpoints.

Invariant: a name keeps its last addresses while lookups fail.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field, fields
from functools import lru_cache
from ipaddress import ip_address

from ssgovern.gateway.compiling.model import ResolvedInstance
from ssgovern.model import Instance

REFRESH_S = 10.0
LOOKUP_S = 2.0
"""How long a service's changes wait for the first lookup of one of its names."""
_ADDRESSES_MAX = 8


@dataclass(slots=True)
class _Name:
    addresses: tuple[str, ...] | None = None
    """None before the first lookup has ended; empty while none has succeeded."""
    users: set[Callable[[], object]] = field(default_factory=set)
    task: asyncio.Task[None] | None = None


@lru_cache(maxsize=65_536)
def is_address(host: str) -> bool:
    """Whether a host is an IP address."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


class HostNames:
    """The names that are in use, each looked up again every `REFRESH_S`."""

    def __init__(self, announce: Callable[[str], object]) -> None:
        self._announce = announce
        self._names: dict[str, _Name] = {}
        self._used: dict[Callable[[], object], Collection[str]] = {}

    def __repr__(self) -> str:
        return f"<HostNames {len(self._names)}>"

    def follow(self, on_change: Callable[[], object], instances: Iterable[Instance]) -> None:
        """Call `on_change` when an address of these instances changes, and no longer for others."""
        hosts = {instance.host for instance in instances if not is_address(instance.host)}
        for host in hosts:
            name = self._names.setdefault(host, _Name())
            name.users.add(on_change)
            name.task = name.task or asyncio.create_task(self._refresh(host, name))
        for host in {*self._used.pop(on_change, ())} - hosts:
            name = self._names[host]
            name.users.remove(on_change)
            if not name.users and name.task is not None:
                del self._names[host]
                name.task.cancel()
        if hosts:
            self._used[on_change] = hosts

    def resolved(self, instances: Iterable[Instance]) -> list[Instance] | None:
        """Return followed instances with addresses for hosts; None while a first lookup is open."""
        found = []
        for instance in instances:
            if (name := self._names.get(instance.host)) is None:
                found.append(instance)
            elif name.addresses is None:
                return None
            elif name.addresses:
                kept = {
                    instance_field.name: getattr(instance, instance_field.name)
                    for instance_field in fields(Instance)
                }
                kept |= {
                    "host": name.addresses[0],
                    "metadata": {**instance.metadata, "host": instance.host},
                }
                found.append(ResolvedInstance(**kept, other_hosts=name.addresses[1:]))
        return found

    async def _refresh(self, host: str, name: _Name) -> None:
        loop = asyncio.get_running_loop()
        while True:
            # A slow lookup goes on, since its result is still wanted.
            overdue = loop.call_later(LOOKUP_S, self._on_failed, host, name, "no answer in time")
            try:
                rows = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:
                self._on_failed(host, name, str(error))
            else:
                # IPv4 first: many programs that register `localhost` listen only there.
                listed = [str(row[4][0]) for row in sorted(rows, key=lambda row: row[0])]
                # Envoy logs the last address's error, which "no route" would make useless.
                listed = [address for address in listed if _has_route(address)] or listed
                # Known addresses keep their order, since a change closes the connections.
                known = [address for address in name.addresses or () if address in listed]
                addresses = tuple(dict.fromkeys((*known, *listed)))[:_ADDRESSES_MAX]
                if addresses != name.addresses:
                    _set(name, addresses)
            finally:
                overdue.cancel()
            await asyncio.sleep(REFRESH_S)

    def _on_failed(self, host: str, name: _Name, reason: str) -> None:
        if name.addresses is None:
            self._announce(f"instances at {host} get no requests until the name resolves: {reason}")
            _set(name, ())


def _has_route(address: str) -> bool:
    """Whether this machine has a route to an address. Connecting by UDP sends nothing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 9))
    except OSError:
        return False
    return True


def _set(name: _Name, addresses: tuple[str, ...]) -> None:
    name.addresses = addresses
    for on_change in name.users:
        on_change()
