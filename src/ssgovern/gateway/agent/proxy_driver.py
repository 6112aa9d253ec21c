"""Keeps one xDS server's resources current, and acknowledges changes once its clients have.

A `Layout` supplies what differs between the gateway, a sidecar and gRPC. Invariants:
- A change of instances that changes no route costs only the work for that service.
- The proxy's own new rules take effect when the services that they name are known. Only after
  `PATIENCE_S` without progress do they take effect regardless, and never as the first
  configuration of an Envoy that was adopted.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from ssgovern.gateway.agent.source import (
    AgentContext,
    ServiceSource,
    ServiceState,
    SourceForm,
)
from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.model import CompiledGuard, CompiledService
from ssgovern.gateway.rate_limit_service import SharedLimitService
from ssgovern.gateway.xds.resources import Json, ResourceKey, Resources, keyed
from ssgovern.gateway.xds.server import AdsServer
from ssgovern.model import Instance
from ssgovern.sdk.calls.warnings import standing_in
from ssgovern.sdk.rules.language.model import NO_RULES, RuleSet

PATIENCE_S = 5.0
_BATCH_S = 0.5
"""How long new changes wait for the proxy to answer for earlier ones."""


class Composition(NamedTuple):
    """The resources that belong to no single called service."""

    resources: Resources
    problems: Sequence[str] = ()
    """Why some of the proxy's own rules do not work as written."""


class Layout(Protocol):
    """The listeners and route tables of one kind of proxy."""

    def prepare(self, rules: RuleSet, in_force: RuleSet) -> Collection[str]:
        """Begin to obtain what new own rules need. Return the services that they name."""

    @property
    def is_prepared(self) -> bool:
        """Whether that has ended. Call `ProxyDriver.recompose` when it does."""

    def compose(self, steering: ProxyDriver) -> Composition:
        """Return the resources for the steering's `rules`, `guard` and `callees`."""


@dataclass(slots=True, eq=False)
class _Followed:
    source: ServiceSource
    task: asyncio.Task[None]
    state: ServiceState | None = None
    """As last compiled."""
    resources: Resources = field(default_factory=dict)
    faults: Sequence[str] = ()
    generation: int = 0
    """The server's generation that holds `state`; 0 until it has been handed over."""
    pushed: set[ResourceKey] = field(default_factory=set)
    """The resources that its changes altered, until the proxy has accepted them."""


