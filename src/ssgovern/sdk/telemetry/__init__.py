"""The part of telemetry that runs in programs. It needs only protobuf."""
