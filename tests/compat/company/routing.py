"""A canary and a lane, in the starter, the SDK, Celery, the gateway, a proxy and gRPC's xDS."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import grpc
from google.protobuf.wrappers_pb2 import StringValue
from installers.telemetry import TOOLS

from company.applications import CALLERS, GATEWAY, PORTS
from company.site import HOST, Part, eventually, expect, get

_GO = 8005
_VERSIONS = ("v1", "v2", "v3")
_CALLS = 30
_THROUGH_GATEWAY = (
    "to/orders/1",
    "flask/queued/orders/1",
    *(f"{port}/to/orders/1" for port in PORTS),
)
_WAYS = (*((GATEWAY, path) for path in _THROUGH_GATEWAY), (PORTS["fastapi"], "grpc"), (_GO, ""))
_LANE = "{kind: lane, name: gray, enter: [{at: gateway, match: {headers: {x-tenant: t%d}}}]}"
_CANARY = """
kind: route
service: orders
rules: [{split: [{to: {version: v1}, weight: 50}, {to: {version: %s}, weight: 50}]}]
"""
_ISTIO = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: stock}
spec:
  host: stock
  subsets: [{name: old, labels: {version: v1}}, {name: new, labels: {version: %s}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: stock}
spec:
  hosts: [stock]
  http:
  - route:
    - {destination: {host: stock, subset: old}, weight: 50}
    - {destination: {host: stock, subset: new}, weight: 50}
"""


def _check_ordinary_calls() -> None:
    for way in _WAYS:
        status, body = get(*way)
        assert body in _VERSIONS, (way, status, body)


class Routing(Part):
    """Each change moves the canary to another version, and the lane to another tenant."""

    _changes, _canary = 0, ""

    def start(self) -> None:
        site, self._changed_s = self.site, int(time.time())
        for version in _VERSIONS:
            answer = StringValue(value=version).SerializeToString()
            method = grpc.unary_unary_rpc_method_handler(lambda *_, answer=answer: answer)
            handler = grpc.method_handlers_generic_handler("shop.Stock", {"Get": method})
            server = grpc.server(site.stack.enter_context(ThreadPoolExecutor(1)), [handler])
            site.register("stock", server.add_insecure_port(f"{HOST}:0"), version=version)
            server.start()
            site.stack.callback(server.stop, None)
        run = f"ss-govern run go --host 127.0.0.1 --port {_GO} --xds --"
        command = f"{run} {TOOLS}/go-xds/dial {_GO} xds:///stock"
        site.start("go", command, site.grant("go", "--calls stock"))
        self.change()
        site.keep_checking(_check_ordinary_calls)

    def prepare(self) -> None:
        """The starter can follow the lane only after it has moved to node 1."""
        self._changes, self._changed_s = self._changes + 1, int(time.time())
        self.site.apply(_LANE % self._changes)
        eventually(self._check_lane)

    def change(self) -> None:
        self._changes += 1
        self._canary = "v3" if self._canary == "v2" else "v2"
        imported = self.site.imported("istio", _ISTIO % self._canary)
        self.site.apply(imported, _CANARY % self._canary, _LANE % self._changes)
        for way in _WAYS:
            eventually(partial(self._check_canary, *way))
        eventually(self._check_lane)

    def _check_canary(self, port: int, path: str) -> None:
        answers = {get(port, path) for _ in range(_CALLS)}
        assert answers == {(200, "v1"), (200, self._canary)}, (port, path, answers)

    def _check_lane(self) -> None:
        for path in _THROUGH_GATEWAY:
            new, old = (get(GATEWAY, path, x_tenant=f"t{self._changes - age}") for age in (0, 1))
            assert new == (200, "gray"), (path, new)
            assert old[1] in _VERSIONS, (path, old)

    def check_in_fault(self) -> None:
        for way in _WAYS:
            self._check_canary(*way)
        self._check_lane()

    def check_repaired(self) -> None:
        """Also, all callers are listed, and the changes have the last rule but no false crash."""
        self.check_in_fault()
        expect(self._unlisted_callers, [])
        eventually(self._check_changes)

    def _unlisted_callers(self) -> list[str]:
        listed = self.site.query("namespaces/default/services/default/orders/subscribers")
        names = " ".join(subscriber["client_name"] for subscriber in listed["subscribers"])
        return [name for name in CALLERS if name not in names]

    def _check_changes(self) -> None:
        changes = self.site.query("system-changes", since=str(self._changed_s))["changes"]
        kinds = {(change["kind"], change["service"]) for change in changes}
        assert ("rule", "orders") in kinds, kinds
        assert kinds.isdisjoint(("crash", name) for name in PORTS), changes
