"""What the nodes know about the processes around one service, as a value."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from ssgovern.capabilities.rules.enforcement.status import ProcessStatus
from ssgovern.capabilities.rules.java.items import JavaName
from ssgovern.model import DEFAULT_GROUP, Instance
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers, Subscriber
from ssgovern.sdk.rules.language.model import Rule, RuleSet


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceEvidence:
    """The input from which the status of a service's rules is computed."""

    service: str
    rules: RuleSet
    instances: Sequence[Instance] = ()
    followers: Sequence[Subscriber] = ()
    """The clients that follow the service's rules."""
    subscribers: Sequence[Subscriber] = ()
    """The clients that follow its instances, on any port that lists its clients."""
    ports: Sequence[str] = ()
    """The ports of other registries through which a client has looked the service up."""
    reports: Mapping[str, Mapping[str, Subscriber]] = field(default_factory=dict)
    """For each document's title, the report of each of its followers, by session id."""
    versions: Mapping[str, int] = field(default_factory=dict)
    """For each title, the version that a process must have. Without one, only support is judged."""
    readers: Mapping[str, Sequence[Subscriber] | None] = field(default_factory=dict)
    """The readers of Sentinel's items, by name. None if the user may not list them."""
    replaced: Sequence[JavaName] = ()
    """The published items that Dubbo reads in place of the translation of the service's rules."""
    in_force: RuleSet | None = None
    """All rules of the service, if they were read. `rules` has only those that are judged."""
    resources: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The resources on which the Sentinel of the service, or of a caller, has lately counted a
    call, by application. Each has the number of calls that it refused.
    """
    old_consumers: Mapping[str, str] = field(default_factory=dict)
    """The release of each consumer before Dubbo 3.3 that calls the service, by its name."""
    has_split: bool = False
    """Whether the service's routes and switches reach Dubbo in one item with a `split`."""
    group: str = DEFAULT_GROUP
    withheld: Mapping[str, ProcessStatus] = field(default_factory=dict)
    """For the title of each document that Sentinel and Dubbo do not receive, the reason."""
    dubbo_groups: Sequence[tuple[Sequence[Instance], ServiceSubscribers]] = ()
    """The instances and callers in each other group in which the service registers Dubbo."""
    unmapped: Collection[str] = ()
    """The Dubbo interfaces in the rules whose application the nodes do not know."""
    lacks_interfaces: bool = False
    """Whether no Dubbo interface is known to belong to the service."""
    marks: frozenset[str] = frozenset()
    """The signs of the failures that it has lately marked. Read only for breakers that care."""

    @property
    def is_dubbo(self) -> bool:
        """Whether the service registers a Dubbo application in its own group."""
        return any(is_of_dubbo(instance.metadata) for instance in self.instances)


def name_of(client: Subscriber) -> str:
    """Return how a client appears in a status."""
    # A polling program's name has its host, and its address may be that of a load balancer.
    return (
        client.client_name
        if "polls" in client.features
        else f"{client.client_name} at {client.address}"
    )


def host_of(client: Subscriber) -> str:
    """Return the host that a client connects from."""
    return client.address if client.port else client.address.rpartition(":")[0].strip("[]")


def interfaces_in(rule: Rule) -> set[str]:
    """Return the interfaces whose methods a rule selects."""
    return {pattern.partition("/")[0] for pattern in rule.match.rpc}
