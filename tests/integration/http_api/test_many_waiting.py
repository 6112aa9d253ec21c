"""A fleet's programs wait at one real node at the same time, as one client."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

_ORDERS = "services/default/orders"


@pytest.fixture
def http(tmp_path: Path) -> Iterator[httpx.Client]:
    node, port = NodeProcess(tmp_path / "node"), free_port()
    node.arguments = "--http-port", str(port)
    node.start()
    url, limits = f"http://127.0.0.1:{port}/api/v1/namespaces/default/", httpx.Limits()
    try:
        with httpx.Client(base_url=url, trust_env=False, timeout=60, limits=limits) as client:

            def is_ready() -> bool:
                try:
                    return client.get(_ORDERS).is_success
                except httpx.ConnectError:
                    return False

            wait_until(is_ready, node.said)
            yield client
    finally:
        node.kill()


def test_many_programs_that_stop_at_once_all_wait_for_their_callers(http: httpx.Client) -> None:
    """Regression: beyond 64, a drain was refused, and its instance left without waiting."""
    paths = [f"{_ORDERS}/instances/i{number}" for number in range(200)]
    for port, path in enumerate(paths, 8000):
        body = {"host": "orders.test", "port": port, "ephemeral": False}
        http.put(path, json=body).raise_for_status()

    def poll(applied: str, wait: str) -> httpx.Response:
        services = [{"service": "orders", "applied": applied}]
        body = {"id": "the-caller", "name": "web", "services": services}
        return http.post("following/default", params={"wait": wait}, json=body).raise_for_status()

    [first] = poll("", "30s").json()["services"]
    with ThreadPoolExecutor(len(paths)) as pool:
        poll(first["tag"], "0")
        body = {"timeout_ms": 30_000}
        drains = [pool.submit(http.post, f"{url}/drain", json=body) for url in paths]
        # The caller confirms nothing until all drains wait for it.
        last = first
        while last["instances"] and not any(drain.done() for drain in drains):
            [last] = poll(first["tag"], "200ms").json()["services"] or [first]
        while not all(drain.done() for drain in drains):
            [last] = poll(last["tag"], "200ms").json()["services"] or [last]
    assert [drain.result().json().get("applied") for drain in drains] == [True] * len(paths)


def test_many_programs_watch_one_service(http: httpx.Client) -> None:
    """Regression: beyond 512, a watch was refused."""
    headers = {"accept": "text/event-stream"}
    with ExitStack() as stack:
        streams = [
            stack.enter_context(http.stream("GET", _ORDERS, headers=headers)) for _ in range(600)
        ]
        body = {"host": "orders.test", "port": 8000, "ephemeral": False}
        http.put(f"{_ORDERS}/instances/new", json=body).raise_for_status()
        for response in streams:
            assert any("orders.test" in line for line in response.iter_lines())
