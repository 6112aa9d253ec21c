"""Names the fields of the tuples that exist once for each span, log line or group of spans.

They are plain tuples, because DuckDB and the compiled code make them, and converting each would
cost time. The positions are final, so the type checker still knows the type of each field.
"""

from typing import Final

# `SpanRow` and `LogRow` have these in common.
TIME_US: Final = 0
TRACE_HI: Final = 1
TRACE_LO: Final = 2
EMITTER: Final = 5

SPAN_DURATION_US: Final = 8
SPAN_FAILED: Final = 9
SPAN_ENCODED: Final = 13

LOG_ID: Final = 4
LOG_SEVERITY: Final = 6
LOG_BODY: Final = 8
LOG_ATTRIBUTES: Final = 9

GROUP_NAMES: Final = 1
GROUP_ENCODINGS: Final = 2
GROUP_HISTOGRAM: Final = 3

TRAIT_KIND: Final = 0
TRAIT_FAILED: Final = 1
TRAIT_CALL: Final = 2
