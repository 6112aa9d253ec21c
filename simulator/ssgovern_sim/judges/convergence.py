"""Checks that clients converge once faults have stopped and the system has settled.

The checks see only clients and the ledger, so they hold for any number of nodes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ssgovern.model import ServiceKey
from ssgovern_sim.clients.lease_keeper import LeaseKeeper, may_still_live
from ssgovern_sim.clients.raw import RawClient, RawWatcher
from ssgovern_sim.clients.workload import Life, Stage
from ssgovern_sim.judges.claims import Claims
from ssgovern_sim.judges.followers import views_of
from ssgovern_sim.world.process import Process


def check_converged(
    checker: Claims,
    stage: Stage,
    raw: Mapping[str, RawClient],
    clients: Sequence[Process],
    hold_s: float,
) -> None:
    """Check every live client against the ledger, after all writes have stopped.

    `hold_s` is the longest time for which mass-expiry protection may delay an expiry.
    """
    living = [client for client in clients if client.alive]
    for client in living:
        life = stage.lives.get(client.name)
        if client.name in raw:
            _check_raw(checker, raw[client.name])
        elif life is None or life.incarnation != client.incarnation:
            checker.fail(f"L1: {client.name} never started its workload")
        else:
            _check_life(checker, stage, life)
    _check_owners(checker, stage, raw, living, hold_s)


def _check_life(checker: Claims, stage: Stage, life: Life) -> None:
    name = life.plan.name
    checker.expect(
        life.successes_in_calm > 0, f"L1: {name}: nothing succeeded after the faults ended"
    )
    if not checker.ledger.losses and not life.plan.reuses_ids:
        _check_expected(checker, stage, life)
    for subscription, follower in life.subscriptions:
        checker.expect(subscription.is_current, f"W2: {name}: {subscription!r} is not current")
        for key, (_, instances) in views_of(subscription).items():
            _check_now(checker, name, key, {instance.id: instance for instance in instances})
        for key, listed in follower.received().items():
            _check_now(checker, f"{name}'s reader", key, dict(listed))


def _check_expected(checker: Claims, stage: Stage, life: Life) -> None:
    """Check that every registration that was acknowledged to a live client still exists (property
    D1).
    """
    for (key, instance_id), wanted in life.expected.items():
        if wanted is None or (key, instance_id) in stage.touched:
            continue
        owned = checker.ledger.shard(key).service(key).now.get(instance_id)
        if (
            owned is None
            or owned.session_id != life.session_id
            or owned.instance.weight != wanted.weight
            or dict(owned.instance.metadata) != wanted.metadata
            or owned.instance.ephemeral != wanted.ephemeral
            or not owned.instance.healthy
        ):
            checker.fail(
                f"D1: {life.plan.name} was acknowledged {key} {instance_id} as {wanted!r}; "
                f"there is {owned!r}"
            )


def _check_raw(checker: Claims, client: RawClient) -> None:
    client.check_converged()
    if isinstance(client, RawWatcher):
        for key, listed in client.lists.items():
            _check_now(checker, client.plan.name, key, dict(listed))


def _check_now(checker: Claims, client: str, key: ServiceKey, listed: dict[str, object]) -> None:
    """Check that a client's instance list equals the current state of the log (property W2)."""
    now = {
        name: owned.instance for name, owned in checker.ledger.shard(key).service(key).now.items()
    }
    if listed != now:
        checker.fail(f"W2: {client} has {key} as {listed}, it is {now}")


def _check_owners(
    checker: Claims,
    stage: Stage,
    raw: Mapping[str, RawClient],
    living: Sequence[Process],
    hold_s: float,
) -> None:
    """Check that no ephemeral instance belongs to a dead session or an abandoned lease (property
    S2).
    """
    sessions: dict[bytes, str] = {}
    for client in living:
        if client.name in raw:
            keeper = raw[client.name]
            sessions[keeper.session_id] = client.name
            if isinstance(keeper, LeaseKeeper):
                sessions.update(dict.fromkeys(keeper.held, client.name))
        elif client.name in stage.lives:
            sessions[stage.lives[client.name].session_id] = client.name
    for key, history in checker.ledger.services():
        for name, owned in history.now.items():
            if (
                owned.session_id
                and owned.session_id not in sessions
                and not may_still_live(checker, key, owned.session_id, hold_s)
            ):
                checker.fail(
                    f"S2: {key} {name} belongs to session {owned.session_id.hex()[:8]}, "
                    "whose client died long ago"
                )
