"""TCP keepalive as a cheap test of the path to a peer's machine.

The peer's kernel acknowledges data and keepalive probes without waking its process. So a recent
acknowledgement shows that the path and the machine work, but not that the process does. Behind a
TCP proxy it shows only that the proxy works.

Linux only, because other systems do not report the time of the last acknowledgement.
"""

from __future__ import annotations

import asyncio
import math
import socket
import struct
import sys

# Linux's socket options. They are defined here because `socket` lacks them on other systems.
TCP_KEEPIDLE = 4
TCP_KEEPINTVL = 5
TCP_INFO = 11
LAST_RECEIVED = struct.Struct("=52xII")
"""The fields `tcpi_last_data_recv` and `tcpi_last_ack_recv` of `tcp_info`, in milliseconds."""
_IDLE_S_MAX = 32_767


def start_keepalive(transport: asyncio.Transport | None, idle_s: int) -> bool:
    """Make the kernel probe the peer after `idle_s` without traffic; return False if it cannot."""
    sock = None if transport is None else transport.get_extra_info("socket")
    # Only the simulator's sockets have a `platform` attribute. It names the operating system that
    # they imitate.
    if sock is None or getattr(sock, "platform", sys.platform) != "linux":
        return False
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, LAST_RECEIVED.size)
        if len(info) < LAST_RECEIVED.size:
            # QEMU, which runs containers of another architecture, returns only four bytes.
            return False
        sock.setsockopt(socket.IPPROTO_TCP, TCP_KEEPIDLE, min(idle_s, _IDLE_S_MAX))
        sock.setsockopt(socket.IPPROTO_TCP, TCP_KEEPINTVL, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    except OSError:
        return False
    return True


def since_last_packet_s(transport: asyncio.Transport | None) -> float:
    """Return the time since the peer's machine sent data or an acknowledgement.

    Requires a successful `start_keepalive`. Returns infinity if the socket is closed.
    """
    sock = None if transport is None else transport.get_extra_info("socket")
    if sock is None:
        return math.inf
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, LAST_RECEIVED.size)
    except OSError:
        return math.inf
    data_ms, acknowledgement_ms = LAST_RECEIVED.unpack(info)
    return float(min(data_ms, acknowledgement_ms)) / 1000.0
