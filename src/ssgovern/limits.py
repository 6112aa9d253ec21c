"""The main limits of the registry, the node and the client.

A capability has its own `limits.py`, and a limit that only one module uses may be in that module.
Sizes are in bytes of UTF-8 or of the encoded form. A limit is checked before memory is allocated,
and the error names the limit that was exceeded.
"""

from __future__ import annotations

# --- names and values ---------------------------------------------------------------------
NAME_CHARS_MAX = 512
"""Length of a namespace, group, service or pattern, in Unicode characters."""
NAMES_CACHED_MAX = 16_384
"""Size of each cache of what is derived from a service's name, such as its shard."""
NAME_BYTES_MAX = 4 * NAME_CHARS_MAX
"""Size of the longest name in UTF-8. It also bounds page tokens and the patterns in grants."""
INSTANCE_ID_CHARS_MAX = 1024
"""Length of an instance id. The limit is generous because other registries build ids from cluster,
group and service names.
"""
HOST_BYTES_MAX = 255
"""Size of an instance's host."""
ZONE_BYTES_MAX = 128
"""Size of an instance's zone."""
VERSION_BYTES_MAX = 128
"""Size of an instance's version."""
WEIGHT_MAX = 10_000.0
"""The highest weight of an instance."""
METADATA_PAIRS_MAX = 4096
"""Metadata pairs of one instance."""
METADATA_KEY_BYTES_MAX = 1024
"""Size of one key in an instance's metadata."""
INSTANCE_BYTES_MAX = 512 << 10
"""Size of one encoded instance, and the highest value of the setting `limits.instance_bytes_max`.

Shards use this limit and `METADATA_PAIRS_MAX` when they apply an update, so changing either needs a
new apply version.
"""
METADATA_VALUE_BYTES_MAX = INSTANCE_BYTES_MAX
"""Size of one value in an instance's metadata. A larger value is rejected."""
INSTANCE_BYTES_DEFAULT = 128 << 10
"""The default of that setting. It fits a Dubbo interface with over a thousand methods."""
INSTANCE_BYTES_SMALL = 16 << 10
"""The lowest value of that setting. The compiled hot path leaves larger instances to Python."""
CLIENT_NAME_BYTES_MAX = 128
"""Size of a client's name. The name of a node or a machine may have this many characters."""

HOSTS_WARNED_MAX = 1_000
"""The size of a node's list of instances for which it has already logged a warning.

A node warns if callers cannot connect to an instance's host. The list keeps it from repeating that
warning for the same instance.
"""

# --- messages -----------------------------------------------------------------------------
FRAME_HEADER_BYTES = 12
"""Size of a frame's header, as counted in the bytes that a node sends to other nodes."""
FRAME_BODY_BYTES_MAX = 1 << 20
"""The largest frame body accepted. A node sends at most `FRAME_CHUNK_BYTES`."""
HELLO_FRAME_BODY_BYTES_MAX = 64 << 10
"""The largest frame body accepted before the hello."""
FRAME_CHUNK_BYTES = 256 << 10
"""The largest body sent in one frame. A longer body is split into several frames, so that a
heartbeat can pass between them.
"""
NAMED_CHARS_MAX = FRAME_BODY_BYTES_MAX // 5
"""Total characters of the names in one request.

The request must fit into one frame. The value assumes the worst case of five bytes per character:
four for UTF-8 and one for the encoding's overhead.
"""
MESSAGE_BYTES_MAX = 256 << 20
"""The largest multi-frame message that a client accepts."""
REGISTER_BATCH_MAX = 1000
"""Registrations in one request. A request with more fails with `LimitExceededError`."""
LIST_PAGE_MAX = 1000
"""Entries in one page of a listing, such as of namespaces or configuration items."""
LIST_SCAN_MAX = 20_000
"""How many names a node examines for one page of a listing. At the limit, it returns the page even
if the page is not full.
"""
FIND_PAGE_MAX = 200
"""Instances in one page of a search. A larger page size is reduced to this."""
FIND_SCAN_MAX = 10_000
"""How many instances a node examines for one page of a search; that takes a few milliseconds. A
page always covers at least one whole service, even if the service has more instances.
"""

# --- a service, a session, a shard --------------------------------------------------------
INSTANCES_PER_SERVICE_MAX = 100_000
"""Instances of one service. An instance that several processes register counts once for each.

At this limit or at `SERVICE_BYTES_MAX`, the node rejects new instances and larger metadata, but
existing instances can still register again.
"""
SERVICE_BYTES_MAX = 60 << 20
"""The total size of a service's registrations, limited so that its instance list fits into one
response. The check does not see uncommitted writes, so a service may exceed the limit.
"""
INSTANCES_PER_SESSION_MAX = 100_000
"""Instances that one session may own. Each shard enforces the limit separately."""
LEASE_TTL_MS_MIN = 2_000
"""The shortest time to live of a lease."""
LEASE_TTL_MS_MAX = 3_600_000
"""The longest time to live of a lease."""
LEASE_TTL_MS_DEFAULT = 15_000
"""The time to live of a lease if the client does not set one."""
RENEWALS_MAX = 1_000
"""Leases renewed with one request."""
ADMIN_STATES_PER_SERVICE_MAX = 10_000
"""Operator overrides stored per service. At the limit, the oldest override for an instance that is
no longer registered is evicted.
"""
DECISION_KEPT_MS = 7 * 24 * 3_600_000
"""How long an instance's operator overrides are kept after the instance is removed."""
LOST_REMOVALS_MAX = 1_000
"""Removals after which the scan for long-unhealthy persistent instances ends one step."""
LOST_CHECKS_MAX = 2_000
"""Instances examined in one step of the scan that removes long-unhealthy persistent instances."""
OWNERS_PER_INSTANCE_MAX = 256
"""Sessions and leases that own one instance. At the limit, a new owner evicts the oldest owner."""
SUBSCRIPTIONS_PER_SESSION_MAX = 10_000
"""Subscriptions of one client. Further ones fail with `LimitExceededError`."""
HOME_CLIENTS_PER_SERVICE_MAX = 200
"""Clients of one service whose subscriptions its primary relays. Further ones use other nodes."""
SERVICES_PER_PATTERN_MAX = 100_000
"""Services that a pattern may match on one node. Subscribing to a wider pattern fails."""
HISTORY_CHANGES_PER_SHARD = 512
"""How many changes each shard keeps for subscribers that resume.

A subscriber that is further behind gets a snapshot.
"""
CHANGES_INSTANCES_MAX = 1_000
"""The most instances in one response to a request for changes.

A response may exceed this limit, because its last shard is always included in full.
"""
CHANGES_SCAN_MAX = 20_000
"""The most services that a node scans for one response to a request for changes."""

