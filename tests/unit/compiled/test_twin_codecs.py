"""Compiled decoders and encoders agree with their references on any input, valid or not."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest
import random_requests
from random_histories import dump

from ssgovern import compiled, limits
from ssgovern.collector.ingest.span_groups import group_spans
from ssgovern.core.replication.proposals import NO_WAITER, Proposal
from ssgovern.core.replication.runs import decode_runs, encode_run
from ssgovern.core.storage.format import LogEntry, encode_records
from ssgovern.core.storage.wal import _note_ends
from ssgovern.model import ServiceKey, ShardId
from ssgovern.wire.codec import encode
from ssgovern.wire.handmade import registered_record
from ssgovern.wire.pb import log_pb2
from ssgovern.wire.records import PartRecord, decode_record, encode_record

ROUNDS = 1_500
EDGES = (0, 1, 127, 128, 255, 256, 2**16 - 1, 2**16, 2**32 - 1, 2**32, 2**63 - 1, 2**63, 2**64, -1)


def result_of(function: Callable[..., object], *arguments: object) -> object:
    try:
        return dump(function(*arguments), {})
    except Exception as error:  # noqa: BLE001 - the error is the result that is compared
        return type(error), str(error)


def assert_agree(function: Callable[..., object], *arguments: object) -> None:
    with compiled.references_only():
        expected = result_of(function, *arguments)
    assert result_of(function, *arguments) == expected, arguments


def number(rng: random.Random) -> Any:
    return rng.choice(EDGES) if rng.random() < 0.15 else rng.randrange(200)


def maybe_damaged(rng: random.Random, encoded: bytes) -> bytes:
    return random_requests.damaged(rng, encoded) if rng.random() < 0.5 else encoded


@pytest.mark.usefixtures("twins")
def test_records_are_decoded_alike() -> None:
    """A record from a log gives the same fields or the same error."""
    rng, key = random.Random(1), ServiceKey("prod", "default", "pay")
    for _ in range(ROUNDS):
        instance, session = random_requests.instance(rng), rng.randbytes(rng.choice((0, 16)))
        body = registered_record(abs(number(rng)), key, instance, session, rng.randrange(3))
        assert_agree(decode_record, maybe_damaged(rng, body))


@pytest.mark.usefixtures("twins")
def test_spans_are_read_alike() -> None:
    """Spans give the same groups or the same error, and the twin takes part."""
    rng, before = random.Random(9), compiled.handled_calls()["group_spans"]
    for _ in range(ROUNDS):
        spans = [random_requests.otlp_span(rng) for _ in range(rng.choice((0, 1, 1, 1, 2)))]
        spans = [maybe_damaged(rng, span) for span in spans] * rng.choice((1, 2))
        earliest_us, latest_us = rng.choice((0, 0, 0, 1, 2, -1)), rng.choice((1, 2, *[1 << 50] * 9))
        assert_agree(group_spans, spans, earliest_us, 1 << 40, latest_us, rng.choice((0, 1, 7)))
    assert compiled.handled_calls()["group_spans"] > before + ROUNDS // 4


@pytest.mark.usefixtures("twins")
def test_runs_are_encoded_and_decoded_alike() -> None:
    """Numbers at the edge of their fields and damaged runs give the same bytes, runs or errors."""
    rng = random.Random(3)
    record = log_pb2.Record()
    for _ in range(ROUNDS):
        entries = [
            Proposal(ShardId(0), 1, 1, rng.randbytes(rng.randrange(9)), record, NO_WAITER)
            for _ in range(rng.randrange(3))
        ]
        run = number(rng), number(rng), number(rng), number(rng), entries
        assert_agree(encode_run, run)
        if isinstance(encoded := result_of(encode_run, run), bytes):
            assert_agree(decode_runs, maybe_damaged(rng, encoded * rng.randrange(3)))


@pytest.mark.usefixtures("twins")
def test_wal_records_are_encoded_alike(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every length, alignment and position gives zlib's checksum; excess gives the same error."""
    monkeypatch.setattr(limits, "WAL_RECORD_BYTES_MAX", 66)
    rng = random.Random(4)
    for _ in range(ROUNDS):
        entries = [
            LogEntry(
                number(rng), number(rng), number(rng), rng.randbytes(rng.randrange(70)), number(rng)
            )
            for _ in range(rng.randrange(4))
        ]
        assert_agree(
            _note_ends, [entry._replace(kind=rng.choice((1, 1, 2, 4))) for entry in entries], {}
        )
        assert_agree(encode_records, entries, number(rng), number(rng), number(rng))


@pytest.mark.usefixtures("twins")
def test_any_way_of_calling_reaches_the_reference() -> None:
    """Keywords, iterators and wrong arguments work, or fail, as they do in Python."""
    entries = [LogEntry(1, 2, 3, b"body")]
    expected = encode_records(entries, 4, 5, 6)
    assert encode_records(iter(entries), 4, salt=6, synced_lsn=5) == expected
    for arguments in ((), (entries,), (None, 4, 5, 6), ([None], 4, 5, 6), (entries, "4", 5, 6)):
        assert_agree(encode_records, *arguments)


@pytest.mark.parametrize("body", [b"", b"x", b"x" * 20_000], ids=len)
@pytest.mark.parametrize(("time_ms", "apply_version"), [(0, 0), (1_700_000_000_000, 2)])
def test_a_part_record_is_encoded_as_by_protobuf(
    body: bytes, time_ms: int, apply_version: int
) -> None:
    """The log holds the same bytes as before capabilities' records had a class of their own."""
    entry = log_pb2.CapabilityEntry(name="config", body=body)
    expected = encode(
        log_pb2.Record(time_ms=time_ms, apply_version=apply_version, capability=entry)
    )
    record = PartRecord("config", body, time_ms, apply_version)
    assert encode_record(record) == expected
    with compiled.references_only():
        assert encode_record(record) == expected
