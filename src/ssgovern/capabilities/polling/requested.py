"""The topics that a poll names, so that waits can count a program that the node has refused."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.bodies import PollRequest
from ssgovern.capabilities.polling.items.bodies import ItemsState
from ssgovern.capabilities.polling.services.bodies import ServicesState
from ssgovern.capabilities.polling.services.shared_service import service_of
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.sdk.rules.language.model import EVERY_SERVICE


class RequestedTopics(NamedTuple):
    """What one program follows."""

    program: str
    namespace: str
    services: frozenset[tuple[ServiceKey, bool]]
    """Each with whether it is the program's own, of which it follows only the rules."""
    items: frozenset[ServiceKey]

    def matches(self, key: ServiceKey) -> bool:
        """Whether the program follows a list, a document of rules, or an item."""
        if key in self.items or (service := service_of(key)) is None:
            return key in self.items
        if service != key and service.service == EVERY_SERVICE:
            return bool(self.services) and key.namespace == self.namespace
        return (service, False) in self.services or (service, service != key) in self.services


def requested_by(body: object, group: ServiceKey) -> RequestedTopics | None:
    """Return the topics in a poll's body, or None if it only refers to an earlier state."""
    services = body if isinstance(body, ServicesState) else None
    items = body if isinstance(body, ItemsState) else None
    if isinstance(body, PollRequest):
        if body.state is None:
            return None
        services, items = body.state.services, body.state.items
    return RequestedTopics(
        services.name if services else items.name if items else "",
        group.namespace,
        frozenset(
            (group._replace(service=followed.service), followed.own)
            for followed in (services.services if services else ())
        ),
        frozenset(
            topic_of(CONFIG, ServiceKey(group.namespace, item.group or group.group, item.name))
            for item in (items.items if items else ())
        ),
    )
