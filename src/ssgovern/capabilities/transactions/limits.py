"""The limits and times of transactions."""

# These decide the effect of log entries, so changing one changes the log's format.
BRANCHES_MAX = 1_000
"""The branches that may join one transaction."""
TRANSACTION_BYTES_MAX = 4 << 20
"""A transaction with all its payloads and locks."""
ENDED_IDS_MAX = 10_000
"""Entries of version 0 keep about this many outcomes of sagas and messages in each shard."""
ENDED_REASONS_MAX = 100
"""Each shard keeps the reasons of this many ended transactions, the newest."""
ENDED_RESULTS_BYTES_MAX = 256 << 10
"""Each shard keeps this much of the newest results of ended transactions: about 900 sagas'."""
ENDED_RESULTS_OVERHEAD_BYTES = 200
"""What the results of one ended transaction cost in memory, besides their encoding."""

STEPS_MAX = 100
"""The steps of one saga or message."""
PAYLOAD_BYTES_MAX = 64 << 10
"""Size of the payload of one step or branch."""
RESULT_BYTES_MAX = 1 << 10
"""Size of the result of one step or branch."""
REQUEST_BYTES_MAX = 900 << 10
"""Size of one saga, message or join, whose log entry must fit into a frame and a WAL record."""
ID_BYTES_MAX = 128
RESOURCE_BYTES_MAX = 512
TEXT_BYTES_MAX = 256
"""Names of transactions, applications and processes."""
REASON_CHARS_MAX = 500
TIMEOUT_MS_MAX = 7 * 86_400_000
"""The longest timeout of a transaction."""

UNFINISHED_MAX = 200_000
"""The unfinished transactions of one shard."""
UNFINISHED_BYTES_MAX = 128 << 20
"""Beyond these two, a shard rejects `begin` and `join`."""
NODE_UNFINISHED_BYTES_MAX = 512 << 20
"""The same for all shards that a node leads."""

XID_KEPT_MS = 300_000
"""Seata's clients repeat a commit for up to 150 s."""
FORGET_EVERY_MS = 30_000
WARN_OF_FORGETTING_EVERY_MS = 3_600_000

WAIT_MS_MAX = 30_000
LOCK_WAIT_MS = 100
ORDER_LEASE_MS = 15_000
"""How long one worker has an order before it is repeated, unless its offer names a time."""
PAUSE_MS_MIN = 1_000
PAUSE_MS_MAX = 60_000
STUCK_AFTER_MS = 300_000
WORKER_ABSENT_MS = 3_000
"""A worker that has not asked for orders for this long is no longer waited for."""
LANE_NEWCOMER_MS = 5_000
"""A worker in a lane gets no orders from outside it for this long after it has connected. After a
node's restart, the other workers need up to 3.5 s to connect again.
"""
LANES_PER_OFFER_MAX = 16
WORKERS_PER_SESSION_MAX = 64
OFFERS_MAX = 20_000
SLOTS_MAX = 1_000
ORDERS_PER_TAKE_MAX = 256
TAKE_BYTES_MAX = 1 << 20
ANSWERS_MAX = 256
LISTED_MAX = 1_000
TICK_MS = 250
WORK_PER_TURN_MAX = 2_000
"""The transactions that one turn of the event loop takes over or times out."""