SESSION_ENDS_PER_TICK = 8_192
"""Limits how many sessions expire in one tick, so that a mass expiry does not block the event loop.
Each session counts once, and once more for each shard that it uses. The remaining sessions wait for
the next tick.
"""
SESSION_CLAIM_BATCH_MAX = 2_048
"""How many sessions a new primary takes over in one iteration of the event loop. It may exceed this
number to finish a shard.
"""
ENDING_INSTANCES_MAX = 2_048
"""The most instances of ended sessions that a node may be removing at the same time.

Removal begins when the node proposes the entry that ends the session, and is over when that entry
is applied. Small sessions do not count (see `SMALL_END_INSTANCES_MAX`).

At the limit, the node delays ending further large sessions. Otherwise they could stall every copy
of the shard, because a copy applies all committed entries in one iteration of its event loop.
"""
SMALL_END_INSTANCES_MAX = 8
"""A session with at most this many instances in a shard counts as small. Its end is never delayed
by `ENDING_INSTANCES_MAX`.
"""
ENDS_RETRIED_MAX = 1024
"""If the log entry that ends a session is rejected, the node proposes it again later. This is the
most such retries in one tick.
"""
EPOCH_STARTS_KEPT = 64
"""A shard remembers the first revision of this many epochs.

It needs them to check the position from which a subscriber resumes. A subscriber that resumes from
an older epoch gets a snapshot.
"""
CATCH_UP_SLICE = 128
"""How many services a node sends to a lagging subscriber before it yields to the event loop."""
SNAPSHOT_CACHE_BYTES = 32 << 20
"""Size of the cache that keeps encoded snapshots for later subscribers of the same service."""

# --- monitoring ---------------------------------------------------------------------------
CHART_PERIOD_MS = 2_000
"""The time that one point covers in the console's charts of node activity."""
CHART_PERIODS_MAX = 150
"""How many periods of chart data a node keeps. Together they cover five minutes."""
EVENTS_MAX = 10_000
"""Instance events in a node's history. Beyond it, the oldest are dropped."""
EVENTS_BYTES_MAX = 12 << 20
"""Total size of the instances in a node's history of instance events."""
CLUSTER_EVENTS_MAX = 1_000
"""Cluster events (the controller's decisions) that a node keeps. The oldest is dropped first."""
CLUSTER_EVENT_CHARS_MAX = 512
"""Length of a cluster event's description. Longer descriptions are truncated."""
EVENTS_PAGE_MAX = 500
"""The most events that one request returns."""
EVENTS_WAIT_MS_MAX = 30_000
"""The longest that a request waits for a new event. A longer wait is reduced to this."""
EVENTS_POLL_MS = 100
"""Polling interval for requests that wait for an event."""
EVENTS_WAITING_MAX = 324
"""How many requests on one node may be waiting for an event. These places are divided fairly among
the clients. Further requests fail with `OverloadedError`.
"""
EVENT_FIELDS_MAX = 32
"""Changed fields or names that one event lists. The rest are left out."""
EVENT_VALUE_CHARS_MAX = 200
"""Length of an old or new value in an event."""
SESSIONS_PAGE_MAX = 1_000
"""Sessions in one page of a listing."""
SESSIONS_SCAN_MAX = 5_000
"""How many sessions a node examines for one page of a listing. At the limit, it returns the page
even if the page is not full.
"""
SESSIONS_ORDER_MS = 2_000
"""How long the sorted list of sessions is cached for paging."""

# --- fair sharing -------------------------------------------------------------------------
SHARE_TIMES_LEFT = 8
"""The factor that keeps one client from using up a bounded resource (see `transport.shares`).

With a factor of 8, a client may hold at most 8 places for each place that is still free. A single
client can therefore take at most eight ninths of the total. The rule applies wherever this file
says that something is "divided fairly" among clients or addresses.
"""

