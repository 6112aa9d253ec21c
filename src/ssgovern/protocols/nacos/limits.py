"""The limits of the Nacos ports."""

from __future__ import annotations

from ssgovern.sdk.configuration import limits as config_limits

NACOS_MESSAGE_BYTES_MAX = config_limits.HTTP_CONFIG_BODY_BYTES_MAX
"""Size of one gRPC message. It is enough for the largest configuration item, escaped as JSON."""
NACOS_INATTENTIVE_MS = 60_000
"""`doctor` names a client that has not listened, or not reacted to a change, for this long."""
NACOS_READ_BUDGET_BYTES = 32 << 10
"""How much gRPC input one iteration of the event loop handles: about a hundred calls."""
NACOS_PATIENCE_MS = 3_000
"""The clients' timeout for a request. One that has been queued for longer is rejected."""
NACOS_REDO_MS = 3_000
"""The time after reconnecting within which a client registers and subscribes again."""
NACOS_FORCED_REDO_MS = 10_000
"""A client that does not repeat failed requests must reconnect this long after the last one."""
NACOS_COLD_MS = 60_000
"""For this long after the port has opened, first requests may be slow."""
NACOS_PYTHON_PAUSE_MS = 1_000
"""How long a node delays a new connection of the Python client after an outage."""
NACOS_PYTHON_SETUP_MS_MAX = 4_000
"""How long its setup waits for the requests on an earlier connection. The client waits for 5 s."""
NACOS_PYTHON_SETTLED_MS = 4_000
"""How long a cold or overloaded node delays the listening to items on that connection."""
NACOS_PYTHON_MOVE_MS = 4_000
"""How long a stopping node waits for Python clients after it has moved all other clients."""
NACOS_BUFFERED_BYTES_MAX = 64 << 20
"""How many bytes of incomplete input and unsent output one connection may buffer. A connection that
exceeds this limit is closed.
"""
NACOS_BUFFERED_TOTAL_BYTES_MAX = 256 << 20
"""How many bytes of incomplete input and unsent output all connections may buffer together.

Beyond it, connections that buffer more than `NACOS_BUFFERED_BYTES_FREE` are closed.
"""
NACOS_BUFFERED_BYTES_FREE = 64 << 10
"""Above `NACOS_BUFFERED_TOTAL_BYTES_MAX`, a connection that buffers more than this is closed."""
NACOS_IDLE_MS = 20_000
"""After this much silence, the node probes a client. If the client has not set up its connection
yet, the node closes the connection instead.
"""
NACOS_ACKNOWLEDGE_MS = 5_000
"""How long a probe or a push waits for its acknowledgement."""
NACOS_MERGE_MS = 100
"""Changes to a service within this time are merged into one push."""
NACOS_APPLY_MS = 3_000
"""The time within which a client is expected to have applied the response to a subscription."""
NACOS_HEALTH_CHECK_BYTES_MAX = 1_024
"""The most input that skips the read queue because it holds a health check."""
NACOS_CONTROL_BYTES_MAX = 64
"""Input this short skips it too. It is a ping or the like, and would hold up a health check."""
NACOS_RENEW_MS = 10_000
"""How often a node renews the leases of its connections' instances."""
NACOS_HAND_OVER_MS = 15_000
"""The most time that a stopping node spends on moving its clients. Our unit and chart allow 60 s,
in which first a machine's further processes stop, and then its first one.
"""
NACOS_HANDED_OVER_PER_S = 200
"""How many connections a stopping node moves in a second, unless its time requires more."""
NACOS_BATCH_MAX = 1_000
"""Instances in one batch."""
NACOS_HELD_MAX = 10_000
"""Instances of one connection."""
NACOS_SUBSCRIPTIONS_MAX = 10_000
"""The most services that one connection may subscribe to. It may follow the same number of
configuration items in addition.

The limit also applies to the number of items in one long poll.
"""
NACOS_SEND_AWAY_MS = 30_000
"""After a listen request has failed for lack of room, the client's next ones succeed for this long.

A client repeats a failed request at once, and sees no change of any item until one succeeds.
"""
NACOS_SENT_AWAY_MAX = 10_000
"""How many such clients a node remembers."""
NACOS_POLL_PAUSE_MS = 10_000
"""How long a client counts as an item's follower after its long poll has ended."""
NACOS_PAUSING_MAX = 100_000
"""How many such pairs of client and item a node remembers."""
NACOS_SETTINGS_WAIT_MS = 500
"""How long a list with unhealthy instances waits for its service's threshold to load."""
NACOS_RENDERINGS_MAX = 8
"""How many different encodings of one service's instance list a node caches."""
NACOS_PAGE_MAX = 500
"""Items or versions on one page."""
NACOS_PAGE_BYTES_MAX = 32 << 20
"""Total content size of one page of items, of an export and of an import."""
NACOS_REFUSED_MS = 60_000
"""How long an HTTP client counts as a refused reader of rules after its last attempt."""
NACOS_REFUSED_MAX = 1_000
"""How many pairs of refused client and item a node remembers. The oldest is dropped first."""
NACOS_RELOG_MS = 600_000
"""A node logs the same refusal at most once in this time."""
NACOS_LOGGED_MAX = 100
"""How many different refusals it logs in that time."""
NACOS_NAMING_ITEMS_MAX = 16
"""How many of an unnamed client's items are compared with the names of services."""
