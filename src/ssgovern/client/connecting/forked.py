"""Connections that a forked child must not keep open.

A child has a copy of every descriptor, and to a node a connection ends with the last copy: a
parent that was killed would be taken for alive. In the child each copy becomes one of the null
device. It is not closed: the parent's selector and its TLS stay as they are, nothing is sent, and
the number stays taken until the objects that think it theirs are gone.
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
    """Let no child that is forked meanwhile keep a connection open."""
    _open[channel] = None
    try:
        yield
    finally:
        del _open[channel]


def _let_go() -> None:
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


os.register_at_fork(after_in_child=_let_go)