# --- connections and queues ---------------------------------------------------------------
CONNECTIONS_MAX = 100_000
"""The most connections on one port. They are divided fairly among client addresses."""
REJECTIONS_LOG_MS = 60_000
"""Minimum interval between log lines about rejected connections."""
HELLO_TIMEOUT_MS = 5_000
"""How long a new connection has to send its hello before the node closes it."""
IN_FLIGHT_PER_CONNECTION_MAX = 1024
"""Uncommitted requests per connection. Further requests fail with `OverloadedError`."""
CLIENT_READ_BUDGET_BYTES = 256 << 10
"""How much client input a node reads per iteration of the event loop. Further reads are queued."""
CLIENT_READ_UNCOMMITTED_MAX = 4_096
"""With more uncommitted entries than this, a node pauses queued reads to slow its clients."""
CLIENT_READ_PAUSE_MS_MAX = 1_000
"""The longest pause of queued reads per loop iteration, above `CLIENT_READ_UNCOMMITTED_MAX`."""
CLIENT_READ_FREE_BYTES = 512
"""A read up to this size, such as a heartbeat or a single request, is never queued."""
STREAM_HEARTBEAT_MS = 1_000
"""The time between two heartbeats of a program that keeps a WebSocket, such as a Spring starter."""
PARKING_HEARTBEATS_PER_S_MIN = 100
"""A node parks idle connections only if it receives at least this many heartbeats per second.

See `server.api.parking`.
"""
PARKED_AFTER_READS = 2
"""After this many idle reads in a row, a node parks a connection: it reads it only at intervals."""
PARKED_AFTER_READS_MAX = 64
"""The most idle reads in a row that a node requires before it parks a connection.

The required number starts at `PARKED_AFTER_READS`, and doubles whenever parking has delayed one of
the connection's requests. So a client that sends a request every few seconds soon stops being
parked.
"""
PARKED_HEARTBEATS_PER_POLL = 14
"""A node aims to read its parked (idle) connections each time this many heartbeats arrive."""
PARKED_POLL_MS_MIN = 10
"""The shortest interval between two reads of a node's parked (idle) connections."""
PARKED_POLL_MS_MAX = 60
"""The longest interval between reads of parked (idle) connections. A request may wait as long."""
PARKED_POSTPONED_MS_MAX = 200
"""While a node pushes a change to more than `FAN_OUT_SLICE` subscribers, it postpones reading its
parked (idle) connections. This is the longest that it postpones them.

The node also limits this time to a fifth of the heartbeat interval, so that neither end of a
connection takes the other for dead.
"""
UNCOMMITTED_ENTRIES_MAX = 65_536
"""Uncommitted log entries per node. Further writes fail with `OverloadedError`."""
UNCOMMITTED_BYTES_MAX = 64 << 20
"""Total size of a node's uncommitted log entries. Further writes fail with `OverloadedError`."""
BATCH_ENTRIES_MAX = 1024
"""Entries in one write to the log, or in one message to a replica. The rest go into the next."""
BATCH_BYTES_MAX = 8 << 20
"""Total size of the entries in one write to the log. The rest wait for the next write."""
MAP_UPDATES_KEPT_MAX = 64
"""How many encoded updates of the shard map a node caches until the map changes.

Each update leads from one older version of the map to the current one.
"""
OUTBOUND_SOFT_BYTES = 1 << 20
"""If a connection's write buffer exceeds this size, the node rejects the connection's requests and
stops sending it deltas. It sends a snapshot later instead.
"""
OUTBOUND_HARD_BYTES = 64 << 20
"""Write buffer size above which the connection is closed."""
OUTBOUND_STALL_MS = 30_000
"""A connection whose full write buffer makes no progress for this long is closed."""
FAN_OUT_SLICE = 512
"""How many subscribers a node writes to before it yields to the event loop."""
APPLIED_SERVICES_MAX = 2_048
"""For each subscriber, a node caches the applied log position of at most this many services.

An evicted position is requested again when it is needed.
"""
REJECTION_CHARS_MAX = 200
"""Length of a program's reason for rejecting a configuration version. Longer reasons are
truncated.
"""
APPLIED_PER_MESSAGE_MAX = 1_000
"""Services per `Applied` message."""
APPLIED_CHANGES_MAX = 1_024
"""The number of services for which a node remembers the times of recent commits."""
APPLIED_CHANGES_PER_SERVICE_MAX = 16
"""Recent changes of one service whose times a node remembers, to measure subscribers' lag."""
APPLIED_SCAN_MAX = 20_000
"""The most subscribers that a node examines in one metrics scrape to find the maximum lag."""
APPLIED_DEPARTED_MS = 5_000
"""How long a disconnected subscriber whose session is alive still counts as a subscriber.

During this time, a request that waits until all subscribers have applied a change also waits for
the disconnected one.
"""
AWAIT_APPLIED_RETURN_MS = 6_000
"""How long waits allow for a client to return after a restart, or to arrive at another node.

A client's attempt to connect can take 3 s, and its pause before the next one 3 s more.
"""
AWAIT_APPLIED_BACKOFF_MS = 15_000
"""The same after a node was full or overloaded, because clients then pause for up to 10 s."""
AWAIT_APPLIED_SOUGHT_MAX = 2_000
"""Absent subscribers that a wait looks for at other nodes in one round."""
AWAIT_APPLIED_FENCED_MS = 1_500
"""After a node has failed, no wait succeeds for this long, so that its subscribers can move."""
AWAIT_APPLIED_FENCED_POLLED_MS = 4_500
"""The same in a cluster with starters, which notice only after 8 s that their node hangs."""
AWAIT_APPLIED_MAX = 648
"""How many requests on one node may be waiting until subscribers have applied a change. These
places are divided fairly among the clients.

Further requests fail with `OverloadedError`.
"""
AWAIT_APPLIED_MS_MAX = 30_000
"""The longest that one request to a node waits until subscribers have applied a change."""
AWAIT_APPLIED_NAMED_MAX = 20
"""The most subscribers that are listed by name when a wait for subscribers ends.

The rest are only counted.
"""
SUBSCRIBERS_PAGE_MAX = 1_000
"""Subscribers in one page of a listing. A larger page size is reduced to this."""
WORKER_QUEUE_MAX = 72
"""How many texts may wait to be parsed or compared in the worker process. These places are divided
fairly among the clients.
"""
WORKER_CPU_S = 5
"""CPU time per call in the worker process. A call that uses more fails with
`LimitExceededError`.
"""
WORKER_IDLE_S = 60
"""Idle time after which the worker process exits."""
CLUSTER_COMMANDS_MAX = 16
"""Concurrent cluster commands per node."""
LONG_READERS_MAX = 128
"""Concurrent downloads of large content. Further clients are told to retry."""
RULE_FEATURES_CHARS_MAX = 512
"""Length of the list of rule features that a client reports."""

