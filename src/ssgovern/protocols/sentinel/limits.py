"""The limits of the port for Sentinel."""

from __future__ import annotations

INTERVAL_MS = 10_000
"""Figures are read and stored in intervals that begin at multiples of this, by the sender's clock.

An interval's number is part of its receipt in the collectors, so this value can never change.
"""
SETTLE_MS = 4_000
"""Sentinel writes each second to its log a second or two later."""
FRESH_MS = 12_000
"""How long after a heartbeat a port is read. Later, another application may have that port."""
FIRST_READ_MS = 120_000
"""How far back a node reads when it first hears of a process, as after its own restart."""
BEHIND_MS_MAX = 600_000
"""How far back a node reads after an outage, and how long it remembers a silent process."""
SKEW_MS_MAX = 300_000
"""A heartbeat from further in the future would make collectors ignore later, correct figures."""
PROCESSES_MAX = 2_000
"""The processes that one node reads. Heartbeats of further processes are rejected."""
PROCESSES_AT_ADDRESS_MAX = 64
"""The processes at one address that a node reads. Heartbeats of further ones are rejected."""
READS_MAX = 32
"""The processes that one node reads at the same moment."""
READ_S = 3.0
"""Timeout for reading one interval's figures from a process, and for a registry or DNS lookup."""
ANSWER_BYTES_MAX = 8 << 20
"""The figures of one process for one interval."""
RESOURCES_MAX = 1_000
"""The resources of one application that a node names in a day. The rest are added up as `(other)`.

As many again are named if they block calls.
"""
RESOURCE_CHARS_MAX = 512
"""Length of a resource's name. A longer name is truncated."""
WARNINGS_MAX = 1_000
"""How many different warnings a node logs in `BEHIND_MS_MAX`. It logs each only once."""
