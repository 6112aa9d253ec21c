"""Launches a node or collector whose histories and caches fill in minutes, so growth is a leak.

No setting shortens them, and at their real sizes the soak's load would fill some for days.
"""

import runpy
import sys

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.protocols.consul import limits as consul_limits

SHORTENED = {
    limits: {
        "APPLIED_CHANGES_MAX": 256,
        "APPLIED_SERVICES_MAX": 256,
        "AUDIT_ENTRIES_KEPT": 500,
        "CLUSTER_EVENTS_MAX": 200,
        "EPOCH_STARTS_KEPT": 4,
        "EVENTS_MAX": 2_000,
        "HISTORY_CHANGES_PER_SHARD": 8,
        "METADATA_LOG_ENTRIES_KEPT": 50,
        "METADATA_LOG_ENTRIES_MAX": 200,
        "METADATA_SEGMENT_BYTES": 128 << 10,
        "NAMES_CACHED_MAX": 256,
    },
    consul_limits: {"CONSUL_ENTRIES_CACHED": 64, "CONSUL_REMOVED_KEPT": 256},
    telemetry_limits: {
        "TELEMETRY_CALLS_IDLE_S": 150,
        "TELEMETRY_JOIN_S": 150,
        "TELEMETRY_SAMPLES_IDLE_S": 150,
        "TELEMETRY_SENDER_IDLE_S": 150,
    },
}

if __name__ == "__main__":
    for module, values in SHORTENED.items():
        for name, value in values.items():
            assert value < getattr(module, name), name
            setattr(module, name, value)
    # A launcher receives the whole command: `python -m MODULE ARGUMENTS`.
    del sys.argv[:3]
    runpy.run_module(sys.argv[0], run_name="__main__")
