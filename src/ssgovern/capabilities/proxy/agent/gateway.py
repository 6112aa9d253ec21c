"""The gateway's layout: the entries of its own service decide what it follows and exposes."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from ssgovern.capabilities.proxy.agent.steering import Composition, Steering
from ssgovern.capabilities.proxy.entries.credentials import CredentialWatcher
from ssgovern.capabilities.proxy.entries.gateway import (
    GatewayOptions,
    compile_gateway,
    services_named,
)
from ssgovern.capabilities.proxy.reporting.settings import counted_by_entry, traced
from ssgovern.capabilities.proxy.xds.resources import keyed
from ssgovern.capabilities.rules.language.model import RuleSet


class GatewayLayout:
    """Joins the entries, the certificates and the called services."""

    def __init__(self, options: GatewayOptions, credentials: CredentialWatcher) -> None:
        self._options = options
        self._credentials = credentials

    def prepare(self, rules: RuleSet, in_force: RuleSet) -> Collection[str]:
        """Begin to fetch the keys of issuers. Return the services that the entries name."""
        self._credentials.want(replace(rules, entries=(*rules.entries, *in_force.entries)))
        return services_named(rules)

    @property
    def is_prepared(self) -> bool:
        """Whether no first fetch of keys is open."""
        return self._credentials.is_settled

    def compose(self, steering: Steering) -> Composition:
        """Return the listeners, the route table and what they refer to."""
        made = compile_gateway(
            self._options,
            steering.rules,
            counted_by_entry(steering.callees, steering.rules.entries),
            self._credentials.current,
            guard=steering.guard,
            filters=steering.compiler.http_filters(),
        )
        resources = keyed(
            listeners=map(traced, made.listeners),
            routes=made.routes,
            secrets=made.secrets,
            filters=[*made.extensions, *steering.compiler.extensions().values()],
        )
        return Composition(resources, made.problems)
