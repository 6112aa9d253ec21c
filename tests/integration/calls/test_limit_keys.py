"""The guide to limits by tenant, with a real node and real processes."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from support.laptops import listing
from support.ports import free_port
from support.proxies import Site, get, running_site
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking

_PAGE = "traffic/limit-keys.md"


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        yield running


@pytest.fixture(scope="module")
def ports(site: Site) -> Iterator[list[int]]:
    """Run two processes of the guide's service."""
    ports = [free_port(), free_port()]
    with ExitStack() as stack:
        for port in ports:
            source = listing(_PAGE, "orders.py").replace("8000", str(port))
            (site.path / f"orders{port}.py").write_text(source)
            command = [sys.executable, "-m", "uvicorn", f"orders{port}:app", "--port", str(port)]
            process = stack.enter_context(subprocess.Popen(command, cwd=site.path, env=site.env))
            stack.callback(process.kill)
        wait_until(lambda: all(get(port, "/orders")[0] == 200 for port in ports))
        wait_until(lambda: all(f":{port}" in _ids(site) for port in ports))
        yield ports


def _ids(site: Site) -> str:
    with ssgovern.blocking.connect(site.node.address) as registry:
        return " ".join(instance.id for instance in registry.get("orders"))


def status(port: int, api_key: str, **headers: str) -> int:
    return get(port, "/orders", **{"x-api-key": api_key}, **headers)[0]


def test_one_tenant_is_limited(site: Site, ports: list[int]) -> None:
    """Another tenant passes, and no header changes the key."""
    said = site.apply(listing(_PAGE, "tenants.yaml"))
    assert "each tenant, acme: enforced by" in said
    assert [status(ports[0], "secret-acme") for _ in range(3)] == [200, 200, 429]
    forged = {"tenant": "globex", "key": "globex", "baggage": "tenant=globex"}
    assert status(ports[0], "secret-acme", **forged) == 429
    assert [status(ports[0], "secret-globex") for _ in range(3)] == [200] * 3


def test_processes_share_a_tenants_counter(site: Site, ports: list[int]) -> None:
    """Clients without a valid credential have one counter, whatever they send."""
    site.apply("{kind: limit, service: orders, rules: [{by: key:tenant, rate: 2/h, shared: true}]}")
    wait_until(lambda: status(ports[0], "secret-acme") == 429)
    assert status(ports[1], "secret-acme") == 429
    assert status(ports[1], "secret-globex") == 200
    assert 429 in [status(ports[0], f"guess-{number}") for number in range(5)]


def test_a_process_without_the_key_skips_the_rule(site: Site, ports: list[int]) -> None:
    """A misspelt key stops nobody, and the status names it."""
    said = site.apply("{kind: limit, service: orders, rules: [{by: key:tenent, rate: 1/h}]}")
    assert "not enforced" in said
    assert "its code supplies no key tenent" in said
    assert [status(ports[0], "secret-acme") for _ in range(3)] == [200] * 3


def test_a_guard_counts_by_its_argument(site: Site) -> None:
    """A function and a block share the counter of a user."""
    with ssgovern.blocking.connect(site.node.address) as registry:

        @ssgovern.guard("reports", registry=registry)
        def report(user: int) -> int:
            return user

        report(0)
        assert "each user: enforced by" in site.apply(listing(_PAGE, "users.yaml"))
        assert [report(1), report(user=2)] == [1, 2]
        with pytest.raises(ssgovern.CallLimitedError):
            report(user=1)
        with (
            pytest.raises(ssgovern.CallLimitedError),
            ssgovern.guard("reports", keys={"user": "2"}, registry=registry),
        ):
            pytest.fail("the block ran")
