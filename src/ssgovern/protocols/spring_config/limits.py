"""The limits of the port for Spring Cloud Config's clients."""

from __future__ import annotations

ITEMS_MAX = 300
"""The item names that one request looks up: three for each application and profile."""
WATCH_MS = 30_000
"""How long a watch waits for a change."""
REFRESH_MS = 60_000
"""How long an application stays listed as a follower after its watch was answered."""
WATCHERS_MAX = 20_000
"""The applications that a node lists as followers. Beyond it, the least recent one is dropped."""
