"""The limits of leader election that clients know too."""

from __future__ import annotations

from ssgovern import limits

ELECTION_LEASE_MS_MIN = 3_000
"""The shortest lease of a service's leader."""
ELECTION_LEASE_MS_MAX = limits.RESTORE_GRACE_MS
"""The longest lease of a service's leader. After a restore, the backup's leader is not known to
have ended for this long.
"""
ELECTION_WAIT_MS = 20_000
"""How long a node keeps a candidate's request open while its service has a leader."""