# --- HTTP ---------------------------------------------------------------------------------
HTTP_CONNECTIONS_SPARE = 64
"""How many connections are accepted beyond the setting `limits.connections_max`. They serve only
health checks.
"""
HTTP_HEAD_BYTES_MAX = 16 << 10
"""Combined size of the request line and the headers."""
FOREIGN_INSTANCE_BODY_BYTES_MAX = 3 * INSTANCE_BYTES_MAX
"""The body of a registration in another registry's protocol, where escaping may triple the size."""
HTTP_BODY_BYTES_MAX = 64 << 10
"""Size of a request's body. A request that publishes configuration has a higher limit."""
HTTP_PIPELINED_MAX = 64
"""Pipelined requests queued on one connection."""
HTTP_HEAD_MS = 5_000
"""Time allowed from the first byte of a request to the end of its headers."""
HTTP_REQUEST_MS = 30_000
"""Time allowed from the end of the request headers until the client has received the whole
response.
"""
HTTP_IDLE_MS = 620_000
"""The keep-alive timeout.

It is longer than the timeouts of load balancers (60 to 600 s). If the node closed an idle
connection first, a request in flight could be lost, and the balancer would answer 502.
"""
HTTP_LINGER_MS = 1_000
"""How long input is discarded before closing, so that the client can read the error response."""
HTTP_LINGER_BYTES_MAX = 8 << 20
"""How much input is discarded after an error response. Beyond it, the connection is aborted."""
HTTP_STOP_MS = 2_000
"""Grace period for running requests at shutdown."""
HTTP_PAGE_MAX = 1_000
"""Services or instances in one page of a response."""
HTTP_PAGE_DEFAULT = 100
"""Results in one page of a response if the request does not set a page size."""
HTTP_QUERY_PAIRS_MAX = 32
"""Parameters in a request's query."""
HTTP_FORWARD_MS = 8_000
"""Timeout of a request forwarded through the cluster client; long enough for a failover."""
HTTP_PAIRS_MAX = 8
"""Metadata pairs per filter."""
HTTP_SCAN_MAX = 5_000
"""How many instances a node examines for one page of a filtered listing. At the limit, it returns
the page even if the page is not full.
"""
HTTP_SCAN_PAGES_MAX = 20
"""How many pages of services a node reads to fill one page of a filtered listing. At the limit, it
returns the page even if the page is not full.
"""
HTTP_TARGETS_BYTES_MAX = 64 << 20
"""Size of one response to Prometheus's service discovery; enough for about 200,000 instances."""
HTTP_PAGE_CACHE_BYTES = 16 << 20
"""Size of the response cache. A cached response is valid until its service changes."""
HTTP_WATCHES_MAX = 5_760
"""The most long polls and change streams of single services or items, counted together. These
places are divided fairly among the clients.
"""
HTTP_PREFIX_WATCHES_MAX = 576
"""The most long polls and change streams of all services or items with a prefix, counted together.
These places are divided fairly among the clients.

Each has a position in every shard, so a change costs far more for it than for another watch.
"""
POLLING_PROGRAMS_DEFAULT = 12_000
"""The default of `limits.polling_programs_max`: how many Spring starters and other polling programs
one node serves. These places are divided fairly among the tokens.
"""
HTTP_EVENT_STREAMS_MAX = 288
"""The most open event streams. These places are divided fairly among the clients.

For each stream, this node keeps one request waiting on every node. The other nodes see all these
requests as coming from a single client. So this limit must not exceed the part of
`EVENTS_WAITING_MAX` that a single client may use.
"""
HTTP_DRAINS_MAX = 576
"""How many HTTP requests may be waiting until subscribers have applied a change. These places are
divided fairly among the clients.

The node forwards all these requests as a single client. So this limit must not exceed the part of
`AWAIT_APPLIED_MAX` that a single client may use, and must leave room for other requests within
`IN_FLIGHT_PER_CONNECTION_MAX`.
"""
HTTP_GRACE_MS = 120_000
"""The longest pause that an HTTP request can ask for after a drain."""
HTTP_WAIT_MS = 60_000
"""The longest time for which a long poll may wait."""
HTTP_WATCH_POLL_MS = 1_000
"""How often a waiting request checks that the node still holds the shard."""
HTTP_STREAM_BEAT_MS = 10_000
"""Heartbeat interval of an idle stream, so that both ends detect a dead connection."""
HTTP_CHANGES_PAUSE_MS = 100
"""Polling interval of a multi-service watch; changes in between are batched."""
HTTP_CHANGES_TIMEOUT_MS = 2_000
"""How long to wait for one node's changes, so that a slow node cannot delay the changes from the
other nodes.
"""
HTTP_FOLLOWED_MS = 10_000
"""How long an unused subscription is kept for the next long poll."""
HTTP_POSITION_CHARS_MAX = 8_000
"""The longest cursor with which a client resumes watching several services. Such a cursor holds one
log position per shard.
"""
HTTP_EVENT_INSTANCES_MAX = 500
"""Instances in one event of a stream. A longer list is split across several events."""
HTTP_RENEWALS_MAX = 500
"""Leases renewed by one request."""
HTTP_LEASE_CHARS_MAX = 64
"""Length of an encoded lease in a header or body."""

HTTP_LOGIN_MS = 12 * 3_600_000
"""Lifetime of a console login."""
HTTP_LOGIN_COOKIE_MS = 90 * 24 * 3_600_000
"""How long the login cookie lasts. The cookie also exempts a browser from the throttling that other
clients' failed logins cause.
"""
HTTP_LOGINS_MAX = 10_000
"""Logins per node; a new one evicts the oldest."""
HTTP_LOGINS_PER_USER_MAX = 1_000
"""Logins per user; a new one evicts that user's oldest."""
HTTP_LOGIN_BYTES_MAX = 4 << 10
"""Size of a submitted login form. A larger form is rejected."""
HTTP_LOGIN_FAILURES_MAX = 5
"""Consecutive failed logins of one user from one address before throttling starts."""
HTTP_LOGIN_FAILURES_WIDE_MAX = 100
"""Throttling also starts after this many failed logins of one user from all addresses, or of all
users from one address.

This limit is higher than `HTTP_LOGIN_FAILURES_MAX`, because many users may share the address of a
load balancer.
"""
HTTP_LOGIN_FAILURES_MS = 15 * 60_000
"""How long failed logins are counted. The count for one user at one address is reset this long
after its last failure. The totals per user and per address are reset this long after their first
failure.
"""
HTTP_LOGIN_PAUSE_MS_MAX = 60_000
"""The longest pause that is imposed after failed logins. With a longer one, an attacker could lock
a user out by failing on purpose.
"""
HTTP_LOGIN_ATTEMPTS_MAX = 10_000
"""Users and addresses whose failed logins are remembered."""

