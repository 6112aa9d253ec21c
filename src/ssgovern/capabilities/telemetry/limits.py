"""The limits of telemetry and alarms."""

from __future__ import annotations

TELEMETRY_BODY_BYTES_MAX = 16 << 20
"""Size of one request to a collector, both before and after decompression."""
TELEMETRY_QUEUE_BYTES_MAX = 64 << 20
"""The total size of the requests that are being received or are waiting to be stored. OTLP requests
may use only three quarters of it, and those of metrics a little more.
"""
TELEMETRY_REQUESTS_MAX = 16_384
"""The requests that may wait. This lets 5,000 agents outlast a stall of the disk of 5 s."""
TELEMETRY_STRAIN_WAIT_S = 1.5
"""A collector is strained while a request has waited this long, or while it refuses requests."""
TELEMETRY_STRAIN_S, TELEMETRY_CALM_S = 3, 30
"""After so long a strain it only counts ordinary records, until it has been calm for so long."""
TELEMETRY_LATE_S = 6
"""If requests wait this long, their counts may miss the judge of rollouts, as refused ones do."""
TELEMETRY_CONNECTIONS_MAX = 80_000
"""The connections of one port. An agent may have one for each of its three signals."""
TELEMETRY_ITEMS_MAX = 200_000
"""Spans, log lines, samples or histogram cells in one request."""
TELEMETRY_ATTRIBUTES_MAX = 1_000_000
"""The most attributes, events and nested values in one request.

This limit matters only if they are very small. If they average 17 bytes or more, the request
reaches `TELEMETRY_BODY_BYTES_MAX` first.
"""
TELEMETRY_COMMIT_MS = 20
"""The least time between two commits, so that small requests share one."""
TELEMETRY_GATHER_MS = 250
"""The longest time between two commits while a busy collector waits to fill a row group."""
TELEMETRY_GATHER_SMALL_MS = 500
"""The longest time between two commits while hundreds of senders wait with small requests."""
TELEMETRY_ROW_GROUP_ROWS = 8_192
"""How many spans or log lines make up one row group, the unit in which DuckDB stores rows.

A commit that fills a row group is compressed straight into the database file. A smaller commit goes
through DuckDB's log first, and so writes five times as many bytes. The value is not lower because
smaller row groups make scans slower.
"""
TELEMETRY_SAMPLE_EVERY = 100
"""Where ordinary traces are left out, one in this many stays. Its id decides, in all collectors."""
TELEMETRY_TRACE_MS = 600_000
"""Thinning keeps the spans and lines of a failed or slow trace that are this near to its fault."""
TELEMETRY_NOTABLE_MAX = 100_000
"""How many failed and slow traces one collector names for the records of about a minute. Beyond it,
the traces that are furthest away in time may keep only their failed and slow spans.
"""
TELEMETRY_NAME_CHARS_MAX = 256
"""Longer span names, routes and labels are cut."""
TELEMETRY_RULE_CHARS_MAX = 1_024
"""Longer ids of rules, and names of Sentinel's resources, are cut."""
TELEMETRY_RECORD_BYTES_MAX = 32 << 10
"""Size of one stored span, resource or attribute set. Excess attributes and events are dropped."""
TELEMETRY_PAST_S = 86_400
"""How far a timestamp may lie in the past. An older one is replaced by the time of arrival."""
TELEMETRY_FUTURE_S = 300
"""How far a timestamp may lie in the future. A later one is replaced by the time of arrival."""
TELEMETRY_SKEW_MS = 30_000
"""The times in a report are corrected if the sender's clock is off by more than this."""
TELEMETRY_COMPARED_ROUTES_MAX = 300
"""The most routes of one version and interval that the judge of rollouts receives."""
TELEMETRY_SERVICE_NAMES_MAX = 5_000
"""How many different kinds of calls (combinations of peer, route and so on) one service may have
at a time.

Beyond this limit, calls to a new route are stored with `(other)` as their route. Beyond twice the
limit, the name of a new peer is also replaced with `(other)`.
"""
TELEMETRY_SERIES_DEFAULT = 400_000
"""The default of `telemetry.series`. A JVM sends about 40 series of samples."""
TELEMETRY_CALLS_IDLE_S, TELEMETRY_SAMPLES_IDLE_S = 3_600, 600
"""The least time that an idle kind of call (`CALLS`) or series (`SAMPLES`) keeps its place."""
TELEMETRY_DROPPING_S = 180
"""A collector reports for this long that a limit has dropped a series."""
TELEMETRY_ALL_INSTANCES_MAX = 200_000
"""Instances of all services that have counts of their own. The rest share the name `(other)`."""
TELEMETRY_INSTANCES_MAX = 200
"""How many instances of one service have counts of their own at a time.

Half as many again are admitted when they fail a call. The rest share the name `(other)`.
"""
TELEMETRY_INSTANCE_IDLE_S = 120
"""How long an instance without calls keeps its place among those."""
TELEMETRY_RECEIPTS_MAX = 200_000
"""How many reporters a collector remembers in order to detect duplicate requests.

It also remembers this many OTLP requests, for the same purpose.
"""
TELEMETRY_JOINED_SPANS_MAX = 100_000
"""How many recent spans a collector remembers. It matches the client span and the server span of a
call to learn which service answers at the called address.
"""
TELEMETRY_JOIN_S = 600
"""The least time that such a span waits for the other span of its call."""
TELEMETRY_SENDER_IDLE_S = 3_600
"""The least time that a collector remembers a silent process, its totals, or an unused address."""
TELEMETRY_RELEASE_S = 300
"""How often a collector empties its caches and those of its databases."""
TELEMETRY_QUERY_MS = 10_000
"""Timeout of one query to a telemetry store. A node waits twice as long for the collector."""
TELEMETRY_QUERIES_MAX = 32
"""The most queries that may be running or waiting in one collector, or in one node."""
TELEMETRY_ROWS_MAX = 250_000
"""Rows that one query may read from a store."""
TELEMETRY_RESULTS_MAX = 1_000
"""Log lines or traces in one answer."""
TELEMETRY_STREAM_KEYS_MAX = 10_000
"""How many of its latest results a streamed search remembers, so that it does not send them twice.
"""
TELEMETRY_TRACE_SPANS_MAX = 2_000
"""The spans that are shown of one trace. Failed and long ones are preferred."""
TELEMETRY_FILTER_BYTES_MAX = 2 << 20
"""Each file of stored telemetry has a filter that tells whether the file may contain a given trace
id. This is the size of one such filter; about 50 files are kept.
"""
TELEMETRY_ANSWER_BYTES_MAX = 64 << 20
"""Size of a collector's response to one query. Beyond it, the query fails."""
TELEMETRY_ANSWERS_BYTES_MAX = 128 << 20
"""How many bytes of query answers a node or a collector may be receiving from collectors at one
time.

Further answers fail with `OverloadedError`.
"""
TELEMETRY_COLLECTORS_MAX = 64
"""Collectors that a node uses, in the order of their ids. Further collectors are ignored."""
TELEMETRY_TOTALS_MAX = 100_000
"""How many totals of services, and how many of edges, a collector keeps for Prometheus."""
TELEMETRY_EDGE_HISTOGRAMS_MAX = 5_000
"""A scrape has the durations of this many edges, the busiest. The others have only counters."""
TELEMETRY_LOSS_TOTALS_MAX = 25_000
"""Counters of lost telemetry per collector. Further losses are counted without their service."""
TELEMETRY_FORWARD_BYTES_MAX = 32 << 20
"""Total size of requests waiting to be forwarded. Further ones are dropped and counted."""
TELEMETRY_SPAN_NAMES_MAX = 5_000
"""Span names that a collector returns for one query. The rest are left out."""
TELEMETRY_SUBSCRIPTIONS_MAX = 10_000
"""The topology page draws a dotted edge if one service subscribes to another. To find these pairs,
a node reads at most this many subscriptions and this many instances.
"""
TELEMETRY_PAGE_WAIT_MS = 2_000
"""How long loading a console page waits for the collectors."""
TELEMETRY_PAGE_TEXT_BYTES_MAX = 150_000
"""How many bytes of text from services, such as log lines, one list on a console page may show.

The rest goes to the next page.
"""
TELEMETRY_RIGHTS_MS = 5_000
"""How often a collector has a node confirm that it may still act as a collector. It also caches a
token's rights for this long.
"""
TELEMETRY_QUERY_KEY_MS = 600_000
"""How often the key for queries to collectors changes. The nodes' clocks may differ by this much,
and a revoked collector's keys expire within three times as long.
"""
TELEMETRY_STALE_RIGHTS_MS = 600_000
"""How long cached rights stay valid while no node answers."""
TELEMETRY_TOKENS_MAX = 10_000
"""How many tokens have their rights cached in a collector."""

