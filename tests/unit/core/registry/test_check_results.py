"""How checks and their results change a shard's state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from support.builders import ORDERS, Shard, deregistered, ended, registered, updated

from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import NotFoundError
from ssgovern.server.components import make_part
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2
from ssgovern.wire.pb.model_pb2 import CHECK_STATE_CRITICAL, CHECK_STATE_PASSING
from ssgovern.wire.records import APPLY_VERSION, CHECKS_TAG_BYTE


@pytest.fixture
def shard() -> Iterator[Shard]:
    """A shard with the latest apply version; teardown also checks a snapshot round trip."""
    shard = Shard(APPLY_VERSION)
    yield shard
    shard.state.validate()
    copy = ShardState(shard.state.shard, make_part)
    restore(copy, shard.state.position, encode_chunks(capture(shard.state)))
    copy.validate()
    assert digest_chunks(copy) == digest_chunks(shard.state)
    assert list(copy.checked) == list(shard.state.checked)


def checked(session: str, *, persistent: bool = False, **fields: Any) -> log_pb2.Record:
    check = model_pb2.Check(id="c", **{"kind": model_pb2.CHECK_KIND_HTTP, **fields})
    return registered(session, "a", checks=[check], persistent=persistent)


def result(state: model_pb2.CheckState, revision: int = 1, time_ms: int = 0) -> log_pb2.Record:
    change = log_pb2.CheckChanged(
        service=key_to_wire(ORDERS),
        instance_id="a",
        check_id="c",
        check_revision=revision,
        state=state,
        output="why",
    )
    return log_pb2.Record(time_ms=time_ms, check_changed=change)


def told(shard: Shard) -> model_pb2.Instance:
    return model_pb2.Instance.FromString(shard.state.services[ORDERS].instances["a"].encoded)


def test_the_shortcut_to_checks_knows_their_tag() -> None:
    """The byte that the hot path searches for starts the encoding of a check."""
    assert model_pb2.Instance(checks=[model_pb2.Check()]).SerializeToString()[0] == CHECKS_TAG_BYTE


def test_registering_again_keeps_the_result(shard: Shard) -> None:
    """The same id and kind keep their result; another kind starts from the registered state."""
    shard.apply(checked("s"), result(CHECK_STATE_PASSING), checked("s"))
    assert (told(shard).unhealthy, told(shard).revision) == (False, 2)
    shard.apply(checked("s", target="other"))
    assert (told(shard).unhealthy, told(shard).checks[0].output) == (False, "why")
    shard.apply(checked("s", kind=model_pb2.CHECK_KIND_TCP))
    assert told(shard).unhealthy
    shard.apply(registered("s", "a"))
    assert not told(shard).unhealthy
    assert not shard.state.checked


def test_a_result_applies_only_to_its_own_registration(shard: Shard) -> None:
    """A result is rejected after its check was redefined, even in a header, or registered anew."""
    shard.apply(checked("s"), checked("s", headers={"a": "SECRET"}))
    assert b"SECRET" not in told(shard).SerializeToString()
    assert isinstance(shard.apply(result(CHECK_STATE_PASSING)).error, NotFoundError)
    shard.apply(deregistered("s", "a"), checked("s", headers={"a": "SECRET"}))
    assert isinstance(shard.apply(result(CHECK_STATE_PASSING, 2)).error, NotFoundError)
    assert told(shard).unhealthy


def test_a_failing_instance_keeps_its_owners(shard: Shard) -> None:
    """A second owner joins a failing instance, and results survive a change of owner."""
    shard.apply(checked("one"), checked("two"))
    assert len(shard.state.owned) == 2
    shard.apply(result(CHECK_STATE_PASSING), ended("two"), checked("three"))
    assert (told(shard).unhealthy, told(shard).revision) == (False, 3)
    shard.apply(result(CHECK_STATE_CRITICAL, time_ms=7), updated("one", "a", weight=1.0))
    assert (told(shard).unhealthy_since_ms, shard.state.lost_in) == (7, {})


def test_a_passing_check_does_not_replace_a_lost_owner(shard: Shard) -> None:
    """A persistent instance whose session ended stays unhealthy until it is registered again."""
    shard.apply(checked("s", persistent=True), ended("s"), result(CHECK_STATE_PASSING))
    assert (told(shard).unhealthy, told(shard).unhealthy_since_ms) == (True, 1000)
    assert shard.state.lost_in
    shard.apply(checked("t", persistent=True))
    assert not told(shard).unhealthy


def test_an_operator_edits_a_failing_instance_that_never_had_an_owner(shard: Shard) -> None:
    """A failing check does not make an ownerless instance count as lost."""
    shard.apply(checked("", persistent=True), updated("op", "a", any_owner=True, weight=1.0))
    assert (told(shard).weight, told(shard).HasField("own")) == (1.0, False)
    assert told(shard).unhealthy


def test_checks_stored_under_older_rules_are_never_run(shard: Shard) -> None:
    """An older node stored checks without validating them, so they have no effect."""
    shard.apply_version = 1
    shard.apply(checked("s", origin="10.9.9.9"))
    shard.apply_version = APPLY_VERSION
    shard.apply(updated("s", "a", weight=1.0))
    assert (told(shard).unhealthy, shard.state.checked) == (False, {})
