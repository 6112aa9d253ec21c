"""Releases across shards stay atomic wherever the publisher crashes."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest
from support.marks import sampled

from ssgovern.capabilities.configuration.item import Item
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.releasing.participant import PreparedItems
from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import LogPosition, Outcome, ServiceKey, ShardId
from ssgovern.model.topics import SCHEMA
from ssgovern.server.components import make_part
from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import log_pb2, model_pb2

A, B, RELEASE = (ServiceKey("prod", "default", name) for name in ("a.txt", "b.txt", "one"))


class Log:
    """One shard."""

    def __init__(self) -> None:
        self.state = ShardState(ShardId(0), make_part)
        self.state.apply(1, 1, log_pb2.Record(epoch_started=log_pb2.EpochStarted(node_id=1)))

    def apply(self, **change: object) -> Outcome:
        if "published" not in change:
            change = {"release": pb.ConfigReleaseEntry(**change)}  # type: ignore[arg-type]
        body = encode(pb.ConfigEntry(**change))  # type: ignore[arg-type]
        record = log_pb2.Record(
            time_ms=5, capability=log_pb2.CapabilityEntry(name="config", body=body)
        )
        outcome = self.state.apply(1, self.state.position.revision + 1, record)
        self.state.validate()
        return outcome

    def publish(self, key: ServiceKey, content: str, **fields: int) -> Outcome:
        return self.apply(published=published(key, content, **fields))

    def begin(self, name: str = RELEASE.service) -> pb.ConfigAttempt:
        outcome = self.apply(begun=pb.ConfigBegun(release=release_key(name)))
        assert outcome.error is None, outcome.error
        at = self.state.position
        return pb.ConfigAttempt(release=name, epoch=at.epoch, revision=at.revision)

    def prepare(
        self, attempt: pb.ConfigAttempt, key: ServiceKey, content: str, **fields: int
    ) -> pb.ConfigMember | SsGovernError:
        wanted = pb.ConfigPrepared(published=published(key, content, **fields), attempt=attempt)
        outcome = self.apply(prepared=wanted)
        return outcome.error or pb.ConfigMember.FromString(outcome.encoded)

    def decide(self, attempt: pb.ConfigAttempt, *members: pb.ConfigMember) -> SsGovernError | None:
        decided = pb.ConfigReleaseDecided(
            release=release_key(attempt.release), attempt=attempt, members=members
        )
        return self.apply(decided=decided).error

    def settle(self, attempt: pb.ConfigAttempt, key: ServiceKey, *members: pb.ConfigMember) -> None:
        release = pb.ConfigRelease(name=attempt.release, members=members) if members else None
        settled = pb.ConfigSettled(item=key_to_wire(key), attempt=attempt, release=release)
        assert self.apply(settled=settled).error is None

    @property
    def preparing(self) -> PreparedItems:
        part = self.state.part("config")
        assert isinstance(part, Items)
        return part.preparing

    def contents(self, key: ServiceKey) -> list[str]:
        topic = key._replace(group=f"config@@{key.group}")
        item = self.state.topic(topic)
        assert item is None or isinstance(item, Item)
        versions = () if item is None else item.versions
        return [pb.ConfigVersion.FromString(version).content.decode() for version in versions]


def release_key(name: str) -> model_pb2.ServiceKey:
    return key_to_wire(RELEASE._replace(service=name))


def published(key: ServiceKey, content: str, **fields: int) -> pb.ConfigPublished:
    version = pb.ConfigVersion(
        type="text",
        content=content.encode(),
        size_bytes=len(content),
        checksum=content.encode(),
        deleted=not content,
    )
    return pb.ConfigPublished(item=key_to_wire(key), version=version, versions_kept=100, **fields)


def member(found: pb.ConfigMember | SsGovernError) -> pb.ConfigMember:
    assert isinstance(found, pb.ConfigMember), found
    return found


def test_a_prepared_version_is_used_by_nobody() -> None:
    """A prepared version is invisible and locks its item until the release is settled."""
    log = Log()
    log.publish(A, "1")
    attempt = log.begin()
    prepared = member(log.prepare(attempt, A, "2"))
    assert (prepared.version, prepared.before) == (2, 1)
    assert member(log.prepare(attempt, A, "2")) == prepared
    assert log.contents(A) == ["1"]
    assert isinstance(log.publish(A, "3").error, OverloadedError)
    assert log.decide(attempt, prepared) is None
    assert log.contents(A) == ["1"]
    for _ in range(2):
        log.settle(attempt, A, prepared)
        assert log.contents(A) == ["1", "2"]
    assert log.publish(A, "3").error is None


def test_a_decision_holds_for_ever() -> None:
    """A release's decision is final, even after an abandoned name is reused."""
    log = Log()
    first = log.begin()
    prepared = member(log.prepare(first, A, "1"))
    assert log.decide(first) is None
    second = log.begin()
    assert isinstance(log.decide(first, prepared), RevisionConflictError)
    log.settle(first, A)
    assert log.contents(A) == []
    prepared = member(log.prepare(second, A, "2"))
    assert log.decide(second, prepared) is None
    assert log.decide(second, prepared) is None
    assert isinstance(log.decide(second), RevisionConflictError)
    begun = log.apply(begun=pb.ConfigBegun(release=key_to_wire(RELEASE)))
    assert isinstance(begun.error, RevisionConflictError)


