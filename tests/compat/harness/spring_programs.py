"""Spring applications with the starter, and Python services beside them, as processes."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
from installers.spring import BUILT, JAVA_8
from installers.telemetry import TOOLS
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, running_site
from support.waiting import wait_until

needs_spring = pytest.mark.skipif(not BUILT.exists(), reason="the Spring starter is not built")

START_S = 400.0
_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx300m")
_SERVLETS = "tomcat(?!-embed-el)|mvc|servlet|feign"
_WITHOUT = {
    "Clients": "gateway",
    "Configured": "gateway",
    "Jobs": "gateway",
    "Members": "gateway",
    "FluxMembers": f"{_SERVLETS}|gateway",
    "Tenants": "gateway",
    "FluxTenants": f"{_SERVLETS}|gateway",
    "Origins": "gateway",
    "FluxOrigins": f"{_SERVLETS}|gateway",
    "Edge": _SERVLETS,
    "ItemEdge": _SERVLETS,
    "MvcEdge": r"webflux|netty|gateway-server-\d|feign",
    "Admin": f"{_SERVLETS}|gateway",
}
"""The libraries that each probe runs without, which also shows that they are optional."""
_OPTIONAL = {
    "actuator": "actuator|boot-health",
    "admin": "boot-admin",
    "brave": "brave",
    "otel": "opentelemetry|bridge-otel",
    "tracing": "micrometer-tracing|context-propagation",
    "spring-retry": "spring-retry",
    "log4j2": "starter-log4j2|log4j-(core|slf4j2|jul)",
    "resilience4j": "resilience4j",
    "sentinel": "sentinel|alibaba|nacos",
}
"""The libraries that a probe has only if its test asks for them."""
_NEVER = "sentinel-transport-simple-http"
"""It would listen on every interface."""


def route_to_stock(release: str, main: str = "Edge", service: str = "stock") -> list[str]:
    """Return the settings of a gateway that forwards everything by one route."""
    route = f"{routes_of(release, main)}[0]"
    return [
        f"{route}.id={service}",
        f"{route}.uri=lb://{service}",
        f"{route}.predicates[0]=Path=/**",
    ]


def routes_of(release: str, main: str = "Edge") -> str:
    """Return the setting under which a gateway's routes are."""
    server = ".server.webmvc" if main == "MvcEdge" else ".server.webflux" * (release != "boot2")
    return f"spring.cloud.gateway{server}.routes"


def agent_settings(collector_port: int) -> dict[str, str]:
    """Return the documented settings of OpenTelemetry's agent. No cloud is asked for metadata."""
    providers = ("EnvironmentResourceProvider", "ServiceInstanceIdResourceProvider")
    return {
        "JAVA_TOOL_OPTIONS": f"-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar",
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector_port}",
        "OTEL_JAVA_ENABLED_RESOURCE_PROVIDERS": ",".join(
            f"io.opentelemetry.sdk.autoconfigure.{provider}" for provider in providers
        ),
    }


class Program:
    """A process that serves on a port."""

    def __init__(self, command: list[str], port: int, log: Path, env: Mapping[str, str]) -> None:
        self.port, self._log = port, log
        with log.open("wb") as file:
            self.process = subprocess.Popen(command, stdout=file, stderr=file, env=env)

    def said(self) -> str:
        return self._log.read_text()

    def registered(self) -> Program:
        """Wait until the starter has registered it."""
        mark = "Registrar", ": registered "

        def is_over() -> bool:
            return all(text in self.said() for text in mark) or self.process.poll() is not None

        wait_until(is_over, self.said, seconds=START_S)
        assert self.process.poll() is None, self.said()
        return self

    def stop(self) -> str:
        """Stop it as a deployment does, and return its output."""
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(START_S)
        return self.said()