# --- access -------------------------------------------------------------------------------
SIGN_ON_MS = 10 * 60_000
"""How long a person may take at the provider of single sign-on."""
SIGN_ON_PROVIDER_MS = 15_000
"""Timeout of one exchange with the provider of single sign-on. After it, the login fails."""
SIGN_ON_ANSWER_BYTES_MAX = 1 << 20
"""Size of one response from the provider of single sign-on. A larger one fails the login."""
SIGN_ONS_MAX = 32
"""Exchanges with the provider at the same time. Anybody can start one."""

ACCESS_USERS_MAX = 1_000
"""Users of a cluster."""
ACCESS_TOKENS_MAX = 10_000
"""Tokens of a cluster."""
ACCESS_TOKENS_FORGOTTEN_MAX = 100
"""How many expired or revoked tokens are purged when a new token needs room."""
ACCESS_ROLES_MAX = 2_000
"""Roles of a cluster."""
ACCESS_ROLES_BYTES_MAX = 768 << 10
"""Total size of a cluster's roles, which a list or a backup reads in one response."""
ACCESS_GRANTS_MAX = 64
"""Grants per role."""
ACCESS_ROLES_EACH_MAX = 16
"""Roles per user or token."""
ACCESS_ROLE_BYTES_MAX = 32 << 10
"""Total size of the patterns in one role's grants."""
REACH_PATTERNS_MAX = ACCESS_GRANTS_MAX * ACCESS_ROLES_EACH_MAX
"""Service patterns that one user or token can be granted for one action."""
REACHES_KEPT_MAX = 64
"""The size of a node's cache of the services that callers may see. It has one list for each set of
access patterns (`Reach`).
"""
ACCESS_NAME_BYTES_MAX = 64
"""Size of the name of a user or a role. A longer name from single sign-on is truncated."""
ACCESS_NOTE_BYTES_MAX = 256
"""Size of a token's note. A longer note is rejected."""
ACCESS_PASSWORD_BYTES_MAX = 256
"""Size of a password. A longer password is rejected."""
ACCESS_PASSWORD_CHARS_MIN = 10
"""The fewest characters in a new password. A shorter password is rejected."""
ACCESS_PASSWORD_HASH_BYTES_MAX = 256
"""Size of a user's stored password hash. A longer hash is rejected."""
ACCESS_TOKEN_BYTES_MAX = 256
"""Size of the token that a client presents. A longer token is rejected as invalid."""
ACCESS_TOKEN_LIFE_MS_MAX = 100 * 366 * 24 * 3_600_000
"""The longest lifetime of a token that expires. It keeps expiry dates within the range that clients
can display.
"""
AUDIT_ENTRIES_KEPT = 2_000
"""How many audit entries a node keeps in memory. Queries read older ones from its files.

Failures of unauthenticated callers are kept in a separate list of the same size.
"""
AUDIT_PAGE_MAX = 500
"""Audit entries in one page of a response."""
AUDIT_TEXT_CHARS_MAX = 512
"""Length of one text in an audit entry, such as an old or new value. Longer texts are cut."""
AUDIT_FIELDS_MAX = 32
"""Changed fields that one audit entry lists. The rest are left out."""
AUDIT_LIMITED_PER_MINUTE = 1_200
"""The most failed or unauthenticated requests that are audited per minute.

Further ones are only counted.
"""
AUDIT_LIMITED_PER_ADDRESS_PER_MINUTE = 300
"""Failed or unauthenticated requests audited per address and minute. More are only counted."""
AUDIT_WAITING_MAX = 4_096
"""Entries queued for writing, per audit file; further ones are dropped and counted."""
AUDIT_FILE_BYTES = 8 << 20
"""Size at which an audit file is rotated."""
AUDIT_FILES_KEPT = 8
"""Files kept of each audit log, including the current one. Rotation deletes the oldest."""
AUDIT_READ_BYTES = 1 << 20
"""How much of the newest audit file is loaded at startup."""
AUDIT_SEARCH_MS = 1_500
"""How long a node searches its audit files for one page. It then says how far it has looked."""
TOKEN_SESSION_IDS_MAX = 10_000
"""Session ids that a report of token usage lists in total. The rest are only counted."""
TOKEN_SESSION_IDS_EACH_MAX = 100
"""Session ids that a report of token usage lists per token. The rest are only counted."""
ACCESS_COMMANDS_MAX = 16
"""How many changes to users, tokens and roles may be queued on one node. Further requests fail with
`OverloadedError`.
"""
ACCESS_PASSWORDS_WAITING_MAX = 16
"""Passwords waiting to be hashed or verified. Further requests fail with `OverloadedError`."""

# --- the console --------------------------------------------------------------------------
CONSOLE_TICK_MS = 500
"""Refresh interval of an open page during continuous changes. Only differences are sent."""
CONSOLE_POLL_MS = 100
"""Maximum delay before open pages show the first change after a quiet period."""
CONSOLE_PERIOD_MS = 1_000
"""The usual interval between collections of the data that all console pages share."""
CONSOLE_PERIOD_MS_MAX = 10_000
"""The longest interval between collections of the console's shared data. The interval grows when
other nodes respond slowly.
"""
CONSOLE_TIMEOUT_MS = 2_000
"""Timeout of a query that the console sends to a node."""
CONSOLE_RENDER_WAIT_MS = 150
"""How long a page waits for other nodes before rendering; late data arrives as an update."""
CONSOLE_STREAMS_MAX = 72
"""How many open console pages a node keeps updating. These places are divided fairly among the
clients.
"""
CONSOLE_STREAM_MS = 25_000
"""Lifetime of a page's update stream, after which the page reconnects."""
CONSOLE_SERVICES_MAX = 100_000
"""Services that the console fetches from any one other node."""
CONSOLE_PAGE = 50
"""Rows per page of a table."""
CONSOLE_ROWS_MAX = 200
"""Rows of a table that has no pages, such as those of events, sessions and audit entries."""
CONSOLE_ANSWERS_MAX = 64
"""Responses from other nodes that the console caches. Each is valid for one second."""
CONSOLE_DRAIN_MS = 20_000
"""How long the console waits for subscribers to apply the change when it drains an instance."""
CONSOLE_DELIVERY_MS = 3_000
"""How long it waits for them after any other change of an instance, before it warns."""

