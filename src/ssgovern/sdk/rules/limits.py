"""The limits of traffic rules and governed calls."""

from __future__ import annotations

RULE_DOCUMENT_BYTES_MAX = 64 << 10
"""Size of one rule document, both before and after expanding its aliases."""
RULE_DOCUMENTS_PER_SERVICE_MAX = 100
"""The most rule documents of one service.

Lane documents and documents for all services (`*`) are counted together, as if they belonged to one
more service.
"""
RULES_PER_DOCUMENT_MAX = 200
"""Rules in one document. A document with more is rejected."""
RULE_DEPTH_MAX = 20
"""Nesting of lists and mappings in a rule document."""
RULE_REGEXES_MAX = 50
"""The most distinct regular expressions in one rule document."""
RULE_REGEX_CHARS_MAX = 300
"""Length of one regular expression in a rule. A longer expression is rejected."""
RULE_FILE_BYTES_MAX = 8 << 20
"""Size of a local rule file, or of a file exported from another tool."""

# --- governed calls, in each process ---------------------------------------------------------
CALLED_SERVICES_MAX = 1_000
"""Services that a governor follows. At the limit, the oldest service is dropped, and is followed
again when it is next called.
"""
EXTERNAL_HOSTS_MAX = 256
"""Like `CALLED_SERVICES_MAX`, but for host names that are not services."""
LIMIT_KEYS_MAX = 10_000
"""How many keys have a counter in one limit rule that counts per key (`by`). Beyond this number,
the least recently used counter is dropped.
"""
LIMIT_KEY_CHARS_MAX = 128
"""The longest key of a counter in a limit rule that counts per key (`by`). A longer key is replaced
by its hash.
"""
BULKHEAD_WAITING_MAX = 1_000
"""How many calls may wait for a free place in one bulkhead, per key. More calls are rejected."""
METHOD_BREAKERS_MAX = 1_000
"""How many methods can have their own breaker under one breaker rule.

At the limit, room is made by keeping only the breakers that opened most recently, up to half of the
limit.
"""
CALL_SERIES_MAX = 10_000
"""Histograms of calls in total. A call that would need another is counted under `{other}`."""
CALL_SERIES_PER_CALLEE_MAX = 1_000
"""Histograms of calls per callee. A call that would need another is counted under `{other}`."""
ROUTE_CHARS_MAX = 128
"""Length of the route under which a call is counted. A longer route is truncated."""
BAGGAGE_CHARS_MAX = 8_192
"""Length of a `baggage` header. A longer header is ignored."""
TRACESTATE_CHARS_MAX = 512
"""Length of a `tracestate` header. A longer header is ignored."""
CALLER_HEADER_CHARS_MAX = 2_048
"""Length of an `ssg-caller` or `ssg-labels` header. A longer header is ignored."""

# --- shared rate limits ----------------------------------------------------------------------
QUOTA_REPORT_MS = 100
"""How often a client that uses a shared limit reports its demand and receives its share."""
QUOTA_LEASE_MS = 1_000
"""How long a client's share of a limit lasts without contact between client and primary.

After that the primary reassigns the share, and the client does what the rule's `alone` field says.
"""
QUOTA_RECOVERY_MS = 5_000
"""After a failover, the new primary does not know the clients' shares of a limit. For this long, it
reserves the shares of clients that have not reported to it yet. The time covers a client's pause
between two attempts to connect.
"""
QUOTA_ASK_MS = 20
"""If a shared limit is too low to be divided into shares, the primary decides each call. This is
how long a call waits for that decision.
"""
QUOTA_REPORTS_MAX = 256
"""The number of shared limits that one report may cover."""
QUOTA_HOLDERS_MAX = 100_000
"""The most shares that one node tracks.

A client that gets no share follows the rule's `alone` setting.
"""
QUOTA_SESSION_HOLDERS_MAX = 4_096
"""The most shares of shared limits that one client session may hold on one node."""
QUOTA_COUNTERS_MAX = 200_000
"""The most counters on one node for shared limits that are too low to be divided into shares.

Beyond it, the service that has the most counters loses its oldest counter.
"""
QUOTA_CLIENT_KEYS_MAX = 10_000
"""If a shared limit counts per key (`by`), a client remembers the counters of at most this many
keys. Beyond that, it drops the least recently used key.
"""
QUOTA_CLIENT_REQUESTS_MAX = 256
"""At the limit, the client decides further calls without asking a node. The rule's `alone` field
says how.
"""
STATUS_SERVICES_MAX = 5_000
"""At how many services the status of a lane, or of a rule for all services, is checked."""
