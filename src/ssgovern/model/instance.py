"""One running copy of a service, as callers see it.

Three independent fields describe its state. The instance reports `status`, the registry measures
`healthy`, and an operator sets `enabled`, which survives re-registration.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model.health import HealthCheck
from ssgovern.model.hosts import why_uncallable, without_brackets
from ssgovern.model.names import check_instance_id, check_text

_USUAL = re.compile(r"[!-)+->A-~]*")
"""Matches printable ASCII without space, `*`, `?` and `@`. Every field allows these characters."""

_NO_METADATA: Mapping[str, str] = MappingProxyType({})


class Status(IntEnum):
    """The status that an instance reports for itself."""

    UP = 0
    STARTING = 1
    STOPPING = 2
    DOWN = 3


@dataclass(frozen=True, slots=True)
class Instance:
    """An immutable snapshot of an instance.

    `weight` is relative to the other instances, and an instance with weight 0 gets no traffic.
    `revision` is the shard revision of its last change, or 0 if it is not registered.
    `registered_at_ms` is wall time, for display. `lease_ms` is the TTL of its lease (0 if it has
    none). `checks` are the health checks that the registry runs, with their latest results.
    """

    id: str
    host: str
    port: int
    weight: float = 100.0
    status: Status = Status.UP
    healthy: bool = True
    enabled: bool = True
    ephemeral: bool = True
    zone: str = ""
    version: str = ""
    metadata: Mapping[str, str] = field(default_factory=lambda: _NO_METADATA)
    revision: int = 0
    registered_at_ms: int = 0
    lease_ms: int = 0
    checks: tuple[HealthCheck, ...] = ()

    @property
    def available(self) -> bool:
        """Whether callers should send traffic to this instance."""
        return self.status is Status.UP and self.healthy and self.enabled and self.weight > 0.0

    @property
    def address(self) -> str:
        """`host:port`, with brackets around an IPv6 address."""
        return instance_id(self.host, self.port)


def instance_id(host: str, port: int) -> str:
    """Return the default id of an instance: `host:port`."""
    host = without_brackets(host)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def check_instance(
    instance_id: str,
    host: str,
    port: int,
    weight: float,
    zone: str,
    version: str,
    *,
    any_host: bool = False,
) -> None:
    """Raise unless these fields are valid for a registration. See also `check_metadata`.

    `any_host` also accepts hosts that callers cannot connect to, such as 0.0.0.0. It exists for
    compatibility with older clients and stored data.
    """
    if not any_host and (why := why_uncallable(host)):
        raise InvalidArgumentError(why, field="host")
    together = f"{instance_id}{host}{zone}{version}"
    if (
        len(together) <= limits.ZONE_BYTES_MAX
        and instance_id
        and host
        and 1 <= port <= 65535
        and 0.0 <= weight <= limits.WEIGHT_MAX
        and _USUAL.fullmatch(together)
    ):
        # Fast path for common values; others are checked field by field.
        return
    check_instance_id(instance_id)
    if not host:
        raise InvalidArgumentError("host is empty", field="host")
    check_text("host", host, limits.HOST_BYTES_MAX)
    if " " in host:
        raise InvalidArgumentError(f"host {host!r} has a space in it", field="host")
    if not 1 <= port <= 65535:
        raise InvalidArgumentError(f"port {port}: allowed are 1 to 65535", field="port")
    check_weight(weight)
    if zone:
        check_text("zone", zone, limits.ZONE_BYTES_MAX)
    if version:
        check_text("version", version, limits.VERSION_BYTES_MAX)


def check_weight(weight: float) -> None:
    """Raise unless the weight is a finite number from 0 to `limits.WEIGHT_MAX`."""
    if not 0.0 <= weight <= limits.WEIGHT_MAX or math.isnan(weight):
        raise InvalidArgumentError(
            f"weight {weight}: allowed are 0 to {limits.WEIGHT_MAX:g}", field="weight"
        )


def version_in(metadata: Mapping[str, str], key: str = "version") -> str:
    """Return the metadata `version`, or "" if it is missing or not valid as an instance's version.

    Other registries have no field for the version, so their clients send it as metadata.
    """
    version = metadata.get(key, "")
    is_valid = version.isprintable() and len(version.encode()) <= limits.VERSION_BYTES_MAX
    return version if is_valid else ""


def version_of(instance: Instance) -> str:
    """Return the version by which rules select an instance: its own, or else its metadata's."""
    version = instance.version or version_in(instance.metadata)
    # Dubbo reserves `version` for interfaces, so its applications state theirs under another key.
    if not version and (of_application := version_in(instance.metadata, "application.version")):
        return of_application if is_of_dubbo(instance.metadata) else ""
    return version


