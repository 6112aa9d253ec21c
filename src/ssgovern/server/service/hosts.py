"""Rejects new instances whose host cannot be connected to, such as 0.0.0.0.

Older versions accepted any host, and some services work despite such a host. So an instance that
already exists is not rejected, and only causes a warning. That also holds when its client registers
it again after a failover or a reconnect. Invariant: only new registrations are rejected.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from ssgovern import limits
from ssgovern.core.registry.entries import StoredInstance
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import why_uncallable, without_brackets
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.records import InstanceToRegister

log = logging.getLogger("ssgovern.service")


class Hosts:
    """Checks the host of each registration.

    If an unusable host is tolerated because the instance already exists, it logs one warning for
    that instance.
    """

    def __init__(self) -> None:
        self._warned: dict[tuple[str, str], None] = {}

    def warn_of_stored(self, states: Iterable[ShardState]) -> None:
        """Warn at startup about stored instances with an unusable host, such as 0.0.0.0.

        Checks only one instance per service, to keep startup fast. That is enough, because a
        program that makes this mistake makes it in all its instances.
        """
        firsts = (
            next(iter(service.instances.values()), None)
            for state in states
            for service in state.services.values()
        )
        found = [instance for instance in firsts if instance and why_uncallable(_host_of(instance))]
        if found:
            first = found[0]
            log.warning(
                "instances of %d services stay registered at hosts that cannot be called, such as"
                " %s of %s at %s: register them with an address that callers can reach",
                *(len(found), first.id, first.key, _host_of(first)),
            )

    def check(self, host: str, record: InstanceToRegister, state: ShardState) -> None:
        """Raise InvalidArgumentError if a new instance has an unusable host, such as 0.0.0.0."""
        why = why_uncallable(host)
        if not why:
            return
        if not (_exists(host, record, state) or _is_restored(record)):
            raise InvalidArgumentError(why, field="host")
        place = str(record.key), record.instance_id
        if place not in self._warned:
            if len(self._warned) >= limits.HOSTS_WARNED_MAX:
                self._warned.clear()
            self._warned[place] = None
            log.warning(
                "%s of %s stays registered, but its %s", record.instance_id, record.key, why
            )


def _exists(host: str, record: InstanceToRegister, state: ShardState) -> bool:
    """Whether the instance is already registered at this host."""
    service = state.services.get(record.key)
    entry = None if service is None else service.instances.get(record.instance_id)
    if entry is None:
        return False
    return without_brackets(_host_of(entry)) == host


def _host_of(entry: StoredInstance) -> str:
    return model_pb2.Instance.FromString(entry.encoded).host


def _is_restored(record: InstanceToRegister) -> bool:
    """Whether a client is registering an instance again because the node has lost it.

    Such a registration carries the condition that the instance does not exist (`condition.none`).
    Client sessions set that condition in no other case.
    """
    condition = record.condition
    return (
        condition is not None and condition.none and bool(record.session_id) and not record.lease_ms
    )
