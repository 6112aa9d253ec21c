"""Reads and writes a Eureka server during a migration.

Names and fields are translated in the same way as on our own Eureka port.
"""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import quote

from ssgovern.bridges.migrate.copies import (
    SideInstance,
    metadata_for_export,
    with_our_port,
    with_their_port,
)
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.bridges.migrate.sides.shapes import (
    OUR_WEIGHT_OF_ONE,
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
)
from ssgovern.bridges.migrate.sides.side import NameFilter, OldRegistryDownError, lost_among
from ssgovern.model import Instance, Status
from ssgovern.protocols.eureka.document import our_name, their_name

_OUT_OF_SERVICE = "OUT_OF_SERVICE"
_STATUS_OF = {"UP": Status.UP, _OUT_OF_SERVICE: Status.UP, "STARTING": Status.STARTING}
_XML_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
_NOT_IN_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
_RENEWAL_S = 30


class EurekaSide:
    """Reads and writes Eureka's REST interface."""

    title = "Eureka"
    # A write takes a while to appear in Eureka's list, which is cached and refreshed every 30 s.
    traits = TargetTraits(lag_s=65.0)

    def __init__(
        self, http: OldRegistryHttp, credentials: str, ttl_s: float, wall_ms: Callable[[], int]
    ) -> None:
        self._http = http
        self._ttl_s = math.ceil(ttl_s)
        self._wall_ms = wall_ms
        self._headers = {"Content-Type": "application/json"}
        if credentials:
            encoded = base64.b64encode(credentials.encode()).decode()
            http.secrets |= {"password": credentials.split(":", 1)[-1], "header": encoded}
            self._headers["Authorization"] = f"Basic {encoded}"

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Fetch all applications."""
        answer = await self._send("GET", "/apps/")
        if answer.status == 403:
            raise OldRegistryDownError(
                f"Eureka answered 403 to {answer.request}; wait if it has just started, or give"
                " credentials with enough rights"
            )
        return [
            instance
            for instance in read_eureka(self._http.json_of(answer))
            if wanted(instance.service)
        ]

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register the copy of one of our instances in Eureka.

        A registration cannot switch an instance between UP and OUT_OF_SERVICE. Nor can deleting
        the status override, because Eureka records none for the status that an instance already
        has. Only setting the status works in every case.
        """
        info = eureka_info(copy, self._ttl_s, self._wall_ms())
        status, path = {"value": info["status"]}, _path(copy)
        body = json.dumps({"instance": info}).encode()
        self._http.checked(await self._send("POST", path.rpartition("/")[0], body=body))
        if info["status"] in ("UP", _OUT_OF_SERVICE):
            self._http.checked(await self._send("PUT", f"{path}/status", status))
        if info["status"] == "UP":
            # An override of UP would overrule the next registration as OUT_OF_SERVICE.
            self._check_unless_gone(await self._send("DELETE", f"{path}/status", status))
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Cancel a copy's lease."""
        self._check_unless_gone(await self._send("DELETE", _path(copy)))

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Send a heartbeat for each instance that was copied to Eureka."""

        async def renew_one(copy: SideInstance) -> bool:
            return self._check_unless_gone(await self._send("PUT", _path(copy)))

        return await lost_among(copies, renew_one)

    def _check_unless_gone(self, answer: OldAnswer) -> bool:
        if answer.status != 404:
            self._http.checked(answer)
        return answer.status != 404

    async def _send(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: bytes = b""
    ) -> OldAnswer:
        return await self._http.send(method, path, query, body, self._headers)


def read_eureka(document: object) -> list[SideInstance]:
    """Return the instances in the answer to a full fetch. Raises OldRegistryError."""
    root = object_in(object_in(document, "applications").get("applications"), "applications")
    return [
        _listing(text_in(application.get("name")), info)
        for application in _one_or_many(root.get("application"), "application")
        for info in _one_or_many(application.get("instance"), "instance")
    ]


def eureka_info(copy: SideInstance, ttl_s: int, now_ms: int) -> dict[str, Any]:
    """Return Eureka's `InstanceInfo` document for an instance that is copied to Eureka."""
    instance, service = with_their_port(copy.instance), their_name(copy.service)
    metadata = metadata_for_export(instance)
    if instance.weight not in (0.0, OUR_WEIGHT_OF_ONE):
        # Eureka has no weights, but Spring Cloud LoadBalancer reads this key.
        metadata.setdefault("weight", str(math.ceil(instance.weight / OUR_WEIGHT_OF_ONE)))
    is_secure = metadata.get("secure", "").lower() == "true"
    return {
        "instanceId": instance.id,
        "hostName": instance.host,
        "ipAddr": instance.host,
        "app": service.upper(),
        "vipAddress": service,
        "secureVipAddress": service,
        "status": _status_for(instance),
        "port": {"$": instance.port, "@enabled": str(not is_secure).lower()},
        "securePort": {
            "$": instance.port if is_secure else 443,
            "@enabled": str(is_secure).lower(),
        },
        "homePageUrl": f"{'https' if is_secure else 'http'}://{instance.address}/",
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
            "name": "MyOwn",
        },
        "leaseInfo": {
            "renewalIntervalInSecs": max(1, min(_RENEWAL_S, ttl_s // 3)),
            "durationInSecs": ttl_s,
        },
        # Eureka writes metadata keys as XML element names, so one invalid name would break every
        # client that reads XML.
        "metadata": {
            key: _NOT_IN_XML.sub("", value)
            for key, value in metadata.items()
            if _XML_NAME.fullmatch(key)
        },
        "lastDirtyTimestamp": str(now_ms),
    }


def _status_for(instance: Instance) -> str:
    if not instance.healthy or instance.status is Status.DOWN:
        return "DOWN"
    if instance.status is Status.STARTING:
        return "STARTING"
    return "UP" if instance.available else _OUT_OF_SERVICE


def _listing(app: str, info: dict[str, Any]) -> SideInstance:
    metadata = pairs_in(info.get("metadata"))
    metadata.pop("@class", None)
    port, is_open = _port(info.get("port"), is_open=True)
    secure_port, is_secure = _port(info.get("securePort"), is_open=False)
    if is_secure and not is_open:
        port = secure_port
        metadata.setdefault("secure", "true")
    center = info.get("dataCenterInfo")
    placement = pairs_in(center.get("metadata") if isinstance(center, dict) else None)
    status = text_in(info.get("status"))
    overridden = info.get("overriddenStatus") or info.get("overriddenstatus")
    host_name, vip = text_in(info.get("hostName")), text_in(info.get("vipAddress"))
    instance = Instance(
        id=our_name(text_in(info.get("instanceId")) or host_name),
        host=text_in(info.get("ipAddr")) or host_name,
        port=port,
        status=_STATUS_OF.get(status, Status.DOWN),
        enabled=_OUT_OF_SERVICE not in (status, overridden),
        zone=metadata.get("zone", placement.get("availability-zone", "")),
        metadata=metadata,
    )
    service = our_name(vip if vip.upper() == app.upper() else app.lower())
    return SideInstance(service, with_our_port(instance))


def _port(value: object, *, is_open: bool) -> tuple[int, bool]:
    if not isinstance(value, dict):
        return int(number_in(value, 0)), is_open
    enabled = text_in(value.get("@enabled", is_open)).lower() == "true"
    return int(number_in(value.get("$"), 0)), enabled


def _one_or_many(value: object, what: str) -> list[dict[str, Any]]:
    """Return a JSON value as a list of objects.

    Old Eureka servers write a list with one element as that element alone, and omit an empty list.
    """
    return objects_in([value] if isinstance(value, dict) else [] if value is None else value, what)


def _path(copy: SideInstance) -> str:
    app = their_name(copy.service).upper()
    return f"/apps/{quote(app, safe='')}/{quote(copy.instance.id, safe='')}"