DUBBO_PREFIXES = ("providers:", "consumers:")
"""Dubbo registers a service with such a name for each interface of an application."""


def is_of_dubbo(metadata: Mapping[str, str]) -> bool:
    """Whether metadata is that of a Dubbo application's instance."""
    return any(key.startswith("dubbo.") for key in metadata)


def for_http(instances: Sequence[Instance]) -> Sequence[Instance]:
    """Leave out Dubbo's ports, which Dubbo 3 registers under the application's name too.

    A service that has only those keeps them: its caller has chosen it, and Triple can serve HTTP.
    """
    return [instance for instance in instances if _serves_http(instance)] or instances


def _serves_http(instance: Instance) -> bool:
    """The starter's `Target.Instance.servesHttp` decides in the same way."""
    metadata = instance.metadata
    return (
        not any(key.startswith("dubbo.metadata") for key in metadata)
        # Spring Cloud Alibaba 2.2 describes Dubbo in the metadata of the HTTP instance.
        or metadata.get("preserved.register.source") == "SPRING_CLOUD"
        or f'{instance.port},"protocol":"rest"' in metadata.get("dubbo.endpoints", "")
        or metadata.get("ssg-http") == "true"
    )


def dubbo_ports(port: int, metadata: Mapping[str, str]) -> list[int]:
    """Return the ports of all protocols of a Dubbo application's instance."""
    ports: list[object] = [port]
    # Any client can write this metadata, so a malformed value must not raise.
    with suppress(ValueError, TypeError, KeyError, RecursionError):
        ports += [endpoint["port"] for endpoint in json.loads(metadata.get("dubbo.endpoints", ""))]
    return sorted({candidate for candidate in ports if isinstance(candidate, int)})


def application_of(service: str, metadata: Mapping[str, str]) -> str:
    """Return an instance's application: its service, unless that is one of Dubbo's interfaces."""
    return metadata.get("application", "") if service.startswith(DUBBO_PREFIXES) else service


def count_processes(instances: Sequence[Instance]) -> int:
    """Count a process with Spring Cloud and Dubbo once, although it registers both of its ports."""
    of_dubbo = sum(is_of_dubbo(instance.metadata) for instance in instances)
    return max(of_dubbo, len(instances) - of_dubbo)


def check_metadata(metadata: Mapping[str, str], size_bytes: int | None = None) -> None:
    """Raise unless the metadata is within the limits. Values may be any text.

    `size_bytes` is an optional upper bound on its encoded size, which enables a fast path.
    """
    keys = "".join(metadata)
    if (
        len(metadata) <= limits.METADATA_PAIRS_MAX
        and len(keys) <= limits.METADATA_KEY_BYTES_MAX
        and size_bytes is not None
        and size_bytes <= limits.METADATA_VALUE_BYTES_MAX
        and keys.isascii()
        and keys.isprintable()
        and "" not in metadata
    ):
        return
    if len(metadata) > limits.METADATA_PAIRS_MAX:
        raise LimitExceededError(
            f"{len(metadata)} metadata pairs: at most {limits.METADATA_PAIRS_MAX} are allowed",
            field="metadata",
            limit=limits.METADATA_PAIRS_MAX,
        )
    for key, value in metadata.items():
        if not key:
            raise InvalidArgumentError("metadata key is empty", field="metadata")
        check_text("metadata key", key, limits.METADATA_KEY_BYTES_MAX)
        if len(value) * 4 > limits.METADATA_VALUE_BYTES_MAX and (
            len(value.encode()) > limits.METADATA_VALUE_BYTES_MAX
        ):
            raise LimitExceededError(
                f"metadata value of {key!r} is longer than {limits.METADATA_VALUE_BYTES_MAX} bytes",
                field="metadata",
                limit=limits.METADATA_VALUE_BYTES_MAX,
            )
