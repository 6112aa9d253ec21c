"""Connections that a forked child must not keep open.

A child inherits every descriptor, and a connection closes only when all copies of its descriptor
are closed. So if the parent were killed, the child's copies would make it still look connected.

The child therefore redirects each of these descriptors to the null device. It does not simply close
them. Redirecting leaves the parent's selector and TLS state intact, and sends nothing. It also
keeps the descriptor's number from being reused while Python objects still refer to it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from contextlib import contextmanager

from ssgovern.transport.channel import Channel

_open: dict[Channel, None] = {}


@contextmanager
def kept_from_children(channel: Channel) -> Iterator[None]:
    """Keep child processes that are forked during the block from using this connection."""
    _open[channel] = None
    try:
        yield
    finally:
        del _open[channel]


def _detach_all() -> None:
    descriptors = [_descriptor_of(channel) for channel in _open]
    _open.clear()
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        if descriptor >= 0:
            with contextlib.suppress(OSError):
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)


def _descriptor_of(channel: Channel) -> int:
    transport = channel.transport
    found = None if transport is None else transport.get_extra_info("socket")
    return -1 if found is None else int(found.fileno())


os.register_at_fork(after_in_child=_detach_all)
