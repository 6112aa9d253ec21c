"""Ordinary use of the gateway that once gave a wrong result without a word."""

from __future__ import annotations

import http.client
import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway
from support.waiting import wait_until

from ssgovern.cli.run.servers import is_wsgi_server
from ssgovern.model import Instance

Warnings = Callable[[Gateway], list[str]]


@pytest.fixture
def warnings(capfd: pytest.CaptureFixture[str]) -> Warnings:
    """Return a function that gives the new warnings of a gateway that the test has started."""

    def read(gateway: Gateway) -> list[str]:
        said: list[str] = []

        def has_ended() -> bool:
            said.append(capfd.readouterr().err)
            return "X-Accel-Redirect" in "".join(said)

        # The warning of this request follows all earlier ones.
        gateway.call("/last", {"x-reply-x-accel-redirect": "/a"})
        wait_until(has_ended)
        return [each for each in "".join(said).splitlines() if each.startswith("warning:")][:-1]

    return read


def _length(gateway: Gateway, path: str, size: int, kind: str = "text/plain") -> str | None:
    """Send a chunked body, which must arrive whole. Return the length that the service is told."""
    with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=20)) as client:
        client.request("POST", path, iter([b"x" * (size // 2)] * 2), {"content-type": kind})
        seen = json.load(client.getresponse())
    assert seen["size"] == size
    length: str | None = seen.get("content-length")
    return length


def _load_site(gateway: Gateway, fields: str) -> None:
    site = Instance("a", "127.0.0.1", gateway.served_port, metadata={"wsgi": "true"})
    gateway.instances["site"] = [site]
    gateway.load(f"{HEAD}- {{match: {{path: /site/*}}, {fields}}}\n- {{forward: web}}")


@pytest.mark.parametrize("more", ["", ", deny: 192.0.2.1"], ids=["direct", "scripted"])
def test_a_chunked_body_to_wsgi_gets_its_length(
    tmp_path: Path, warnings: Warnings, more: str
) -> None:
    """A huge one and gRPC's stream with a warning. Those of other services stream without one."""
    with running_gateway(tmp_path) as gateway:
        _load_site(gateway, f"forward: site{more}")
        for size in (0, 1_000, 15 << 20):
            assert _length(gateway, "/site/a", size) == str(size)
        assert _length(gateway, "/site/huge", 40 << 20) is None
        assert _length(gateway, "/site/rpc", 10, "application/grpc") is None
        assert _length(gateway, "/other", 10) is None
        assert "content-length" not in gateway.call("/site/a").seen
        assert gateway.call("/site/a", {"ssg-length": "1"}, "POST").seen["size"] == 100_000
        assert gateway.status("/site/a", method="DELETE") == 200
        assert [each.split()[2] for each in warnings(gateway)] == ["/site/huge", "/site/rpc"]


def test_a_chunked_body_streams_without_the_agent(tmp_path: Path, warnings: Warnings) -> None:
    """Envoy serves on while its agent restarts."""
    with running_gateway(tmp_path, has_agent=False) as gateway:
        _load_site(gateway, "forward: site")
        assert _length(gateway, "/site/a", 100_000) is None
        assert [each.split()[2] for each in warnings(gateway)] == ["/site/a"]


def test_run_recognises_wsgi_servers(tmp_path: Path) -> None:
    """Under gunicorn, the class of the workers decides."""
    (settings := tmp_path / "a.py").write_text('worker_class = "uvicorn.workers.UvicornWorker"')
    for command, is_wsgi in {
        "/venv/bin/gunicorn -k gevent shop:app": True,
        "python -m gunicorn shop:app": True,
        "uwsgi shop.ini": True,
        "granian --interface wsgi shop:app": True,
        "gunicorn -k uvicorn_worker.UvicornWorker shop:app": False,
        f"gunicorn -c {settings} shop:app": False,
        "uvicorn shop:app": False,
    }.items():
        assert is_wsgi_server(command.split()) == is_wsgi, command
