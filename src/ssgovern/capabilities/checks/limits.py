"""The limits of the runner of health checks. Those of a check's fields are in `ssgovern.limits`."""

from __future__ import annotations

CHECK_TIMEOUT_MS_DEFAULT = 10_000
CHECK_OUTPUT_EVERY_MS = 60_000
CHECK_OUTPUT_BURST = 5
"""Limits how often a health check writes to the shard's log when only its output text has changed,
and not its state.

`CHECK_OUTPUT_BURST` such results are written to the log without delay. After that, one is written
per `CHECK_OUTPUT_EVERY_MS`.
"""
CHECK_TAKEOVER_MS = 35_000
"""A new primary waits at least this long before it lets a TTL check expire, because clients need
time to find the new primary and report to it.
"""
CHECK_TTL_SLACK_MS = 400
"""Added to a check's time to live, so that a report that has already arrived is processed before
the check expires.
"""
CHECK_PROBES_MAX = 256
CHECK_PROBES_PER_ORIGIN_MAX = 64
"""Concurrent probes per node: in total, and per registering address. Further probes wait."""
CHECKS_PER_TICK_MAX = 2_000
"""The most health checks that a node handles in one tick. Other checks that are due wait for the
next tick.
"""
