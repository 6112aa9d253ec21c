"""What is imported, exported and scaled for given objects. tests/compat has a real API server."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ssgovern import Instance, Status
from ssgovern.bridges.kubernetes.deployments import deployment_of
from ssgovern.bridges.kubernetes.exporting import Exporter, ExportPlan, kubernetes_name
from ssgovern.bridges.kubernetes.importing import ImportMirror, Imports
from ssgovern.bridges.kubernetes.objects import SERVICES, SLICES, KubeObject, ObjectKind
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.errors import ConfigError

EXPORTER = Exporter("east", {"*": 80})
Found = dict[ObjectKind, dict[str, KubeObject]]


def slice_of(host: str, family: str = "IPv4", port: int | None = 8080, **state: bool) -> KubeObject:
    endpoint = {"addresses": [host], "targetRef": {"kind": "Pod", "name": "p"}, "conditions": state}
    return {
        "metadata": {"labels": {"kubernetes.io/service-name": "orders"}},
        "addressType": family,
        "ports": [{"port": port}],
        "endpoints": [endpoint],
    }


def imported(*slices: KubeObject, has_pod: bool = True) -> list[Instance]:
    metadata = {"labels": {"ss-govern/import": "True"}}
    service = {"metadata": metadata, "spec": {"ports": [{"port": 80}], "ipFamilies": ["IPv4"]}}
    pods = {"p": {"metadata": {"labels": {"version": "v1"}}}} if has_pod else {}
    found = Imports()
    found.add_namespace(
        "shop",
        {"orders": service},
        {str(id(endpoint_slice)): endpoint_slice for endpoint_slice in slices},
        pods,
    )
    return [instance.instance for instance in found.instances]


def test_an_instance_waits_for_its_pod_s_labels() -> None:
    """A slice that arrives before its pod gives no instance without a version."""
    assert imported(slice_of("192.0.2.1"), has_pod=False) == []
    assert [instance.version for instance in imported(slice_of("192.0.2.1"))] == ["v1"]


def test_a_pod_is_one_instance() -> None:
    """A second address family, a slice without the port and an empty slice add nothing."""
    more = slice_of("2001:db8::1", "IPv6"), slice_of("192.0.2.2", port=None)
    empty = slice_of("") | {"ports": None, "endpoints": None}
    assert [instance.host for instance in imported(slice_of("192.0.2.1"), *more, empty)] == [
        "192.0.2.1"
    ]


def test_a_published_unready_pod_is_down() -> None:
    """`publishNotReadyAddresses` does not send traffic to a pod that fails its probe."""
    (instance,) = imported(slice_of("192.0.2.1", ready=True, serving=False))
    assert instance.status is Status.DOWN


def imports_of(spec: KubeObject, chosen: str = "") -> Imports:
    metadata = {"labels": {"ss-govern/import": "true"}, "annotations": {"ss-govern/port": chosen}}
    ports = [port | {"port": port["targetPort"]} for port in spec.get("ports", ())]
    slices = {"s": slice_of("192.0.2.1") | {"ports": ports}}
    found = Imports()
    services = {"orders": {"metadata": metadata, "spec": spec}}
    found.add_namespace("shop", services, slices, {"p": {"metadata": {}}})
    return found


@pytest.mark.parametrize(
    ("port", "metadata"),
    [
        ({"name": "grpc", "appProtocol": "kubernetes.io/h2c"}, {"protocol": "grpc"}),
        ({"name": "api", "appProtocol": "GRPC"}, {"protocol": "grpc"}),
        ({"name": "https-web"}, {"secure": "true"}),
        ({"name": "https", "appProtocol": "http"}, {}),
    ],
)
def test_a_port_gives_its_protocol(port: dict[str, str], metadata: dict[str, str]) -> None:
    """Callers learn from the metadata whether an instance needs gRPC or HTTPS."""
    (found,) = imports_of({"ports": [{"port": 80, "targetPort": 8080, **port}]}).instances
    assert found.instance.metadata == metadata


@pytest.mark.parametrize("chosen", ["b", "81", "82"])
def test_a_port_is_chosen_by_name_number_or_target(chosen: str) -> None:
    """A port's own number wins over another port's target."""
    ports = [{"name": name, "port": n, "targetPort": n + 1} for name, n in (("a", 80), ("b", 81))]
    assert [
        instance.instance.port for instance in imports_of({"ports": ports}, chosen).instances
    ] == [82]


def test_an_external_name_is_reported() -> None:
    """The Service is named in a problem, and keeps no copies of its former pods."""
    found = imports_of({"type": "ExternalName"})
    assert (list(found.skipped), found.unclear, found.instances) == (["shop/orders"], {}, [])


def test_the_import_keeps_marks_and_delays_no_removal() -> None:
    """A disabled copy is not rewritten, and many pods may go at once."""
    pods = [SideInstance("orders", Instance(f"p{n}", f"192.0.2.{n}", 80)) for n in range(9)]
    copies = [copy_of(instance, "k") for instance in pods]
    copies[0] = replace(copies[0], instance=replace(copies[0].instance, enabled=False))
    mirror = ImportMirror("k")
    assert mirror.plan(pods, copies, 0) == mirror.plan(None, copies, 1) == []
    assert len(mirror.plan([], copies, 1)) == 9


@pytest.mark.parametrize(
    ("service", "start"),
    [("Orders", "orders"), ("a_b.c", "a-b-c"), ("3d", "s-3d-"), ("订单", "s-"), ("x" * 99, "s-xx")],
)
def test_every_name_can_be_exported(service: str, start: str) -> None:
    """The name is short, begins with a letter, and differs from that of a similar service."""
    name = kubernetes_name(service)
    assert (name.startswith(start), name.isascii(), len(name) <= 63) == (True, True, True)
    assert name != kubernetes_name(service + service[-1])


def export(found: Found, *instances: tuple[str, str], by: Exporter = EXPORTER) -> ExportPlan:
    """Plan, and apply the changes to `found`."""
    ours = [SideInstance(service, Instance(host, host, 8080)) for service, host in instances]
    plan = by.plan(ours, found)
    for method, kind, name, body in (
        object_change for change in plan.changes.values() for object_change in change
    ):
        if method == "DELETE":
            del found[kind][name]
        else:
            metadata = body["metadata"] | {"uid": "u", "resourceVersion": "1"}
            found[kind][name] = body | {"metadata": metadata}
    return plan


@pytest.fixture
def found() -> Found:
    return {SERVICES: {}, SLICES: {}}


def test_a_service_has_the_families_of_its_instances(found: Found) -> None:
    """An address of the other family would lead to no endpoint."""
    export(found, ("six", "fd00::1"), ("both", "fd00::1"), ("both", "10.0.0.1"))
    assert found[SERVICES]["six"]["spec"]["ipFamilies"] == ["IPv6"]
    assert found[SERVICES]["both"]["spec"]["ipFamilyPolicy"] == "PreferDualStack"


def test_an_ipv4_service_gains_ipv6_or_says_why_not(found: Found) -> None:
    """The first family cannot change; what the API server makes of the second is reported."""
    export(found, ("a", "10.0.0.1"))
    export(found, ("a", "fd00::1"))
    spec = found[SERVICES]["a"]["spec"]
    assert spec["ipFamilyPolicy"] == "PreferDualStack"
    spec["ipFamilies"] = ["IPv4"]
    assert "without its IPv6 instances" in export(found, ("a", "fd00::1")).problems["a"]
    spec["ipFamilies"] = ["IPv4", "IPv6"]
    assert "delete the Service a" in export(found, ("a", "fd00::1")).problems["a"]
    assert not export(found, ("a", "fd00::1"), ("a", "10.0.0.1")).problems


def test_a_name_stays_with_its_first_service(found: Found) -> None:
    """A second service with the same exported name gets none of the first one's traffic."""
    export(found, ("a_b", "192.0.2.1"))
    plan = export(found, ("a_b", "192.0.2.1"), ("a-b", "192.0.2.2"))
    assert (list(plan.problems), any(plan.changes.values())) == (["a-b"], False)


