"""The kinds of Kubernetes objects that we use, and the labels that mean something to us. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

type KubeObject = dict[str, Any]

IMPORT = "ss-govern/import"
EXPORTED_BY = "ss-govern/exported-by"
SERVICE = "ss-govern/service"
"""Names the service in ss-govern: an annotation of Services, and a label of Deployments' pods."""
PORT = "ss-govern/port"
SLICE_OF = "kubernetes.io/service-name"
VERSION_LABELS = ("app.kubernetes.io/version", "version")
LANE_LABELS = ("ss-govern/lane", "lane")


class ObjectKind(NamedTuple):
    """A kind of object, and its place in the API."""

    name: str
    api_version: str
    plural: str

    def path(self, namespace: str, *rest: str) -> str:
        """Return the path of a namespace's objects, or of one of them."""
        root = "apis" if "/" in self.api_version else "api"
        return "/".join(("", root, self.api_version, "namespaces", namespace, self.plural, *rest))


SERVICES = ObjectKind("Service", "v1", "services")
PODS = ObjectKind("Pod", "v1", "pods")
SLICES = ObjectKind("EndpointSlice", "discovery.k8s.io/v1", "endpointslices")
DEPLOYMENTS = ObjectKind("Deployment", "apps/v1", "deployments")
SERVICE_ENTRIES = ObjectKind("ServiceEntry", "networking.istio.io/v1", "serviceentries")


def origin_of(sync_name: str) -> str:
    """Return the origin that marks the instances that a sync has imported."""
    return f"kubernetes/{sync_name}"


def name_of(found: KubeObject) -> str:
    """Return an object's name."""
    return str(found["metadata"]["name"])


def labels_of(found: KubeObject) -> Mapping[str, str]:
    """Return an object's labels."""
    return found["metadata"].get("labels") or {}


def annotation_of(found: KubeObject, key: str) -> str:
    """Return an annotation; empty if the object lacks it."""
    return str((found["metadata"].get("annotations") or {}).get(key, "")).strip()


def first_label(found: KubeObject, keys: tuple[str, ...]) -> str:
    """Return the value of the first of these labels that an object has; else an empty text."""
    return next(filter(None, map(labels_of(found).get, keys)), "")
