"""What a governor records for telemetry: counts, spans and its state."""
