"""The labels in which an item keeps what only a Consul key has."""

SESSION = "consul.session"
FLAGS = "consul.flags"
LOCK_INDEX = "consul.lock-index"
"""A key that has been locked at least once has it. Such a key never leaves its site."""
CREATE_INDEX = "consul.create-index"
