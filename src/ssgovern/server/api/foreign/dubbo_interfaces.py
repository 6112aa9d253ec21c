"""Applies an operator's change of a Dubbo application's instance to that process's interfaces.

Dubbo 3 registers a provider as an application, and again for each interface. Protocols derive the
state of the interfaces when they list them, so it does not matter how the change was made, and
nothing is stored that an `--enable` would have to find again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from typing import NamedTuple

from ssgovern.model import ServiceKey
from ssgovern.model.hosts import folded
from ssgovern.model.instance import dubbo_ports, is_of_dubbo
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.wire.pb import model_pb2

PROVIDERS_PREFIX = "providers:"
_DUBBO_WEIGHT = "100"
_OUTLIVES_S = 300.0
"""How long an override applies after the application's instance is gone. A provider registers its
interfaces first and removes them last, and must get no calls in between.
"""


class _Override(NamedTuple):
    host: str
    ports: list[int]
    out_of_service: bool
    weight: float | None


class DubboInterfaces:
    """Follows one group. `on_change` receives the instances for which `shown` may have changed."""

    def __init__(
        self,
        topic: CachedServices,
        on_change: Callable[[ServiceKey, list[model_pb2.Instance]], None],
    ) -> None:
        self.topic = topic
        self._on_change = on_change
        self._overrides: dict[str, dict[str, _Override]] = {}
        """By application, and then by the id of its instance."""
        self._expiries: dict[tuple[str, str], asyncio.TimerHandle] = {}
        self._applications: dict[ServiceKey, set[str]] = {}
        """The applications that have provided each interface since it was last empty."""
        for copy in list(topic.copies()):
            self._on_instances(copy.key, copy.messages(), [])
        topic.listeners[self._on_instances] = None

    def close_if_idle(self) -> bool:
        """Stop following a group that has no Dubbo providers, and return whether it had none."""
        if self._applications or self._overrides:
            return False
        del self.topic.listeners[self._on_instances]
        return True

    def applications_of(self, interface: ServiceKey) -> Collection[str]:
        """Return the applications that a client of an interface may call."""
        return self._applications.get(interface, ())

    def shown(self, key: ServiceKey, instance: model_pb2.Instance) -> model_pb2.Instance:
        """Return an instance as clients must see it. A weight set on the interface itself wins."""
        if not (self._overrides and key.service.startswith(PROVIDERS_PREFIX)):
            return instance
        overrides = self._overrides.get(instance.metadata.get("application", ""))
        if overrides is None:
            return instance
        instance = model_pb2.Instance.FromString(instance.SerializeToString())
        for override in overrides.values():
            if override.weight is not None and "weight" not in instance.metadata:
                # Dubbo 3 ignores all weights unless the first provider in its list states one.
                instance.metadata["weight"] = _DUBBO_WEIGHT
            if instance.port in override.ports and folded(instance.host) == folded(override.host):
                instance.out_of_service |= override.out_of_service
                if override.weight is not None and not instance.own.HasField("weight"):
                    instance.own.weight, instance.weight = instance.weight, override.weight
        return instance

    def _on_instances(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        if key.service.startswith(PROVIDERS_PREFIX):
            self._on_interface(key, upserted)
            return
        for instance in removed:
            if instance.id in self._overrides.get(key.service, ()):
                self._expiries[key.service, instance.id] = asyncio.get_running_loop().call_later(
                    _OUTLIVES_S, self._set, key.service, instance.id, None
                )
        for instance in upserted:
            self._set(key.service, instance.id, _override_of(instance))

    def _on_interface(self, key: ServiceKey, upserted: list[model_pb2.Instance]) -> None:
        known = self._applications.setdefault(key, set())
        for application in sorted(
            {instance.metadata.get("application", "") for instance in upserted} - known
        ):
            known.add(application)
            if application in self._overrides:
                # A protocol may have listed the interface from another copy before this one had it.
                self._announce(key, application)
        if self.topic.copy_of(key).is_empty:
            del self._applications[key]

    def _set(self, application: str, instance_id: str, override: _Override | None) -> None:
        if (expiry := self._expiries.pop((application, instance_id), None)) is not None:
            expiry.cancel()
        if override == self._overrides.get(application, {}).get(instance_id):
            return
        if override is not None:
            self._overrides.setdefault(application, {})[instance_id] = override
        elif len(self._overrides[application]) > 1:
            del self._overrides[application][instance_id]
        else:
            del self._overrides[application]
        for key in [key for key, known in self._applications.items() if application in known]:
            self._announce(key, application)

    def _announce(self, key: ServiceKey, application: str) -> None:
        listed = self.topic.copy_of(key).messages()
        self._on_change(
            key,
            [
                instance
                for instance in listed
                if instance.metadata.get("application") == application
            ],
        )


def _override_of(instance: model_pb2.Instance) -> _Override | None:
    weight = instance.weight if instance.own.HasField("weight") else None
    if (weight is None and not instance.out_of_service) or not is_of_dubbo(instance.metadata):
        return None
    ports = dubbo_ports(instance.port, instance.metadata)
    return _Override(instance.host, ports, instance.out_of_service, weight)