class ProxyDriver:
    """The driver of one proxy."""

    def __init__(
        self,
        context: AgentContext,
        compiler: RuleCompiler,
        server: AdsServer,
        layout: Layout,
        limits: SharedLimitService,
        *,
        is_adopted: Callable[[], bool] = lambda: False,
    ) -> None:
        self.compiler = compiler
        self.rules = NO_RULES
        """The proxy's own rules, as far as they are in force."""
        self.guard: CompiledGuard = compiler.guard(NO_RULES)
        self.callees: dict[str, CompiledService] = {}
        self._context = context
        self._server = server
        self._layout = layout
        self._limits = limits
        self._is_adopted = is_adopted
        self._tasks = asyncio.TaskGroup()
        self._followed: dict[str, _Followed] = {}
        self._own: _Followed | None = None
        self._coming: ServiceState | None = None
        """The own rules that wait for the services in `_awaited`, until `_patience_ends_s`."""
        self._awaited: set[str] = set()
        self._patience_ends_s: float | None = None
        self._named: set[str] = set()
        self._dirty: dict[str, None] = {}
        self._changes: dict[ResourceKey, Json | None] = {}
        self._composed: Resources = {}
        self._is_stale = True
        self._unconfirmed: set[_Followed] = set()
        """The services whose state awaits the proxy's answer, or was rejected."""
        self._rejections: Mapping[ResourceKey, str] = {}
        self._wake = asyncio.Event()
        self._stepped = asyncio.Event()
        server.on_progress = self._confirm

    def __repr__(self) -> str:
        return f"<ProxyDriver services={len(self._followed)} unconfirmed={len(self._unconfirmed)}>"

    def follow(self, name: str, form: SourceForm = "callee") -> None:
        """Follow a service, if that is not done already."""
        if name not in self._followed:
            self._followed[name] = self._start(name, form)

    def unfollow(self, name: str) -> None:
        """Stop following a service, and remove its resources."""
        if (followed := self._followed.pop(name, None)) is None:
            return
        followed.task.cancel()
        self._unconfirmed.discard(followed)
        self._changes.update(dict.fromkeys(followed.resources))
        if self.callees.pop(name, None) is not None:
            self.compiler.forget(name)
            self._limits.update(followed.source.key, (), own=False)
        self.recompose()

    def state_of(self, name: str) -> ServiceState | None:
        """Return the state from which a followed service was compiled."""
        return self._followed[name].state

    def instances_of(self, name: str) -> Sequence[Instance]:
        """Return the instances that were last compiled, if any. Safe in any thread."""
        state = followed.state if (followed := self._followed.get(name)) else None
        return state.instances if state else ()

    def is_answered(self, name: str) -> bool:
        """Whether nothing more is awaited about a name."""
        followed = self._followed.get(name)
        return followed is None or followed.state is not None or followed.source.is_absent

    def is_listed(self, name: str) -> bool:
        """Whether a name has instances, even if it is not compiled yet."""
        return name in self._followed and self._followed[name].source.is_listed

    def recompose(self) -> None:
        """Ask the layout for its resources again."""
        self._is_stale = True
        self._wake.set()

    async def wait_for(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition on what is compiled holds."""
        while not condition():
            self._stepped.clear()
            await self._stepped.wait()

    async def wait_applied(self) -> None:
        """Wait until the proxy has answered for the layout's present resources."""
        await self.wait_for(lambda: not self._is_stale)
        await self._server.wait_confirmed()

    async def run(self) -> None:
        """Steer until cancelled."""
        loop, proxy = asyncio.get_running_loop(), self.compiler.proxy
        async with self._tasks:
            if proxy.kind == "gateway" or proxy.has_inbound:
                self._own = self._start(proxy.service, "own")
                self._patience_ends_s = loop.time() + PATIENCE_S
            while True:
                self._wake.clear()
                if self._step(loop.time()):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_BATCH_S):
                            await self._server.wait_confirmed()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(self._patience_ends_s):
                        await self._wake.wait()

    def _start(self, name: str, form: SourceForm) -> _Followed:
        def on_change() -> None:
            if form != "own":
                self._dirty[name] = None
            self._wake.set()

        source = ServiceSource(self._context, name, form, on_change)
        return _Followed(source, self._tasks.create_task(source.run()))

    # --- compiling -------------------------------------------------------------------------

    def _step(self, now_s: float) -> bool:
        """Give the server what has changed. Return False if there is no first configuration yet."""
        cluster_id = self._context.registry.capability("rules").watches.cluster_id()
        if cluster_id != self.compiler.cluster_id:
            self.compiler.cluster_id = cluster_id
            self.guard, self._is_stale = self.compiler.guard(self.rules), True
            self._dirty |= dict.fromkeys(self.callees)
        dirty, self._dirty = self._dirty, {}
        rerouted = [
            followed
            for name in dirty
            if (followed := self._followed.get(name)) and self._compile(name, followed)
        ]
        if self._own is not None:
            if self._advance_own(self._own, dirty, now_s):
                rerouted.append(self._own)
            if not self._server.generation and not self._may_begin(self._own):
                return False
        shared: Collection[ResourceKey] = ()
        if rerouted or self._is_stale:
            shared = self._compose()
        changes, self._changes = self._changes, {}
        changed = {*self._server.update(changes)}
        for followed in self._unconfirmed:
            if not followed.generation:
                followed.generation = self._server.generation
                followed.pushed |= changed.intersection(followed.resources)
        for followed in rerouted:
            followed.pushed |= changed.intersection(shared)
        self._confirm()
        self._stepped.set()
        return True

    def _compile(self, name: str, followed: _Followed) -> bool:
        """Compile a called service. Return whether the layout's resources may depend on that."""
        if (state := followed.source.state()) is None:
            return False
        earlier, before = followed.state, self.callees.get(name)
        self._expect(followed, state)
        try:
            compiled = self.compiler.service(name, state.rules, state.instances)
        except Exception:  # noqa: BLE001
            followed.faults = [self._bug(f"the rules of {name}")]
            return False
        resources = keyed(
            clusters=compiled.clusters.values(), endpoints=compiled.endpoints.values()
        )
        self._changes.update({**dict.fromkeys(followed.resources), **resources})
        self.callees[name], followed.resources = compiled, resources
        followed.faults = compiled.faults
        if compiled.stand_ins and (before is None or before.stand_ins != compiled.stand_ins):
            self._context.announce(f"warning: {standing_in(name, compiled.stand_ins)}")
        self._limits.update(followed.source.key, compiled.shared, own=False)
        if earlier is None or before is None or earlier.rules is not state.rules:
            return True
        is_rerouted = (before.host, before.baseline) != (compiled.host, compiled.baseline)
        is_rerouted |= before.is_wsgi != compiled.is_wsgi
        # A sidecar takes a name for a service once it has instances.
        return is_rerouted or (self.compiler.proxy.kind == "sidecar" and not earlier.listed)

    def _expect(self, followed: _Followed, state: ServiceState) -> None:
        followed.state, followed.generation = state, 0
        self._unconfirmed.add(followed)

    def _advance_own(self, own: _Followed, dirty: Collection[str], now_s: float) -> bool:
        """Put the proxy's own new rules in force if it is time. Return whether that was done."""
        state, latest = own.source.state(), self._coming or own.state
        if state is not None and (latest is None or state.rules is not latest.rules):
            self._coming, self._patience_ends_s = state, now_s + PATIENCE_S
            self._awaited = {*self._layout.prepare(state.rules, self.rules)}
            self._named |= self._awaited
            for name in self._awaited:
                self.follow(name)
            dirty = list(self._awaited)
        if arrived := [name for name in dirty if name in self._awaited and self.is_answered(name)]:
            self._awaited.difference_update(arrived)
            self._patience_ends_s = now_s + PATIENCE_S
        if self._patience_ends_s is not None and now_s >= self._patience_ends_s:
            self._patience_ends_s = None
            names = ", ".join(sorted(self._awaited)[:5]) or self.compiler.proxy.service
            obstacle = self._context.registry.capability("rules").watches.obstacle
            reason = obstacle and f": {obstacle}"
            self._context.announce(f"still waiting for the rules or instances of {names}{reason}")
        is_patient = self._patience_ends_s is not None or self._keeps_its_own()
        if self._coming is None or (is_patient and (self._awaited or not self._layout.is_prepared)):
            return False
        self._expect(own, self._coming)
        self.rules, self._coming, self._patience_ends_s = self._coming.rules, None, None
        self._awaited.clear()
        named = {*self._layout.prepare(self.rules, self.rules)}
        for name in self._named - named:
            self.unfollow(name)
        self._named, self.guard = named, self.compiler.guard(self.rules)
        self._limits.update(own.source.key, self.guard.shared, own=True)
        return True

    def _keeps_its_own(self) -> bool:
        """Whether Envoy has an earlier agent's configuration, which may know more than we do."""
        return not self._server.generation and self._is_adopted()

    def _may_begin(self, own: _Followed) -> bool:
        if own.state is not None:
            return True
        # Like a program with the SDK, a sidecar starts without its limits if it must.
        is_sidecar = self.compiler.proxy.kind == "sidecar"
        return is_sidecar and self._patience_ends_s is None and not self._keeps_its_own()

    def _compose(self) -> Collection[ResourceKey]:
        self._is_stale = False
        try:
            resources, problems = self._layout.compose(self)
        except Exception:  # noqa: BLE001
            resources, problems = self._composed, [self._bug("the routes")]
        self._changes.update({**dict.fromkeys(self._composed), **resources})
        self._composed = resources
        if self._own is not None and self._own.state is not None:
            faults = [*problems, *self.guard.faults]
            if faults != self._own.faults:
                self._own.faults = faults
                self._expect(self._own, self._own.state)
        return resources

    def _bug(self, subject: str) -> str:
        # One service's rules must not stop the changes of all others.
        self._context.announce(f"{subject} cannot be compiled: {traceback.format_exc()}")
        return f"a bug: {subject} cannot be compiled; see the proxy's log"

    # --- acknowledging ---------------------------------------------------------------------

    def _confirm(self) -> None:
        confirmed, rejections = self._server.confirmed, self._server.rejections()
        for (_, name), reason in rejections.items() - self._rejections.items():
            self._context.announce(f"the proxy rejected {name}: {reason}")
        self._rejections = rejections
        due = [
            unconfirmed_followed
            for unconfirmed_followed in self._unconfirmed
            if 0 < unconfirmed_followed.generation <= confirmed
        ]
        if not due:
            return
        for followed in due:
            assert followed.state is not None, "only a compiled service awaits an answer"
            followed.pushed.intersection_update(rejections)
            key = min(followed.pushed, default=None)
            rejection = "" if key is None else f"the proxy rejected {key.name}: {rejections[key]}"
            followed.source.confirm(followed.state, rejection, "; ".join(followed.faults))
            if not rejection:
                self._unconfirmed.remove(followed)
        self._context.registry.capability("rules").watches.send_reports()
