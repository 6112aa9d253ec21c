"""The limits of locks and leader election on a node."""

from __future__ import annotations

LOCK_ATTEMPTS_MAX = 64
"""How often a write of a Consul key or of an election's item is tried if it meets other writes."""
ELECTION_TAKEOVER_MS = 1_000
"""The end of a leader's lease, which is left for noticing its death and electing a successor."""
ELECTION_DRIFT_PERCENT = 10
"""A leader stops this much earlier than its session expires, because clocks run at different rates.
"""
ELECTION_INSTANCE_READ_MS = 1_000
"""How long the renewal of a leader's lease waits for the state of its instance."""
ELECTION_SESSION_KEPT_MS = 86_400_000
"""How long the expired session of a dead leader is kept if no successor removes it."""
