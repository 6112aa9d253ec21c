"""What `rollout start` learns from the entries of a running gateway."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest
from support.entry_gateway import HEAD
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, running_site
from support.waiting import wait_until

from ssgovern import blocking

WARNINGS = "several hosts", "micro-frontend", "Choose another key"
NO_COOKIES = ", headers: {request: {remove: [cookie]}}"


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as one:
        one.node.kill(signal.SIGTERM)
        one.node.arguments += ("--telemetry-start", "always", "--telemetry-free-bytes", "0")
        one.node.start()
        asking = "telemetry", "services"
        wait_until(lambda: not run_forked(*asking, env=one.env).returncode, one.node.said, 120)
        one.start("gateway", "--port", free_port(), "--concurrency", 1).says("serves")
        yield one
        one.node.kill(signal.SIGTERM)


@pytest.mark.parametrize(
    ("name", "host", "fields", "options", "expected"),
    [
        ("plain", "a.test", NO_COOKIES, "", []),
        ("assets", "static.a.test", "", "", ["several hosts"]),
        ("shell", "a.test", ", cors: {origins: '*'}", "", ["micro-frontend"]),
        ("fixed", "static.a.test", NO_COOKIES, "--sticky ip", []),
        ("api", "static.a.test", "", "--no-cookie", []),
        ("keyless", "a.test", NO_COOKIES, "--sticky cookie:id", ["Choose another key"]),
    ],
)
def test_a_layout_that_mixes_versions_gets_a_warning(
    site: Site, name: str, host: str, fields: str, options: str, expected: list[str]
) -> None:
    """The remedy ends the warning, and another service's entries cause none."""
    with blocking.connect(site.node.address, timeout=60) as registry:
        registry.register(name, host="127.0.0.1", port=free_port(), version="v1")
        other = "- {match: {path: /api}, forward: other, cors: {origins: '*'}}"
        site.apply(f"hosts: [www.a.test, {host}]\n{HEAD}{other}\n- {{forward: {name}{fields}}}")
        said = site.run(f"rollout start {name} --to v2 {options}")
    assert [warning for warning in WARNINGS if warning in said] == expected
