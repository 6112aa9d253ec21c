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
"""Size of a transaction's id. A longer id is rejected."""
RESOURCE_BYTES_MAX = 512
"""Size of a resource's name. A longer name is rejected."""
TEXT_BYTES_MAX = 256
"""Names of transactions, applications and processes."""
REASON_CHARS_MAX = 500
"""Length of a stored reason, such as for a rollback. A longer reason is truncated."""
TIMEOUT_MS_MAX = 7 * 86_400_000
"""The longest timeout of a transaction."""

UNFINISHED_MAX = 200_000
"""The unfinished transactions of one shard. At the limit, it rejects `begin` and `join`."""
UNFINISHED_BYTES_MAX = 128 << 20
"""Size of one shard's unfinished transactions. At the limit, it rejects `begin` and `join`."""
NODE_UNFINISHED_BYTES_MAX = 512 << 20
"""A node rejects `begin` and `join` once the unfinished transactions it leads reach this size."""

XID_KEPT_MS = 300_000
"""Seata's clients repeat a commit for up to 150 s."""
FORGET_EVERY_MS = 30_000
"""How often a node removes the expired ids of ended transactions."""
IDS_USED_WARNING = 0.5
"""The nodes and `doctor` warn once this part of `transactions.ids_max` is in use."""

WAIT_MS_MAX = 30_000
"""The longest that one request waits at a node, such as for an outcome or for orders."""
LOCK_WAIT_MS = 100
"""How long a `join` waits by default for locked rows before it reports a conflict."""
ORDER_LEASE_MS = 15_000
"""How long one worker has an order before it is repeated, unless its offer names a time."""
PAUSE_MS_MIN = 1_000
"""The pause before the first retry of a failed order. It doubles with each further failure."""
PAUSE_MS_MAX = 60_000
"""The longest pause between two retries of a failed order."""
STUCK_AFTER_MS = 300_000
"""A transaction with pending orders is marked as stuck after this long without progress."""
WORKER_ABSENT_MS = 3_000
"""A worker that has not asked for orders for this long is no longer waited for."""
LANES_PER_OFFER_MAX = 16
"""Lanes that a worker may name in its offer to serve a resource. Further lanes are ignored."""
WORKERS_PER_SESSION_MAX = 64
"""Workers of one client that may wait for orders at a node. Further workers are rejected."""
OFFERS_MAX = 20_000
"""Offers to serve a resource that one worker may make. A request with more is rejected."""
SLOTS_MAX = 1_000
"""The highest `concurrency` of a resource in the SDK. A higher value is rejected."""
ORDERS_PER_TAKE_MAX = 256
"""Orders in one response to a worker. The rest wait for another request."""
TAKE_BYTES_MAX = 1 << 20
"""Once a response to a worker has reached this size, the node adds no more orders to it."""
ANSWERS_MAX = 256
"""Results of orders that a worker sends in one request. A request with more is rejected."""
LISTED_MAX = 1_000
"""Transactions, resources or row locks in one listing. The rest are left out."""
TICK_MS = 250
"""How often a node with pending work checks for timeouts and for orders to retry."""
WORK_PER_TURN_MAX = 2_000
"""The transactions that one turn of the event loop takes over or times out."""
