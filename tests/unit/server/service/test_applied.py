"""Tracking the positions that subscribers have applied, and waiting for delivery."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest
from support.builders import BILLING, ORDERS, instance, session_of
from support.node_cores import Answer, Follower, Rig, Wire

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import OverloadedError
from ssgovern.model import LogPosition, Pattern, ServiceKey, shard_of
from ssgovern.server.service.applied import AppliedPositions, Wait
from ssgovern.server.service.receiver import PushReceiver, SubscriberIdentity
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import applied_pb2, native_pb2

ALL = Pattern("prod", "default", "")


def register(rig: Rig, session: ServerSession, instance_id: str, key: ServiceKey = ORDERS) -> None:
    """Register and commit."""
    request = native_pb2.RegisterRequest()
    request.registrations.add(service=key_to_wire(key), instance=instance(instance_id))
    rig.register(session, request, Answer())
    rig.commit()


def deregister(
    rig: Rig, session: ServerSession, instance_id: str, key: ServiceKey = ORDERS
) -> None:
    """Deregister and commit."""
    request = native_pb2.DeregisterRequest(service=key_to_wire(key), instance_id=instance_id)
    rig.registry.deregister(session, request, Answer())
    rig.commit()


class Stage:
    """A node's cores with a manual clock, and the responses to delivery waits."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.owner: ServerSession = rig.hello("owner", Wire("0"))[0]
        self.now_s = 100.0
        self.answers: list[applied_pb2.AwaitAppliedResponse] = []
        self.woken = 0
        self.delays: list[float] = []
        self.applied.wake = self._wake
        self.applied.on_delay = self.delays.append

    def _wake(self) -> None:
        self.woken += 1

    @property
    def applied(self) -> AppliedPositions:
        return self.rig.push.applied

    def follower(self, name: str, *targets: ServiceKey | Pattern, says: bool = True) -> Follower:
        """Return a subscriber that is caught up and, if `says`, has reported that."""
        follower = Follower(self.rig)
        self.rig.hello(name, Wire(name))
        follower.who = SubscriberIdentity(session_of(name), name, f"{name}:1")
        for target in targets:
            follower.subscribe(target)
        follower.catch_up()
        if says:
            self.say(follower)
        return follower

    def say(self, follower: Follower, age_ms: int = 0) -> None:
        """Report all of a subscriber's applied positions."""
        said = applied_pb2.Applied()
        for key, position in follower.positions.items():
            said.services.add(
                service=key_to_wire(key),
                epoch=position.epoch,
                revision=position.revision,
                age_ms=age_ms,
            )
        self.applied.on_report(follower, said, self.now_s)

    def position(self, key: ServiceKey = ORDERS) -> LogPosition:
        return self.rig.states[shard_of(*key)].position

    def wait(self, key: ServiceKey = ORDERS, *, timeout_s: float = 5.0, who: str = "") -> Wait:
        """Start a wait for the current commit position."""
        position = self.position(key)
        return self.applied.wait(key, position, self.now_s + timeout_s, self.answers.append, who)

    def look(self, after_s: float = 0.0) -> None:
        self.now_s += after_s
        for wait in self.applied.waiting():
            self.applied.check_wait(wait, self.now_s)
        while self.applied.request_reports():
            pass

    @property
    def answer(self) -> applied_pb2.AwaitAppliedResponse:
        (answer,) = self.answers
        return answer


@pytest.fixture
def stage() -> Iterator[Stage]:
    stage = Stage(Rig())
    yield stage
    stage.rig.validate()


def test_a_wait_ends_with_the_last_report(stage: Stage) -> None:
    """A wait completes only when every subscriber has reported the position as applied."""
    followers = [stage.follower(name, ORDERS) for name in ("a", "b")]
    register(stage.rig, stage.owner, "i")
    stage.wait()
    stage.look()
    stage.rig.tell()
    stage.look()
    assert [follower.asked for follower in followers] == [1, 1]
    stage.say(followers[0])
    stage.look(0.1)
    assert not stage.answers
    stage.say(followers[1])
    stage.look()
    assert stage.answer.applied
    assert stage.answer.subscribers_total == 2
    assert not stage.applied.waits


def test_a_report_is_requested_only_after_the_push(stage: Stage) -> None:
    """A subscriber is asked for a report only after the change has been pushed to it."""
    slow = stage.follower("slow", ORDERS)
    register(stage.rig, stage.owner, "i")
    slow.takes = False
    stage.wait()
    stage.rig.tell()
    stage.look()
    assert slow.asked == 0
    slow.takes = True
    slow.catch_up()
    stage.look()
    assert slow.asked == 1


def test_a_timeout_lists_lagging_subscribers(stage: Stage) -> None:
    """A wait that times out lists lagging subscribers and those that never report."""
    stage.follower("a", ORDERS)
    stage.follower("mute", ORDERS, says=False)
    register(stage.rig, stage.owner, "i")
    stage.rig.tell()
    stage.wait(timeout_s=2.0)
    stage.look(1.9)
    assert not stage.answers
    stage.look(0.1)
    answer = stage.answer
    assert not answer.applied
    assert [row.client_name for row in answer.lacking] == ["a"]
    assert [row.client_name for row in answer.silent] == ["mute"]
    assert (answer.lacking_total, answer.silent_total) == (1, 1)
    assert answer.lacking[0].revision < stage.position().revision
    assert answer.lacking[0].behind_ms > 0


