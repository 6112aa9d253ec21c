"""Fair sharing of a limited capacity among clients."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.errors import OverloadedError
from ssgovern.transport.shares import Shares


def filled(room: int, *everybody: str) -> Shares[str]:
    """Return shares after these clients took turns acquiring as much as allowed."""
    shares: Shares[str] = Shares(room)
    while wanting := [who for who in everybody if shares.may_acquire(who)]:
        for who in wanting:
            if shares.may_acquire(who):
                shares.acquire(who)
    return shares


@pytest.mark.parametrize("room", [72, 576, 100_000])
def test_one_alone_leaves_room_for_others(room: int) -> None:
    """A single client gets at most eight ninths of the capacity."""
    shares = filled(room, "greedy")
    assert shares.of("greedy") == -(-room * 8 // 9)
    with pytest.raises(OverloadedError, match="of them yours"):
        shares.check("greedy", "requests wait")
    shares.check("other", "requests wait")


def test_competing_clients_get_equal_shares() -> None:
    """Competing clients get equal shares and still leave room for a new one."""
    shares = filled(576, "a", "b", "c")
    assert {shares.of(who) for who in "abc"} <= {184, 185}
    shares.check("d", "requests wait")


@given(st.lists(st.tuples(st.sampled_from("abcd"), st.booleans())), st.integers(1, 30))
def test_released_shares_leave_no_state(steps: list[tuple[str, bool]], room: int) -> None:
    """Usage never exceeds the capacity, and no state remains after all is released."""
    shares: Shares[str] = Shares(room)
    held: list[str] = []
    for who, takes in steps:
        if takes and shares.may_acquire(who):
            shares.acquire(who)
            held.append(who)
        elif who in held:
            shares.release(who)
            held.remove(who)
        assert len(shares) == len(held) <= room
        assert all(shares.of(who) == held.count(who) for who in "abcd")
    for who in held:
        shares.release(who)
    assert shares._of == {}
