"""Keeps a governor's state for one service (a target or a guard) supplied with that service's
instances and rules. Runs on the client's event loop.

Invariants: the target receives a new instance list before the client acknowledges that list, so a
drain completes only once calls avoid the drained instance; a host name is treated as a service only
once its rules have been loaded; `ready` is always set within a few seconds, even if no node
responds.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from concurrent.futures import Future
from functools import partial

from ssgovern.errors import ClosedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.circuit_breakers import Circuit
from ssgovern.sdk.calls.fallbacks import missing_fallbacks
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.calls.limiters.limiting import Limiter
from ssgovern.sdk.calls.limiters.shared_limits import SharedLimits
from ssgovern.sdk.calls.outside import has_own
from ssgovern.sdk.calls.selection.probing import probe_until_closed
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.subscriptions.rule_synchronizer import RuleSynchronizer
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import CACHE_GRACE_S
from ssgovern.sdk.client.subscriptions.watch import ShardPattern, Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.rules.language import roles
from ssgovern.sdk.rules.language.model import LimitRule, RuleDocument, RuleSet

_logger = logging.getLogger("ssgovern.calls")

FIRST_LIST_S = 5.0
"""How long the first call to a name waits for a node, unless connecting has already failed."""
FIRST_LIST_OF_HOST_S = 1.0
"""Replaces `FIRST_LIST_S` for a name with a dot or a port, which is most likely no service."""
SILENCE_S = 10.0
"""How long nodes are assumed to be unreachable after a lookup has timed out. During this time, a
call to a name with a dot or a port goes ahead without waiting for a lookup.

