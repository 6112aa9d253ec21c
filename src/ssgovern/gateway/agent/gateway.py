"""The gateway's layout: the entries of its own service decide what it follows and exposes."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from ssgovern.gateway.agent.hosts import HostNames
from ssgovern.gateway.agent.proxy_driver import Composition, ProxyDriver
from ssgovern.gateway.entries.credentials import CredentialWatcher
from ssgovern.gateway.entries.forwarding import callee_of, compile_server
from ssgovern.gateway.entries.gateway import (
    GatewayOptions,
    compile_gateway,
    services_named,
)
from ssgovern.gateway.reporting.envoy_config import counted_by_entry, traced
from ssgovern.gateway.xds.resources import keyed
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import ForwardAddress, RuleSet


class GatewayLayout:
    """Joins the entries, the certificates and the called services."""

    def __init__(
        self,
        options: GatewayOptions,
        credentials: CredentialWatcher,
        hosts: HostNames,
        on_change: Callable[[], object],
    ) -> None:
        """`on_change` is called when the host of a URL gets another address."""
        self._options = options
        self._credentials = credentials
        self._hosts = hosts
        self._on_change = on_change
        self._servers: dict[str, Instance] = {}
        """The servers that entries name by URL, by their origins."""

    def prepare(self, rules: RuleSet, in_force: RuleSet) -> Collection[str]:
        """Begin to fetch keys and to look up hosts. Return the services that the entries name."""
        entries = (*rules.entries, *in_force.entries)
        self._credentials.want(replace(rules, entries=entries))
        branches = (rule for entry in entries for rule in entry.branches)
        self._servers = {
            entry.target: _instance_at(entry.address) for entry in branches if entry.address
        }
        self._hosts.follow(self._on_change, self._servers.values())
        return services_named(rules)

    @property
    def is_prepared(self) -> bool:
        """Whether no first fetch of keys and no first lookup is open."""
        is_resolved = self._hosts.resolved(self._servers.values()) is not None
        return self._credentials.is_settled and is_resolved

    def compose(self, steering: ProxyDriver) -> Composition:
        """Return the listeners, the route table and what they refer to."""
        branches = (rule for entry in steering.rules.entries for rule in entry.branches)
        servers = {
            name: compile_server(steering.compiler, entry, resolved)
            for name, entry in {
                callee_of(entry): entry for entry in branches if entry.address
            }.items()
            if (resolved := self._hosts.resolved([self._servers[entry.target]]))
        }
        made = compile_gateway(
            self._options,
            steering.rules,
            counted_by_entry(steering.callees, steering.rules.entries) | servers,
            self._credentials.current,
            guard=steering.guard,
            filters=steering.compiler.http_filters(),
        )
        resources = keyed(
            clusters=[
                cluster for server in servers.values() for cluster in server.clusters.values()
            ],
            endpoints=[
                endpoint for server in servers.values() for endpoint in server.endpoints.values()
            ],
            listeners=map(traced, made.listeners),
            routes=made.routes,
            secrets=made.secrets,
            filters=[*made.extensions, *steering.compiler.extensions().values()],
        )
        return Composition(resources, made.problems)


def _instance_at(address: ForwardAddress) -> Instance:
    metadata = {"secure": "true"} if address.is_secure else {}
    return Instance("url", address.host, address.port, metadata=metadata)