# --- client -------------------------------------------------------------------------------
CLIENT_IN_FLIGHT_MAX = 4096
"""Requests that one client may have in flight. Further requests wait."""
CLIENT_CHANGES_QUEUED_MAX = 1024
"""Unread changes queued per subscription; older ones are merged."""
CLIENT_EVENTS_QUEUED_MAX = 2_000
"""Unread events queued per feed; fetching pauses while the queue is full."""
CLIENT_CACHE_BYTES_MAX = 256 << 20
"""Size of a client's cache on disk. A list that does not fit is not saved, with a warning."""

# --- storage ------------------------------------------------------------------------------
DESCRIPTORS_SPARED = 64
"""File descriptors held in reserve, so that files can still be opened when connections have used up
the rest.
"""
DESCRIPTORS_LAST = 32
"""Keeps new connections from taking a process's last file descriptors. A connection is rejected
with an error if its descriptor is one of this many highest numbers that the process may use.
"""
DESCRIPTORS_LOG_MS = 60_000
"""Minimum interval between log lines about descriptor exhaustion."""
WAL_SEGMENT_BYTES = 64 << 20
"""The default of `storage.segment_bytes`, the size at which the WAL begins a new file."""
WAL_RESERVE_BYTES = 4 << 20
"""Preallocation step of the WAL."""
WAL_RECORD_BYTES_MAX = 1 << 20
"""Size of the body of one WAL record. A larger entry fails with `LimitExceededError`."""
EPOCH_MAX = (1 << 32) - 2
"""The highest epoch or Raft term. Both are stored in 32 bits, and the limit leaves room to add 1
without an overflow.
"""
REVISION_MAX = (1 << 63) - 1
"""The highest revision, index or offset accepted, so that none overflows the disk format."""
SNAPSHOT_CHUNK_BYTES = 256 << 10
"""Target size of the pieces into which a snapshot is split."""
BACKUP_PIECE_BYTES_MAX = 64 << 20
"""Size of one piece of a backup, which is either the manifest or a chunk of a shard's state."""
BACKUP_READS_MAX = 16
"""The most point-in-time copies of shard states that a node keeps at once for backups in progress.
"""
BACKUP_READ_IDLE_MS = 60_000
"""If a backup pauses this long while reading a shard, it must start that shard again."""
EPOCH_JUMP = 1 << 16
"""How far epochs and similar counters are advanced after a restore, or after a repair that lost
data.
"""
RESTORE_GRACE_MS = 60_000
"""How long after a restore the instances' owners have to register again. Subscribers keep the
instances that they had for at most this long.
"""
RESTORE_LEASE_MS_MAX = 120_000
"""A restore leaves longer leases as they are, because their owners may not renew them in time."""

# --- the controller and its nodes ---------------------------------------------------------
NODE_HEARTBEAT_MS = 500
"""Interval of a node's heartbeats to the controller."""
NODE_HEARTBEAT_TIMEOUT_MS = 1_000
"""How long a node waits for a heartbeat response before it tries another controller candidate."""
NODE_REQUEST_TIMEOUT_MS = 2_000
"""How long a node waits for the controller's response before it retries the request at the current
controller.
"""
NODE_LEASE_MS = 3_000
"""Duration of the lease granted with each heartbeat, counted from when the heartbeat was sent."""
NODE_GONE_AFTER_MS = NODE_LEASE_MS + 200
"""If a node's process is known to have exited, the node may be fenced after this much silence."""
NODE_CUT_OFF_AFTER_MS = 2_000
"""How long a node waits after its lease expires before it redirects its subscribers to other
nodes.
"""
DISK_STUCK_MS = 4_000
"""If one write takes this long, the node pauses its heartbeats and stops acting as controller, so
that other nodes take over.
"""
NODE_POSITIONS_MAX = 256
"""How many shards' log positions a node reports in one heartbeat. The rest follow in the next one.
"""
NODE_REFUSED_PAUSE_MS = 2_000
"""Retry delay after the controller rejects a node's registration."""
RAFT_BATCH_MESSAGES_MAX = 16_384
"""Raft messages accepted in one frame."""
SHARD_HOLDERS_MAX = 16
"""Nodes that hold a copy of one shard, including copies that are being added or removed."""
IDENTITY_BYTES_MAX = 32
"""Length of a directory id, boot id or cluster id."""
CONTROLLER_PASS_MS = 250
"""The longest time between two passes in which the controller examines the cluster and decides what
to change.
"""
CONTROLLER_CONFIRMED_MS = 1_000
"""A controller grants leases only if a majority confirmed its leadership within this time."""
CONTROLLER_FENCING_MARGIN_MS = 500
"""Extra time that a new controller waits before it fences any node. The wait starts when the leases
granted by the previous controller have expired.
"""
CONTROLLER_REQUESTS_MAX = 1024
"""Requests queued at the controller. Further requests fail with `OverloadedError`."""
CONTROLLER_BATCH_MAX = 64
"""Requests decided together, in one entry of the metadata log."""
CANDIDATE_CATCH_UP_MS = 10_000
"""Time allowed for a new controller candidate to catch up with the metadata log. It is shorter than
the timeout of the request that adds the candidate.
"""
METADATA_PUSHED_ENTRIES_MAX = 1_024
"""How many metadata entries are kept for sending to other nodes.

A node that is further behind gets a snapshot.
"""
METADATA_PUSHED_BYTES_MAX = 256 << 10
"""Bytes of metadata entries per message."""

