"""The telemetry that `ss-govern run` reports for its program: logs, process and machine."""