def test_a_new_attempt_aborts_the_previous_one() -> None:
    log = Log()
    first, second = log.begin(), log.begin()
    prepared = member(log.prepare(first, A, "1"))
    assert isinstance(log.decide(first, prepared), RevisionConflictError)
    refused = log.prepare(second, A, "2")
    assert isinstance(refused, RevisionConflictError)
    assert refused.fields["release"] == "one"


def test_conditions_are_checked_at_prepare() -> None:
    """An item's version condition and existence are checked when it is prepared."""
    log = Log()
    log.publish(A, "1")
    attempt = log.begin()
    assert isinstance(log.prepare(attempt, A, "2", if_version=2), RevisionConflictError)
    assert isinstance(log.prepare(attempt, B, ""), NotFoundError)
    deleted = member(log.prepare(attempt, A, "", if_version=1))
    assert deleted.deleted
    log.settle(attempt, A, deleted)
    assert log.contents(A) == ["1", ""]


def test_a_schema_and_its_item_wait_for_each_other() -> None:
    """A schema cannot change while a version of its item is prepared."""
    log = Log()
    schema = A._replace(service=A.service + SCHEMA)
    attempt = log.begin()
    prepared = member(log.prepare(attempt, A, "1"))
    assert isinstance(log.publish(schema, "{}").error, OverloadedError)
    assert isinstance(log.prepare(attempt, schema, "{}"), InvalidArgumentError)
    assert isinstance(log.prepare(log.begin("two"), schema, "{}"), RevisionConflictError)
    log.settle(attempt, A, prepared)
    assert log.publish(schema, "{}", compared_with=1).error is None


def test_a_late_request_publishes_nothing_twice() -> None:
    """A prepare that arrives after the release was settled publishes nothing."""
    log = Log()
    attempt = log.begin()
    prepared = member(log.prepare(attempt, A, "1"))
    log.decide(attempt, prepared)
    log.settle(attempt, A, prepared)
    log.publish(A, "2")
    late = member(log.prepare(attempt, A, "1"))
    assert late != prepared
    log.settle(attempt, A, prepared)
    assert log.contents(A) == ["1", "2"]


def test_a_snapshot_includes_releases_in_progress() -> None:
    """Prepared versions and decisions survive a snapshot, even for new items."""
    log = Log()
    log.publish(A, "1")
    attempt = log.begin()
    parts = [member(log.prepare(attempt, key, "2")) for key in (A, B)]
    for _ in range(2):
        before, log.state = log.state, ShardState(ShardId(0), make_part)
        restore(log.state, before.position, encode_chunks(capture(before)))
        log.state.validate()
        assert digest_chunks(log.state) == digest_chunks(before)
        log.decide(attempt, *parts)
    for key in (A, B):
        log.settle(attempt, key, *parts)
    assert (log.contents(A), log.contents(B)) == (["1", "2"], ["2"])


def steps(logs: dict[ServiceKey, Log], name: str) -> Iterator[None]:
    """Run a publisher that yields between log entries."""
    attempt = logs[RELEASE].begin(name)
    yield
    parts = []
    for key in (A, B):
        part = logs[key].prepare(attempt, key, name)
        yield
        if isinstance(part, SsGovernError):
            logs[RELEASE].decide(attempt)
            return
        parts.append(part)
    if logs[RELEASE].decide(attempt, *parts) is not None:
        return
    yield
    for key in (A, B):
        logs[key].settle(attempt, key, *parts)
        yield


def settle_all(logs: dict[ServiceKey, Log], *, abandon: bool) -> None:
    """Settle prepared items as nodes do for dead publishers."""
    releases = logs[RELEASE].preparing.releases
    if abandon:
        for attempt in list(releases.undecided.values()):
            logs[RELEASE].decide(to_wire(attempt.release, attempt.began))
    for key in (A, B):
        for attempt in [prepared.attempt for prepared in logs[key].preparing.prepared.values()]:
            there = releases.get(RELEASE._replace(service=attempt.release))
            wanted = to_wire(attempt.release, attempt.began)
            if there is None or there.attempt != attempt:
                logs[key].settle(wanted, key)
            elif there.released is not None:
                logs[key].settle(wanted, key, *there.released.members)


def to_wire(release: str, began: LogPosition) -> pb.ConfigAttempt:
    return pb.ConfigAttempt(release=release, epoch=began.epoch, revision=began.revision)


@pytest.mark.parametrize("seed", range(sampled(200)))
def test_releases_are_atomic_under_crashes(seed: int) -> None:
    """Items in different shards get the same releases, however publishers interleave or die."""
    rng = random.Random(seed)
    logs = {key: Log() for key in (A, B, RELEASE)}
    publishers = [steps(logs, f"release-{number}") for number in range(4)]
    for _ in range(rng.randint(1, 40)):
        if rng.random() < 0.2:
            settle_all(logs, abandon=rng.random() < 0.3)
        elif publishers:
            publisher = rng.choice(publishers)
            if next(publisher, 0) == 0 or rng.random() < 0.05:
                publishers.remove(publisher)
    for _ in range(2):
        settle_all(logs, abandon=True)
    assert logs[A].contents(A) == logs[B].contents(B)
    assert not any(
        log.preparing.prepared or log.preparing.releases.undecided for log in logs.values()
    )
