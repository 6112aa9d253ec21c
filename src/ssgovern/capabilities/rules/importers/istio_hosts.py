"""Decides which service an Istio resource is for.

Istio's hosts lie in Kubernetes namespaces, but one import is for one of our namespaces. Invariant:
resources for services of one name in two namespaces never end up in one document.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
)

_ROOT_NAMESPACE = "istio-system"


class IstioResource(NamedTuple):
    """A Kubernetes object. Its `namespace` is empty if the file does not say."""

    kind: str
    name: str
    namespace: str
    created: str
    spec: Plain

    @classmethod
    def of(cls, value: Plain) -> IstioResource:
        """Read the head of an object; a malformed part counts as absent."""
        head, spec = (
            section if isinstance(section := value.get(n), dict) else {}
            for n in ("metadata", "spec")
        )
        texts = (str(head.get(field) or "") for field in ("name", "namespace", "creationTimestamp"))
        return cls(str(value.get("kind")), next(texts), next(texts), next(texts), spec)

    @property
    def hosts(self) -> list[str]:
        """The hosts that it is for."""
        fields = ForeignFields(self.spec)
        return [str(host) for name in ("host", "hosts") for host in as_list(fields.take(name))]


class MeshHosts:
    """The hosts of all resources of one import."""

    def __init__(self, resources: Sequence[IstioResource], conversion: Conversion) -> None:
        self._conversion = conversion
        entries = (resource for resource in resources if resource.kind == "ServiceEntry")
        self.outside = {h.lower() for resource in entries for h in resource.hosts if "*" not in h}
        """The hosts that a ServiceEntry declares, whose rules become rules for outside hosts."""
        self._namespaces: dict[str, set[str]] = {}
        for resource in resources:
            for host in resource.hosts if resource.kind != "ServiceEntry" else ():
                service, namespace = self._place(host, resource)
                if service and namespace:
                    self._namespaces.setdefault(service, set()).add(namespace)
        every = sorted({name for found in self._namespaces.values() for name in found})
        if conversion.namespace and (
            others := [namespace for namespace in every if namespace != conversion.namespace]
        ):
            conversion.remark(f"left out the namespaces {', '.join(others)}")
        elif len(every) > 1:
            conversion.remark(
                f"the services of the namespaces {', '.join(every)} are now in one namespace: to "
                "keep them apart, import each with --namespace"
            )

    def is_wanted(self, resource: IstioResource) -> bool:
        """Whether a resource is for the namespace that the user chose, if any."""
        places = {self._place(host, resource)[1] for host in resource.hosts} or {resource.namespace}
        return not self._conversion.namespace or bool(places & {"", self._conversion.namespace})

    def service(self, host: str, resource: IstioResource) -> str:
        """Return the service whose calls a resource governs. Raises NotCarriedError."""
        service, namespace = self._place(host, resource)
        if not service:
            raise NotCarriedError(
                f"the host {host} is no service of the cluster, and no ServiceEntry names it"
            )
        if (chosen := self._conversion.namespace) and namespace not in ("", chosen):
            raise NotCarriedError(f"the host {host} is in another namespace")
        if not chosen and len(found := self._namespaces.get(service, ())) > 1:
            raise NotCarriedError(
                f"the namespaces {', '.join(sorted(found))} each have a service {service}: choose "
                "one with --namespace"
            )
        exported = as_list(ForeignFields(resource.spec).take("exportTo")) or ["*"]
        is_foreign = resource.namespace not in ("", namespace, _ROOT_NAMESPACE)
        # Istio looks for a DestinationRule only in the caller's, the service's and the root
        # namespace.
        if is_foreign and ("*" not in exported or resource.kind == "DestinationRule"):
            raise NotCarriedError(f"it is only for callers in the namespace {resource.namespace}")
        if "*" not in exported:
            self._conversion.note("it now applies to all callers, not only to those of exportTo")
        return service

    def are_same(self, one: str, other: str, resource: IstioResource) -> bool:
        """Whether two hosts of a resource name one service."""
        (first, here), (second, there) = self._place(one, resource), self._place(other, resource)
        return first == second and (here == there or not (here and there))

    def _place(self, host: str, resource: IstioResource) -> tuple[str, str]:
        """Return a host's service, or "" if it is none, and its namespace."""
        labels = host.lower().split(".")
        # Istio takes a name with a dot literally, so `example.com` is not the service `example`.
        if "*" not in host and labels[2:3] == ["svc"]:
            return labels[0], labels[1]
        is_known = "*" not in host and (len(labels) == 1 or host.lower() in self.outside)
        return host.lower() if is_known else "", resource.namespace
