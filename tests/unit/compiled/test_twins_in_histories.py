"""A node leaves the same state, answers and log bytes with twins as with references alone.

`TWIN_SEEDS=0-9999` tries more histories.
"""

from __future__ import annotations

import gc
import logging
import os
import sys

import pytest
from random_histories import Seen, play

from ssgovern import compiled

FIRST, LAST = map(int, os.environ.get("TWIN_SEEDS", "0-19").split("-"))

OUTSIDE_NODES = {"group_spans"}
"""Twins that no node runs; see test_twin_codecs.py."""
OF_SOCKETS = ("Parking._read", "PushService.deliver_all")
"""Twins that `test_socket_twins.py` compares."""
OF_GRPC = (
    *("Http2Server.receive", "Http2Server.send", "Http2Server.end"),
    *("open_envelope", "write_payload", "GrpcRequests.begin"),
)
"""Twins that `test_grpc_twins.py` compares."""


def assert_same(seed: int, found: Seen, expected: Seen) -> None:
    for name, value, other in zip(Seen._fields, found, expected, strict=True):
        # A plain comparison, because pytest would take minutes to show the difference.
        is_same = value == other
        assert is_same, f"seed {seed}: the {name} differ"


def compare(seeds: range) -> None:
    for seed in seeds:
        with compiled.references_only():
            expected = play(seed)
        assert_same(seed, play(seed), expected)


@pytest.mark.usefixtures("twins")
def test_twins_change_nothing_in_a_sample() -> None:
    """A few random histories agree in every byte."""
    compare(range(LAST + 1, LAST + 4))


@pytest.mark.slow
@pytest.mark.usefixtures("twins")
def test_twins_change_nothing_that_can_be_seen() -> None:
    """Random histories agree in every byte, and every twin takes part in them."""
    before = compiled.handled_calls()
    compare(range(FIRST, LAST + 1))
    idle = [name for name, count in compiled.handled_calls().items() if count < before[name] + 20]
    assert [name for name in idle if name not in (*OUTSIDE_NODES, *OF_SOCKETS, *OF_GRPC)] == []


@pytest.mark.usefixtures("twins")
def test_twins_leak_no_objects(caplog: pytest.LogCaptureFixture) -> None:
    """Playing the same histories again leaves no more memory allocated."""
    caplog.set_level(logging.CRITICAL, "ssgovern")

    def blocks_after_playing() -> int:
        for seed in range(3):
            play(seed)
        gc.collect()
        # Python's attribute cache keeps names alive, and takes many histories to fill.
        getattr(sys, "_clear_internal_caches", sys._clear_type_cache)()
        return sys.getallocatedblocks()

    blocks_after_playing()
    before = blocks_after_playing()
    assert blocks_after_playing() - before < 40
