"""How many clients may connect from one address."""

from __future__ import annotations

import logging

import pytest

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.server.api.native.connection_limits import ConnectionLimits


def test_few_descriptors_are_shared_too(caplog: pytest.LogCaptureFixture) -> None:
    """One address cannot exhaust a low file descriptor limit, and this is logged once a minute."""
    places = ConnectionLimits(100_000, 20_000, descriptors=limits.DESCRIPTORS_SPARED + 90)
    for _ in range(80):
        assert places.may_open("10.0.0.1")
        places.open("10.0.0.1")
        places.check("10.0.0.1", 0.0)
    places.open("10.0.0.1")
    with caplog.at_level(logging.ERROR):
        for now_ms in (0.0, 1.0, limits.REJECTIONS_LOG_MS):
            with pytest.raises(OverloadedError, match=r"81 of them from 10\.0\.0\.1"):
                places.check("10.0.0.1", now_ms)
    assert len(caplog.records) == 2
    places.close("10.0.0.1")
    places.open("10.0.0.2")
    places.check("10.0.0.2", 0.0)


def test_addresses_of_one_network_count_together() -> None:
    """Addresses in one IPv6 network share a limit, with room for peers not yet identified."""
    places = ConnectionLimits(100_000, 2, spare=1)
    for number in range(3):
        assert places.may_open(f"2001:db8::{number}")
        places.open(f"2001:db8::{number}")
    assert not places.may_open("2001:db8::9")
    assert places.may_open("2001:db8:0:1::9")