The period ends early if that lookup is answered.
"""
FIRST_RULES_S = 1.0
"""The extra time that the first call waits if the instance list has arrived before its rules."""
RESUBSCRIBE_S = 2.0
"""How soon a refused subscription is repeated, and so how soon a new right works."""
_RESUBSCRIBE_HOST_S = 30.0
"""Replaces `RESUBSCRIBE_S` for what is most likely no service: a crawler calls thousands."""
_POLL_S = 0.05


class ServiceFollower:
    """Follows the rules of a service. If this process calls the service, it also follows the
    service's instances.
    """

    def __init__(
        self,
        link: RegistryLink,
        registry: Registry,
        key: ServiceKey,
        subject: CallTarget | ServiceGuard,
        labels: Mapping[str, str],
    ) -> None:
        """Any thread may create, start and stop a follower.

        `labels` are this program's labels, which decide whether it gets the trial version of a rule
        document.
        """
        self.key = key
        self.subject = subject
        self.ready: Future[None] = Future()
        """Done once calls can stop waiting for the instance list, whether or not it has arrived."""
        # Mark the future as running, so that a call that waits for it cannot cancel it.
        self.ready.set_running_or_notify_cancel()
        self._link = link
        self._registry = registry
        self._labels = labels
        self._watches: Watches
        self._task: asyncio.Task[None] | None = None
        self._probes: dict[Circuit, asyncio.Task[None]] = {}
        self._watch: Watch | None = None
        self._changed = asyncio.Event()
        self._shared: SharedLimits | None = None
        self._synchronizer: RuleSynchronizer | None = None
        self._unmarked: ShardPattern | None = None
        """The rules of a host that has none, which must leave no file in the disk cache."""

    def __repr__(self) -> str:
        return f"<ServiceFollower {self.key} ready={self.ready.done()}>"

    def start(self) -> None:
        """Begin to follow."""
        self._link.soon(self._start)

    def stop(self) -> None:
        """Stop following. The target or guard keeps its instances and rules."""
        self._link.soon(lambda: self._task and self._task.cancel())

    def _start(self) -> None:
        self._task = self._link.spawn(self._run, f"rules of {self.key}")
        self._task.add_done_callback(lambda _: self._set_ready())

    def _set_ready(self) -> None:
        if not self.ready.done():
            self.ready.set_result(None)

    async def _run(self) -> None:
        subject = self.subject
        self._watches = self._registry.capability("rules").watches
        subject.runtime.cluster_id = self._watches.cluster_id
        feed = RuleFeed(
            self._registry,
            self.key,
            self._on_rules,
            labels=self._labels,
            warning_of=partial(_warning_of, subject),
        )
        try:
            if isinstance(subject, CallTarget) and subject.form != "block":
                subject.on_opened = partial(self._link.soon, self._probe, subject)
                await self._follow_instances(subject, feed)
            else:
                if self._watches.obstacle and not self._is_on_disk(feed):
                    self._set_ready()
                await feed.start()
                self._set_ready()
                await asyncio.get_running_loop().create_future()
        finally:
            self._unsubscribe()
            self._keep_on_disk(is_complete=False)
            if isinstance(subject, CallTarget):
                subject.announce(())
            for task in self._probes.values():
                task.cancel()
            if self._shared is not None:
                await self._shared.close()
            await feed.close()

    # --- rules -----------------------------------------------------------------------------

    def _on_rules(self, rules: RuleSet) -> None:
        subject = self.subject
        # New rules may come with a new instance list. Apply both under one lock, so that a call in
        # another thread never sees one without the other.
        with subject.runtime.lock:
            subject.set_rules(rules, self._limiter_for)
            if self._synchronizer is not None:
                self._synchronizer.pass_list()
        if has_own(rules):
            self._keep_on_disk(is_complete=True)

    def _is_on_disk(self, feed: RuleFeed) -> bool:
        cache = self._watches.cache
        return cache is not None and cache.has_all(feed.pattern_of(self.key.service))

    def _keep_off_disk(self, feed: RuleFeed, watch: Watch) -> None:
        """Keep no file for a host without rules: a crawler would fill the directory."""
        if (cache := self._watches.cache) is not None:
            self._unmarked = feed.pattern_of(self.key.service)
            cache.skip_marker(self._unmarked, is_skipped=True)
            if len(watch.readers) == 1:
                cache.forget(self.key)

    def _keep_on_disk(self, *, is_complete: bool) -> None:
        cache, pattern, self._unmarked = self._watches.cache, self._unmarked, None
        if cache is not None and pattern is not None:
            cache.skip_marker(pattern, is_skipped=False)
            if is_complete:
                cache.mark_all(pattern)

    def _limiter_for(self, rule: LimitRule) -> Limiter:
        """Return the limiter for a shared limit, which all processes enforce together."""
        if self._shared is None:
            side = "caller" if isinstance(self.subject, CallTarget) else "callee"
            self._shared = SharedLimits(self._registry, self.key, side)
        return self._shared.limiter(rule)

    def _probe(self, target: CallTarget, circuit: Circuit) -> None:
        self._probes = {key: task for key, task in self._probes.items() if not task.done()}
        if circuit not in self._probes and self._task is not None and not self._task.done():
            work = partial(probe_until_closed, target, circuit)
            self._probes[circuit] = self._link.spawn(work, f"probe of {self.key}")

    # --- instances -------------------------------------------------------------------------

    async def _follow_instances(self, target: CallTarget, feed: RuleFeed) -> None:
        is_host = target.form != "label"
        watch = self._subscribe(target, feed)
        await self._await_first_list(watch, is_host)
        if not watch.views[self.key].documents:
            if not watch.is_current and not self._is_on_disk(feed):
                self._set_ready()
                if is_host:
                    # Asking for the rules now would log a warning for every host on the internet.
                    await watch.settled.wait()
                    while watch.error is not None:
                        watch = await self._next_change(watch, target, feed)
            if is_host and not watch.views[self.key].documents:
                self._keep_off_disk(feed, watch)
        await feed.start()
        self._step()
        if self._synchronizer is not None and watch.views[self.key].documents:
            # The name has instances, so mark it as a service without waiting for its rules. Until
            # the rules arrive, calls should fail rather than go to an external host of the same
            # name.
            target.note_listed()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FIRST_RULES_S):
                    await self._synchronizer.has_passed.wait()
        while not watch.views[self.key].documents:
            self._set_ready()
            watch = await self._next_change(watch, target, feed)
        self._keep_on_disk(is_complete=watch.is_current)
        if target.form == "with-port":
            target.note_listed()
            _logger.warning(
                "calls to %s are not governed, because the URL has a port; to send them to the "
                "instances of the service %s, pass services=%r or set SS_GOVERN_SERVICES=%s",
                *(target.name, self.key.service, {target.name: self.key.service}, target.name),
            )
            return
        self._set_ready()
        while True:
            watch = await self._next_change(watch, target, feed)

    async def _await_first_list(self, watch: Watch, is_host: bool) -> None:
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        if is_host and self._link.unanswered is not None:
            answered, abandoned_s = self._link.unanswered
            if not answered.is_set() and started_s - abandoned_s < SILENCE_S:
                return
        while not watch.settled.is_set():
            if self._watches.obstacle:
                # Connecting to a node has failed. A host name without a dot is probably a service,
                # so unless its list is already loaded, wait a little while the client tries its
                # next node.
                patience_s = 0.0 if is_host or watch.is_loaded else CACHE_GRACE_S
            elif watch.is_loaded:
                patience_s = CACHE_GRACE_S
            else:
                patience_s = FIRST_LIST_OF_HOST_S if is_host else FIRST_LIST_S
            if loop.time() - started_s >= patience_s:
                if patience_s:
                    self._link.unanswered = watch.settled, loop.time()
                return
            try:
                async with asyncio.timeout(_POLL_S):
                    await watch.settled.wait()
            except TimeoutError:
                continue

    async def _next_change(self, watch: Watch, target: CallTarget, feed: RuleFeed) -> Watch:
        """Wait for a change, and return the watch to use from now on.

        If the subscription was rejected, try it again, because the client may be granted the
        missing right later.
        """
        if watch.error is None:
            await self._changed.wait()
            self._changed.clear()
            return watch
        if isinstance(watch.error, ClosedError):
            raise watch.error
        is_new = self._watches.note_refusal(watch.error.message)
        if is_new and target.is_passthrough and target.form != "with-port":
            _logger.warning("%s is treated as an external host: %s", self.key.service, watch.error)
        self._unsubscribe()
        await asyncio.sleep(RESUBSCRIBE_S if target.form == "label" else _RESUBSCRIBE_HOST_S)
        watch = self._subscribe(target, feed)
        await watch.settled.wait()
        self._step()
        return watch

    def _subscribe(self, target: CallTarget, feed: RuleFeed) -> Watch:
        watches = self._watches
        watch = self._watch = watches.open(self.key, self)
        self._synchronizer = RuleSynchronizer(
            watches, watch.views[self.key], feed, target.set_instances
        )
        return watch

    def _unsubscribe(self) -> None:
        watch, self._watch = self._watch, None
        synchronizer, self._synchronizer = self._synchronizer, None
        if synchronizer is not None:
            synchronizer.close()
        if watch is not None:
            self._watches.release(watch, self)

    def _step(self) -> None:
        if self._synchronizer is not None:
            self._synchronizer.step()

    def on_change(self, _change: Change) -> None:
        """Pass the new instance list to the target. If the list needs rules that have not arrived
        yet, hold it back, and do not acknowledge it until they arrive.
        """
        self._step()
        self._changed.set()

    def on_ended(self) -> None:
        """Wake the task, which handles the error."""
        self._changed.set()


def _warning_of(subject: CallTarget | ServiceGuard, document: RuleDocument) -> str:
    """Describe what a document needs from this program's code, and the program lacks."""
    if document.kind != "limit":
        return missing_fallbacks(document) if isinstance(subject, CallTarget) else ""
    applied = (plan for plan in subject.limits if plan.rule.document == document.title)
    return roles.lacking_keys(sorted({name for plan in applied for name in plan.missing_keys()}))
