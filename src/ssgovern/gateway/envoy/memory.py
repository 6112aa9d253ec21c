"""Bounds Envoy's memory, and so all bodies that it holds for `max-body`, WSGI and retries.

Envoy cannot count the bodies alone, so it measures its heap. Near the bound, it resets the HTTP/2
streams with the largest buffers, and fails each HTTP/1 read with a rising chance. An upload needs
many reads, so uploads end long before small requests do.
"""

from __future__ import annotations

import os

from ssgovern.gateway.xds.resources import Json
from ssgovern.runtime.container import memory_bytes_max

_HEAP = "envoy.resource_monitors.fixed_heap"
_TYPE = "type.googleapis.com/envoy."
_SHEDS_FROM = 0.8


def default_heap_bytes() -> int:
    """Return half of the container's or the machine's memory."""
    return (memory_bytes_max() or os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")) // 2


def with_bounded_heap(manager: Json, bytes_max: int) -> Json:
    """Return the settings of Envoy's overload manager with a bound on the heap."""
    heap = {
        "@type": f"{_TYPE}extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig",
        "max_heap_size_bytes": bytes_max,
    }
    scale = {"scaling_threshold": _SHEDS_FROM, "saturation_threshold": 1.0}
    rising = {"triggers": [{"name": _HEAP, "scaled": scale}]}
    at_once = {"triggers": [{"name": _HEAP, "threshold": {"value": _SHEDS_FROM}}]}
    # A stalled upload is not read, so it would keep its memory for an hour.
    stalled = {
        "@type": f"{_TYPE}config.overload.v3.ScaleTimersOverloadActionConfig",
        "timer_scale_factors": [{"timer": "HTTP_DOWNSTREAM_STREAM_IDLE", "min_timeout": "30s"}],
    }
    return {
        "resource_monitors": [*manager["resource_monitors"], {"name": _HEAP, "typed_config": heap}],
        "refresh_interval": "0.02s",
        "buffer_factory_config": {"minimum_account_to_track_power_of_two": 16},
        "actions": [
            {"name": "envoy.overload_actions.reset_high_memory_stream", **rising},
            {"name": "envoy.overload_actions.reduce_timeouts", "typed_config": stalled, **at_once},
        ],
        "loadshed_points": [
            {"name": "envoy.load_shed_points.http1_server_abort_dispatch", **rising}
        ],
    }
