"""Transactions for Python programs: sagas, resources, TCC, messages and the barrier."""
