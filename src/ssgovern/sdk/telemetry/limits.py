"""The limits of a process's reports."""

from __future__ import annotations

TELEMETRY_VALUE_CHARS_MAX = 8 << 10
"""Longer attribute values and log lines are cut."""
TELEMETRY_CONNECT_MS = 2_000
"""Timeout for connecting to a collector or to an external telemetry store."""
REPORT_INBOX_MAX = 2_048
"""The most spans, and the most log lines, waiting for the reporter's thread. Further items are
dropped.
"""
REPORT_SPANS_MAX = 2_048
"""The most spans of one service that wait to be sent. The limit applies separately to spans that
were sampled and to those that were not.

Beyond it, the oldest are dropped.
"""
REPORT_LOG_CHARS_MAX = 1 << 20
"""Total characters of the log lines that wait to be sent. Beyond it, the oldest are dropped."""
REPORT_SAMPLES_MAX = 4_096
"""The most samples, and the most counts of rules, waiting to be sent. The oldest are dropped."""
REPORT_INTERVALS_MAX = 90
"""Intervals of call counts that wait to be sent. Beyond it, intervals are merged."""
REPORT_KINDS_MAX = 12_000
"""Unsent histograms of calls. Beyond it, intervals are merged, and any excess is dropped."""
REPORT_CELLS_MAX = 100_000
"""Histogram cells in the call counts that wait to be sent. Beyond it, intervals are merged."""
REPORTS_IN_DOUBT_MAX = 3
"""Unacknowledged reports that are kept, one per collector. Beyond it, the oldest is dropped."""
REPORT_DOUBT_S = 900.0
"""How long a report is kept for a collector that has not acknowledged it.

After that the report is dropped, but only if some collector is working.
"""
STATEMENTS_MAX = 500
"""The different statements that a process counts by name. Further ones count as `{other}`."""
STATEMENT_IDLE_S = 3_600.0
"""A statement that has not run for this long frees its place."""
STATEMENT_EXAMPLE_S = 300.0
"""A statement that is in use sends a span at least this often."""
STATEMENT_READ_CHARS_MAX = 16 << 10
"""Only this much of a statement is read."""
STATEMENT_CHARS_MAX = 2_000
"""A longer statement is recorded without its middle."""
STATEMENT_CACHE_CHARS_MAX = 2 << 20
"""Total characters of the statements whose values need not be removed again."""
REQUEST_STATEMENTS_MAX = 100
"""The ordinary statements of one request that have spans."""
REQUEST_NOTABLE_STATEMENTS_MAX = 20
"""The failed, slow and new statements of one request that have spans in addition."""
REPORT_STATEMENT_SPANS_MAX = 512
"""The most spans of statements that wait to be sent, and the most examples of statements."""
