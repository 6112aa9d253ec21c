"""Fault scripts: short sequences of faults for a small cluster, each aimed at one situation.

Some situations are so rare that thousands of random seeds miss them. A fault script creates its
situation deliberately: it waits for a condition, injects a fault, and waits again.

A fault script is a generator that yields seconds or `until(...)`. Its roles are one shard's
primary, its replicas, and the controller. If the seed assigns these roles to nodes in a way that
the fault script cannot use, it raises `UnsuitableError` and another seed is tried.

A fault script only requires that its waits succeed. Invariants are left to the checkers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ssgovern.sdk.client.connections.links import IDLE_CLOSE_S
from ssgovern.sdk.client.subscriptions.watches import REBALANCE_LAST_S
from ssgovern_sim.cluster.director import Director, Steps, UnsuitableError, if_ever, until
from ssgovern_sim.cluster.scenario import ClusterScenario, scripted_cluster
from ssgovern_sim.world.process import Process


class FaultScript(NamedTuple):
    """A scenario and the steps to run in it."""

    scenario: Callable[[int], ClusterScenario]
    steps: Callable[[Director], Steps]


# --- leases ----------------------------------------------------------------------------------


def _primary_cut_off(d: Director) -> Steps:
    """A primary is cut off from nodes and writers, but not from readers.

    Once the successor has accepted a write, any read served by the old primary may be stale.
    """
    yield until(d.is_founded)
    primary = d.primary()
    if primary is d.controller():
        raise UnsuitableError
    yield 3.0
    writers = d.clients_of("recorder")
    d.cut(primary, [*d.others(primary), *writers])
    yield 1.5
    d.restart_clients(writers)
    yield until(lambda: d.is_replaced(primary))
    yield 5.0
    # These clients' results are already recorded, so kill them to speed up the rest of the run.
    d.kill_clients([*d.clients_of("reader"), *writers[1:]])


def _back_in_another_session(d: Director) -> Steps:
    """A replaced primary regains contact with the controller, but not with the new primary.

    The old primary gets a new session and lease immediately. But its slow disk delays the metadata,
    so it does not know yet that it was replaced.
    """
    yield until(d.is_founded)
    primary, replica, controller = _distinct_roles(d)
    yield 3.0
    writers = d.clients_of("recorder")
    d.cut(primary, [replica, controller, *writers])
    yield 1.5
    d.restart_clients(writers)
    yield until(lambda: d.is_replaced(primary))
    yield 3.0
    d.slow_disk(primary, 1.0, 1.5)
    d.restore(primary, [controller])
    yield 5.0
    d.kill_clients([*d.clients_of("reader"), *writers[1:]])


def _handed_over_unheard(d: Director) -> Steps:
    """A primary hands its shard over, but does not learn that the hand-over has completed.

    The link to the new primary is cut, and the old primary's slow disk delays its metadata updates.
    """
    yield until(d.is_founded)
    primary, replica, controller = _distinct_roles(d)
    yield 3.0
    writers = d.clients_of("recorder")
    for other in (replica, controller):
        d.slow_link(other, primary, 5_000.0)
    d.transfer(replica)
    yield until(lambda: d.leads(replica))
    d.cut(primary, [replica, *writers])
    d.slow_disk(primary, 9.0, 10.0)
    d.restart_clients(writers)
    yield 14.0
    d.kill_clients([*d.clients_of("reader"), *writers[1:]])


def _readers(seed: int) -> ClusterScenario:
    kinds = ["recorder"] * 4 + ["reader"] * 4
    return scripted_cluster(seed, kinds, copies=3, min_in_sync=1, pace_s=0.05)


# --- in-sync sets ----------------------------------------------------------------------------


def _distinct_roles(d: Director) -> tuple[Process, Process, Process]:
    """Return the shard's primary, its replica and the controller, which must be distinct."""
    controller, primary = d.controller(), d.primary()
    replica = next(node for node in d.nodes if d.in_sync(node) and node is not primary)
    if controller in (primary, replica):
        raise UnsuitableError
    return primary, replica, controller


def _two_copies(seed: int, min_in_sync: int = 1) -> ClusterScenario:
    kinds = ["recorder"] * 3 + ["reader"] * 3
    return scripted_cluster(seed, kinds, copies=2, min_in_sync=min_in_sync, pace_s=0.1)


