"""The rules of a Consul transaction on keys: which operations fail, and what is written. Pure.

Invariants: each operation sees the effects of the earlier ones; if any operation fails, nothing is
written; a key gets at most one new version.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.election import locks
from ssgovern.capabilities.election.labels import CREATE_INDEX
from ssgovern.capabilities.election.locks import KeyChange, KeyState, KeyWrite, LockHolder, index_of
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.protocols.consul import limits
from ssgovern.protocols.consul.fields import BodyFields, undecodable
from ssgovern.sdk.configuration.limits import CONFIG_CONTENT_BYTES_MAX
from ssgovern.server.api.foreign.http import parse_json

GETS = ("get", "get-or-empty", "get-tree")
WRITES = ("set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree")
_CHECKS = ("check-index", "check-session", "check-not-exists")
PENDING = 1 << 64
"""The revision of a version that is not written yet. It equals no index that a client can send."""
_NUMBER_MAX = (1 << 64) - 1
_REFUSALS = {
    "cas": 'failed to set key "{}", index is stale',
    "delete-cas": 'failed to delete key "{}", index is stale',
    "lock": 'failed to lock key "{}", lock is already held',
    "unlock": 'failed to unlock key "{}", lock isn\'t held, or is held by another session',
}
_Holders = Mapping[tuple[str, str], LockHolder]
"""The live sessions, by their id and the key that they ask for."""


class KeyOperation(NamedTuple):
    """One operation of a transaction."""

    verb: str
    key: str
    value: bytes = b""
    flags: int = 0
    known_index: int = 0
    session: str = ""

    @property
    def is_tree(self) -> bool:
        return self.verb.endswith("-tree")


class KeyResult(NamedTuple):
    """A key as one operation left it."""

    key: str
    state: KeyState
    shows_value: bool


class TransactionPlan(NamedTuple):
    """The outcome of a transaction. With errors, it has neither changes nor results."""

    changes: dict[str, KeyChange]
    results: list[KeyResult]
    errors: dict[int, str]
    """The reason for each failure, by the position of its operation."""


def read_operations(body: bytes) -> list[KeyOperation]:
    """Read the body of `txn`. Raises InvalidArgumentError and LimitExceededError."""
    listed = parse_json(body)
    if not isinstance(listed, list):
        raise undecodable("expected a list of operations")
    if len(listed) > (most := limits.CONSUL_OPERATIONS_MAX):
        raise LimitExceededError(
            f"Transaction contains too many operations ({len(listed)} > {most})", limit=most
        )
    return [_operation(BodyFields(operation)) for operation in listed]


def _operation(sent: BodyFields) -> KeyOperation:
    if sent.values.keys() != {"kv"}:
        raise InvalidArgumentError(
            "only KV operations are supported: use catalog/register for nodes, services and checks"
        )
    fields = sent.inner("kv")
    verb = fields.get("verb", str)
    if verb not in (*GETS, *WRITES, *_CHECKS):
        raise InvalidArgumentError(f'unknown KV verb "{verb[:80]}"', field="Verb")
    try:
        value = b64decode("".join(fields.get("value", str).splitlines()), validate=True)
    except ValueError:
        raise undecodable("Value must be in Base64") from None
    if len(value) > (most := CONFIG_CONTENT_BYTES_MAX):
        # OpenTofu looks for "too large", and then splits its state.
        raise LimitExceededError(f"a value is too large ({len(value)} > {most} bytes)", limit=most)
    flags, index = fields.number("flags", _NUMBER_MAX), fields.number("index", _NUMBER_MAX)
    return KeyOperation(
        verb, fields.get("key", str), value, flags, index, fields.get("session", str)
    )


def decide_transaction(
    operations: Sequence[KeyOperation],
    before: Mapping[str, KeyState],
    holders: _Holders,
    now_ms: int,
    spared: Container[str] = (),
) -> TransactionPlan:
    """Decide a transaction.

    `before` has every key that an operation names or covers, and `holders` the live sessions.
    `delete-tree` leaves the keys in `spared`.
    """
    states, plan = dict(before), TransactionPlan({}, [], {})
    for position, operation in enumerate(operations):
        verb, keys = operation.verb, [operation.key]
        if operation.is_tree:
            keys = sorted(k for k, at in states.items() if at.exists and k.startswith(keys[0]))
        if verb == "delete-tree":
            keys = [key for key in keys if key not in spared]
        for key in keys:
            if error := _unmet(operation, states[key], holders):
                plan.errors[position] = error
            elif verb in WRITES:
                change = locks.decide_write(states[key], _write_of(operation, holders), now_ms)
                if change is False:
                    plan.errors[position] = _REFUSALS[verb].format(key)
                elif change is not True:
                    plan.changes[key] = change = _without_pending_index(change)
                    exists, value = change.value is not None, change.value or b""
                    states[key] = KeyState(exists, PENDING, value, change.labels, change.comment)
            if states[key].exists or verb == "get-or-empty":
                plan.results.append(KeyResult(key, states[key], verb in GETS))
    if plan.errors:
        return TransactionPlan({}, [], plan.errors)
    for key in [key for key in plan.changes if not (before[key].exists or states[key].exists)]:
        del plan.changes[key]
    return plan


def _unmet(operation: KeyOperation, state: KeyState, holders: _Holders) -> str:
    """Return the condition that an operation fails before it writes; empty if there is none."""
    verb, key, session = operation.verb, operation.key, operation.session
    if verb in ("lock", "unlock") and not session:
        return "missing session"
    if verb == "lock" and (session, key) not in holders:
        return f'invalid session "{session}"'
    if verb in ("get", "check-index", "check-session") and not state.exists:
        return f'key "{key}" doesn\'t exist'
    if verb == "check-not-exists" and state.exists:
        return f'key "{key}" exists'
    if verb == "check-index" and state.modify_index != operation.known_index:
        return (
            f'failed index check for key "{key}", current modify index != {operation.known_index}'
        )
    if verb == "check-session" and state.session != session:
        return f'failed session check for key "{key}", current session != "{session}"'
    return ""


def _write_of(operation: KeyOperation, holders: _Holders) -> KeyWrite:
    verb = operation.verb
    return KeyWrite(
        None if verb.startswith("delete") else operation.value,
        operation.flags,
        operation.known_index if verb.endswith("cas") else None,
        holders[operation.session, operation.key] if verb == "lock" else None,
        operation.session if verb == "unlock" else "",
    )


def _without_pending_index(change: KeyChange) -> KeyChange:
    """Drop the creation index of a key that an earlier operation of this transaction created."""
    pending = CREATE_INDEX, str(index_of(PENDING))
    return change._replace(
        labels=dict(entry for entry in change.labels.items() if entry != pending)
    )
