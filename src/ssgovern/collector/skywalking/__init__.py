"""Receives the telemetry of SkyWalking's agents in a collector, and translates it to OTLP.

Nothing behind the collector's intake knows about SkyWalking. See ADR 77.
"""
