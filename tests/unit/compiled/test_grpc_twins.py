"""The twins of the gRPC front agree with their references. `TWIN_SEEDS` chooses the seeds."""

from __future__ import annotations

import gc
import random
import sys
from types import SimpleNamespace

import pytest
from random_calls import MESSAGE_BYTES_MAX, RandomClient, envelope, health_check
from test_twin_codecs import assert_agree, maybe_damaged
from test_twins_in_histories import FIRST, LAST, OF_GRPC

from ssgovern import compiled, limits
from ssgovern.errors import RemoteProtocolError
from ssgovern.protocols.nacos.grpc.payload import open_envelope, write_payload
from ssgovern.protocols.nacos.grpc.requests import GrpcRequests
from ssgovern.transport.http2 import PREFACE, CallStatus, GrpcCall, Http2Server

pytestmark = pytest.mark.usefixtures("twins")

CONNECTIONS_PER_SEED = 3


def state_of(value: object) -> object:
    """Return a copy that has every slot, and tells a boolean from a number."""
    if isinstance(value, bytes | bytearray | memoryview):
        return type(value), bytes(value)
    if isinstance(value, int | str | None):
        return type(value), value
    if isinstance(value, dict):
        value = list(value.items())
    if hasattr(value, "__iter__"):
        return [state_of(element) for element in value]
    return [state_of(getattr(value, name)) for name in getattr(value, "__slots__", ())]


def converse(seed: int) -> list[object]:
    """Play one connection, as the Nacos port or a collector; return all that can be seen."""
    rng, seen, calls = random.Random(seed), list[object](), list[GrpcCall]()
    on_call = (
        (lambda call, headers: seen.append((call.id, dict(headers)))) if seed % 3 == 0 else None
    )
    refusal = "wrong port" if seed % 17 == 0 else ""
    server = Http2Server(on_call, message_bytes_max=MESSAGE_BYTES_MAX, refusal=refusal)
    client = RandomClient(rng)
    unsent = PREFACE + client.first()
    for step in range(80):
        unsent += b"".join(client.frames() for _ in range(rng.randrange(5)))
        size = rng.randrange(len(unsent) + 1) if rng.random() < 0.1 else len(unsent)
        try:
            inputs = server.receive(unsent[:size])
        except RemoteProtocolError as error:
            return [*seen, error.message, server.take_output()]
        unsent = unsent[size:]
        calls += (call for call, _ in inputs)
        while calls and rng.random() < 0.8:
            call = calls.pop(rng.randrange(len(calls)))
            if rng.random() < 0.9:
                server.send(call, bytes(rng.choice((5, 100, 101) * 9 + (16_384, 16_385))))
            if call.id > 1:
                server.end(call, rng.choice(list(CallStatus)))
            if step % 10 == 0:
                seen.append(state_of(call))
        if rng.random() < 0.003:
            server.go_away()
        seen += [(call.id, message) for call, message in inputs], server.take_output()
        if step % 10 == 9:
            seen.append(state_of(server))
    return seen


def begin(*arguments: object) -> object:
    """Return the result of `GrpcRequests.begin`, and the responses that it has counted."""
    requests, counted = object.__new__(GrpcRequests), list[str]()
    requests._context = SimpleNamespace(count=counted.append)
    begun = requests.begin(*arguments)
    return begun if isinstance(begun, bytes) else begun.type, counted


def compare_envelopes(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(30):
        assert_agree(open_envelope, maybe_damaged(rng, envelope(rng)))
        assert_agree(begin, maybe_damaged(rng, health_check(rng)), "1", rng.random() < 0.9)
        name = rng.choice(("", "HealthCheckResponse", "é", "\ud800", "x" * 125, "x" * 126))
        assert_agree(write_payload, name, bytes(rng.choice((0, 125, 126, 128, 16_384))))


def test_connections_and_envelopes_agree(monkeypatch: pytest.MonkeyPatch) -> None:
    """Random connections give the same inputs, output, state and errors, and use every twin."""
    monkeypatch.setattr(limits, "GRPC_CALLS_MAX", 12)
    before = compiled.handled_calls()
    for seed in range(FIRST * CONNECTIONS_PER_SEED, (LAST + 1) * CONNECTIONS_PER_SEED):
        with compiled.references_only():
            expected = converse(seed)
        is_same = converse(seed) == expected
        assert is_same, f"the connection {seed} differs"
        compare_envelopes(seed)
    assert [name for name in OF_GRPC if compiled.handled_calls()[name] < before[name] + 20] == []


def test_they_leak_no_objects() -> None:
    """Playing the same connections again leaves no more memory allocated."""

    def blocks_after_playing() -> int:
        for seed in range(6):
            converse(seed)
            compare_envelopes(seed)
        gc.collect()
        return sys.getallocatedblocks()

    blocks_after_playing()
    before = blocks_after_playing()
    assert blocks_after_playing() - before < 40
