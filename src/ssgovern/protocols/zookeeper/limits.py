"""The limits of the ZooKeeper port."""

FRAME_BYTES_MAX = (1 << 20) + 4096
"""ZooKeeper's own limit on a node's data, and room for the path."""
HANDSHAKE_BYTES_MAX = 128
"""Size of a client's first frame, the handshake. A larger one closes the connection."""
HANDSHAKE_MS = 10_000
"""How long a connection without a session may be silent before the node closes it."""
QUEUED_BYTES_MAX = 64 << 10
"""With this many bytes of requests waiting, the connection is not read."""
UNSENT_BYTES_MAX = 32 << 20
"""With this many bytes waiting for a client that does not read, its connection is closed."""

TIMEOUT_MS_MIN = 4_000
"""The shortest session timeout. A client that requests less gets this value."""
TIMEOUT_MS_MAX = 40_000
"""The longest session timeout. A client that requests more gets this value."""
RENEWAL_WAIT_MS_MIN = 2_000
"""A node that is not ready waits at least this long for a renewal before it closes a connection."""

TICK_MS = 500
"""How often the port looks for silent clients, due renewals and ended sessions."""

EPHEMERALS_PER_SESSION_MAX = 1_200
"""The instances of one session. Their digests must fit into its record, which is an instance."""
WATCHES_PER_CONNECTION_MAX = 100_000
"""The watches of one connection."""
WATCHED_CHARS_PER_CONNECTION_MAX = 16 << 20
"""Total characters of the paths that one connection watches. Further watches are rejected."""
REFUSED_WATCH_PAUSE_MS = 200
"""How long a rejected `addWatch` waits for its response, because Curator repeats it at once."""
REFUSALS_REMEMBERED_MAX = 4_096
"""Rejections (address and reason) remembered to log each once. At the limit, all are forgotten."""
