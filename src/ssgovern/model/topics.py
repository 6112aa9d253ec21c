"""Topics: services and other objects that clients can subscribe to.

A service's topic is its key. A capability other than the registry prefixes the group with its own
name, as in `config@@default`. No node accepts `@@` in a service's group, so topics never collide,
even on a node that lacks the capability.

Two rules about its name place a topic in the same shard as a related topic:
- `@SERVICE/...` is in the shard of that service in the same namespace and group, so subscribers of
  both see revisions of one log. SERVICE ends at the last slash.
- `NAME.schema.json` is in the shard of NAME, so a node that holds an item also holds its schema.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.model.names import ServiceKey

SCHEMA = ".schema.json"
"""The suffix that turns an item's name into the name of its JSON Schema."""
_JOINT = "@@"


class Usage(NamedTuple):
    """Which version of a topic, such as a configuration item, a program uses or has rejected."""

    version: int = 0
    """The version that the program uses, or 0 if it uses none."""
    rejection: str = ""
    """Why the program rejected the newest version that it received. Empty if it accepted that
    version.
    """
    rejected_revision: int = 0
    """The revision at which the rejected version was published."""
    warning: str = ""
    """A likely mistake in the version that the program uses, such as a misspelt key."""


UNVERSIONED = Usage()


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def topic_of(capability: str, key: ServiceKey) -> ServiceKey:
    """Return the topic for a capability's key."""
    return ServiceKey(key.namespace, f"{capability}{_JOINT}{key.group}", key.service)


def is_service(group: str) -> bool:
    """Whether the topics of a group are services."""
    return _JOINT not in group


def split_group(group: str) -> tuple[str, str]:
    """Split a topic's group, such as `config@@default`, into the capability and the group name.

    The capability is an empty string if the topic is a service.
    """
    capability, joint, plain = group.partition(_JOINT)
    return (capability, plain) if joint else ("", group)


def under(prefix: ServiceKey) -> ServiceKey:
    """Return the key that stands for all names with a prefix. No real name has a star."""
    return prefix._replace(service=f"{prefix.service}*")


def home_of(namespace: str, group: str, name: str) -> tuple[str, str, str]:
    """Return the key that is hashed to find a topic's shard."""
    if is_service(group):
        return namespace, group, name
    while name.endswith(SCHEMA) and name != SCHEMA:
        name = name.removesuffix(SCHEMA)
    if name[:1] == "@":
        service, slash, _ = name[1:].rpartition("/")
        if slash and service:
            return namespace, split_group(group)[1], service
    return namespace, group, name