def _loses_its_replica(d: Director) -> Steps:
    """A primary loses its only replica, receives writes, and crashes.

    With `min_in_sync` 2 the replica may be promoted, because no write was acknowledged meanwhile.
    With `min_in_sync` 1 the primary acknowledged writes alone, so the replica must not be promoted.
    """
    yield until(d.is_founded)
    primary, replica, _ = _distinct_roles(d)
    yield 2.0
    d.cut(primary, [replica])
    yield until(lambda: not d.in_sync(replica))
    yield 3.0
    d.kill(primary)
    yield if_ever(lambda: d.leads(replica), 10.0)
    yield 3.0


def _alone_among_living(d: Director) -> Steps:
    """A primary is cut off from all its replicas, but still reaches the controller."""
    yield until(d.is_founded)
    # Nodes join one by one; wait for the rebalancing to finish.
    yield 3.0
    alone = d.primary()
    replicas = [node for node in d.others(alone) if d.in_sync(node)]
    if d.controller() in (alone, *replicas):
        raise UnsuitableError
    d.cut(alone, replicas)
    yield until(lambda: all(map(d.in_sync, replicas)) and not d.in_sync(alone), 8.0)
    yield 2.0


def _late_replica(d: Director) -> Steps:
    """A replica reconnects, catches up over a slow link, and loses its primary."""
    yield until(d.is_founded)
    primary, replica, _ = _distinct_roles(d)
    yield 2.0
    d.cut(replica, d.others(replica))
    yield until(lambda: not d.in_sync(replica))
    yield 4.0
    d.slow_link(primary, replica, 2_000.0)
    d.restore(replica, d.others(replica))
    yield if_ever(lambda: d.in_sync(replica), 10.0)
    d.kill(primary, power=True)
    yield if_ever(lambda: d.leads(replica), 10.0)
    yield 3.0


def _one_behind(d: Director) -> Steps:
    """One of two in-sync replicas lags. The primary and the other replica then crash.

    That other replica restarts, but has left the in-sync set by then. So the lagging replica is
    promoted, and it must have every committed entry.
    """
    yield until(d.is_founded)
    yield 2.0
    primary = d.primary()
    behind, other = sorted(d.others(primary), key=lambda node: node is not d.controller())
    d.cut(primary, [behind])
    yield 1.5
    d.kill(primary)
    d.kill(other)
    yield 0.5
    d.start(other)
    yield until(lambda: d.is_replaced(primary))
    yield 3.0


# --- disks -----------------------------------------------------------------------------------


def _power_cut_of_all(d: Director) -> Steps:
    """All nodes lose power during slow fsyncs on the replicas. The primary stays down."""
    yield until(d.is_founded)
    primary = d.primary()
    replicas = d.others(primary)
    for replica in replicas:
        d.slow_disk(replica, 0.3, 0.5)
    yield 4.0
    for node in d.nodes:
        d.kill(node, power=True)
    yield 0.5
    for replica in replicas:
        d.slow_disk(replica, 0.0002, 0.002)
        d.start(replica)
    yield until(lambda: d.is_replaced(primary))
    yield 4.0


def _three_copies(seed: int, min_in_sync: int = 2) -> ClusterScenario:
    return scripted_cluster(seed, ["recorder"] * 4, copies=3, min_in_sync=min_in_sync, pace_s=0.1)


def _five_nodes(seed: int) -> ClusterScenario:
    return scripted_cluster(seed, ["recorder"] * 2, copies=3, min_in_sync=2, pace_s=0.2, others=2)


def _stuck_disk(d: Director) -> Steps:
    """Each fsync on the controller takes a minute; other nodes must take over its roles."""
    yield until(d.is_founded)
    yield 2.0
    stuck = d.controller()
    d.slow_disk(stuck, 60.0, 60.0)
    yield until(lambda: d.controller() is not stuck)
    yield until(lambda: not d.leads_any(stuck))


def _slow_disk(d: Director) -> Steps:
    """Each fsync on a primary takes seconds. Other nodes take over until its disk recovers."""
    yield until(d.is_founded)
    yield 2.0
    slow = d.primary()
    d.slow_disk(slow, 5.0, 6.0)
    yield until(lambda: not d.leads_any(slow), 8.0)
    yield until(lambda: not d.has_active_primary(slow), 1.0)
    yield 15.0
    # The node must stay out of the in-sync set, although its disk looks healthy between writes.
    yield until(lambda: not d.in_sync(slow), 0.0)
    d.slow_disk(slow, 0.0002, 0.002)
    yield until(lambda: d.in_sync(slow), 45.0)


def _stands_still_often(d: Director) -> Steps:
    """A primary stalls repeatedly for seconds, as if its machine were swapping."""
    yield until(d.is_founded)
    yield 2.0
    slow = d.primary()
    for _ in range(5):
        slow.pause()
        yield 4.5
        slow.resume()
        yield 1.5
    for _ in range(2):
        slow.pause()
        yield 4.5
        yield until(lambda: not d.in_sync(slow), 0.0)
        slow.resume()
        yield 1.5
    yield until(lambda: d.in_sync(slow), 45.0)