def test_another_sync_s_objects_stay(found: Found) -> None:
    """Only the exporter's own objects are changed or deleted."""
    export(found, ("a", "192.0.2.1"), ("b", "192.0.2.1"))
    plan = export(found, ("a", "192.0.2.2"), by=Exporter("west", {"a": 80}))
    assert (list(plan.problems), any(plan.changes.values())) == (["a"], False)


@pytest.mark.parametrize("host", ["::1", "0.0.0.0", "169.254.0.9", "::ffff:192.0.2.2", "localhost"])
def test_an_invalid_address_is_left_out(found: Found, host: str) -> None:
    """The service's other instances are still exported."""
    assert "a" in export(found, ("a", "192.0.2.1"), ("a", host)).problems
    assert [len(endpoint_slice["endpoints"]) for endpoint_slice in found[SLICES].values()] == [1]


def test_a_large_service_gets_several_slices(found: Found) -> None:
    """No slice exceeds the API's limit, and a second round changes nothing."""
    many = [("a", f"2001:db8::{number:x}") for number in range(1, 1002)]
    export(found, *many)
    assert [len(endpoint_slice["endpoints"]) for endpoint_slice in found[SLICES].values()] == [
        1000,
        1,
    ]
    assert not any(export(found, *many).changes.values())


def test_only_one_deployment_is_scaled() -> None:
    """An absent version may be scaled to 0, but not an absent service or an ambiguous version."""

    def running(version: str) -> dict[str, Any]:
        labels = {"app": "orders", "version": version}
        return {"spec": {"template": {"metadata": {"labels": labels}}}}

    deployments = {"a": running("v1"), "b": running("v2"), "c": running("v2")}
    assert deployment_of(deployments, "orders", "v1", 3) == "a"
    assert deployment_of(deployments, "orders", "v0", 0) is None
    for service, version, instances in (("orders", "v2", 1), ("orders", "v0", 1), ("x", "v1", 0)):
        with pytest.raises(ConfigError):
            deployment_of(deployments, service, version, instances)
