"""Applying configuration entries: each item's versions are numbered without gaps."""

from __future__ import annotations

import hashlib

import pytest

from ssgovern.capabilities.configuration.item import Item
from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import NotFoundError, RevisionConflictError
from ssgovern.model import LogPosition, Outcome, ServiceKey, ShardId, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.server.components import make_part
from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import log_pb2

KEY = ServiceKey("prod", "default", "orders.yaml")
TOPIC = topic_of("config", KEY)


class Log:
    """One shard to which entries of the configuration are applied."""

    def __init__(self) -> None:
        self.state = ShardState(ShardId(0), make_part)
        started = log_pb2.Record(epoch_started=log_pb2.EpochStarted(node_id=1))
        self.state.apply(1, 1, started)

    def publish(
        self,
        content: str = "",
        *,
        if_version: int | None = None,
        kept: int = 100,
        key: ServiceKey = KEY,
        compared_with: int = 0,
        time_ms: int = 5,
        kept_after_ms: int = 0,
        **fields: object,
    ) -> Outcome:
        raw = content.encode()
        said = {"type": "text", "content": raw, "size_bytes": len(raw)} if content else {}
        version = pb.ConfigVersion(**said, **fields)  # type: ignore[arg-type]
        if content:
            version.checksum = hashlib.sha256(raw).digest()
        entry = pb.ConfigEntry(
            published=pb.ConfigPublished(
                item=key_to_wire(key),
                version=version,
                if_version=if_version,
                versions_kept=kept,
                kept_after_ms=kept_after_ms,
                compared_with=compared_with,
            )
        )
        record = log_pb2.Record(
            time_ms=time_ms, capability=log_pb2.CapabilityEntry(name="config", body=encode(entry))
        )
        outcome = self.state.apply(1, self.state.position.revision + 1, record)
        self.state.validate()
        return outcome

    @property
    def item(self) -> Item:
        item = self.state.topic(TOPIC)
        assert isinstance(item, Item)
        return item

    @property
    def contents(self) -> list[tuple[int, str]]:
        versions = (pb.ConfigVersion.FromString(version) for version in self.item.versions)
        return [(version.version, version.content.decode()) for version in versions]


def number(outcome: Outcome) -> int:
    assert outcome.error is None, outcome.error
    return pb.ConfigVersion.FromString(outcome.encoded).version


def test_a_publish_validated_against_a_stale_version_is_rejected() -> None:
    """A publish is rejected if the matching schema or item changed during validation."""
    log, schema = Log(), KEY._replace(service="orders.yaml.schema.json")
    assert number(log.publish("a")) == 1
    refused = log.publish("{}", key=schema).error
    assert isinstance(refused, RevisionConflictError)
    assert "the item that it describes changed during validation" in refused.message
    assert number(log.publish("{}", key=schema, compared_with=1)) == 1
    refused = log.publish("b").error
    assert isinstance(refused, RevisionConflictError)
    assert "its schema changed" in refused.message
    assert refused.fields == {"version": "1"}
    assert number(log.publish("b", compared_with=1)) == 2
    assert number(log.publish(deleted=True)) == 3


def test_versions_follow_each_other() -> None:
    """Publishing, deleting and restoring each create the next version."""
    log = Log()
    assert number(log.publish("a")) == 1
    assert number(log.publish("b")) == 2
    assert number(log.publish(deleted=True)) == 3
    assert log.item.present is None
    assert number(log.publish(restores=1)) == 4
    assert log.contents == [(1, "a"), (2, "b"), (3, ""), (4, "a")]


def test_a_retried_publish_creates_no_version() -> None:
    """A retried publish or delete creates no new version, with or without a condition."""
    log = Log()
    log.publish("a")
    assert number(log.publish("b", if_version=1)) == 2
    repeated = log.publish("b", if_version=1)
    assert (number(repeated), repeated.instance_revision) == (2, 3)
    assert number(log.publish("b")) == 2
    log.publish(deleted=True, if_version=2)
    for said in ({}, {"if_version": 2}):
        assert number(log.publish(deleted=True, **said)) == 3


def test_a_condition_that_does_not_hold_changes_nothing() -> None:
    """A failed `if_version` changes nothing, and the error names the current version."""
    log = Log()
    log.publish("a", if_version=0)
    refused = log.publish("c", if_version=0).error
    assert isinstance(refused, RevisionConflictError)
    assert "it is at version 1" in refused.message
    assert isinstance(log.publish("c", if_version=2).error, RevisionConflictError)
    assert log.contents == [(1, "a")]


def test_missing_versions_cannot_be_deleted_or_restored() -> None:
    """Deleting a missing item, or restoring a missing or trimmed version, fails."""
    log = Log()
    assert isinstance(log.publish(deleted=True).error, NotFoundError)
    assert isinstance(log.publish(restores=1).error, NotFoundError)
    for content in "abc":
        log.publish(content, kept=2)
    assert log.contents == [(2, "b"), (3, "c")]
    refused = log.publish(restores=1).error
    assert refused is not None
    assert "2 is the oldest kept" in refused.message


