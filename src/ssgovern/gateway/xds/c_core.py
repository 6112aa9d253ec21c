"""Compensates for the early time-outs of gRPC's C core, on which Python, C++, Ruby and PHP build.

The core's clock starts at a whole second, 1 to 2 s before the library is initialised. But it
measures the start of a call from the initialisation itself, and adds a configured time-out to that.
So each process cuts these time-outs short by its own constant between 1 and 2 s
(https://github.com/grpc/grpc/issues/34547). The agent cannot learn that constant, so it adds the
upper bound: a call then never ends early, and at most 1 s late. Deadlines that the program sets
are not affected.
"""

from __future__ import annotations

from ssgovern.gateway.xds.encoding import message_class
from ssgovern.gateway.xds.resources import ResourceKind

_PADDING_S = 2


def is_agent(user_agent: str) -> bool:
    """Whether an xDS client with this `user_agent_name` builds on the C core."""
    return "C-core" in user_agent


def with_padded_timeouts(encoded: bytes) -> bytes:
    """Return an encoded route table in which every time-out is longer."""
    table = message_class(ResourceKind.ROUTES).FromString(encoded)
    for route in (host_route for host in table.virtual_hosts for host_route in host.routes):
        if route.route.HasField("max_stream_duration"):
            route.route.max_stream_duration.max_stream_duration.seconds += _PADDING_S
    return bytes(table.SerializeToString(deterministic=True))
