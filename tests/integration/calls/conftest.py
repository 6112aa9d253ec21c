"""One real node for each file of tests of governed calls. Each test has services of its own."""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterator
from typing import Any

import pytest
from support.processes import NodeProcess

import ssgovern

_numbers = itertools.count()


@pytest.fixture(scope="module")
def rules_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    node = NodeProcess(tmp_path_factory.mktemp("node") / "data")
    node.start()
    yield node
    node.kill()


@pytest.fixture
def registry(rules_node: NodeProcess) -> Iterator[ssgovern.blocking.Registry]:
    with ssgovern.blocking.connect(rules_node.address, timeout=60.0) as connected:
        connected.wait_connected()
        yield connected


@pytest.fixture
def service() -> str:
    return f"orders-{next(_numbers)}"


@pytest.fixture(autouse=True)
def _no_name_is_resolved(monkeypatch: pytest.MonkeyPatch) -> None:
    """A service that is mistaken for another host must fail here, not at a name server."""
    resolve = socket.getaddrinfo

    def only_loopback(host: Any, *rest: Any, **named: Any) -> Any:
        assert host in ("127.0.0.1", b"127.0.0.1"), f"{host} would be looked up"
        return resolve(host, *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