def test_non_reporting_subscribers_are_not_awaited(stage: Stage) -> None:
    """An older client that sends no reports is counted but does not block a wait."""
    stage.follower("mute", ORDERS, says=False)
    register(stage.rig, stage.owner, "i")
    stage.rig.tell()
    stage.wait()
    stage.look()
    assert stage.answer.applied
    assert stage.answer.silent_total == 1


def test_an_unchanged_service_needs_no_new_report(stage: Stage) -> None:
    """A subscriber that applied a service's last change satisfies any later position."""
    lags = stage.follower("lags", ORDERS)
    register(stage.rig, stage.owner, "i")
    stage.rig.tell()
    has = stage.follower("has", ORDERS)
    before = stage.position()
    deregister(stage.rig, stage.owner, "j")
    assert stage.position() > before
    stage.wait()
    stage.look()
    assert (has.asked, lags.asked) == (0, 1)
    stage.say(lags)
    stage.look()
    assert stage.answer.applied


def test_a_forgotten_service_is_pushed_again(stage: Stage) -> None:
    """If the node has dropped a service's history, it pushes again to obtain a report."""
    follower = stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    deregister(stage.rig, stage.owner, "i")
    stage.rig.tell()
    follower.catch_up()
    stage.say(follower)
    state = stage.rig.states[shard_of(*ORDERS)]
    del state.services[ORDERS]
    state._history.clear()
    deregister(stage.rig, stage.owner, "i")
    stage.wait()
    stage.look()
    stage.look(1.0)
    follower.catch_up()
    stage.look()
    assert follower.asked == 2
    stage.say(follower)
    stage.look()
    assert stage.answer.applied


def test_a_node_that_lacks_the_position_itself_does_not_answer(stage: Stage) -> None:
    """A wait for a position that the node has not applied times out with `node_lacks`."""
    here = stage.position()
    later = LogPosition(here.epoch, here.revision + 1)
    stage.applied.wait(ORDERS, later, stage.now_s + 1.0, stage.answers.append)
    stage.look()
    assert not stage.answers
    stage.look(1.0)
    assert not stage.answer.applied
    assert stage.answer.node_lacks


def test_a_lost_connection_counts_while_its_session_lives(stage: Stage) -> None:
    """A disconnected subscriber with a live session blocks a wait until it catches up."""
    follower = stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    stage.wait()
    stage.rig.tell()
    stage.look()
    stage.applied.gone(follower, [ORDERS], stage.now_s)
    stage.rig.push.forget(follower, [ORDERS])
    stage.look(0.1)
    assert not stage.answers
    back = stage.follower("a", ORDERS)
    stage.look(0.1)
    assert back.positions[ORDERS] == stage.position()
    assert stage.answer.applied