def _full_disks(d: Director) -> Steps:
    """A node becomes a controller candidate while two nodes have no space to store the change."""
    yield until(d.is_founded)
    yield 2.0
    newcomer = d.nodes[-1]
    d.fill_disks(newcomer)
    d.fill_disks(next(iter(d.others(newcomer, d.controller()))))
    d.add_candidate(newcomer)
    yield 5.0


def _full_at_start(d: Director) -> Steps:
    """A controller candidate and an ordinary node are killed, and restart with full disks."""
    yield until(d.is_founded)
    yield 2.0
    newcomer = d.nodes[-1]
    killed = [newcomer, d.others(newcomer, d.controller())[0]]
    for node in killed:
        d.kill(node)
        d.fill_disks(node)
    yield until(lambda: not any(map(d.is_member, killed)))
    for node in killed:
        d.start(node)
    yield until(lambda: all(map(d.is_member, killed)), 20.0)
    yield 5.0


# --- epochs ----------------------------------------------------------------------------------


def _slow_beginning(d: Director) -> Steps:
    """A primary crashes before its replica learns of a commit; the replica has a slow disk."""
    yield until(d.is_founded)
    primary, replica, _ = _distinct_roles(d)
    yield 2.0
    yield until(lambda: d.applied(primary) > d.applied(replica))
    d.kill(primary)
    d.slow_disk(replica, 1.5, 2.0)
    yield until(lambda: d.leads(replica))
    yield 6.0


def _tail_of_an_epoch(d: Director) -> Steps:
    """A primary is cut off and appends entries that no replica receives.

    The primary that replaces it receives no writes.
    """
    yield until(d.is_founded)
    yield 2.0
    old = d.primary()
    d.cut(old, d.others(old))
    yield 1.0
    d.stage.is_writing = False
    yield until(lambda: d.is_replaced(old))
    yield 4.0
    d.restore(old, d.others(old))
    yield 4.0


# --- finding the controller ------------------------------------------------------------------


def _mute_candidate(d: Director) -> Steps:
    """An ordinary node starts, and the first controller candidate it contacts does not respond."""
    yield until(d.is_founded)
    mute, newcomer = d.nodes[0], d.nodes[-1]
    d.mute(mute)
    d.kill(newcomer)
    yield until(lambda: not d.is_member(mute) and not d.is_member(newcomer))
    d.start(newcomer)
    yield until(lambda: d.is_member(newcomer), 20.0)


def _one_more(seed: int) -> ClusterScenario:
    kinds = ["recorder"]
    return scripted_cluster(seed, kinds, copies=2, min_in_sync=1, pace_s=0.5, others=1)


# --- sessions --------------------------------------------------------------------------------


def _session_lost_unnoticed(d: Director) -> Steps:
    """A client is cut off from the primary until its session expires; then the primary crashes."""
    yield until(d.is_founded)
    primary = d.primary()
    yield 6.0
    # Stop writes: a writing client would notice that its session expired, and re-register.
    d.stage.is_writing = False
    yield 1.0
    d.cut(primary, d.clients_of("provider"))
    yield 9.0
    d.kill(primary)
    yield until(lambda: d.is_replaced(primary))
    yield 4.0


def _sessions_change_hands(d: Director) -> Steps:
    """A primary crashes while it holds sessions and leases, some of them close to expiry."""
    yield until(d.is_founded)
    primary = d.primary()
    yield 6.0
    d.kill(primary)
    yield until(lambda: d.is_replaced(primary))
    yield 16.0


def _keepers(seed: int) -> ClusterScenario:
    kinds = ["provider"] * 2 + ["lease_keeper"] * 2 + ["recorder"]
    return scripted_cluster(seed, kinds, copies=3, min_in_sync=1, pace_s=0.3, services=4)


def _providers(seed: int) -> ClusterScenario:
    kinds = ["provider"] * 2 + ["recorder"]
    return scripted_cluster(seed, kinds, copies=3, min_in_sync=1, pace_s=0.3, services=4)


# --- idle clients ----------------------------------------------------------------------------


def _until_idle(d: Director) -> Steps:
    """Wait until the clients have chosen their final nodes."""
    yield until(d.is_founded)
    yield REBALANCE_LAST_S + 10.0


