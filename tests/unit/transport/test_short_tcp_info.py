"""Keepalive stays off where the kernel's view of a connection is incomplete."""

from __future__ import annotations

import asyncio

from ssgovern.transport.keepalive import start_keepalive


class EmulatedSocket:
    """A socket under QEMU's user mode, which treats `TCP_INFO` as an integer option."""

    platform = "linux"

    def getsockopt(self, level: int, option: int, size: int) -> bytes:
        return bytes(4)


def test_keepalive_is_not_started_with_a_short_tcp_info() -> None:
    """A client under an emulator relies on heartbeats, instead of stopping at the first one."""
    assert not start_keepalive(asyncio.Transport({"socket": EmulatedSocket()}), 2)
