"""Tests that run at the same time never get the same port."""

from __future__ import annotations

import socket
from contextlib import closing

import pytest
from support import ports
from support.ports import BLOCK_SIZE, PortPool


def test_pools_share_no_port(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pools that start at the same block stay apart, although nothing listens on their ports."""
    monkeypatch.setattr(ports.secrets, "randbelow", lambda _: 0)
    with closing(PortPool()) as one, closing(PortPool()) as other:
        taken = [pool.take() for _ in range(2 * BLOCK_SIZE) for pool in (one, other)]
        runs = [pool.take(20) for _ in range(3) for pool in (one, other)]
    taken += [first + offset for first in runs for offset in range(20)]
    with_grpc = {port + offset for port in taken for offset in (0, 1000)}
    assert len(with_grpc) == 2 * len(taken)
    assert max(with_grpc) < 32_768


def test_a_pool_reuses_its_ports_except_those_in_use() -> None:
    """A long run holds a bounded number of ports, and skips those on which a server listens."""
    with closing(PortPool()) as pool:
        used = pool.take()
        with socket.create_server(("127.0.0.1", used)):
            later = {pool.take() for _ in range(20 * BLOCK_SIZE)}
    assert used not in later
    assert len(later) < 10 * BLOCK_SIZE
