"""Translates between our instances and Eureka's InstanceInfo. Pure.

Invariant: an exported InstanceInfo has only fields and types that Spring's strict reader accepts,
no matter how the instance was registered. A single instance that the reader rejects would make
every client's fetch fail.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any, without_brackets
from ssgovern.server.api.foreign.http import json_bytes, parse_json
from ssgovern.wire.pb import model_pb2

PROTOCOL = "eureka"
UP, DOWN, STARTING, OUT_OF_SERVICE, UNKNOWN = STATUSES = (
    *("UP", "DOWN", "STARTING", "OUT_OF_SERVICE", "UNKNOWN"),
)
ADDED, MODIFIED, DELETED = "ADDED", "MODIFIED", "DELETED"
NATIVE_STATUS = {
    UP: model_pb2.STATUS_UP,
    DOWN: model_pb2.STATUS_DOWN,
    STARTING: model_pb2.STATUS_STARTING,
    OUT_OF_SERVICE: model_pb2.STATUS_STOPPING,
    UNKNOWN: model_pb2.STATUS_DOWN,
}

OVERRIDE_KEY = "eureka.overridden-status"
"""The metadata key under which an operator's status override is stored. The override OUT_OF_SERVICE
does not need this key, because it is the default for a disabled instance.
"""

Info = dict[str, Any]
"""An InstanceInfo in the form of its JSON."""

_RENEWAL_S, _DURATION_S = 30, 90
_WEIGHT = 100.0
_SPACE = "\N{OPEN BOX}"
_NO_PORT = 1
"""The port of an instance that registers without a usable one. Its weight is 0."""
_INT_MAX, _LONG_MAX = 2**31 - 1, 2**63 - 1
_OWN_DATA_CENTER = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"
_AMAZON = "com.netflix.appinfo.AmazonInfo"
_TEXTS = (
    *("appGroupName", "homePageUrl", "statusPageUrl", "healthCheckUrl", "secureHealthCheckUrl"),
    *("vipAddress", "secureVipAddress", "asgName"),
)
"""The optional fields of an InstanceInfo that are stored at registration and given back to clients
unchanged.
"""


class EurekaRegistration(NamedTuple):
    """A Eureka client's registration (its InstanceInfo), converted to our model."""

    service: str
    instance: model_pb2.Instance
    lease_ms: int
    is_overridden: bool
    """Whether the client asks to be kept out of service."""
    dirty_ms: int


class Extras(NamedTuple):
    """The InstanceInfo fields that our instances lack, stored as the foreign document."""

    host_name: str
    status: str
    port: tuple[int, bool]
    secure_port: tuple[int, bool]
    country: int
    data_center: Info
    renewal_s: int
    duration_s: int
    dirty_ms: int
    texts: dict[str, str]

    @property
    def used_port(self) -> int:
        """The port that callers connect to."""
        is_secure = self.secure_port[1] and not self.port[1]
        return self.secure_port[0] if is_secure else self.port[0]

    @property
    def is_portless(self) -> bool:
        """Whether the client serves nothing, or does not know its port yet."""
        return not 0 < self.used_port <= 65535


def our_name(name: str) -> str:
    """Return our spelling of an application or an instance id; our names have no spaces."""
    return name.replace(" ", _SPACE)


def their_name(name: str) -> str:
    """The inverse of `our_name`."""
    return name.replace(_SPACE, " ")


