"""Plans the Services and EndpointSlices, or the ServiceEntries, of exported services. Pure.

Invariants: only objects with this exporter's label are changed or deleted, and only in the version
that was read; a Service outlives its instances, so that it keeps its cluster address.
"""

from __future__ import annotations

import hashlib
import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ssgovern.bridges.kubernetes.objects import (
    EXPORTED_BY,
    SERVICE,
    SERVICE_ENTRIES,
    SERVICES,
    SLICE_OF,
    SLICES,
    KubeObject,
    ObjectKind,
    annotation_of,
    labels_of,
    name_of,
)
from ssgovern.bridges.migrate.copies import SideInstance, is_portless
from ssgovern.bridges.migrate.sides.side import NameFilter
from ssgovern.model import Instance

LABEL_VALUE = re.compile(r"[A-Za-z0-9]([-\w.]{0,61}[A-Za-z0-9])?", re.ASCII)
ISTIO_DOMAIN = "ss-govern.internal"
_SERVICE_NAME = re.compile(r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
_HOST_NAME = re.compile(r"([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
_SLICE_ENDPOINTS_MAX = 1000


class ObjectChange(NamedTuple):
    """A request to the API server. `body` is the object, a merge patch, or options to delete."""

    method: Literal["POST", "PATCH", "DELETE"]
    kind: ObjectKind
    name: str
    body: KubeObject


@dataclass(slots=True)
class ExportPlan:
    """The changes by the name of their Service. Each needs the earlier ones of its list."""

    changes: defaultdict[str, list[ObjectChange]] = field(default_factory=lambda: defaultdict(list))
    problems: dict[str, str] = field(default_factory=dict)
    """Why a service, or some of its instances, cannot be exported."""


def kubernetes_name(service: str) -> str:
    """Return the name under which a service is exported."""
    plain = re.sub(r"[_.:]", "-", service.lower())
    if _SERVICE_NAME.fullmatch(plain):
        return plain
    start = re.sub(r"[^a-z0-9]+", "-", f"s-{plain}")[:50].rstrip("-")
    return f"{start}-{hashlib.sha256(service.encode()).hexdigest()[:8]}"


@dataclass(frozen=True, slots=True)
class Exporter:
    """`ports` has the Service's port for each pattern of names; the first match decides."""

    name: str
    ports: Mapping[str, int]
    is_istio: bool = False

    @property
    def kinds(self) -> tuple[ObjectKind, ...]:
        """The kinds that it writes. The first is the one that has the service's name."""
        return (SERVICE_ENTRIES,) if self.is_istio else (SERVICES, SLICES)

    def owns(self, found: KubeObject) -> bool:
        """Whether this exporter has made an object."""
        return labels_of(found).get(EXPORTED_BY) == self.name

    def port_of(self, service: str) -> int | None:
        """Return the port of a service's Service; None if the service is not exported."""
        return next(
            (n for pattern, n in self.ports.items() if NameFilter((pattern,))(service)), None
        )

    def plan(
        self, ours: Iterable[SideInstance], found: Mapping[ObjectKind, Mapping[str, KubeObject]]
    ) -> ExportPlan:
        """Return the changes that make the objects match our instances."""
        plan, named = ExportPlan(), found[self.kinds[0]]
        instances: defaultdict[str, list[Instance]] = defaultdict(list)
        for instance in ours:
            instances[instance.service].append(instance.instance)
        holders = {
            name: annotation_of(resource, SERVICE)
            for name, resource in named.items()
            if self.owns(resource)
        }
        kept = set()
        for service in sorted(
            instances, key=lambda instance: (instance != kubernetes_name(instance), instance)
        ):
            if (port := self.port_of(service)) is None:
                continue
            name = kubernetes_name(service)
            if name in named and name not in holders:
                plan.problems[service] = (
                    f"{service} is not exported: the {self.kinds[0].name} {name} is not ours"
                )
            elif holders.get(name) not in (None, service) and holders[name] in instances:
                plan.problems[service] = f"{service} is not exported: {holders[name]} is {name}"
            else:
                holders[name] = service
                usable = self._usable(service, instances[service], plan)
                for kind, wanted in self._objects(service, port, usable):
                    kept.add((kind, name_of(wanted)))
                    present = found[kind].get(name_of(wanted))
                    if kind is SERVICES:
                        wanted["spec"] |= _families(service, usable, present, plan)
                    if present is None or self.owns(present):
                        plan.changes[name] += _changes(kind, wanted, present)
        kept |= {
            (SERVICES, name) for name, holder in holders.items() if self.port_of(holder) is not None
        }
        for kind in reversed(self.kinds):
            for name, present in found[kind].items():
                if self.owns(present) and (kind, name) not in kept:
                    seen = {key: present["metadata"][key] for key in ("uid", "resourceVersion")}
                    plan.changes[labels_of(present).get(SLICE_OF, name)].append(
                        ObjectChange("DELETE", kind, name, {"preconditions": seen})
                    )
        return plan

    def _usable(self, service: str, instances: list[Instance], plan: ExportPlan) -> list[Instance]:
        """Return one instance for each valid address. One invalid address fails a whole object."""
        usable: dict[tuple[str, int], Instance] = {}
        for instance in sorted(
            instances,
            key=lambda registered: (
                registered.host,
                registered.port,
                registered.available,
                registered.id,
            ),
        ):
            is_name = self.is_istio and _HOST_NAME.fullmatch(instance.host.lower())
            if not (_family(instance.host) or (is_name and instance.host.lower() != "localhost")):
                plan.problems[service] = (
                    f"{service} is exported without {instance.address}: Kubernetes accepts only IP"
                    " addresses that other machines can reach"
                )
            elif not is_portless(instance):
                usable[instance.host, instance.port] = instance
        return list(usable.values())

    def _objects(
        self, service: str, port: int, instances: Sequence[Instance]
    ) -> Iterator[tuple[ObjectKind, KubeObject]]:
        name = kubernetes_name(service)
        is_grpc = any(instance.metadata.get("protocol") == "grpc" for instance in instances)
        # Meshes and gateways take the protocol from the port's name.
        protocol = "grpc" if is_grpc else "http" if port == 80 else "tcp"

        def made(
            kind: ObjectKind, name: str, labels: dict[str, str], **fields: object
        ) -> tuple[ObjectKind, KubeObject]:
            metadata = {
                "name": name,
                "labels": {EXPORTED_BY: self.name, **labels},
                "annotations": {SERVICE: service},
            }
            head = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata}
            return kind, head | fields

        if self.is_istio:
            if available := [instance for instance in instances if instance.available]:
                yield made(SERVICE_ENTRIES, name, {}, spec=_entry(name, port, protocol, available))
            return
        yield made(SERVICES, name, {}, spec={"ports": [{"name": protocol, "port": port}]})
        groups: defaultdict[tuple[str, int], list[KubeObject]] = defaultdict(list)
        for instance in instances:
            groups[_family(instance.host), instance.port].append(_endpoint(instance))
        for (family, number), endpoints in groups.items():
            for start in range(0, len(endpoints), _SLICE_ENDPOINTS_MAX):
                yield made(
                    SLICES,
                    f"{name}.{family.lower()}-{number}-{start // _SLICE_ENDPOINTS_MAX}",
                    {SLICE_OF: name, "endpointslice.kubernetes.io/managed-by": "ss-govern"},
                    addressType=family,
                    ports=[{"name": protocol, "port": number}],
                    endpoints=endpoints[start : start + _SLICE_ENDPOINTS_MAX],
                )


def _family(host: str) -> str:
    """Return `IPv4` or `IPv6`; an empty text for an address that no slice may hold."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return ""
    is_local = address.is_loopback or address.is_link_local or "%" in host
    is_mapped = getattr(address, "ipv4_mapped", None) is not None
    if is_local or is_mapped or address.is_unspecified or address.is_multicast:
        return ""
    return f"IPv{address.version}"


def _families(
    service: str, instances: Sequence[Instance], present: KubeObject | None, plan: ExportPlan
) -> KubeObject:
    """Return the fields that give a Service an address in each family of its instances.

    A Service's address leads only to endpoints of its own family. An existing Service can gain the
    second family, but cannot change its first.
    """
    needed = {_family(instance.host) for instance in instances}
    both = {"ipFamilyPolicy": "PreferDualStack"}
    if present is None:
        return {"ipFamilies": list(needed)} if len(needed) == 1 else both if needed else {}
    spec = present.get("spec", {})
    has = set(spec.get("ipFamilies", needed))
    if needed - has and spec.get("ipFamilyPolicy", "SingleStack") == "SingleStack":
        return both
    if needed - has:
        plan.problems[service] = (
            f"{service} is exported without its {min(needed - has)} instances: this Kubernetes"
            " cluster has no such addresses for Services"
        )
    elif needed and has - needed:
        plan.problems[service] = (
            f"{service} has no {min(has - needed)} instance, so its Service refuses such"
            f" connections: if that stays so, delete the Service {kubernetes_name(service)}, and"
            " it is made again"
        )
    return {}


def _endpoint(instance: Instance) -> KubeObject:
    address = str(ipaddress.ip_address(instance.host))
    return {"addresses": [address], "conditions": {"ready": instance.available}}


def _entry(name: str, port: int, protocol: str, instances: Sequence[Instance]) -> KubeObject:
    def endpoint(instance: Instance) -> KubeObject:
        labels = {"version": instance.version, "lane": instance.metadata.get("lane", "")}
        return {
            "address": instance.host.lower(),
            "ports": {protocol: instance.port},
            "weight": max(1, round(instance.weight)),
            "labels": {key: label for key, label in labels.items() if LABEL_VALUE.fullmatch(label)},
        }

    return {
        "hosts": [f"{name}.{ISTIO_DOMAIN}"],
        "location": "MESH_EXTERNAL",
        "resolution": "STATIC" if all(_family(instance.host) for instance in instances) else "DNS",
        "ports": [{"name": protocol, "number": port, "protocol": protocol.upper()}],
        "endpoints": [endpoint(instance) for instance in instances],
    }


def _changes(kind: ObjectKind, wanted: KubeObject, found: KubeObject | None) -> list[ObjectChange]:
    name = name_of(wanted)
    if found is None:
        # Not server-side apply, which would merge into an object that somebody has just made.
        return [ObjectChange("POST", kind, name, wanted)]
    # The items of a list lack their kind.
    fields = {key: value for key, value in wanted.items() if key not in ("apiVersion", "kind")}
    if _is_within(fields, found):
        return []
    metadata = wanted["metadata"] | {"resourceVersion": found["metadata"]["resourceVersion"]}
    return [ObjectChange("PATCH", kind, name, fields | {"metadata": metadata})]


def _is_within(wanted: object, found: object, key: str = "") -> bool:
    """Whether a value is as wanted, apart from fields that the server or an operator has added."""
    if isinstance(wanted, dict) and isinstance(found, dict) and key != "labels":
        return all(
            _is_within(field_value, found.get(name), "" if key == "metadata" else name)
            for name, field_value in wanted.items()
        )
    if isinstance(wanted, list) and isinstance(found, list):
        return len(wanted) == len(found) and all(map(_is_within, wanted, found, strict=False))
    return wanted == found or (wanted == {} and found is None)
