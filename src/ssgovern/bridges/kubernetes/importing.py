"""Reads instances out of Services, their EndpointSlices and their pods' labels. Pure.

Invariants: what we export is never imported; no instance appears without its pod's labels, because
an instance without its version would escape a rollout's rule.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ssgovern.bridges.kubernetes.objects import (
    EXPORTED_BY,
    IMPORT,
    LANE_LABELS,
    PORT,
    SERVICE,
    SLICE_OF,
    VERSION_LABELS,
    KubeObject,
    annotation_of,
    first_label,
    labels_of,
)
from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, PutCopy, TargetTraits
from ssgovern.model import Instance, Status


@dataclass(slots=True)
class Imports:
    """The instances that the labelled Services have."""

    instances: list[SideInstance] = field(default_factory=list)
    unclear: dict[str, str] = field(default_factory=dict)
    """The services whose instances cannot be told, each with the reason."""
    skipped: dict[str, str] = field(default_factory=dict)
    """The labelled Services that cannot have instances, each with the reason."""
    empty: set[str] = field(default_factory=set)
    """The namespaces without a labelled Service."""

    def add_namespace(
        self,
        namespace: str,
        services: Mapping[str, KubeObject],
        slices: Mapping[str, KubeObject],
        pods: Mapping[str, KubeObject],
    ) -> None:
        """Add the instances of one Kubernetes namespace. The objects are given by name."""
        slices_of: defaultdict[str, list[KubeObject]] = defaultdict(list)
        for endpoint_slice in slices.values():
            if EXPORTED_BY not in labels_of(endpoint_slice):
                slices_of[labels_of(endpoint_slice).get(SLICE_OF, "")].append(endpoint_slice)
        self.empty.add(namespace)
        for name, service in services.items():
            if labels_of(service).get(IMPORT, "").lower() != "true":
                continue
            self.empty.discard(namespace)
            if service["spec"].get("type") == "ExternalName":
                self.skipped[f"{namespace}/{name}"] = (
                    f"the Service {namespace}/{name} is not imported: an ExternalName has no pods;"
                    " use `ss-govern register --host`"
                )
                continue
            ours = annotation_of(service, SERVICE) or name
            if (port := _chosen_port(service)) is None:
                self.unclear[ours] = (
                    f"the Service {namespace}/{name} has no port {annotation_of(service, PORT)}"
                ).strip() + f", so {ours} stays as it is; name one in the annotation {PORT}"
                continue
            # A pod with two addresses is one instance.
            family = (service["spec"].get("ipFamilies") or ["IPv4"])[0]
            self.instances += [
                SideInstance(ours, instance)
                for endpoint_slice in slices_of[name]
                if endpoint_slice["addressType"] in (family, "FQDN")
                for instance in _instances(namespace, endpoint_slice, port, pods)
            ]


def _chosen_port(service: KubeObject) -> KubeObject | None:
    wanted = annotation_of(service, PORT)
    ports: list[KubeObject] = service["spec"].get("ports") or []
    named = [port for port in ports if wanted in ("", port.get("name"), str(port["port"]))]
    targeted = [port for port in ports if wanted == str(port.get("targetPort"))]
    return next(iter(named or targeted), None)


def _port_metadata(port: KubeObject) -> dict[str, str]:
    # gRPC ports often have a transport, such as kubernetes.io/h2c, as their `appProtocol`.
    declared, named = (
        port.get(key, "").lower().partition("-")[0] for key in ("appProtocol", "name")
    )
    return {
        "protocol": "grpc" if "grpc" in (declared, named) else "",
        "secure": "true" if (declared or named) == "https" else "",
    }


def _instances(
    namespace: str, listed: KubeObject, port: KubeObject, pods: Mapping[str, KubeObject]
) -> Iterator[Instance]:
    name = port.get("name", "")
    # A named target port may have another number in each slice, or be missing from some.
    numbers = [
        slice_port.get("port")
        for slice_port in listed.get("ports") or ()
        if slice_port.get("name", "") == name
    ]
    if not any(numbers):
        return
    of_port = _port_metadata(port)
    for endpoint in listed.get("endpoints") or ():
        host, target = endpoint["addresses"][0], endpoint.get("targetRef") or {}
        pod = pods.get(target["name"]) if target.get("kind") == "Pod" else {"metadata": {}}
        if pod is None:
            continue
        metadata = {"lane": first_label(pod, LANE_LABELS), **of_port}
        yield Instance(
            f"{namespace}/{target.get('name', host)}",
            host,
            numbers[0],
            status=_status(endpoint.get("conditions") or {}),
            zone=endpoint.get("zone") or "",
            version=first_label(pod, VERSION_LABELS),
            metadata={key: value for key, value in metadata.items() if value},
        )


def _status(conditions: Mapping[str, bool]) -> Status:
    if conditions.get("terminating"):
        return Status.STOPPING
    # With `publishNotReadyAddresses`, only `serving` follows the readiness probe.
    return Status.UP if conditions.get("serving", conditions.get("ready", True)) else Status.DOWN


class ImportMirror(Mirror):
    """A mirror that leaves a copy alone until its original changes or its lease ends.

    So the marks and weights of operators and rollouts hold. It delays no removal: Kubernetes does
    not lose its objects, and soon gives a pod's address to another pod.
    """

    def __init__(self, origin: str) -> None:
        super().__init__(origin, TargetTraits(), hold_s=0.0)
        self.unclear: Mapping[str, str] = {}

    def plan(
        self,
        source: Sequence[SideInstance] | None,
        target: Sequence[SideInstance] | None,
        now_s: float,
        **options: bool,
    ) -> list[CopyChange]:
        """Return the changes that are due."""
        return list(filter(self._is_due, super().plan(source, target, now_s, **options)))

    def _differs(self, wanted: SideInstance, found: SideInstance) -> bool:
        return wanted.digest != found.digest or not found.instance.healthy

    def _is_due(self, change: CopyChange) -> bool:
        return isinstance(change, PutCopy) or change.copy.service not in self.unclear