def read_registration(app: str, info: object) -> EurekaRegistration:
    """Validate a registration for the application in the path. Raises InvalidArgumentError."""
    if not isinstance(info, dict):
        raise InvalidArgumentError("Missing instance")
    extras = _extras(info)
    address, named = _text(info.get("ipAddr")), _text(info.get("app"))
    center = info.get("dataCenterInfo")
    if not extras.host_name:
        raise InvalidArgumentError("Missing hostname")
    if not address:
        raise InvalidArgumentError("Missing ip address")
    if not named:
        raise InvalidArgumentError("Missing appName")
    if named.upper() != app.upper():
        raise InvalidArgumentError(
            f"Mismatched appName, expecting {app.upper()} but was {named.upper()}"
        )
    if not isinstance(center, dict):
        raise InvalidArgumentError("Missing dataCenterInfo")
    if not _text(center.get("name")):
        raise InvalidArgumentError("Missing dataCenterInfo Name")
    metadata = _pairs(info.get("metadata"))
    zone = extras.data_center.get("metadata", {}).get("availability-zone", "")
    zone = metadata.get("zone", zone)
    instance = model_pb2.Instance(
        id=our_name(_text(info.get("instanceId")) or extras.host_name),
        # Eureka's clients call `hostName`, so its server accepts any `ipAddr`.
        host=extras.host_name if is_any(without_brackets(address)) else address,
        port=_NO_PORT if extras.is_portless else extras.used_port,
        weight=0.0 if extras.is_portless else _WEIGHT,
        status=NATIVE_STATUS[extras.status],
        # py-eureka-client sends "default" for no zone; Nacos would show that as a separate cluster.
        zone="" if zone == "default" else zone,
    )
    # Fill the map in a loop: passing it to the protobuf constructor takes twice as long.
    pairs = instance.metadata
    for key, value in metadata.items():
        pairs[key] = value
    instance.foreign.document = json_bytes(_stored(extras))
    vip = extras.texts.get("vipAddress", "")
    overridden = info.get("overriddenStatus") or info.get("overriddenstatus")
    return EurekaRegistration(
        # Eureka upper-cases application names, but Spring clients also send the original spelling,
        # as the VIP address. So use the VIP address as the service name if the two differ only in
        # case.
        our_name(vip if vip.upper() == named.upper() else named.lower()),
        instance,
        # Add one renewal interval, so that a client that renews just in time never expires.
        (extras.duration_s + extras.renewal_s) * 1000,
        overridden == OUT_OF_SERVICE,
        extras.dirty_ms,
    )


def extras_of(instance: model_pb2.Instance) -> Extras | None:
    """Return the Eureka fields of an instance; None if it was registered in another way."""
    if instance.foreign.protocol != PROTOCOL:
        return None
    try:
        stored = parse_json(instance.foreign.document)
    except InvalidArgumentError:
        return None
    return _extras(stored) if isinstance(stored, dict) else None


def status_of(instance: model_pb2.Instance, extras: Extras | None) -> str:
    """Return the status that Eureka clients see.

    As in Eureka, an instance that is DOWN is shown as DOWN even if an operator has overridden its
    status.
    """
    if instance.unhealthy:
        return DOWN
    if instance.status != model_pb2.STATUS_UP:
        if extras is not None and NATIVE_STATUS[extras.status] == instance.status:
            return extras.status
        by_status = {model_pb2.STATUS_STARTING: STARTING, model_pb2.STATUS_STOPPING: OUT_OF_SERVICE}
        return by_status.get(instance.status, DOWN)
    if instance.out_of_service:
        return _override_of(instance)
    is_portless = extras is not None and extras.is_portless
    return UP if instance.weight > 0.0 or is_portless else OUT_OF_SERVICE


def _override_of(instance: model_pb2.Instance) -> str:
    named = instance.metadata.get(OVERRIDE_KEY)
    return named if named in (DOWN, STARTING, UNKNOWN) else OUT_OF_SERVICE


def info_of(service: str, instance: model_pb2.Instance, extras: Extras | None) -> Info:
    """Return the InstanceInfo of an instance, without `actionType`."""
    since_ms = instance.registered_at_ms
    status = status_of(instance, extras)
    pairs = sorted(instance.metadata.items())
    metadata = {key: value for key, value in pairs if key not in ("@class", OVERRIDE_KEY)}
    if extras is None:
        extras = _assumed(service, instance)
        for key, value in (("zone", instance.zone), ("version", instance.version)):
            if value:
                metadata.setdefault(key, value)
    return {
        "instanceId": their_name(instance.id),
        "hostName": extras.host_name or instance.host,
        "app": their_name(service.upper()),
        "ipAddr": instance.host,
        "status": status,
        "overriddenStatus": _override_of(instance) if instance.out_of_service else UNKNOWN,
        "port": _port_info(extras.port),
        "securePort": _port_info(extras.secure_port),
        "countryId": extras.country,
        "dataCenterInfo": extras.data_center,
        "leaseInfo": {
            "renewalIntervalInSecs": extras.renewal_s,
            "durationInSecs": extras.duration_s,
            "registrationTimestamp": since_ms,
            # Report the registration time as the time of the last renewal. Renewals are not written
            # to the log, so only one node knows the real time.
            "lastRenewalTimestamp": since_ms,
            "evictionTimestamp": 0,
            "serviceUpTimestamp": since_ms if instance.status == model_pb2.STATUS_UP else 0,
        },
        "metadata": metadata,
        **extras.texts,
        "isCoordinatingDiscoveryServer": "false",
        "lastUpdatedTimestamp": str(since_ms),
        "lastDirtyTimestamp": str(extras.dirty_ms),
    }


