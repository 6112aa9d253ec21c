"""The heartbeats of one connection: which are answered, quiet times, and silence."""

from __future__ import annotations

import pytest

from ssgovern.sdk.client.connections.heartbeats import HeartbeatKind, HeartbeatSchedule
from ssgovern.wire.pb import native_pb2

LOCAL = "10.0.0.7:40000"
PLAIN = native_pb2.HeartbeatResponse()
QUIET = native_pb2.HeartbeatResponse(quiet_ms=20_000)


def schedule(ttl_ms: int = 5000, *, one_way: bool = True, seen_as: str = "") -> HeartbeatSchedule:
    """Return the schedule of a connection whose first request is pending."""
    hello = native_pb2.HelloResponse(
        session_ttl_ms=ttl_ms,
        heartbeat_interval_ms=1000,
        one_way_heartbeats=one_way,
        client_address=seen_as,
    )
    beats = HeartbeatSchedule(hello, LOCAL)
    assert beats.next_beat(0.0, only_follows=False) is HeartbeatKind.REQUEST
    return beats


def answered(
    beats: HeartbeatSchedule, seconds: int, *, only_follows: bool = False
) -> list[HeartbeatKind]:
    """Return the beats of the next seconds, with a node that answers and grants each request."""
    response = QUIET if only_follows else PLAIN
    beats.on_response(0.0, response)
    sent: list[HeartbeatKind] = []
    for second in range(1, seconds + 1):
        sent.append(beats.next_beat(second, only_follows=only_follows))
        if sent[-1] is HeartbeatKind.REQUEST:
            beats.on_response(second, response)
    return sent


def test_every_second_beat_is_one_way() -> None:
    """With the default times, the node answers half of the beats."""
    assert answered(schedule(), 6) == [HeartbeatKind.ONE_WAY, HeartbeatKind.REQUEST] * 3


def test_an_old_node_receives_only_requests() -> None:
    """A node that did not announce one-way beats would close the connection on receiving one."""
    assert answered(schedule(one_way=False), 4) == [HeartbeatKind.REQUEST] * 4


@pytest.mark.parametrize("ttl_s", [4, 5, 6, 8, 60])
def test_silence_is_detected_in_time_to_reconnect(ttl_s: int) -> None:
    """A connection that fails right after a response is dropped a second before the expiry."""
    beats = schedule(ttl_s * 1000)
    beats.on_response(0.0, PLAIN)
    second = 1
    while not beats.is_silent:
        if beats.next_beat(second, only_follows=False) is HeartbeatKind.REQUEST:
            beats.on_timeout(received=False)
        second += 1
    assert second <= min(ttl_s - 1, 7)


def test_other_messages_show_that_the_node_lives() -> None:
    """A node that is late with responses but sends anything else is not silent."""
    beats = schedule()
    for second in range(1, 10):
        beats.on_timeout(received=second % 2 == 0)
        assert not beats.is_silent
        assert beats.next_beat(second, only_follows=False) is HeartbeatKind.REQUEST


@pytest.mark.parametrize("seen_as", ["", "127.0.0.6:51000", "10.0.0.7:51000"])
def test_a_connection_through_a_proxy_is_never_quiet(seen_as: str) -> None:
    """A proxy may be in between unless the node sees the client's own address and port."""
    assert not schedule(seen_as=seen_as).may_be_quiet(1.0)


def test_a_connection_is_quiet_only_if_the_kernel_times_its_packets() -> None:
    """One time above 0 proves that, so a later packet that has just arrived changes nothing."""
    beats = schedule(seen_as=LOCAL)
    assert [*map(beats.may_be_quiet, (0.0, 0.0, 1.0, 0.0))] == [False, False, True, True]


def test_a_direct_quiet_connection_sends_mostly_one_way() -> None:
    """It sends one heartbeat for each grant, and only every fifth is answered."""
    sent = answered(schedule(seen_as=LOCAL), 200, only_follows=True)
    assert sent[19::20] == ([HeartbeatKind.ONE_WAY] * 4 + [HeartbeatKind.REQUEST]) * 2
    assert sent.count(HeartbeatKind.NOTHING) == 190


@pytest.mark.parametrize("last_packet_s", [0.0, 2.5])
def test_a_direct_connection_probes_with_a_request(last_packet_s: float) -> None:
    """After a withdrawn grant or a missing acknowledgement, a one-way beat would prove nothing."""
    beats = schedule(seen_as=LOCAL)
    beats.on_response(0.0, QUIET)
    if not last_packet_s:
        beats.probe()
    assert (
        beats.next_beat(20.0, only_follows=True, last_packet_s=last_packet_s)
        is HeartbeatKind.REQUEST
    )


def test_a_follower_is_not_quiet_without_permission() -> None:
    """An old node, or one on which the session owns instances, gets a beat every second."""
    beats = schedule()
    beats.on_response(0.0, PLAIN)
    assert beats.next_beat(1.0, only_follows=True) is HeartbeatKind.ONE_WAY


def test_a_quiet_time_ends_when_the_connection_is_used() -> None:
    """A request or an instance on the connection brings back normal heartbeats at once."""
    beats = schedule()
    beats.on_response(0.0, QUIET)
    assert beats.next_beat(1.0, only_follows=False) is HeartbeatKind.REQUEST


def test_a_missing_acknowledgement_ends_the_quiet_time() -> None:
    """A quiet connection wakes when its keepalive probe is overdue, and then sends one request."""
    beats = schedule()
    beats.on_response(0.0, QUIET)
    assert beats.next_beat(2.0, only_follows=True, last_packet_s=2.0) is HeartbeatKind.NOTHING
    assert beats.pause_s(HeartbeatKind.NOTHING, 2.0, 7.0) == 0.5
    assert beats.pause_s(HeartbeatKind.NOTHING, 0.0, 7.25) == pytest.approx(0.75)
    assert beats.pause_s(HeartbeatKind.NOTHING, 0.0, 7.999) == 1.0
    assert beats.next_beat(2.5, only_follows=True, last_packet_s=2.5) is HeartbeatKind.REQUEST
    beats.on_timeout(received=False, last_packet_s=3.5)
    assert beats.is_silent


@pytest.mark.parametrize(("ttl_s", "keepalive_s"), [(2, 0), (3, 0), (4, 1), (5, 2), (60, 2)])
def test_keepalive_fits_into_the_time_to_live(ttl_s: int, keepalive_s: int) -> None:
    """Probes start early enough to precede the end of a drain, or slow heartbeats are ruled out."""
    assert schedule(ttl_s * 1000).keepalive_s == keepalive_s


def test_a_probe_outlasts_an_earlier_grant() -> None:
    """A withdrawal counts even if it is handled before the response that it withdraws."""
    beats = schedule()
    beats.probe()
    beats.on_response(0.0, QUIET)
    assert beats.next_beat(1.0, only_follows=True) is HeartbeatKind.REQUEST
