"""Decides how long a drained instance keeps serving for the callers that confirm nothing.

Invariant: the pause ends before the process would be killed, as far as that time is known, because
a kill also skips the program's own cleanup. The Spring starter's `StopPause` does the same.
"""

from __future__ import annotations

import math
import os
from pathlib import Path
from typing import NamedTuple

from ssgovern.sdk.client.admin.subscribers import Delivery

GRACE_S = 1.0
"""The time that calls in flight get to finish, after all subscribers have learned of a drain."""
GRACE_PERIOD = "SS_GOVERN_GRACE_PERIOD"
"""The variable with the seconds after which the process's supervisor kills it."""
_CACHE_S, _EUREKA_CACHE_S = 40.0, 70.0
"""Spring's load balancer keeps a list for 35 s, and Eureka's client fetches one every 30 s."""
_CLEANUP_S = 10.0
"""The end of the grace period, which is left for running requests and the program's cleanup."""
_KUBERNETES_S, _DOCKER_S, _SUPERVISORD_S = 30.0, 10.0, 10.0
_CONTAINER_MARKS = "/.dockerenv", "/run/.containerenv"


class StopPause(NamedTuple):
    """The time to keep serving, and the time that the callers' caches need."""

    seconds: float
    needed_s: float


def cache_time_s(drained: Delivery) -> float:
    """Return how long the callers at other registries' ports may still keep a drained instance."""
    ports = drained.unconfirmed_ports
    whole_s = _EUREKA_CACHE_S if "eureka" in ports else _CACHE_S if ports else 0.0
    return max(0.0, whole_s - math.floor(drained.disabled_for_s))


def stop_pause(drained: Delivery, left_s: float) -> StopPause:
    """Return the pause for callers at other registries' ports, `left_s` before a kill."""
    needed_s = max(GRACE_S, cache_time_s(drained))
    return StopPause(max(GRACE_S, min(needed_s, left_s - _CLEANUP_S)), needed_s)


def default_pause_s(drained: Delivery, is_stopping: bool) -> float:
    """Return a drain's pause. A process that drains itself must also outlive the pause."""
    if drained.unconfirmed_ports and is_stopping:
        return stop_pause(drained, grace_period_s()).seconds
    return cache_time_s(drained)


def grace_period_s() -> float:
    """Return the time from a stop signal to a kill: the stated one, or the platform's default."""
    if (stated := os.environ.get(GRACE_PERIOD, "").removesuffix("s")).isdecimal():
        return float(stated)
    # supervisord also does the stopping when it runs inside a pod.
    if "SUPERVISOR_ENABLED" in os.environ:
        return _SUPERVISORD_S
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        return _KUBERNETES_S
    # `docker stop` signals the container's first process, which leads its session.
    is_main = hasattr(os, "getsid") and os.getsid(0) == 1
    return (
        _DOCKER_S if is_main and any(Path(mark).exists() for mark in _CONTAINER_MARKS) else math.inf
    )
