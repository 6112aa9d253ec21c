"""The limits of the runner of health checks. Those of a check's fields are in `ssgovern.limits`."""

from __future__ import annotations

CHECK_TIMEOUT_MS_DEFAULT = 10_000
"""How long a probe waits for its target if the health check sets no timeout."""
CHECK_OUTPUT_EVERY_MS = 60_000
"""After a burst, a check whose output changes, but not its state, is stored only this often."""
CHECK_OUTPUT_BURST = 5
"""Results that change only a check's output and are stored in the shard's log without delay.

After that, one is stored per `CHECK_OUTPUT_EVERY_MS`.
"""
CHECK_FAILOVER_GRACE_MS = 35_000
"""A new primary waits at least this long before it lets a TTL check expire, because clients need
time to find the new primary and report to it.
"""
CHECK_TTL_SLACK_MS = 400
"""Added to a check's time to live, so that a report that has already arrived is processed before
the check expires.
"""
CHECK_PROBES_MAX = 256
"""Concurrent probes per node. Further probes wait."""
CHECK_PROBES_PER_ORIGIN_MAX = 64
"""Concurrent probes per node for the checks that one address registered. Further probes wait."""
CHECKS_PER_TICK_MAX = 2_000
"""The most health checks that a node handles in one tick. Other checks that are due wait for the
next tick.
"""
