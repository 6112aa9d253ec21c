"""`ss-govern doctor` (ADR 64)."""
