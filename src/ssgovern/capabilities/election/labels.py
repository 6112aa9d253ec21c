"""The labels in which an item keeps its lock, and the other fields of a Consul key.

Their names are stored in users' items, so an election's item has the same ones.
"""

SESSION = "consul.session"
FLAGS = "consul.flags"
LOCK_INDEX = "consul.lock-index"
"""A key that has been locked at least once has it. Such a key never leaves its site."""
CREATE_INDEX = "consul.create-index"
CREATED = "consul.created"
"""A Consul client has created the item."""
OF_KEYS = frozenset((CREATED, CREATE_INDEX, LOCK_INDEX, FLAGS))
"""An item with one of these labels has been written as a Consul key."""
