"""The xDS server and the supervisor with real Envoy, on resources that the tests write."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack

import httpx
import pytest
from support.callees import HttpCallee
from support.envoys import EXTENSIONS, RejectedError, Served, address, plain_listener, running_envoy
from support.ports import free_port

from ssgovern.gateway.agent.sidecar_resources import outbound_resources
from ssgovern.gateway.xds.resources import ADS, Json

PORT = free_port()


@pytest.fixture(scope="module")
def envoy() -> Iterator[Served]:
    with running_envoy() as served:
        yield served


@pytest.fixture
def callee() -> Iterator[HttpCallee]:
    with ExitStack() as stack:
        stack.callback((started := HttpCallee("one", 200)).stop)
        yield started


def load(envoy: Served, members: dict[str, list[int]], route: Json, **cluster: object) -> None:
    eds = {"type": "EDS", "eds_cluster_config": {"eds_config": ADS}, **cluster}
    lua = {"@type": f"{EXTENSIONS}filters.http.lua.v3.Lua"}
    host = {"name": "all", "domains": ("*",), "routes": [{"match": {"prefix": "/"}, **route}]}
    envoy.load(
        clusters=[{"name": name, **eds} for name in members],
        endpoints=[
            {
                "cluster_name": name,
                "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address(port)}}]}]
                if ports
                else [],
            }
            for name, ports in members.items()
            for port in ports or [0]
        ],
        listeners=[plain_listener(PORT, "table", [{"name": "lua", "typed_config": lua}])],
        routes=[{"name": "table", "virtual_hosts": [host]}],
    )


def test_no_request_fails_while_routes_move_between_clusters(
    envoy: Served, callee: HttpCallee
) -> None:
    """A new cluster is warm before its route, and the old one is emptied only afterwards."""
    load(envoy, {"c0": [callee.port]}, {"route": {"cluster": "c0"}})
    statuses: Counter[int] = Counter()
    done = threading.Event()

    def call() -> None:
        with httpx.Client(trust_env=False, timeout=60) as client:
            while not (done.is_set() and statuses):
                statuses[client.get(f"http://127.0.0.1:{PORT}/").status_code] += 1

    (caller := threading.Thread(target=call)).start()
    try:
        for move in range(1, 30):
            members = {f"c{move - 1}": [], f"c{move}": [callee.port]}
            route = {"route": {"cluster": f"c{move}"}}
            load(envoy, members, route)
    finally:
        done.set()
        caller.join()
    assert list(statuses) == [200]


def test_a_changed_cluster_is_sent_its_unchanged_endpoints(
    envoy: Served, callee: HttpCallee
) -> None:
    """Envoy would otherwise keep the new cluster warming for ever."""
    for timeout in ("3s", "4s"):
        members = {"full": [callee.port], "empty": []}
        load(envoy, members, {"route": {"cluster": "full"}}, connect_timeout=timeout)
    assert envoy.admin("/stats?filter=warming_clusters").strip().endswith(": 0")
    assert '"connect_timeout": "3s"' not in envoy.admin("/config_dump")


def test_a_rejection_is_reported_and_the_last_routes_stay(envoy: Served) -> None:
    """Faults that Envoy finds and faults that the encoder finds both name their resource."""
    load(envoy, {}, {"direct_response": {"status": 204}})
    with pytest.raises(RejectedError, match=r"(?s)table.*Status") as raised:
        load(envoy, {}, {"direct_response": {"status": 99, "body": {"inline_string": "private"}}})
    assert "private" not in str(raised.value)
    with pytest.raises(RejectedError, match=r"(?s)table.*no_such_field"):
        load(envoy, {}, {"no_such_field": 1})
    assert httpx.get(f"http://127.0.0.1:{PORT}/", trust_env=False).status_code == 204
    load(envoy, {}, {"direct_response": {"status": 202}})


def test_envoy_accepts_a_sidecars_table_with_outside_hosts(envoy: Served) -> None:
    """Names that are no service share one virtual host, which leads to the resolving cluster."""
    outside = ["api.example", "minio"]
    resources = outbound_resources(
        free_port(), envoy.directory.learning_socket, [], {}, {}, outside
    )
    envoy.run(envoy.replace(resources))
    assert '"minio:80"' in envoy.admin("/config_dump?resource=dynamic_route_configs")
    assert "ssg-outside::" in envoy.admin("/clusters")