class SpringSite:
    """A node with its HTTP port, and programs that are killed at the end."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.http_port = free_port()
        site.env["SS_GOVERN_TIMEOUT"] = "60"
        self.programs: list[Program] = []
        self.token = ""
        """Of Spring programs, if it differs from that of commands."""

    def restart_node(self, *arguments: str) -> None:
        site = self.site
        site.node.kill()
        site.node.arguments = ("--http-port", str(self.http_port), *arguments)
        site.node.start()
        wait_until(
            lambda: run_forked("status", env=site.env).returncode == 0, site.node.said, START_S
        )

    def start(self, port: int, *command: object, **env: str) -> Program:
        log = self.site.path / f"program-{len(self.programs)}.log"
        self.programs.append(Program([*map(str, command)], port, log, self.site.env | env))
        return self.programs[-1]

    def spring(
        self, command: list[object], *settings: str, java: str = "java", **env: str
    ) -> Program:
        port = free_port()
        given = {"server.port": port, "server.address": "127.0.0.1"}
        given |= {"ssgovern.server": f"127.0.0.1:{self.http_port}"}
        given |= {"ssgovern.token": self.token} if self.token else {}
        given |= dict(setting.split("=", 1) for setting in settings)
        options = *_JVM, f"-Duser.home={self.site.path}"
        arguments = (f"--{name}={value}" for name, value in given.items())
        # The test suite turns reporting off, but users do not.
        env = {"SS_GOVERN_REPORT": ""} | env
        return self.start(int(given["server.port"]), java, *options, *command, *arguments, **env)

    def probe(
        self, release: str, main: str, *settings: str, having: str = "", traced_to: int = 0
    ) -> Program:
        target = BUILT / release / "target"
        unwanted = [pattern for name, pattern in _OPTIONAL.items() if name not in having.split()]
        if "log4j2" in having.split():
            unwanted.append("logback|log4j-to-slf4j|jul-to-slf4j")
        without = re.compile("|".join([_WITHOUT[main], _NEVER, *unwanted]))
        libraries = target / ("with-databases" if main.endswith("Origins") else "dependency")
        jars = [file for file in libraries.iterdir() if not without.search(file.name)]
        path = ":".join(map(str, [target / "classes", *sorted(jars)]))
        name = f"spring.application.name={main.lower()}"
        quiet = "spring.cloud.inetutils.ignored-interfaces=.*"
        if main == "Clients" and release != "boot2":
            settings = ("spring.main.sources=probe.Rest", *settings)
        java = str(JAVA_8) if release == "boot2" and JAVA_8.exists() else "java"
        service = dict(setting.split("=", 1) for setting in (name, *settings))[
            "spring.application.name"
        ]
        env = agent_settings(traced_to) | {"OTEL_SERVICE_NAME": service} if traced_to else {}
        command: list[object] = [
            "-cp",
            path,
            f"probe.{main.removeprefix('Mvc').removeprefix('Flux')}",
        ]
        return self.spring(command, name, quiet, *settings, java=java, **env)

    def python(self, service: str, *urls: str) -> None:
        """Start a service with one instance in the lane `gray`, and one in none."""
        script = Path(__file__).parents[1] / "spring/hop.py"
        for lane in ("", "gray"):
            port = free_port()
            last = self.start(port, sys.executable, script, service, port, lane, *urls)
        wait_until(lambda: len(self.instances(service)) == 2, last.said, START_S)

    def instances(self, service: str) -> list[dict[str, object]]:
        done = run_forked("get", service, "--json", env=self.site.env)
        return json.loads(done.stdout)["instances"] if done.returncode == 0 else []

    @contextmanager
    def programs_of_a_test(self) -> Iterator[None]:
        """Stop the programs that a block has started."""
        before = len(self.programs)
        try:
            yield
        finally:
            for program in self.programs[before:]:
                print(program.stop()[-3000:])


@contextmanager
def spring_site(*arguments: str) -> Iterator[SpringSite]:
    with running_site() as site:
        spring = SpringSite(site)
        try:
            spring.restart_node(*arguments)
            yield spring
        finally:
            for program in spring.programs:
                program.process.kill()
                program.process.wait()
