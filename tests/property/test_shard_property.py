"""A shard compared with a simple model and with its own snapshot."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from support.builders import (
    BILLING,
    ORDERS,
    deregistered,
    ended,
    epoch_started,
    registered,
    updated,
)

from ssgovern import limits
from ssgovern.core.registry.entries import Service
from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.model import ServiceKey, ShardId
from ssgovern.server.components import make_part
from ssgovern.wire.codec import instance_from_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2
from ssgovern.wire.records import APPLY_VERSION
from ssgovern_sim.judges.ledger import LedgerEntry, Owned, ShardLedger

SESSIONS = st.sampled_from(["s", "t", "u"])
IDS = st.sampled_from(["a", "b", "c", "d"])
KEYS = st.sampled_from([ORDERS, BILLING])
RECORDS = st.one_of(
    st.builds(
        registered, SESSIONS, IDS, key=KEYS, persistent=st.booleans(), weight=st.floats(0.0, 100.0)
    ),
    st.builds(
        deregistered,
        SESSIONS,
        IDS,
        key=KEYS,
        any_owner=st.booleans(),
        if_revision=st.sampled_from([0, 0, 0, 1, 2, 5]),
    ),
    st.builds(
        updated,
        SESSIONS,
        IDS,
        key=KEYS,
        any_owner=st.booleans(),
        out_of_service=st.booleans(),
        weight=st.floats(0.0, 100.0),
    ),
    st.builds(ended, SESSIONS),
    st.builds(epoch_started),
)
LOGS = st.lists(RECORDS, max_size=60)


def _registered(
    session: str, instance_id: str, *, persistent: bool, **fields: Any
) -> log_pb2.Record:
    """Build a registration, which is persistent if it has no owner."""
    return registered(session, instance_id, persistent=persistent or not session, **fields)


def _comes_back(session: str, instance_id: str, port: int) -> log_pb2.Record:
    """A client re-registers its earlier instances."""
    record = registered(session, instance_id, port=port)
    record.registered.condition.CopyFrom(native_pb2.Condition(none=True, or_joins=True))
    return record


class Naive:
    """The simplest possible model of the registry's rules."""

    def __init__(self) -> None:
        self.revision = 0
        self.instances: dict[tuple[ServiceKey, str], dict[str, object]] = {}
        self.marks: set[tuple[ServiceKey, str]] = set()

    def apply(self, record: log_pb2.Record) -> None:
        self.revision += 1
        kind = record.WhichOneof("change")
        change = getattr(record, kind or "")
        if kind == "session_ended":
            for at, found in list(self.instances.items()):
                if found["owner"] != change.session_id:
                    continue
                if found["persistent"]:
                    found.update(owner=b"", unhealthy=True, revision=self.revision)
                else:
                    del self.instances[at]
            return
        if kind == "epoch_started":
            return
        key = ServiceKey(change.service.namespace, change.service.group, change.service.service)
        if kind == "registered":
            at = (key, change.instance.id)
            self.instances[at] = {
                "owner": change.session_id,
                "persistent": change.instance.persistent,
                "weight": change.instance.weight,
                "unhealthy": False,
                "out": at in self.marks,
                "revision": self.revision,
            }
            return
        at = (key, change.instance_id)
        found = self.instances.get(at)
        if found is None:
            return
        if not change.any_owner and found["owner"] not in (b"", change.session_id):
            return
        if change.if_revision and change.if_revision != found["revision"]:
            return
        if kind == "deregistered":
            del self.instances[at]
            if change.any_owner:
                self.marks.discard(at)
            return
        out = change.change.out_of_service
        found.update(weight=change.change.weight, out=out, revision=self.revision)
        (self.marks.add if out else self.marks.discard)(at)

    def describe(self) -> dict[tuple[ServiceKey, str], tuple[object, ...]]:
        return {
            at: (f["owner"], f["persistent"], f["weight"], f["unhealthy"], f["out"], f["revision"])
            for at, f in self.instances.items()
        }


def describe(state: ShardState) -> dict[tuple[ServiceKey, str], tuple[object, ...]]:
    described = {}
    for entry in state.entries():
        found = model_pb2.Instance.FromString(entry.encoded)
        described[entry.key, entry.id] = (
            entry.session_id,
            found.persistent,
            found.weight,
            found.unhealthy,
            found.out_of_service,
            found.revision,
        )
    return described


def applied(state: ShardState, log: list[log_pb2.Record]) -> ShardState:
    for record in log:
        copy = log_pb2.Record.FromString(record.SerializeToString())
        state.apply(1, state.position.revision + 1, copy)
    state.validate()
    return state


