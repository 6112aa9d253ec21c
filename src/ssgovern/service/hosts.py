"""Refuses new instances at hosts that nobody can call, such as 0.0.0.0.

Older versions accepted any host, and their clients register their instances again after a failover
or a reconnect. Some of these services work all the same, so instances that were there before stay,
with a warning. Invariant: only new registrations are refused.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import why_uncallable, without_brackets
from ssgovern.registry.entries import StoredInstance
from ssgovern.registry.state import ShardState
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern.wire.records import InstanceToRegister

log = logging.getLogger("ssgovern.service")


class Hosts:
    """Checks hosts, and warns of each instance once."""

    def __init__(self) -> None:
        self._told: dict[tuple[str, str], None] = {}

    def look(self, states: Iterable[ShardState]) -> None:
        """Warn of such instances in the data that a node starts with.

        One instance of each service is looked at: the program that names such a host names it
        everywhere, and a million instances would hold up the start.
        """
        firsts = (
            next(iter(service.instances.values()), None)
            for state in states
            for service in state.services.values()
        )
        found = [each for each in firsts if each and why_uncallable(_host_of(each))]
        if found:
            first = found[0]
            log.warning(
                "instances of %d services stay registered at hosts that nobody can call, as %s of"
                " %s at %s: register them with an address that callers reach",
                *(len(found), first.id, first.key, _host_of(first)),
            )

    def check(
        self, registration: native_pb2.Registration, record: InstanceToRegister, state: ShardState
    ) -> None:
        """Raise InvalidArgumentError if nobody can call a new instance."""
        host = registration.instance.host
        why = why_uncallable(host)
        if not why:
            return
        if not (_is_there(host, record, state) or _is_restored(record)):
            raise InvalidArgumentError(why, field="host")
        place = str(record.key), record.instance_id
        if place not in self._told:
            if len(self._told) >= limits.HOSTS_TOLD_MAX:
                self._told.clear()
            self._told[place] = None
            log.warning(
                "%s of %s stays registered, but its %s", record.instance_id, record.key, why
            )


def _is_there(host: str, record: InstanceToRegister, state: ShardState) -> bool:
    """Tell whether the instance was at this host before."""
    service = state.services.get(record.key)
    entry = None if service is None else service.instances.get(record.instance_id)
    if entry is None:
        return False
    return without_brackets(_host_of(entry)) == host


def _host_of(entry: StoredInstance) -> str:
    return model_pb2.Instance.FromString(entry.encoded).host


def _is_restored(record: InstanceToRegister) -> bool:
    """Tell whether a client registers an instance again: only then the SDK sends the condition that
    no other client has the id, with a session and no lease."""
    condition = record.condition
    return (
        condition is not None and condition.none and bool(record.session_id) and not record.lease_ms
    )
