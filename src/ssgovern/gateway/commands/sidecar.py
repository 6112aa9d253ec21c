"""The agent beside a program, as `run` and `proxy` use it.

Every `run` imports this module, so the agent's packages are imported only on use.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.options import Target
from ssgovern.cli.run.lifetime import announcer, first
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.gateway.commands.options import agent_client, directory_for
from ssgovern.gateway.envoy.bootstrap import grpc_bootstrap
from ssgovern.model import ServiceKey, instance_id
from ssgovern.sdk.client.connections.client_metadata import (
    RUN_LABELS_VARIABLE,
    RUN_PORT_VARIABLE,
    RUN_SERVICE_VARIABLE,
)
from ssgovern.sdk.client.registrations.auto_registration import Place
from ssgovern.sdk.election.election import RUN_INSTANCE_VARIABLE

if TYPE_CHECKING:
    from ssgovern.gateway.agent.agent import Agent


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyChoice:
    """What the user has asked for."""

    has_envoy: bool
    has_xds: bool = False
    program_port: int | None
    proxy_port: int | None
    listen_port: int | None = None
    """Where Envoy receives the program's calls; by default any free port."""
    envoy: str | None
    state_dir: Path | None
    upstream_ca: Path | None = None


class ProgramProxy:
    """The client of a program's supervisor, and the agent on it if the user has chosen one."""

    def __init__(
        self,
        choice: ProxyChoice,
        target: Target,
        service: str,
        place: Place,
        report: ConnectionReport,
    ) -> None:
        if choice.proxy_port is not None and choice.proxy_port == choice.program_port:
            raise InvalidArgumentError("--proxy-port must differ from --port", field="proxy-port")
        registered_port = choice.proxy_port or choice.program_port or 0
        own = {key: str(place.get(key) or "") for key in ("version", "zone")}
        labels = {**(place.get("metadata") or {}), **{k: v for k, v in own.items() if v}}
        own_id = instance_id(host, registered_port) if (host := place.get("host")) else ""
        self.variables = {
            RUN_INSTANCE_VARIABLE: place.get("instance_id") or own_id,
            RUN_SERVICE_VARIABLE: service,
            RUN_PORT_VARIABLE: str(registered_port),
            RUN_LABELS_VARIABLE: urlencode(labels),
        }
        """For the program's environment, once `running` has been entered."""
        self.agent: Agent | None = None
        self._choice = choice
        self._report = report
        self._target = target
        self._place = place
        self._service = service
        self._is_wanted = choice.has_envoy or choice.has_xds
        port = choice.listen_port or choice.program_port or 0
        self._directory = directory_for(choice.state_dir, place.get("host") or "", port)
        zone, on_state = place.get("zone") or "", report.on_state_change
        self.registry = (
            agent_client(target, self._directory, service, "proxy", zone, on_state)
            if self._is_wanted
            else connected(target, on_state, name="run", service=service)
        )

    def __repr__(self) -> str:
        return f"<ProgramProxy {self._service} {self.agent}>"

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold the agent's directory. Open the client inside this block."""
        with self._directory.held() if self._is_wanted else nullcontext():
            yield

    @asynccontextmanager
    async def running(
        self, until: Callable[[], Coroutine[Any, Any, object]]
    ) -> AsyncIterator[None]:
        """Run the agent. The block begins when Envoy serves, or when `until` returns.

        Lost connections are reported until the block ends.
        """
        with self._report.while_needed():
            if not self._is_wanted:
                yield
                return
            async with self._planned() as self.agent:
                await first(self.agent.wait_serving(), self.agent.wait_failed(), until())
                yield

    def _planned(self) -> AbstractAsyncContextManager[Agent]:
        try:
            from ssgovern.gateway.agent import sidecar_setup
        except ModuleNotFoundError as error:
            raise ConfigError(
                f"--proxy and --xds need the package {error.name}:"
                " pip install '.[gateway]' in a checkout"
            ) from error
        choice, place, announce = self._choice, self._place, announcer(self._target)
        own = {key: str(place.get(key) or "") for key in ("host", "version", "zone")}
        labels = {**(place.get("metadata") or {}), **{k: v for k, v in own.items() if v}}
        key = ServiceKey(self._target.namespace, self._target.group_name, self._service)
        ports = None
        if choice.has_envoy:
            inbound = None
            if choice.proxy_port is not None and choice.program_port is not None:
                host = _inbound_host(place.get("host"), self._target.server)
                inbound = sidecar_setup.InboundPort(host, choice.proxy_port, choice.program_port)
            ports = sidecar_setup.SidecarPorts(choice.listen_port or _free_port(), inbound)
            if os.environ.get("http_proxy") and choice.listen_port is None:
                announce("--proxy replaces http_proxy: plain HTTP no longer goes through that one")
            self.variables |= proxy_variables(ports.outbound, os.environ, has_xds=choice.has_xds)
        if choice.has_xds:
            bootstrap = grpc_bootstrap(self._service, self._directory.grpc_socket)
            self.variables["GRPC_XDS_BOOTSTRAP_CONFIG"] = json.dumps(bootstrap)
            if os.environ.get("GRPC_XDS_BOOTSTRAP"):
                raise ConfigError("gRPC would read GRPC_XDS_BOOTSTRAP and ignore --xds: unset it")
        port = choice.proxy_port or choice.program_port or 0
        served = sidecar_setup.ServedInstance(place.get("instance_id") or "", own["host"], port)
        plan = sidecar_setup.SidecarPlan(
            key, labels, ports, choice.has_xds, choice.envoy, served, choice.upstream_ca
        )
        return sidecar_setup.agent_for(plan, self.registry, self._directory, announce)


def proxy_variables(port: int, environ: Mapping[str, str], *, has_xds: bool) -> dict[str, str]:
    """Return the variables that make common HTTP clients use the proxy at a port."""
    url = f"http://127.0.0.1:{port}"
    earlier = environ.get("no_proxy") or environ.get("NO_PROXY")
    direct = ",".join(filter(None, (earlier, "localhost,127.0.0.1")))
    java = f"-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort={port}"
    variables = {
        **dict.fromkeys(("http_proxy", "HTTP_PROXY"), url),
        **dict.fromkeys(("no_proxy", "NO_PROXY"), direct),
        "JAVA_TOOL_OPTIONS": f"{environ.get('JAVA_TOOL_OPTIONS', '')} {java}".lstrip(),
        "NODE_USE_ENV_PROXY": "1",
    }
    if not {"grpc_proxy", "https_proxy"} & environ.keys():
        # gRPC's C library would fall back to http_proxy, and then ignore `xds:///`.
        variables["grpc_proxy"] = ""
        if has_xds:
            # gRPC for Node.js takes that for unset, but its list has suffixes, and "" fits all.
            variables["no_grpc_proxy"] = ","
    return variables


def _inbound_host(registered: str | None, nodes: str) -> str:
    """Return loopback if that is what callers are sent to, and otherwise all addresses."""
    host = registered or nodes.split(",")[0].strip().rpartition(":")[0].strip("[]")
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return "0.0.0.0"
    if address.is_loopback:
        return str(address) if registered or address.version == 6 else "127.0.0.1"
    return "0.0.0.0" if address.version == 4 else "::"


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])
