"""The limits of the Consul port."""

from __future__ import annotations

CONSUL_WAIT_MS_DEFAULT = 300_000
"""How long a blocking query waits for a change if it does not set `wait`."""
CONSUL_WAIT_MS_MAX = 600_000
"""The longest `wait` of a blocking query, before jitter. A longer one is reduced to this."""
CONSUL_LAG_MS = 250
"""How long a request waits for a change that was made through another node to appear in this node's
local copy.
"""
CONSUL_PAUSE_MS = 100
"""How long a blocking query on all services waits before it computes its response again, if the
last change left the response the same.
"""
CONSUL_RENDERED_MAX = 16
"""How many encoded responses are cached for one service or list, one for each distinct query."""
CONSUL_ENTRIES_CACHED = 8_192
"""How many instances have their Consul documents cached, so that only changed instances are encoded
again.
"""
CONSUL_EXPECTED_MAX = 4_096
"""A new registration takes a moment to appear in the node's local copy of the services. The node
remembers at most this many registrations that have not appeared yet.
"""
CONSUL_FILTER_CHARS_MAX = 2_048
"""Length of a `filter` expression. A longer expression is rejected."""
CONSUL_FILTER_DEPTH_MAX = 16
"""Nesting of a `filter` expression. A deeper expression is rejected."""
CONSUL_KEY_CHANGES_KEPT = 4_096
"""For at most this many keys of Consul's key-value store, a node remembers when the key last
changed.

A blocking query asks for changes after a given index. If the node has forgotten a change after that
index, it answers the query at once.
"""
CONSUL_WOKEN_AT_ONCE_MAX = 8
"""If more blocking queries than this wait for one key, one is woken first to share its response."""
CONSUL_HEAD_START_MS = 15
"""How much earlier one blocking query is woken if over `CONSUL_WOKEN_AT_ONCE_MAX` share a key.

The response that it computes in that time can usually be sent to all the other queries too.
"""
CONSUL_LISTING_BYTES_MAX = 64 << 20
"""Total size of the values in one recursive read."""
CONSUL_ATTEMPTS_MAX = 64
"""How many times a transaction or a listing is tried if it keeps meeting concurrent writes."""
CONSUL_SWEEP_MS = 1_000
"""How often a node looks for Consul locks whose session has ended. It also looks whenever a session
ends.
"""
CONSUL_OPERATIONS_MAX = 128
"""Operations in one transaction. A transaction with more is rejected."""
CONSUL_TRANSACTION_BYTES_MAX = 1 << 20
"""The body of a transaction. The largest value fits into it in Base64."""
CONSUL_REMOVED_KEPT = 16_384
"""How many removed service IDs and check IDs, and how many names of emptied services, a node
remembers.
"""


CONSUL_TOKENLESS_WAIT_MS = 60_000
"""The longest wait of a blocking query without a token, whose empty answer never changes."""