def test_checking_many_reconnects_is_not_quadratic(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Checking a wait does not look up the audience once per reconnected subscriber."""
    names = [f"c{number}" for number in range(50)]
    followers = [stage.follower(name, ORDERS) for name in names]
    register(stage.rig, stage.owner, "i")
    stage.rig.tell()
    stage.wait()
    for follower in followers:
        stage.applied.gone(follower, [ORDERS], stage.now_s)
        stage.rig.push.forget(follower, [ORDERS])
    for name in names[1:]:
        stage.follower(name, ORDERS)
    subscriptions, asked = stage.rig.push.subscriptions, 0
    audience = subscriptions.audience

    def counted(key: ServiceKey) -> list[PushReceiver]:
        nonlocal asked
        asked += 1
        return audience(key)

    monkeypatch.setattr(subscriptions, "audience", counted)
    stage.look()
    stage.look(0.1)
    assert not stage.answers
    assert asked < len(names) / 5
    stage.follower(names[0], ORDERS)
    stage.look(0.1)
    assert stage.answer.applied


def test_a_session_that_ended_holds_nothing_up(stage: Stage) -> None:
    """A subscriber whose session ended no longer blocks a wait."""
    follower = stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    stage.wait()
    stage.rig.tell()
    stage.applied.gone(follower, [ORDERS], stage.now_s)
    stage.rig.push.forget(follower, [ORDERS])
    stage.look()
    assert not stage.answers
    session = stage.rig.sessions.find(session_of("a"))
    assert session is not None
    stage.rig.sessions.end(session)
    stage.look(0.1)
    assert stage.answer.applied


def test_an_unsubscribed_client_is_not_awaited(stage: Stage) -> None:
    """A client that unsubscribes no longer blocks a wait."""
    follower = stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    stage.wait()
    stage.rig.tell()
    stage.look()
    stage.rig.push.unsubscribe(follower, ORDERS)
    stage.look()
    assert stage.answer.applied


def test_reports_for_unsubscribed_services_are_dropped(stage: Stage) -> None:
    """A report about a service that the client does not subscribe to is not stored."""
    follower = stage.follower("a", ORDERS)
    said = applied_pb2.Applied()
    said.services.add(service=key_to_wire(BILLING), epoch=1, revision=1)
    stage.applied.on_report(follower, said, stage.now_s)
    assert list(follower.applied or ()) == [ORDERS]


def test_an_idle_subscriber_holds_no_memory_that_it_can_share(stage: Stage) -> None:
    """Equal reports share one position object, and a finished catch-up leaves no table behind."""
    register(stage.rig, stage.owner, "x")
    first, second = stage.follower("a", ORDERS), stage.follower("b", ORDERS)
    assert first.applied is not None
    assert second.applied is not None
    assert first.applied[ORDERS] is second.applied[ORDERS]
    assert sys.getsizeof(first.behind) == sys.getsizeof({})


def test_reports_per_subscriber_are_bounded(stage: Stage) -> None:
    """Stored reports per subscriber are limited, and a wait can recover an evicted one."""
    most = limits.APPLIED_SERVICES_MAX
    keys = [ServiceKey("prod", "default", f"s{number}") for number in range(most + 1)]
    for key in keys:
        register(stage.rig, stage.owner, "i", key=key)
    follower = stage.follower("a", ALL, says=False)
    while follower.behind:
        follower.catch_up()
    stage.say(follower)
    kept = follower.applied or {}
    assert len(kept) == most
    (dropped,) = (key for key in keys if key not in kept)
    stage.wait(dropped)
    stage.look()
    follower.may_repeat = True
    stage.look(1.0)
    follower.catch_up()
    stage.say(follower)
    stage.look()
    assert stage.answer.applied


def test_too_many_waits_are_refused(stage: Stage) -> None:
    """A wait beyond the limit is rejected without affecting the others."""
    for number in range(limits.AWAIT_APPLIED_MAX):
        stage.wait(who=f"{number}")
    with pytest.raises(OverloadedError, match="ask another node"):
        stage.wait(who="late")
    stage.look()
    assert len(stage.answers) == limits.AWAIT_APPLIED_MAX
    stage.wait(who="late")


def test_subscribers_come_in_pages_in_order(stage: Stage) -> None:
    """Pages list each subscriber once, by session id, with its applied revision."""
    register(stage.rig, stage.owner, "i")
    names = [f"c{number}" for number in range(5)]
    for name in names:
        stage.follower(name, ORDERS)
    after, seen = b"", []
    while True:
        page = stage.applied.page(ORDERS, after, 2, stage.now_s)
        assert (page.epoch, page.revision) == stage.position()
        seen += [(bytes(row.session_id), row.client_name) for row in page.subscribers]
        assert all(row.revision == page.revision for row in page.subscribers)
        after = page.next_after
        if not after:
            break
    assert seen == sorted(seen)
    assert sorted(name for _, name in seen) == names


def test_delays_are_measured_from_the_commit(stage: Stage) -> None:
    """Delivery delay is measured once, from when the change was ready to push."""
    follower = stage.follower("a", ORDERS)
    request_at_s = stage.now_s
    register(stage.rig, stage.owner, "i")
    for change in stage.rig.push._pending.values():
        change.offered_s = request_at_s
    stage.rig.tell()
    stage.now_s += 1.0
    stage.say(follower, age_ms=900)
    stage.say(follower, age_ms=900)
    assert stage.delays == [pytest.approx(0.1)]


def test_the_longest_lag_is_that_of_the_slowest(stage: Stage) -> None:
    """Lag is measured from the oldest unapplied change, and is zero when all are applied."""
    follower = stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    for change in stage.rig.push._pending.values():
        change.offered_s = stage.now_s
    stage.rig.tell()
    assert stage.applied.longest_lag_s(stage.now_s + 3.0) == pytest.approx(3.0)
    stage.say(follower)
    assert stage.applied.longest_lag_s(stage.now_s + 3.0) == 0.0


def test_evicted_reports_do_not_count_as_lag(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """A subscriber whose reports were evicted is not shown as lagging."""
    monkeypatch.setattr(limits, "APPLIED_SERVICES_MAX", 1)
    follower = stage.follower("a", ALL)
    register(stage.rig, stage.owner, "i")
    register(stage.rig, stage.owner, "i", key=BILLING)
    stage.rig.tell()
    assert stage.applied.longest_lag_s(stage.now_s + 3.0) > 0.0
    stage.say(follower)
    assert stage.applied.longest_lag_s(stage.now_s + 3.0) == 0.0
    page = stage.applied.page(ORDERS, b"", 10, stage.now_s)
    assert [row.behind_ms for row in page.subscribers] == [0]


def test_a_subscriber_that_lags_for_months_is_shown(stage: Stage) -> None:
    """A lag of months is clamped to the largest 32-bit value."""
    stage.follower("a", ORDERS)
    register(stage.rig, stage.owner, "i")
    stage.rig.tell()
    two_months_s = 60 * 86_400.0
    page = stage.applied.page(ORDERS, b"", 10, stage.now_s + two_months_s)
    assert [row.behind_ms for row in page.subscribers] == [(1 << 32) - 1]