# --- applications' own metrics ---------------------------------------------------------------
METRICS_METRIC_SERIES_MAX = 2_000
"""Active series of one metric of one service in a collector. Further series are dropped."""
METRICS_SERVICE_SERIES_MAX = 10_000
"""Active series of all metrics of one service in a collector. Further series are dropped."""
METRICS_ATTRIBUTES_MAX = 32
"""Attributes stored with one data point, in the order of their names. The rest are dropped."""
METRICS_BUCKETS_MAX = 320
"""The most buckets of a histogram that are not empty."""
METRICS_GAP_MS = 600_000
"""A series that is silent for this long loses its place. Queries look back as far for the point
that precedes their range.
"""
METRICS_DELAY_S_MAX = 150
"""The longest that charts and alarms wait for a process's next export."""
METRICS_MEMORY_BYTES = 256 << 20
"""Memory for the caches and queries of their database."""

# --- alarms ----------------------------------------------------------------------------------
ALARMS_ROUND_MS = 3_000
"""How often each collector reads the alarm ledger."""
ALARMS_LAG_MS = 15_000
"""An interval is evaluated this long after its end, so that its reports have time to arrive."""
ALARMS_CATCH_UP_MS = 300_000
"""How far back an evaluator goes to evaluate the intervals that were missed.

After a longer gap, the time for which a condition must hold (an alarm's `for`) is counted from zero
again.
"""
ALARMS_MEASURE_MS = 10_000
"""A round skips the oldest missed intervals if their queries would make it longer than this."""
ALARMS_LATE_MS = 60_000
"""If the queries of one round take longer than this, the alarms are reported as late."""
ALARMS_FINE_VERSIONS_MAX = 10_000
"""The ledger names this many versions whose alarms are `ok`."""
ALARMS_CHECKPOINT_MS = 30_000
"""The minimum time between ledger writes, unless there is an urgent change such as an event."""
ALARMS_NO_DATA_S = 90
"""An alarm is considered to have no data if its metric has had no reading for this long. The time
is longer than one minute, because OpenTelemetry sends samples only once a minute.
"""
ALARMS_FORGET_S = 3_600
"""An alarm is ended if the instance, machine or service that it watches has sent no data for this
long.

This applies only to alarms about one instance or machine, and to alarms whose rule is written for
all services (`*`).
"""
ALARMS_MAX = 150_000
"""Beyond this many alarms, a further one is tracked only once its condition is met. A namespace
that has this many by itself gets further ones only if they are also critical.
"""
ALARMS_STORED_MAX = 10_000
"""The most alarms that the ledger stores, if they fit into an item; `ok` alarms are never stored.

Further alarms are evaluated and sent, but not listed, and the next evaluator sends them again.
"""
ALARMS_RULES_LISTED_MAX = 5_000
"""The most alarm rules that the ledger lists.

If there are more, the rules with a problem are listed first. Rules that are not listed are still
evaluated.
"""
ALARMS_HOLDS_MAX = 2_500
"""The most switches that alarms keep turned on.

At the limit, an alarm turns on another switch only after one is released.
"""
ALARMS_EVENTS_MAX = 1_000
"""The events in the history of alarms. Those of open alarms are kept in addition."""
ALARMS_LEDGER_BYTES_MAX = 16 << 20
"""Size of the alarm ledger after decompression."""
ALARMS_SILENCES_MAX, ALARMS_ALL_SILENCES_MAX = 200, 2_000
"""Silences of one namespace or, with `ALL` in the name, of all namespaces. More are rejected."""
ALARMS_SILENCE_MS_MAX = 30 * 86_400_000
"""The longest duration of a silence. A longer silence is rejected."""
ALARMS_RECEIVERS_MAX = 64
"""Receivers in the file of alarm receivers. A file with more is rejected."""
ALARMS_RECEIVERS_BYTES_MAX = 256 << 10
"""Size of the file of alarm receivers. A larger file is rejected."""
ALARMS_BATCH_MAX = 100
"""Events in one message."""
ALARMS_ATTEMPTS_MAX = 8
"""Attempts to send one message to a receiver. After the last, it is marked as failed."""
ALARMS_NOTICES_MAX = 300
"""The most notices that the ledger remembers, and the most that nodes keep for it."""
ALARMS_NOTICE_MS = 900_000
"""A notice that no collector has picked up within this time is not sent."""
ALARMS_CHANGES_MS = 3_600_000
"""An alarm names the changes of this time before it fired."""
ALARMS_CHANGES_MAX = 3
"""The most changes that a message names for one alarm."""
ALARMS_LOOK_UP_S = 8
"""How long messages wait for the changes before their alarms."""
ALARMS_SEND_S = 10
"""How long a receiver may take to accept a connection, and then to answer."""
