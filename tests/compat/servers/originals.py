"""Starts the original Consul and Eureka servers, on free ports of 127.0.0.1."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
from harness.programs import START_S_MAX, Program
from installers.registries import REGISTRIES
from support.ports import free_port
from support.waiting import wait_until

CONSUL = REGISTRIES / "consul" / "env" / "bin" / "consul"


@contextmanager
def original_consul(place: Path, management_token: str = "") -> Iterator[int]:
    """Yield the HTTP port of a Consul server. With a token, its ACLs are on and deny by default."""
    port = free_port()
    closed = dict.fromkeys(("serf_wan", "dns", "grpc"), -1)
    settings: dict[str, Any] = {
        "node_name": "original",
        "server": True,
        "bootstrap_expect": 1,
        "data_dir": str(place / "consul"),
        "bind_addr": "127.0.0.1",
        "client_addr": "127.0.0.1",
        "disable_update_check": True,
        "connect": {"enabled": False},
        "performance": {"raft_multiplier": 1},
        "ports": {"http": port, "server": free_port(), "serf_lan": free_port(), **closed},
    }
    if management_token:
        tokens = dict.fromkeys(("master", "agent"), management_token)
        settings["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
    (place / "consul.json").write_text(json.dumps(settings))
    command = f"exec '{CONSUL}' agent -config-file=consul.json"
    ready = f"http://127.0.0.1:{port}/v1/catalog/service/consul"
    headers = {"X-Consul-Token": management_token}
    with _running(command, place / "consul.log", ready, headers, "original"):
        yield port


@contextmanager
def original_eureka(place: Path) -> Iterator[int]:
    """Yield the port of a Eureka server that lists every change at once."""
    port, home = free_port(), REGISTRIES / "eureka"
    settings = (
        "server.address=127.0.0.1",
        f"server.port={port}",
        "eureka.instance.hostname=127.0.0.1",
        "eureka.client.register-with-eureka=false",
        "eureka.client.fetch-registry=false",
        f"eureka.client.service-url.defaultZone=http://127.0.0.1:{port}/eureka/",
        "eureka.server.use-read-only-response-cache=false",
        "eureka.server.response-cache-auto-expiration-in-seconds=1",
        "eureka.server.wait-time-in-ms-when-sync-empty=0",
        "eureka.server.enable-self-preservation=false",
    )
    command = (
        "exec java -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
        f" -cp '{home}/classes:{home}/lib/*'"
        f" original.EurekaServer {' '.join(f'--{setting}' for setting in settings)}"
    )
    ready = f"http://127.0.0.1:{port}/eureka/apps/"
    with _running(command, place / "eureka.log", ready, {}, "applications"):
        yield port


@contextmanager
def _running(
    command: str, log: Path, url: str, headers: dict[str, str], expected: str
) -> Iterator[None]:
    program = Program(command, log.parent, {"PATH": os.environ["PATH"]}, log)

    def answers() -> bool:
        assert program.is_running, log.read_text()
        try:
            answer = client.get(url, headers=headers)
        except httpx.TransportError:
            return False
        return answer.is_success and expected in answer.text

    try:
        with httpx.Client(trust_env=False) as client:
            wait_until(answers, log.read_text, START_S_MAX)
        yield
    finally:
        program.kill()