@given(LOGS)
def test_a_shard_does_what_the_model_does(log: list[log_pb2.Record]) -> None:
    """For any log, the shard's state equals the model's."""
    state = ShardState(ShardId(0), make_part)
    naive = Naive()
    for record in log:
        naive.apply(record)
        applied(state, [record])
        assert describe(state) == naive.describe()
    marks = {(k, i) for k, service in state.services.items() for i in service.decisions}
    assert marks == naive.marks


TIMES = st.sampled_from([1, 2, 3, limits.DECISION_KEPT_MS + 10])
METADATA = st.dictionaries(st.sampled_from("xy"), st.sampled_from("12"))
OWNED_RECORDS = st.one_of(
    st.builds(
        _registered,
        st.sampled_from(["s", "t", "u", ""]),
        IDS,
        key=KEYS,
        port=st.sampled_from([1, 1, 1, 2]),
        persistent=st.booleans(),
        weight=st.sampled_from([0.0, 1.0, 2.0]),
        status=st.sampled_from([0, 0, 2]),
        metadata=METADATA,
        time_ms=TIMES,
    ),
    st.builds(_comes_back, SESSIONS, IDS, st.sampled_from([1, 1, 2])),
    st.builds(
        deregistered,
        SESSIONS,
        IDS,
        key=KEYS,
        any_owner=st.booleans(),
        if_revision=st.sampled_from([0, 0, 0, 1, 2, 5]),
    ),
    st.builds(
        updated,
        SESSIONS,
        IDS,
        st.builds(
            native_pb2.InstanceChange,
            weight=st.none() | st.sampled_from([0.0, 1.0, 3.0]),
            status=st.none() | st.sampled_from([0, 2]),
            out_of_service=st.none() | st.booleans(),
            metadata_set=METADATA,
            metadata_remove=st.lists(st.sampled_from("xy"), max_size=1),
            metadata_clear=st.booleans(),
            reset=st.booleans(),
            mark_kept_ms=st.none() | st.sampled_from([0, 1, 60_000]),
        ),
        key=KEYS,
        any_owner=st.booleans(),
        if_revision=st.sampled_from([0, 0, 0, 1, 2, 5]),
    ),
    st.builds(ended, SESSIONS),
)


@given(st.lists(OWNED_RECORDS, max_size=40), st.integers(0, 60))
def test_a_shard_with_owners_is_what_its_log_says(log: list[log_pb2.Record], old: int) -> None:
    """The simulator's model and the registry agree after every entry, even if the first `old`
    entries use apply version 0."""
    state = ShardState(ShardId(0), make_part)
    ledger = ShardLedger()
    for number, record in enumerate(log, start=1):
        entry = log_pb2.Record.FromString(record.SerializeToString())
        entry.apply_version = 0 if number <= old else APPLY_VERSION
        applied(state, [entry])
        ledger.apply(LedgerEntry(1, number, entry.SerializeToString(), 0.0))
        for key, history in ledger.services.items():
            service = state.services.get(key) or Service(key)
            found = {
                name: Owned(
                    instance_from_wire(model_pb2.Instance.FromString(told.encoded)), told.session_id
                )
                for name, told in service.instances.items()
            }
            assert found == history.now
            owners = {
                name: [owner.session_id for owner in service.owners_of(told)]
                for name, told in service.instances.items()
            }
            assert owners == {
                name: [instance.session_id for instance in owned]
                for name, owned in history.owners.items()
            }


@given(LOGS, st.integers(0, 60))
def test_a_snapshot_and_the_rest_of_the_log_make_the_same_state(
    log: list[log_pb2.Record], cut: int
) -> None:
    """A replica that starts from a snapshot is, byte for byte, one that applied everything."""
    straight = applied(ShardState(ShardId(0), make_part), log)
    before = applied(ShardState(ShardId(0), make_part), log[:cut])
    chunks = list(encode_chunks(capture(before)))
    restored = ShardState(ShardId(0), make_part)
    restore(restored, before.position, chunks)
    restored.validate()
    applied(restored, log[cut:])
    assert restored.position == straight.position
    assert restored.epoch_starts == straight.epoch_starts
    assert digest_chunks(restored) == digest_chunks(straight)


@given(LOGS, LOGS)
def test_a_captured_shard_is_immutable(
    log: list[log_pb2.Record], later: list[log_pb2.Record]
) -> None:
    """A captured state encodes the same despite later writes."""
    state = applied(ShardState(ShardId(0), make_part), log)
    expected = list(encode_chunks(capture(state)))
    captured = capture(state)
    applied(state, later)
    assert list(encode_chunks(captured)) == expected