TEN = pb.ConfigAudience(percent=10)


def told(log: Log) -> dict[str, str]:
    return {
        name: pb.ConfigVersion.FromString(version.encoded).content.decode()
        for name, version in log.item.documents.items()
    }


def test_a_version_is_on_trial_beside_the_present_one() -> None:
    """A trial version coexists with the current one until it is promoted or abandoned."""
    log = Log()
    assert isinstance(log.publish("a", audience=TEN).error, NotFoundError)
    log.publish("a")
    assert number(log.publish("b", audience=TEN)) == 2
    assert told(log) == {"": "a", "trial": "b"}
    assert number(log.publish("b", audience=TEN)) == 2
    assert isinstance(log.publish("c", if_version=1).error, RevisionConflictError)
    assert number(log.publish(restores=2, audience=pb.ConfigAudience(percent=50))) == 3
    log.state.take_changes()
    assert number(log.publish(restores=3, if_version=3)) == 4
    assert number(log.publish(restores=3, if_version=3)) == 4
    assert told(log) == {"": "b"}
    [change] = log.state.take_changes()
    assert (list(change.upserted), list(change.removed)) == ([""], ["trial"])
    log.publish("c", audience=TEN)
    assert number(log.publish(restores=4)) == 6
    assert told(log) == {"": "b"}


def test_many_trials_do_not_push_the_present_version_out() -> None:
    log = Log()
    log.publish("a")
    for content in "bcd":
        log.publish(content, kept=2, audience=TEN)
    assert log.contents == [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
    log.publish("e", kept=2)
    assert log.contents == [(4, "d"), (5, "e")]


@pytest.mark.parametrize("chunk_bytes", [1, 1 << 20])
def test_a_snapshot_restores_all_versions(
    chunk_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A snapshot restores all versions at any chunk size, and numbering continues."""
    monkeypatch.setattr("ssgovern.limits.SNAPSHOT_CHUNK_BYTES", chunk_bytes)
    monkeypatch.setattr("ssgovern.capabilities.configuration.log._PIECE_BYTES", chunk_bytes)
    log = Log()
    log.publish("a")
    log.publish("b" * 40_000)
    log.publish("c", audience=TEN)
    before = log.state
    log.state = ShardState(ShardId(0), make_part)
    restore(log.state, before.position, encode_chunks(capture(before)))
    log.state.validate()
    assert digest_chunks(log.state) == digest_chunks(before)
    assert log.item.documents == before.topics_like(TOPIC).topics[TOPIC].documents  # type: ignore[union-attr]
    assert number(log.publish("d")) == 4


def test_followers_catch_up_from_their_position() -> None:
    """A follower catches up from its position; large content is omitted and flagged."""
    log = Log()
    log.publish("a")
    known = log.state.position
    assert log.state.catch_up(TOPIC, known).kind == "current"
    log.publish("b" * 40_000)
    missing = log.state.catch_up(TOPIC, known)
    [told] = missing.upserted
    version = pb.ConfigVersion.FromString(told)
    assert (version.version, version.content, version.content_elsewhere) == (2, b"", True)
    [change] = log.state.take_changes()
    assert (change.topic, change.whole) == (log.item, True)
    log.publish(deleted=True)
    assert log.state.catch_up(TOPIC, known).upserted == []
    assert log.state.catch_up(topic_of("config", KEY._replace(service="x")), LogPosition(0, 0)) == (
        "snapshot",
        0,
        log.state.position.revision,
        [],
        [],
    )


def test_a_services_items_share_its_shard() -> None:
    """An item named `@service/...` is in that service's shard; other names are spread out."""
    home = shard_of("prod", "shop", "com.acme/Orders")
    assert shard_of("prod", "config@@shop", "@com.acme/Orders/routes.yaml") == home
    others = {shard_of("prod", "config@@shop", f"com.acme/Orders/{n}") for n in range(50)}
    assert len(others) > 10


def test_young_versions_are_kept_beyond_their_number() -> None:
    """Recent versions are kept beyond the count limit until they age out."""
    log = Log()
    for moment in range(1, 7):
        log.publish(str(moment), kept=2, time_ms=moment * 10, kept_after_ms=moment * 10 - 35)
    assert [version for version, _ in log.contents] == [3, 4, 5, 6]
    log.publish("7", kept=2, time_ms=1_000, kept_after_ms=965)
    assert [version for version, _ in log.contents] == [6, 7]


@pytest.mark.parametrize("kept", [1, 4, 5, 7, 100])
def test_packed_versions_read_as_published(kept: int) -> None:
    """Packed history reads back unchanged after trimming, a restore, or an oversized version."""
    log, published = Log(), []
    for version in range(1, 24):
        content = f"{version}," * (20_000 if version == 10 else version)
        log.publish(content, kept=kept)
        published.append((version, content))
        if version == 15:
            before, log.state = log.state, ShardState(ShardId(0), make_part)
            restore(log.state, before.position, encode_chunks(capture(before)))
        assert log.contents == published[-kept:]
    if kept == 100:
        assert len(set(map(id, log.item.stored[12:20]))) == 2
