"""Ordinary use of the gateway that once gave a wrong result without a word."""

from __future__ import annotations

import gc
import http.client
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway
from support.ports import free_port
from support.proxies import running_site
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.cli.run.servers import is_wsgi_server
from ssgovern.model import Instance

Warnings = Callable[[Gateway], list[str]]


@pytest.fixture(autouse=True)
def _collected() -> Iterator[None]:
    yield
    # gRPC's thread runs until its last object is collected.
    gc.collect()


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
        return [line for line in "".join(said).splitlines() if line.startswith("warning:")][:-1]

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
        assert [warning.split()[2] for warning in warnings(gateway)] == ["/site/huge", "/site/rpc"]


def test_held_bodies_arrive_whole_in_any_interleaving(tmp_path: Path) -> None:
    """Chunks come before and after the agent's answers, and an unfinished body blocks no other."""

    def chunks() -> Iterator[bytes]:
        yield b"first"
        sizes = [2 * 3**power for power in range(14)] * 3
        with ThreadPoolExecutor(8) as pool:
            lengths = pool.map(lambda size: _length(gateway, "/site/a", size), sizes)
            assert list(lengths) == list(map(str, sizes))
        assert "/site/slow" not in gateway.received
        yield b"last"

    with running_gateway(tmp_path) as gateway:
        _load_site(gateway, "forward: site")
        with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)) as client:
            client.request("PUT", "/site/slow", chunks())
            seen = json.load(client.getresponse())
    assert (seen["size"], seen["content-length"]) == (9, "9")


def test_a_chunked_body_streams_without_the_agent(tmp_path: Path, warnings: Warnings) -> None:
    """Envoy serves on while its agent restarts."""
    with running_gateway(tmp_path, has_agent=False) as gateway:
        _load_site(gateway, "forward: site")
        assert _length(gateway, "/site/a", 100_000) is None
        assert [warning.split()[2] for warning in warnings(gateway)] == ["/site/a"]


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


def test_a_download_that_a_timeout_cuts_is_named(tmp_path: Path, warnings: Warnings) -> None:
    """The client has seen status 200, so only the log can say why the body ends early."""
    with running_gateway(tmp_path) as gateway:
        gateway.load(
            f"{HEAD}- {{forward: web}}\n---\n{{kind: call, service: web, rules: [{{timeout: 2s}}]}}"
        )
        with pytest.raises(http.client.IncompleteRead):
            gateway.call("/events")
        [warning] = warnings(gateway)
    assert "/events" in warning
    assert "attempt-timeout" in warning


def test_users_who_share_a_counter_are_named_once(tmp_path: Path, warnings: Warnings) -> None:
    """A match on the key ends one warning, and `--trusted-proxies none` the other."""
    rules = f"""{HEAD}- {{forward: web}}
---
kind: limit
service: web
rules:
- {{name: '用户 "a', at: gateway, rate: 99/s, by: [ip, 'header:x-user']}}
- {{name: b, at: gateway, rate: 99/s, by: 'header:x-user', match: {{headers: {{x-user: '*'}}}}}}
- {{name: c, at: gateway, rate: 99/s, by: 'cookie:id', match: {{path: /shop}}}}"""
    proxied = {"x-forwarded-for": "192.0.2.1"}
    with running_gateway(tmp_path) as gateway:
        gateway.options = {"is_outermost": True}
        gateway.load(rules)
        assert gateway.status("/shop", proxied | {"cookie": "id=1"}) == 200
        assert warnings(gateway) == []
        gateway.options = {}
        gateway.load(rules.replace("[ip, ", "["))
        for _ in range(2):
            assert "192.0.2.1" not in gateway.call("/shop", proxied).seen.values()
        of_proxy, *of_keys = warnings(gateway)
    assert "--trusted-proxies" in of_proxy
    assert sorted(('用户 "a' in key, "cookie:id" in key) for key in of_keys) == [
        (False, True),
        (True, False),
    ]


def test_the_gateway_names_a_lane_that_stands_in() -> None:
    """It happens when the service has no other instance."""
    with running_site() as site, blocking.connect(site.node.address) as registry:
        registry.register("web", host="127.0.0.1", port=free_port(), metadata={"lane": "gray"})
        site.apply(f"{HEAD}- {{forward: web}}", options="")
        flags = "--port", free_port(), "--concurrency", 1, "--trusted-proxies", "none"
        said = site.start("gateway", *flags).says("serves").said()
        assert said.count("members of lane gray") == 1
