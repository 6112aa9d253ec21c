"""The limits of what `ss-govern run` collects."""

from __future__ import annotations

RUN_OUTPUT_BYTES_MAX = 16 << 20
"""The most output of one stream that waits to be read. Beyond it, the oldest is dropped."""
RUN_ENTRY_BYTES_MAX = 256 << 10
"""The longest line or entry that is parsed whole. A longer one loses its middle."""
RUN_FILES_MAX = 256
"""Log files that are followed at a time. Further files are not read, and a warning says so."""