def _assumed(service: str, instance: model_pb2.Instance) -> Extras:
    """Return default Eureka fields for an instance that was not registered through Eureka."""
    is_secure = instance.metadata.get("secure", "").lower() == "true"
    scheme = "https" if is_secure else "http"
    return Extras(
        host_name=instance.host,
        status=UP,
        port=(instance.port, not is_secure),
        secure_port=(instance.port if is_secure else 443, is_secure),
        country=1,
        data_center=_data_center(None),
        renewal_s=_RENEWAL_S,
        duration_s=_DURATION_S,
        dirty_ms=instance.registered_at_ms,
        texts={
            "homePageUrl": f"{scheme}://{instance_id(instance.host, instance.port)}/",
            "vipAddress": service,
            "secureVipAddress": service,
        },
    )


# --- reading leniently --------------------------------------------------------------------


def _extras(info: Mapping[str, object]) -> Extras:
    lease = info.get("leaseInfo")
    times = lease if isinstance(lease, dict) else {}
    status = _text(info.get("status")).upper() or UP
    return Extras(
        host_name=_text(info.get("hostName")),
        status=status if status in STATUSES else UNKNOWN,
        port=_port(info.get("port"), 7001, is_open=True),
        secure_port=_port(info.get("securePort"), 7002, is_open=False),
        country=_number(info.get("countryId"), 1),
        data_center=_data_center(info.get("dataCenterInfo")),
        renewal_s=_number(times.get("renewalIntervalInSecs"), 0) or _RENEWAL_S,
        duration_s=_number(times.get("durationInSecs"), 0) or _DURATION_S,
        dirty_ms=_number(info.get("lastDirtyTimestamp"), 0, _LONG_MAX),
        texts={name: text for name in _TEXTS if name in info and (text := _text(info[name]))},
    )


def _stored(extras: Extras) -> Info:
    """Return the extras as a partial InstanceInfo for storage; the inverse of `_extras`."""
    is_usual = extras.data_center["name"] == "MyOwn"
    return {
        "hostName": extras.host_name,
        "status": extras.status,
        "port": _port_info(extras.port),
        "securePort": _port_info(extras.secure_port),
        "countryId": extras.country,
        **({} if is_usual else {"dataCenterInfo": extras.data_center}),
        "leaseInfo": {
            "renewalIntervalInSecs": extras.renewal_s,
            "durationInSecs": extras.duration_s,
        },
        "lastDirtyTimestamp": extras.dirty_ms,
        **extras.texts,
    }


def _text(value: object) -> str:
    if isinstance(value, str):
        return value
    return "" if value is None else json.dumps(value, ensure_ascii=False)


def _number(value: object, default: int, most: int = _INT_MAX) -> int:
    if type(value) is int:
        return value if 0 <= value <= most else default
    if not isinstance(value, str):
        return default
    text = value.strip()
    is_number = text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= most
    return int(text) if is_number else default


def _port(value: object, default: int, *, is_open: bool) -> tuple[int, bool]:
    if not isinstance(value, dict):
        return _port_number(value, default), is_open
    enabled = value.get("@enabled")
    if enabled is not None:
        is_open = _text(enabled).lower() == "true"
    return _port_number(value.get("$"), default), is_open


def _port_number(value: object, default: int) -> int:
    # Spring's `server.port=-1` switches the web server off.
    return -1 if value in (-1, "-1") else _number(value, default)


def _port_info(port: tuple[int, bool]) -> Info:
    return {"$": port[0], "@enabled": "true" if port[1] else "false"}


def _pairs(value: object) -> dict[str, str]:
    """Return metadata as strings, without the key `@class` that Java adds to an empty map."""
    if not isinstance(value, dict):
        return {}
    return {key: _text(element) for key, element in value.items() if key and key != "@class"}


def _data_center(value: object) -> Info:
    """Normalize `dataCenterInfo` to Amazon or MyOwn, the two forms that Java clients can read."""
    if isinstance(value, dict) and value.get("name") == "Amazon":
        return {"@class": _AMAZON, "name": "Amazon", "metadata": _pairs(value.get("metadata"))}
    return {"@class": _OWN_DATA_CENTER, "name": "MyOwn"}
