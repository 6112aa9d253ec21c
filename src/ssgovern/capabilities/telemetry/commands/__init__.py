"""The command `ss-govern telemetry`."""
