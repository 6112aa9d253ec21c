"""The entry point of hooks: finds the target of a host, and the guard of a served service.

There is one governor per client, and a default one for code that passes no client. Any thread and
any event loop may use it. Invariants: only the first call to a host waits, and never long; the
tables of hosts are bounded; a forked child starts with none of its parent's state.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
import weakref
from collections.abc import Mapping
from random import Random
from types import MappingProxyType
from typing import Any

from ssgovern.errors import ClosedError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name
from ssgovern.runtime.threads import result_of
from ssgovern.sdk.blocking import registry as blocking
from ssgovern.sdk.calls.context import (
    NO_LABELS,
    PROCESS_IDENTITY,
    CallerIdentity,
    monotonic_s,
)
from ssgovern.sdk.calls.fallbacks import fallback_names
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.calls.names import parse_name
from ssgovern.sdk.calls.records.counts import CallCounts
from ssgovern.sdk.calls.records.state import GovernorState, ServedInstance, loads_of, state_of
from ssgovern.sdk.calls.runtime import GovernorRuntime
from ssgovern.sdk.calls.selection.own_lanes import SERVING
from ssgovern.sdk.calls.selection.probing import LoopLag
from ssgovern.sdk.calls.subscriptions.follower import ServiceFollower
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.calls.unknown import UnknownNames
from ssgovern.sdk.client.capability import kept_with
from ssgovern.sdk.client.connections.client_metadata import DEFAULT_CLIENT_NAME, port_of_run
from ssgovern.sdk.client.registry import Registry, name_process
from ssgovern.sdk.configuration.supplied import SUPPLIED
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.model import LaneRule
from ssgovern.sdk.telemetry.reporter import report_for

_logger = logging.getLogger("ssgovern.calls")

READY_S = 10.0
"""The longest that a call waits for the first lookup of a service. This is only a safety net: the
lookup has shorter timeouts of its own, so this one expires only if the client's event loop is
stuck.
"""
OFFLINE_VARIABLE = "SS_GOVERN_OFFLINE"
_NO = ("", "0", "false", "no", "off")


class Governor:
    """The governed calls that one client makes and serves."""

    def __init__(self, registry: Registry | blocking.Registry | None = None) -> None:
        """Call `governor_of` instead of this constructor. If a client had two governors, each would
        count calls against the limits separately.
        """
        self.counts = CallCounts()
        self.places: dict[str, ServedInstance] = {}
        """For each service that this process serves, where it is registered. Telemetry reports use
        this to identify the instance.
        """
        self._registry = registry
        self._options: Mapping[str, Any] = {}
        self._identities: dict[str, CallerIdentity] = {}
        self._runtime = GovernorRuntime(
            clock=monotonic_s,
            wall_s=time.time,  # noqa: TID251 - for the age of instances and the start of spans
            rng=Random(),
            # Log later, not here: a log handler may itself wait for a governed call.
            log=lambda level, text: self._link.soon(_logger.log, level, text),
            loop_lag_s=LoopLag().read,
            counts=self.counts,
            lock=self.counts.lock,
        )
        self._start_afresh()
        _governors.add(self)
        SERVING.add(self)

    def __repr__(self) -> str:
        return f"<Governor {self._runtime.identity.name!r} hosts={len(self.targets)}>"

    def _start_afresh(self) -> None:
        self._link = RegistryLink(self._registry, self._options)
        self.unknown = UnknownNames(self._link)
        self.targets: dict[str, CallTarget] = {}
        """The target of each host whose first lookup has been answered or has timed out. Calls to
        these hosts no longer wait for a lookup.
        """
        self._followers: dict[str, ServiceFollower | None] = {}
        """For each host, the object that follows its instances and rules; oldest first. The value
        is None if the host name is not a valid service name.
        """
        self.guards: dict[tuple[str, str], ServiceGuard] = {}
        """By service and group."""
        self._guard_followers: dict[tuple[str, str], ServiceFollower] = {}

    # --- set-up, without I/O ---------------------------------------------------------------

    def connect_with(self, **options: Any) -> None:
        """Set the arguments of `ssgovern.connect` for a governor that has no client."""
        assert self._registry is None, "only the default governor makes its own client"
        if options != self._options:
            _maybe_warn_of_replaced(self._options, options)
            self._options = options
            self.close()

    def identify(
        self, service: str, labels: Mapping[str, str] = NO_LABELS, *, group: str = DEFAULT_GROUP
    ) -> None:
        """Declare which service this process is. `labels` holds the `version`, `zone` and metadata
        of its instance.
        """
        check_name("service", service)
        identity = CallerIdentity(service, MappingProxyType({k: v for k, v in labels.items() if v}))
        self._identities[service] = identity
        if (guard := self.guards.get((service, group))) is not None:
            guard.identify(identity)
        self._adopt(identity)
        if self is _default:
            name_process(service)
            for other in list(_governors):
                if not other._identities:  # noqa: SLF001
                    other._adopt(identity)  # noqa: SLF001

    def declare_no_proxies(self) -> None:
        """Take each `X-Forwarded-For` for a client's own claim, which needs no warning."""
        self._runtime.has_no_proxies = True

    def _adopt(self, identity: CallerIdentity) -> None:
        runtime = self._runtime
        with runtime.lock:
            runtime.identity = identity
            runtime.zone = identity.labels.get("zone", runtime.zone)
            for target in self.targets.values():
                target.selections.clear()
        self._introduce()

    def _introduce(self) -> None:
        """Send the nodes the name of this process's calls, and the services that it guards."""
        if (registry := self.unknown.registry) is None:
            return
        client = registry.capability("rules")

        def send() -> None:
            with self._runtime.lock:
                name, served = (
                    self._runtime.identity.name,
                    [follower for follower, _ in self._guard_followers],
                )
            words = [roles.calling_as(name)]
            for service in served:
                place = self.places.get(service, ServedInstance())
                port = place.port or port_of_run(service)
                words.append(roles.serving_at(service, place.host, port))
            words += map(roles.having, fallback_names())
            client.introduce(service=name, roles=" ".join(words))

        self._link.soon(send)

    def close(self) -> None:
        """Stop following services, and close the client if the governor created it.

        The governor can be used again afterwards.
        """
        with self._runtime.lock:
            link, followers = (
                self._link,
                [*self._followers.values(), *self._guard_followers.values()],
            )
            self._start_afresh()
        for follower in filter(None, followers):
            follower.stop()
        link.close()

    # --- the caller ------------------------------------------------------------------------

    def target(self, host: str) -> CallTarget | None:
        """Return the target of a host (`name` or `GROUP@@name`); None if `find` must look it up."""
        return self.targets.get(host)

    async def find(self, host: str) -> CallTarget:
        """Look up a host and return its target. The host is treated as external, not as a service,
        unless a node or the disk cache lists it.
        """
        target, follower = self._follow(host)
        if follower is not None:
            await _ready(follower)
        return self._publish(host, target, follower)

    def find_blocking(self, host: str) -> CallTarget:
        """Look a host up from a thread."""
        target, follower = self._follow(host)
        if follower is not None:
            self._block_until_ready(follower)
        return self._publish(host, target, follower)

    def _follow(self, host: str) -> tuple[CallTarget, ServiceFollower | None]:
        name = parse_name(host)
        link = self._link
        registry = self._open(link) if name.service else None
        with self._runtime.lock:
            follower = self._followers.get(host)
            if follower is not None and isinstance(follower.subject, CallTarget):
                return follower.subject, follower
            target = CallTarget(name.shown, self._runtime, name.form)
            if link is not self._link:
                # The governor was closed in the meantime. Return a target for this call only, and
                # do not store it.
                return target, None
            self._make_room()
            if registry is not None:
                key = ServiceKey(registry.namespace, name.group, name.service)
                labels = self._runtime.identity.labels
                follower = ServiceFollower(link, registry, key, target, labels)
                self._introduce()
                follower.start()
            self._followers[host] = follower
            return target, follower

    def _publish(
        self, host: str, target: CallTarget, follower: ServiceFollower | None
    ) -> CallTarget:
        with self._runtime.lock:
            if host in self._followers and self._followers[host] is follower:
                self.targets[host] = target
        return target

    def _make_room(self) -> None:
        if len(self._followers) < limits.EXTERNAL_HOSTS_MAX:
            return
        external, services = [], []
        for host, follower in self._followers.items():
            subject = follower and follower.subject
            if isinstance(subject, CallTarget) and not subject.is_passthrough:
                services.append(host)
            elif follower is None or follower.ready.done():
                external.append(host)
        for host in (
            *external[: max(0, len(external) + 1 - limits.EXTERNAL_HOSTS_MAX)],
            *services[: max(0, len(services) - limits.CALLED_SERVICES_MAX)],
        ):
            self.targets.pop(host, None)
            if (follower := self._followers.pop(host)) is not None:
                follower.stop()

    # --- the callee ------------------------------------------------------------------------

    def guard(self, service: str, *, group: str = DEFAULT_GROUP) -> ServiceGuard:
        """Return the guard of a service without waiting. It applies no rules until they arrive."""
        return self.guards.get((service, group)) or self._add_guard(service, group)

    def counting_guard(self, service: str) -> ServiceGuard:
        """Return a guard that counts a service's work, and follows no rules."""
        return ServiceGuard(self._identities.get(service) or CallerIdentity(service), self._runtime)

    def prepare_guard(self, service: str, *, group: str = DEFAULT_GROUP) -> None:
        """Follow a service's rules before its first request, if the client can be used already.

        Until a process follows them, the status of a limit reports that it does not enforce it.
        """
        given = self._registry
        if not isinstance(given, Registry) or given.is_open:
            self.guard(service, group=group)

    async def load_guard(self, service: str, *, group: str = DEFAULT_GROUP) -> ServiceGuard:
        """Return the guard once its rules have arrived, or after about two seconds at most."""
        guard = self.guard(service, group=group)
        follower = self._guard_followers.get((service, group))
        # A server that uses trio has no loop in which to wait.
        if follower is not None and asyncio._get_running_loop() is not None:
            await _ready(follower)
        return guard

    def load_guard_blocking(self, service: str, *, group: str = DEFAULT_GROUP) -> ServiceGuard:
        """The blocking version of `load_guard`."""
        guard = self.guard(service, group=group)
        if (follower := self._guard_followers.get((service, group))) is not None:
            self._block_until_ready(follower)
        return guard

    async def wait_for_rules(self) -> None:
        """Wait until each guard has its first rules, for about two seconds at most."""
        for follower in [] if self._link.is_closed else list(self._guard_followers.values()):
            await _ready(follower)

    def served_labels(self) -> list[Mapping[str, str]]:
        """Return the labels of each service that this process has been declared to be."""
        return [identity.labels for identity in list(self._identities.values())]

    def lane_rules(self) -> list[LaneRule]:
        """Return the lanes that the guards know."""
        return [lane for guard in list(self.guards.values()) for lane in guard.rules.lanes]

    def _add_guard(self, service: str, group: str) -> ServiceGuard:
        check_name("service", service)
        check_name("group", group)
        link = self._link
        try:
            registry = self._open(link)
        except SsGovernError as error:
            _logger.error("%s is serving requests without its rules: %s", service, error)
            registry = None
        identity = self._identities.get(service) or CallerIdentity(service)
        with self._runtime.lock:
            guard = self.guards.get((service, group))
            if guard is None:
                guard = ServiceGuard(identity, self._runtime)
                if registry is not None:
                    key = ServiceKey(registry.namespace, group, service)
                    follower = ServiceFollower(link, registry, key, guard, identity.labels)
                    self._guard_followers[service, group] = follower
                    self._introduce()
                    follower.start()
                # Last, so that a thread that finds the guard without the lock finds its follower.
                self.guards[service, group] = guard
            return guard

    # --- both ------------------------------------------------------------------------------

    def start_reporting(self) -> None:
        """Open the client without waiting, so that logs are reported before the first call."""
        try:
            self._open(self._link)
        except SsGovernError as error:
            _logger.error("this process does not report: %s", error)

    def state(self) -> GovernorState:
        """Return the open breakers, ejected instances and limits of this process."""
        with self._runtime.lock:
            return state_of(self.targets.values(), self.guards.values(), monotonic_s())

    def loads(self) -> dict[str, float]:
        """Return how much of its concurrency limit each service of this process is using, as a
        fraction. Services without such a limit are left out.
        """
        with self._runtime.lock:
            return loads_of(self.guards.values())

    def identity(self, service: str = "") -> CallerIdentity:
        """Return the identity under which this process serves `service`. If it does not serve that
        service, return the identity of the process itself.
        """
        return self._identities.get(service) or self._runtime.identity

    def _open(self, link: RegistryLink) -> Registry | None:
        if is_offline(self._registry):
            return None
        registry = self.unknown.registry = link.open()
        runtime = self._runtime
        client = registry.capability("rules")
        runtime.zone = runtime.zone or client.zone
        name = client.client_name
        if not runtime.identity.name and name != DEFAULT_CLIENT_NAME:
            runtime.identity = CallerIdentity(name)
        report_for(self, link, registry)
        return registry

    def _block_until_ready(self, follower: ServiceFollower) -> None:
        if follower.ready.done():
            return
        if self._link.is_own_thread:
            raise ClosedError(
                "a blocking call would stop the event loop of its own client: pass no client, or "
                "one from `ssgovern.blocking.connect`"
            )
        with contextlib.suppress(TimeoutError):
            result_of(follower.ready, READY_S)

    def restart_in_child(self) -> None:
        """Drop the state that a forked child has inherited."""
        self.counts.restart_in_child()
        self._runtime.lock = self.counts.lock
        # Reseed after the fork. Otherwise all worker processes would make the same random choices
        # and generate the same trace ids.
        self._runtime.rng.seed()
        self._runtime.loop_lag_s = LoopLag().read
        # Keep the parent's connection object alive, because it references the parent's tasks. If
        # those tasks were garbage-collected, their clean-up code would run in this child.
        _inherited.append(self._link)
        self._start_afresh()
        self._link.note_fork()