# --- the cluster's metadata log -----------------------------------------------------------
RAFT_TICK_MS = 100
"""Interval of Raft's clock, in whose ticks heartbeats and election timeouts are counted."""
RAFT_APPENDS_IN_FLIGHT_MAX = 16
"""Unacknowledged appends from the Raft leader to one follower. Further entries wait."""
RAFT_MESSAGE_BYTES_MAX = 128 << 10
"""Size of the entries or the snapshot piece in one Raft message."""
METADATA_ENTRY_BYTES_MAX = 256 << 10
"""Encoded size of one metadata log entry."""
METADATA_WAITING_MAX = 1024
"""How many appends to and reads of the metadata log may be waiting for a majority of the voters.
Further requests fail with `OverloadedError`.
"""
METADATA_UNRESOLVED_MS = 3_000
"""How long a deposed leader waits to learn whether its last append committed."""
METADATA_LOG_ENTRIES_MAX = 2_000
"""The metadata log is compacted into a snapshot after this many new entries."""
METADATA_LOG_BYTES_MAX = 8 << 20
"""The metadata log is compacted into a snapshot when its new entries reach this size."""
METADATA_LOG_ENTRIES_KEPT = 500
"""Entries that stay in memory after a snapshot covers them, for followers that lag slightly."""
METADATA_SEGMENT_BYTES = 4 << 20
"""Size at which the metadata log begins a new file."""
METADATA_RETRY_MS = 500
"""Pause before writing again to a disk that was full."""

# --- links between nodes ------------------------------------------------------------------
PEER_CONNECTIONS_MAX = 512
"""Incoming links from other nodes, counted separately from client connections."""
PEER_OUTBOUND_BYTES_MAX = 64 << 20
"""The size of each link's write buffer. One-way messages that do not fit into it are dropped."""
PEER_IN_FLIGHT_MAX = 256
"""Requests in flight per link. Further requests fail with `OverloadedError`."""
PEER_REQUESTS_MAX = 4096
"""Requests from all other nodes that this node handles concurrently."""
PEER_MESSAGE_BYTES_MAX = 64 << 20
"""The largest multi-frame message accepted from another node."""
PEER_TEXT_BYTES_MAX = 512
"""Size of a name or an address in a node's hello."""
PEER_CANDIDATES_MAX = 16
"""Controller candidates listed in a node's hello."""
PROCESS_ID_STEP = 10_000
"""Process n of a machine has the node id `n * PROCESS_ID_STEP + node.id`."""
PEER_PING_MS = 500
"""Interval of the pings on a link to another node."""
PEER_SILENT_PINGS_MAX = 4
"""A node reconnects a link after this many pings in a row without any activity from the peer."""
PEER_SILENCE_MS = 3_000
"""The node that accepted a link aborts it after this much silence."""
PEER_DIAL_TIMEOUT_MS = 1_000
"""Timeout of one attempt to open a connection to another node."""
HOSTS_REMEMBERED_MAX = 1_024
"""How many host names have their addresses cached, for use when a DNS lookup is slow."""
PEER_HELLO_TIMEOUT_MS = 2_000
"""Timeout of the handshake on a connection that this node has opened to another node."""
PEER_PROBE_BYTES = 10_000
"""The padding of a ping that tests a path with full-size packets. It exceeds a jumbo frame."""
PEER_PROBE_TIMEOUT_MS = 1_000
"""Timeout of the ping that tests the path to another node with full-size packets."""
PEER_REDIAL_MS = 200
"""The longest pause before a link that was lost is dialled again."""
PEER_REFUSED_PAUSE_MS = 2_000
"""Redial delay after a rejected handshake."""

# --- TLS ----------------------------------------------------------------------------------
TLS_HANDSHAKE_MS = 5_000
"""Time allowed for a TLS handshake. After it, the connection is closed."""
TLS_HANDSHAKES_MAX = 4_608
"""The most TLS handshakes in progress on all ports together. They are divided fairly among client
addresses. At the limit, new connections are closed.
"""
TLS_LINGER_MS = 1_000
"""How long input is discarded after a failed handshake, so that the client can read the error."""
TLS_FAULTS_LOGGED_MAX = 256
"""How many (address, error) pairs are remembered in order to suppress repeated log lines."""
TLS_POLL_MS = 2_000
"""Polling interval of certificate files. A changed file is loaded once it is stable for two
polls.
"""
TLS_EXPIRY_WARN_DAYS = 14
"""Warnings begin this many days before a certificate expires, or later if it is short-lived."""
TLS_EXPIRY_WARN_MS = 24 * 3_600_000
"""How often a node repeats its warning about an expiring certificate."""

# --- replication --------------------------------------------------------------------------
REPLICATION_ENTRIES_RETAINED = 2_048
"""Entries per shard kept in memory for lagging replicas. Those further behind get a snapshot."""
REPLICATION_RETAINED_MS = 60_000
"""Such an entry stays up to twice this long, and at a primary while a replica lacks it."""
REPLICATION_BACKLOG_MAX = 64
"""How many replication messages may wait for a shard that is changing its role or writing to disk.
Further messages are dropped, and the primary resends them.
"""
REPLICATION_BACKLOG_BYTES_MAX = 1 << 20
"""Approximate size limit of each shard's queue of messages (see `REPLICATION_BACKLOG_MAX`)."""
REPLICATION_BATCH_BYTES = 512 << 10
"""Target size of one frame of replication messages."""
REPLICATION_SNAPSHOT_BYTES_MAX = 256 << 20
"""Memory for the snapshots that are arriving from one node.

A snapshot that does not fit is dropped, and is sent again later.
"""
REPLICATION_BATCH_BYTES_MAX = 2 << 20
"""Size of one replication batch from another node. A larger batch is rejected."""
REPLICATION_BATCH_MESSAGES_MAX = 16_384
"""Messages in one replication batch from another node. A batch with more is rejected."""
REPLICATION_REQUESTS_MAX = 8
"""Concurrent requests from this node's primaries to the controller."""
COMMIT_ANNOUNCED_MS = 5
"""How long a primary waits for an append that can carry a new commit position to its replicas. If
no append comes, it sends the position in a separate message.
"""
SHARD_TRANSFERS_MAX = 2
"""Concurrent snapshot transfers to replicas."""
SHARD_INSTALL_RETRY_MS = 1_000
"""Pause before a snapshot that did not fit on the disk is tried again."""

# --- health checks -----------------------------------------------------------------------------

