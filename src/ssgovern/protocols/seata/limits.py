"""The limits and times of the Seata port."""

FRAME_BYTES_MAX = 8 << 20
"""Seata's own limit."""
PENDING_BYTES_MAX = 16 << 20
"""With this many bytes of requests unanswered, the connection is not read."""
REQUEST_OVERHEAD_BYTES = 16 << 10
"""Added to each request's size, so that `PENDING_BYTES_MAX` also bounds the number of requests."""
UNSENT_BYTES_MAX = 32 << 20
"""With this many bytes waiting for a client that does not read, its connection is closed."""

TICK_S = 1.0
"""How often the port looks for silent clients. `SILENT_TICKS_MAX` counts these ticks."""
SILENT_TICKS_MAX = 30
"""A client pings after 5 s without a request."""
FAILOVER_S = 10.0
"""How long a request is retried. That covers a failover, and a client waits 15 s for a join."""
EFFECT_S = 5.0
"""How long the response to a commit or rollback waits for the branches."""
ANSWER_S = 12.0
"""How long a participant has for an order, within the order's lease."""
ORDERS_MAX = 2_048
"""The orders in progress from one node."""
ORDERS_PER_CONNECTION_MAX = 512
"""Keeps a stalled participant from taking all of `ORDERS_MAX`."""
OFFER_OVERHEAD_BYTES = 48
"""With this, the limit on a request's size also keeps the number of offers within its limit."""

XA_UNKNOWN_MS_MIN = 60_000
"""How long after the deadline an XA branch that its database does not know may still prepare."""
XID_ADDRESS_CHARS_MAX = 44
"""XA allows 64 bytes for the whole xid."""
UNDO_LOG_DAYS = 7
"""The age in days beyond which a node asks clients to delete their undo logs."""
UNDO_LOG_FIRST_S = 180.0
"""How long after the port starts a node first asks clients to delete old undo logs."""
UNDO_LOG_EVERY_S = 86_400.0
"""How often a node asks clients to delete old undo logs, unless a transaction is stuck."""
REFUSALS_REMEMBERED_MAX = 4_096
"""Rejections (address and reason) remembered to log each once. At the limit, all are forgotten."""