def _maybe_warn_of_replaced(old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
    """Name the settings that change, but not their values, which may be secret."""
    # The client's name defaults to the service's, so it differs between any two services.
    names = sorted({*old, *new} - {"client_name"})
    if old and (changed := [name for name in names if old.get(name) != new.get(name)]):
        _logger.warning(
            "A later govern() changed these settings for all governed calls of this process: %s."
            " Pass the same settings to each govern(), or give each application its own connection"
            " with govern(app, registry, ...)",
            ", ".join(changed),
        )


async def _ready(follower: ServiceFollower) -> None:
    if not follower.ready.done():
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READY_S):
                await asyncio.wrap_future(follower.ready)


def is_offline(registry: Registry | blocking.Registry | None = None) -> bool:
    """Whether governed code uses no registry. The variable concerns only code without a client."""
    is_asked = os.environ.get(OFFLINE_VARIABLE, "").strip().lower() not in _NO
    return SUPPLIED.is_on or (registry is None and is_asked)


_governors: weakref.WeakSet[Governor] = weakref.WeakSet()
_inherited: list[RegistryLink] = []
_default = Governor()
PROCESS_IDENTITY[0] = _default.identity


def governor_of(registry: Registry | blocking.Registry | None = None) -> Governor:
    """Return the governor of a client, or the default one. It stays valid in a forked child."""
    if registry is None:
        return _default

    def make() -> Governor:
        governor = Governor(registry)
        governor._adopt(_default.identity())  # noqa: SLF001
        return governor

    return kept_with(registry, "governor", make)


def _restart_all_in_child() -> None:
    for governor in _governors:
        governor.restart_in_child()


os.register_at_fork(after_in_child=_restart_all_in_child)
