"""When a stream's silence or its close counts as its program's death."""

import pytest

from ssgovern.capabilities.polling.liveness import TICK_MS, Heartbeats, Liveness
from ssgovern.core.registry.expiry_hold import ExpiryHold


def watching(count):
    liveness = Liveness(ExpiryHold(), 0.5, 0)
    streams = [Heartbeats(0, 5_000) for _ in range(count)]
    for stream in streams:
        liveness.on_opened(stream)
    return liveness, streams


def deaths(liveness, from_ms, until_ms, *, is_fit=True):
    ticks = range(from_ms, until_ms + 1, TICK_MS)
    return [at_ms for at_ms in ticks for _ in liveness.on_tick(at_ms, is_fit=is_fit)]


def test_a_stall_of_the_node_is_no_silence():
    liveness, _ = watching(1)
    assert deaths(liveness, 250, 1_000) + deaths(liveness, 21_250, 30_000) == [25_000]


def test_an_unfit_node_declares_nothing_dead():
    liveness, streams = watching(3)
    liveness.on_lost(streams[0], 0)
    assert not deaths(liveness, 250, 10_000, is_fit=False)


@pytest.mark.parametrize(
    ("count", "closed", "dead"),
    [(1, 1, 1), (2, 2, 0), (4, 2, 2), (5, 3, 0), (5_000, 1_000, 1_000), (5_000, 1_001, 0)],
)
def test_closes_are_deaths_unless_they_are_most_or_many(count, closed, dead):
    liveness, streams = watching(count)
    for stream in streams[:closed]:
        liveness.on_lost(stream, 0)
    assert deaths(liveness, 250, 4_000) == [1_000] * dead