def _vanishes_under_idlers(d: Director) -> Steps:
    """A node is cut off without closing its connections; later, one quiet connection is cut too.

    The node is the primary for one client's instance. A second client uses the node only for
    subscriptions, so that client's connection is quiet, meaning that it sends heartbeats rarely.
    """
    yield from _until_idle(d)
    idlers = d.clients_of("idler")

    def quiet_followers(node: Process) -> list[Process]:
        return [
            process
            for process in idlers
            if d.is_quiet_at(process, node) and d.relies_on(process, node)
        ]

    primaries = [d.copies_for(process)[0] for process in idlers]
    gone = _first(n for n in primaries if n is not d.controller() and quiet_followers(n))
    d.cut(gone, [*d.others(gone), *idlers])
    # The controller fences the node after 5 s, and the clients must receive the new shard map
    # within one more second.
    yield until(lambda: all(d.is_current(c) and not d.relies_on(c, gone) for c in idlers), 6.0)
    yield 8.0
    yield until(d.keeps_all_instances, 0.0)
    node = _first(filter(quiet_followers, d.others(gone)))
    client = quiet_followers(node)[0]
    d.cut(node, [client])
    # The 3.6 s allow for a keepalive probe, the wait for its acknowledgement, and one request.
    yield until(lambda: not d.relies_on(client, node), 3.6)


def _cut_off_under_idlers(d: Director) -> Steps:
    """A primary is cut off from the other nodes, but not from its clients.

    Some of those clients are connected to no other node.
    """
    yield from _until_idle(d)
    yield IDLE_CLOSE_S
    primary = d.copies_for(d.clients_of("idle_provider")[0])[0]
    d.cut(primary, d.others(primary))
    yield 16.0
    yield until(d.keeps_all_instances, 0.0)


def _quiet_owner_vanishes(d: Director) -> Steps:
    """A client is cut off just as the primary of its instance is killed.

    While it was a replica, the new primary allowed this client to send heartbeats rarely. Now that
    it is responsible for the instance, it must apply the normal TTL.
    """
    yield from _until_idle(d)
    client = _first(c for c in d.clients_of("idler") if d.is_quiet_at(c, d.copies_for(c)[1]))
    d.kill(d.copies_for(client)[0])
    d.cut(client, d.nodes)
    yield 14.0


def _first(suitable: Iterable[Process]) -> Process:
    for process in suitable:
        return process
    raise UnsuitableError


def _idlers(seed: int) -> ClusterScenario:
    kinds = ["idler"] * 6
    return scripted_cluster(seed, kinds, copies=2, min_in_sync=1, pace_s=1.0, services=4, others=1)


def _idle_providers(seed: int) -> ClusterScenario:
    kinds = ["idle_provider"] * 4 + ["idler"] * 2
    return scripted_cluster(seed, kinds, copies=3, min_in_sync=2, pace_s=1.0, services=2)


FAULT_SCRIPTS: dict[str, FaultScript] = {
    "primary_cut_off": FaultScript(_readers, _primary_cut_off),
    "back_in_another_session": FaultScript(_two_copies, _back_in_another_session),
    "handed_over_unheard": FaultScript(_two_copies, _handed_over_unheard),
    "minimum_not_reached": FaultScript(lambda seed: _two_copies(seed, 2), _loses_its_replica),
    "only_copy": FaultScript(_two_copies, _loses_its_replica),
    "alone_among_living": FaultScript(_five_nodes, _alone_among_living),
    "late_replica": FaultScript(_two_copies, _late_replica),
    "one_behind": FaultScript(lambda seed: _three_copies(seed, 1), _one_behind),
    "power_cut_of_all": FaultScript(_three_copies, _power_cut_of_all),
    "full_disks": FaultScript(_one_more, _full_disks),
    "full_at_start": FaultScript(_one_more, _full_at_start),
    "stuck_disk": FaultScript(_three_copies, _stuck_disk),
    "slow_disk": FaultScript(_three_copies, _slow_disk),
    "stands_still_often": FaultScript(_three_copies, _stands_still_often),
    "slow_beginning": FaultScript(_two_copies, _slow_beginning),
    "tail_of_an_epoch": FaultScript(_three_copies, _tail_of_an_epoch),
    "mute_candidate": FaultScript(_one_more, _mute_candidate),
    "sessions_change_hands": FaultScript(_keepers, _sessions_change_hands),
    "session_lost_unnoticed": FaultScript(_providers, _session_lost_unnoticed),
    "vanishes_under_idlers": FaultScript(_idlers, _vanishes_under_idlers),
    "cut_off_under_idlers": FaultScript(_idle_providers, _cut_off_under_idlers),
    "quiet_owner_vanishes": FaultScript(_idlers, _quiet_owner_vanishes),
}