CHECKS_PER_INSTANCE_MAX = 8
"""Health checks of one instance."""
CHECK_ID_BYTES_MAX = 512
"""Size of a health check's id. A longer id is rejected."""
CHECK_TARGET_BYTES_MAX = 1024
"""Size of the URL or address that a health check probes. A longer target is rejected."""
CHECK_REQUEST_BYTES_MAX = 4096
"""Combined size of the headers and the body of one HTTP check."""
CHECK_OUTPUT_BYTES_MAX = 1024
"""Size of a check's output. A longer output is truncated."""
CHECK_INTERVAL_MS_MIN = 1_000
"""The shortest interval, or time to live, that a health check may have."""
CHECK_INTERVAL_MS_MAX = 7 * 86_400_000
"""The longest interval, or time to live, that a health check may have."""
CHECK_TIMEOUT_MS_MAX = 60_000
"""The longest timeout that a health check may have."""
CHECK_STREAK_MAX = 100
"""A check can be set to change its state only after several equal results in a row. This is the
largest number of results that it may require.
"""

# --- the protocols of other registries ---------------------------------------------------------
GRPC_HEADER_BYTES_MAX = 8 << 10
"""The most bytes of HTTP/2 headers in one gRPC call. Nacos's own headers do not count, because they
are sent inside the message.
"""
GRPC_CALLS_MAX = 256
"""The most gRPC calls in progress on one connection. A client queues any further calls itself."""

PORT_CLIENTS_MAX = 20_000
"""How many HTTP clients of one protocol a node lists. The least recently seen is dropped first."""
PORT_CLIENT_KEPT_MS = 900_000
"""How long such a client is listed after a request. It outlasts Consul's longest blocking query."""
PORT_CLIENT_CHARS_MAX = 100
"""The length of the name, the version and the address that a listed client states."""
PORT_FAULTS_MAX = 100
"""How many clients with a harmful default of their own a node remembers for one protocol."""
PORT_FAULT_KEPT_MS = 3_600_000
"""How long `doctor` names such a client after the node has last seen the harm."""
PORT_READ_KEPT_MS = 90_000
"""How long a client that polls a service or an item is listed as its user after a request."""
PORT_READS_MAX = 200_000
"""How many such pairs of a client and a name a node remembers for one protocol."""
USES_ASKED_MAX = 1_000
"""How many addresses or names one search for their users may ask about."""
FOREIGN_PARAMETERS_MAX = 256
"""Pairs in one query or form."""
FOREIGN_JSON_DEPTH_MAX = 32
"""Nesting of arrays and objects in a request's JSON. Deeper JSON is rejected."""
FOREIGN_TICKET_CHARS_MAX = 512
"""Length of the login ticket that a client presents. A longer ticket is rejected as invalid."""
FOREIGN_FOLLOWED_DEFAULT = 50_000
"""A node answers the clients of other registries' protocols from local copies of services and
groups. This is the default of `limits.followed_max`, the most copies of each kind that it keeps.

At the limit, the least recently used copy is dropped.
"""
FOREIGN_FULL_LOG_MS = 60_000
"""Minimum interval between log lines about a node having no room for another local copy."""
ADMISSION_DELAY_MS_MAX = 100
"""While admitted clients wait longer than this, a node admits fewer new connections."""
ADMISSION_WAIT_MS_MAX = 2_000
"""A connection that has waited this long is closed. Nacos's clients time out after 3 s."""
ADMISSION_WAITING_MAX = 16_384
"""The most connections that wait for admission. Further ones are closed at once."""
REBALANCE_MS = 600_000
"""For this long after a node has become ready, the nodes with more than their share move Nacos's
clients and polling programs.
"""
UNUSED_AFTER_MS = 120_000
"""A node that has none of those clients after this time is missing from their addresses."""
REBALANCED_PER_S = 50
"""The most clients of one kind that a node moves for balance in a second."""
OVERLOAD_DELAY_MS = 1_000
"""A node is overloaded while new or admitted clients keep waiting this long."""
OVERLOAD_REPORTED_MS = 120_000
"""How long `doctor` still reports an overload after its end."""
EXPIRY_HOLD_MS_MIN = 10_000
"""The least time that a client gets after an overload. Nacos's Java client waits up to 5 s before
it reconnects, and up to 3 s more before it registers again.
"""
EXPIRY_HOLD_MS_MAX = 300_000
"""The most time that overload adds to the life of a dead instance."""
FOREIGN_GROUPS_MAX = 256
"""How many groups a node may copy in full. To keep such a copy up to date, it must subscribe at
every node.
"""
FOREIGN_UNUSED_MS = 240_000
"""How long a node keeps its local copy of a service or group that nobody reads."""
FOREIGN_LOAD_MS = 4_000
"""How long the first read of a service or group waits for the node to load its local copy."""
FOREIGN_OWN_SHARDS_AFTER_MS = 500
"""If the node's own shards have that service or group, they supply the copy after this time."""
FOREIGN_OPEN_WAIT_MS = 10_000
"""How long a starting node keeps these ports closed while some shard does not answer."""
UNFIT_PATIENCE_MS = 2_000
"""How long a node is unfit before its ports send clients away, which a slow election must not."""
EVICTION_PAUSE_MS_MIN = 10_000
"""The shortest pause before an unfit node sends a client that has returned away again."""
EVICTION_PAUSE_MS_MAX = 600_000
"""A client that returns to an unfit node may stay as long as the fault has lasted, up to this."""
EVICTION_AGE_MS = 3_000
"""A new connection stays this long, so that a starting application finishes its first reads."""
EVICTION_RETRY_MS = 3_000
"""An unfit node that sent a Eureka client away also rejects its retries within this time."""
EVICTIONS_PER_CHECK_MAX = 500
"""Connections that one port of an unfit node sends away at once. The rest follow later."""
EVICTIONS_KEPT = 100_000
"""How many clients a port remembers having sent away. The oldest is forgotten first."""
FOREIGN_OWN_WRITE_MS = 1_000
"""How long a read waits for a write that was made through this node to appear in the node's local
copy of the service.
"""
FOREIGN_CLOCK_AHEAD_MS = 60_000
"""How far another node's clock may be ahead of this node's clock. If a client presents a time from
another node that is further ahead, this node does not advance its own clock to that time.
"""
