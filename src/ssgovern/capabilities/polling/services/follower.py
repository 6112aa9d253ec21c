"""What one program follows of the node's shared services, and what it has confirmed of them."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Hashable, Sequence
from functools import lru_cache
from typing import cast

from ssgovern import limits
from ssgovern.capabilities.polling.polled_topics import PolledTopics
from ssgovern.capabilities.polling.services.bodies import (
    SERVICES_MAX,
    PolledServiceRequest,
    ServicesState,
)
from ssgovern.capabilities.polling.services.rendering import ServiceRendering, Variant
from ssgovern.capabilities.polling.services.shared_service import (
    NO_TRIALS,
    ServiceRevision,
    SharedService,
    service_of,
)
from ssgovern.capabilities.polling.subscriber import PollingSubscriber, Wakeups
from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import Usage
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.rules.enforcers.reports import reported_by_poller
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, NO_RULES
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.relayed import UNCONFIRMED, Confirmation

_logger = logging.getLogger("ssgovern.polling")

ProblemOf = Callable[[ServiceKey, bool], str]
"""Returns why the program cannot follow a service, as its own or as a callee; empty if it can."""


@lru_cache(maxsize=limits.NAMES_CACHED_MAX)
def _interned(value: Hashable) -> Hashable:
    return value


def _shared[T: Hashable](value: T) -> T:
    """Return one object for equal values, which thousands of programs keep."""
    return cast("T", _interned(value))


class _Use:
    """One service of one program."""

    __slots__ = (
        "applied",
        "blamed",
        "brought_s",
        "confirmed",
        "confirmed_fault",
        "confirmed_tag",
        "copy",
        "fault",
        "has_had_list",
        "is_due",
        "is_switching",
        "is_urgent",
        "own",
        "refusal",
        "sent",
        "subscriber",
    )

    def __init__(self, subscriber: ServicesFollower, *, own: bool) -> None:
        self.subscriber = subscriber
        self.own = own
        self.copy: SharedService | None = None
        self.refusal: ServiceRendering | None = None
        """What the program gets if it may not follow the service. Then `copy` is None."""
        self.applied = self.fault = ""
        """What the program's last poll has named."""
        self.sent: tuple[str, ServiceRevision] | None = None
        """What the last answer had. The program may apply it at any moment until its next poll."""
        self.brought_s: float | None = None
        """When the program named a tag from another node, until this one is known to be newer."""
        self.confirmed: ServiceRevision | None = None
        self.confirmed_tag = self.confirmed_fault = ""
        self.blamed: dict[str, int] | None = None
        """The documents that the fault concerns, each with its last accepted version."""
        self.has_had_list = self.is_switching = False
        self.is_due = True
        """Whether the program may lack something that has not been sent."""
        self.is_urgent = True
        """Whether the program may lack more than some further instances."""

    @property
    def latest_tag(self) -> str:
        """The tag that the program has once it has applied all that was sent."""
        return self.applied if self.sent is None else self.sent[0]

    def on_change(self, *, is_urgent: bool) -> None:
        """Wake the program, unless it is known to be woken soon enough."""
        self.is_due = True
        self.is_urgent |= is_urgent
        if is_urgent or self.subscriber.held_until_s == math.inf:
            self.subscriber.wake()

    def follow(self, copy: SharedService | None) -> None:
        """Follow another copy, or none."""
        if self.copy is not None:
            del self.copy.users[self]
        if copy is not None:
            copy.users[self] = None
        self.copy, self.is_due = copy, True

    def confirm(self, tag: str, revision: ServiceRevision) -> None:
        """Record that the program has applied a revision."""
        if tag != self.confirmed_tag and self.fault != self.confirmed_fault:
            self._blame(revision)
        self.applied = self.confirmed_tag = tag
        self.confirmed = revision

    def _blame(self, revision: ServiceRevision) -> None:
        """A new fault concerns the documents that have changed since the last confirmation."""
        self.confirmed_fault = self.fault
        if not self.fault:
            self.blamed = None
            return
        _logger.warning("%r: %r", self.subscriber.who.client_name, self.fault)
        before = {} if self.confirmed is None else self.confirmed.versions
        self.blamed = self.blamed or {}
        for name, version in revision.versions.items():
            if (old := before.get(name)) is None or old.revision != version.revision:
                self.blamed.setdefault(name, 0 if old is None else old.version)

    def confirmation(self, topic: ServiceKey) -> Confirmation:
        """Return what the program has confirmed of the service's list, or of one of its rules."""
        if self.confirmed is None:
            return UNCONFIRMED
        found = self.confirmed.confirmations.get(topic, UNCONFIRMED)
        if self.blamed is None or (accepted := self.blamed.get(topic.service)) is None:
            return found
        version = self.confirmed.versions.get(topic.service)
        if version is None or version.version == accepted:
            return found
        return Confirmation(found.position, Usage(accepted, self.confirmed_fault, version.revision))


