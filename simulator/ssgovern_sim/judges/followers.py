"""Checks pushes and read responses against the committed log.

`SubscriptionJudge` models an application that builds its lists only from the SDK's changes.
`check_read` and `check_listing` check individual responses.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ssgovern.model import Instance, LogPosition, ServiceKey
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription, Subscription
from ssgovern.sdk.client.values import Change
from ssgovern_sim.judges.claims import Claims


class SubscriptionJudge:
    """One subscription, as seen by the application."""

    def __init__(self, checker: Claims, client: str) -> None:
        self._checker = checker
        self._client = client
        self._lists: dict[ServiceKey, dict[str, Instance]] = {}
        self._revisions: dict[ServiceKey, int] = {}
        self.changes = 0

    def begin(self, key: ServiceKey, position: LogPosition, instances: Iterable[Instance]) -> None:
        """Record and check the initial list."""
        self._lists[key] = {instance.id: instance for instance in instances}
        check_list(self._checker, self._client, key, position.revision, self._lists[key])
        self._revisions[key] = position.revision

    def change(self, change: Change) -> None:
        """Check that a change turns the previous list into the state at its revision (W1, R1)."""
        checker, key = self._checker, change.key
        self.changes += 1
        held = self._lists.setdefault(key, {})
        last = self._revisions.get(key, 0)
        # Revisions must increase, unless a log has lost entries, which can happen if the
        # `durability` setting leaves them unsynced. After such a loss, the application may receive
        # changes from before the loss, followed by changes with lower revisions.
        if change.revision <= last and not checker.ledger.losses:
            checker.fail(f"R1: {self._client} received {key} at {change.revision} after {last}")
        self._revisions[key] = change.revision
        for instance in change.added:
            checker.expect(
                instance.id not in held, f"W1: {self._client}: {key} {instance.id} added twice"
            )
            held[instance.id] = instance
        for instance in change.changed:
            checker.expect(
                instance.id in held, f"W1: {self._client}: {key} {instance.id} changed, never added"
            )
            held[instance.id] = instance
        for instance in change.removed:
            checker.expect(
                held.pop(instance.id, None) is not None,
                f"W1: {self._client}: {key} {instance.id} removed, never added",
            )
        check_list(checker, self._client, key, change.revision, held)

    def received(self) -> Mapping[ServiceKey, Mapping[str, Instance]]:
        """Return the lists built from the changes so far."""
        return self._lists


def check_list(
    checker: Claims, client: str, key: ServiceKey, revision: int, received: Mapping[str, Instance]
) -> None:
    """W1: a list, even an empty one, equals the service's state at a committed revision."""
    if checker.ledger.revision(key) < revision and not checker.ledger.losses:
        checker.fail(f"W1: {client} received {key} at {revision}, which is not committed")
    elif not any(state == received for state in checker.ledger.states_at(key, revision)):
        states = [dict(state) for state in checker.ledger.states_at(key, revision)]
        checker.fail(
            f"W1: {client} received {key} at {revision}: {dict(received)}, expected one of {states}"
        )


def check_read(
    checker: Claims,
    client: str,
    key: ServiceKey,
    floor: tuple[int, int],
    found: Iterable[Instance],
) -> None:
    """Check that a read reflects everything that was committed before it began (R2)."""
    received = {instance.id: instance for instance in found}
    ledger = checker.ledger
    if floor[0] != ledger.losses:
        return
    shard = ledger.shard(key)
    history = shard.services.get(key)
    states = [{}] if history is None else list(history.between(floor[1], shard.revision))
    if not any(state == received for state in states):
        checker.fail(
            f"R2: {client} read {key} as {received}, which it never was from {floor[1]} "
            f"to {shard.revision}: it was {list(map(dict, states))}"
        )


def check_listing(
    checker: Claims,
    client: str,
    floors: Mapping[ServiceKey, tuple[int, int]],
    found: Iterable[ServiceKey],
) -> None:
    """Check a listing of services against the committed log (R2).

    A service that had instances throughout the request must be listed. A service that was empty
    throughout the request must not be listed. If replicas may answer, a listed service only needs
    to have had an instance at some time.
    """
    received = dict.fromkeys(found)
    ledger = checker.ledger
    for key, (losses, revision) in floors.items():
        if checker.lists_may_be_old:
            history = ledger.shard(key).services.get(key)
            if key in received and (history is None or not any(history.versions)):
                checker.fail(f"R2: {client}: {key} is listed and never had an instance")
            continue
        if losses != ledger.losses:
            return
        shard = ledger.shard(key)
        history = shard.services.get(key)
        states = [] if history is None else list(history.between(revision, shard.revision))
        if key not in received and states and all(states):
            checker.fail(f"R2: {client}: {key} is missing in the list of services")
        if key in received and not any(states):
            checker.fail(f"R2: {client}: {key} is listed and had no instance")


def views_of(
    subscription: Subscription | PrefixSubscription,
) -> dict[ServiceKey, tuple[LogPosition, tuple[Instance, ...]]]:
    """Return a subscription's current position and instances, by service."""
    watch = subscription._watch
    assert watch is not None, "the subscription must be open"
    return {
        key: (view.position, view.documents) for key, view in watch.views.items() if view.loaded
    }