class ServicesFollower(PollingSubscriber):
    """The services of one program."""

    __slots__ = (
        "_copies",
        "_group",
        "_identity",
        "_introduction",
        "_sent_s",
        "_uses",
        "_variants",
        "has_sent_urgent",
        "held_until_s",
        "is_awaited",
        "own",
    )

    def __init__(
        self, who: SubscriberIdentity, wakeups: Wakeups, copies: PolledTopics, group: ServiceKey
    ) -> None:
        """`group` has the namespace and the group of the services."""
        super().__init__(who, wakeups)
        self.held_until_s = math.inf
        """When to send the additions that `changes` has held back."""
        self.has_sent_urgent = False
        """Whether the last result of `changes` has more than further instances."""
        self.is_awaited = False
        """Whether a wait or a listing has found something unconfirmed since the last poll."""
        self.own = group
        """The program's own service. Its name is empty if the program has none."""
        self._sent_s = -math.inf
        self._copies = copies
        self._group = group
        self._uses: dict[tuple[str, bool], _Use] = {}
        self._introduction: object = None
        self._identity: AudienceIdentity
        self._variants: tuple[Variant, Variant]
        """Those of a called service and of the own one."""

    def update(self, state: ServicesState, program_id: str, problem_of: ProblemOf) -> None:
        """Follow what a poll names, and note the applied tags. Raises OverloadedError."""
        own = next((service.service for service in state.services if service.own), "")
        introduction = state.name, state.host, state.labels, state.features, own
        if introduction != self._introduction:
            self._introduction, self.is_due = introduction, True
            self._introduce(state, program_id, own)
            for known in self._uses.values():
                known.is_due = True
        before, self._uses = self._uses, {}
        try:
            for service in state.services:
                name = _shared((service.service, service.own))
                use = (
                    before.pop(name, None) or self._uses.get(name) or self._add(service, problem_of)
                )
                self._uses[name] = use
                self._note_applied(use, service, has_stayed=False)
        finally:
            for use in before.values():
                use.follow(None)
                self.is_due = True

    def change(self, changed: Sequence[PolledServiceRequest], problem_of: ProblemOf) -> None:
        """Like `update`, but for some services only. Also raises LimitExceededError."""
        for followed in changed:
            if (name := (followed.service, followed.own)) not in self._uses:
                if len(self._uses) >= SERVICES_MAX:
                    reason = f"a program follows at most {SERVICES_MAX} services"
                    raise LimitExceededError(reason, field="services", limit=SERVICES_MAX)
                self._uses[_shared(name)] = self._add(followed, problem_of)
            self._note_applied(self._uses[name], followed, has_stayed=True)

    def _note_applied(self, use: _Use, followed: PolledServiceRequest, *, has_stayed: bool) -> None:
        """A program that `has_stayed` at this node may name a push before the last one."""
        if use.applied != followed.applied:
            use.applied, self.is_due = followed.applied, True
            is_sent = use.sent is not None and use.sent[0] == use.applied
            is_ours = is_sent or not use.applied or (has_stayed and use.sent is not None)
            use.brought_s = None if is_ours else self._wakeups.loop.time()
            use.is_due |= not is_sent
        use.fault = followed.fault

    def check_rights(self, problem_of: ProblemOf) -> None:
        """Start or stop following each service, after the program's rights have changed."""
        for (service, _), use in self._uses.items():
            self._authorize(use, service, problem_of)

    def on_poll(self) -> None:
        self.is_awaited = False
        for use in self._uses.values() if self.is_due else ():
            if (sent := use.sent) is None:
                continue
            use.sent = None
            if sent[0] == use.applied:
                use.confirm(*sent)
            else:
                use.is_due = use.is_urgent = True

    def changes(self, merge_s: float, latest_s: float, *, as_deltas: bool) -> list[bytes]:
        """Return the services that the program lacks, and confirm the others.

        Mere additions are held back for `merge_s` after the last answer, but not past `latest_s`.
        """
        found: list[bytes] = []
        lacking: list[tuple[_Use, ServiceRendering, ServiceRevision]] = []
        self.is_due, self.held_until_s = False, math.inf
        for use in self._uses.values():
            self.is_due |= use.sent is not None
            if not use.is_due:
                continue
            if use.refusal is not None:
                found += [use.refusal.whole] if use.refusal.tag != use.applied else []
            elif (newest := self._step(use)) is None:
                self.is_due = True
            elif newest[0].tag != use.latest_tag:
                lacking.append((use, *newest))
            else:
                # The confirmation of what was sent may have a later position by now.
                use.is_due, use.is_urgent = use.sent is not None, False
        if not (found or lacking):
            return []
        self.is_due, now_s = True, self._wakeups.loop.time()
        is_urgent = bool(found) or any(use.is_urgent for use, _, _ in lacking)
        if not is_urgent and now_s + 0.001 < (until_s := min(self._sent_s + merge_s, latest_s)):
            self.held_until_s = until_s
            return []
        self._sent_s, self.has_sent_urgent = now_s, is_urgent
        for use, rendering, revision in lacking:
            found.append(rendering.since(use.latest_tag) if as_deltas else rendering.whole)
            use.sent, use.is_due, use.is_urgent = (rendering.tag, revision), False, False
        return found

    # --- PollingSubscriber -----------------------------------------------------------------

    def topics(self) -> Collection[ServiceKey]:
        return [use.copy.key for use in self._uses.values() if use.copy and not use.own]

    def confirmation(self, topic: ServiceKey) -> Confirmation | None:
        uses = self._uses_of(topic)
        for use in uses:
            self._step(use)
            self.is_awaited |= use.is_due or use.sent is not None
            if use.sent is not None:
                self.wake_poll()
        found = (use.confirmation(topic) for use in uses)
        return min(
            found,
            key=lambda confirmation: (confirmation.position, not confirmation.usage.rejection),
            default=None,
        )

    def close(self) -> None:
        for use in self._uses.values():
            use.follow(None)
        self._uses = {}

    # --- one service -----------------------------------------------------------------------

    def _introduce(self, state: ServicesState, program_id: str, own: str) -> None:
        labels, features = state.labels, state.features
        self.own = self._group._replace(service=own)
        zone = labels.get("zone", "")
        self._identity = AudienceIdentity(state.host or program_id, (state.name,), zone, labels)
        self._variants = _shared((Variant.of(features, own=False), Variant.of(features, own=True)))
        reported = " ".join(reported_by_poller(features, serves=own))
        self.introduce(state.name, state.host, reported[: limits.RULE_FEATURES_CHARS_MAX])

    def _add(self, request: PolledServiceRequest, problem_of: ProblemOf) -> _Use:
        use = _Use(self, own=request.own)
        self._authorize(use, request.service, problem_of)
        return use

    def _authorize(self, use: _Use, service: str, problem_of: ProblemOf) -> None:
        key, self.is_due = ServiceKey(self._group.namespace, self._group.group, service), True
        if problem := problem_of(key, use.own):
            use.follow(None)
            use.refusal = ServiceRendering(service, Variant.of((), own=use.own), problem)
            use.refusal.update(NO_RULES, ())
        elif use.copy is None:
            self._copies.check_service(key)
            use.follow(self._copies.service(key, NO_TRIALS))
            use.refusal = None

    def _uses_of(self, topic: ServiceKey) -> list[_Use]:
        service = service_of(topic)
        if service is None or service.namespace != self._group.namespace:
            return []
        if service.service == EVERY_SERVICE and service != topic:
            return [use for use in self._uses.values() if use.copy is not None]
        forms = (False,) if service == topic else (False, True)
        found = (self._uses.get((service.service, own)) for own in forms)
        return [use for use in found if use and use.copy and use.copy.key == service]

    def _step(self, use: _Use) -> tuple[ServiceRendering, ServiceRevision] | None:
        """Return what the program should have of a service, and confirm it if it has that."""
        copy = use.copy
        assert copy is not None, "a refused service has no state"
        trials = copy.trials_of(self._identity) if copy.is_loaded else copy.trials
        if trials != copy.trials or copy.is_closed:
            copy = self._copies.service(copy.key, trials)
            use.follow(copy)
            use.is_switching = use.is_urgent = True
        revision = copy.revision(is_checked=use.is_switching)
        # A copy that still holds a change back would return the program to an older version.
        if revision is None or (use.is_switching and not revision.is_settled):
            return None
        use.is_switching = False
        if not (use.has_had_list or use.own) and use.applied and self._is_restoring(copy, revision):
            return None
        rendering = copy.rendering(self._variants[use.own], revision)
        brought_s = None if rendering.tag == use.applied else use.brought_s
        if brought_s is not None and not self._copies.freshness.includes(copy, brought_s, self):
            return None
        use.has_had_list, use.brought_s = True, None
        if use.sent is None and rendering.tag == use.applied:
            use.confirm(rendering.tag, revision)
        return rendering, revision

    def _is_restoring(self, copy: SharedService, revision: ServiceRevision) -> bool:
        """Whether the list that a program brings along is better than the restored cluster's."""
        return copy.awaits_owners() if revision.listed else self._copies.has_unclaimed()
