"""Refuses a change that has a hazard which its publisher has not accepted.

The item's primary decides, so every interface and protocol meets the same check. Only a hazard that
the change brings about counts, so a stored hazard never blocks an unrelated or urgent change.

No log entry decides this. Of two concurrent versions, each is checked as if it came first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from ssgovern.capabilities.configuration.item import PRESENT, Item
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.capabilities.configuration.validating.formats import (
    CompiledChange,
    CompiledHistory,
    HazardFinder,
    claim_on,
)
from ssgovern.capabilities.configuration.version_blocks import unpack_all
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.hazards import (
    EMPTY_SECRET,
    Severity,
    check_accepted,
    refuse_unless_accepted,
    severity_of,
)
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.wire.pb import configuration_pb2 as pb


class _StoredHistory(NamedTuple):
    """A copy of an item's history, which a worker thread may read."""

    stored: tuple[bytes, ...]
    oldest: int
    movable: tuple[bytes, ...]


def check_hazards(
    call: NativeRequest[Any],
    key: ServiceKey,
    sent: pb.ConfigVersion,
    version: pb.ConfigVersion,
    then: Callable[[], None],
    release: pb.ConfigAttempt | None = None,
    *,
    force: bool = False,
) -> None:
    """Call `then` unless a compiled `version` is harmful, and record in it what `sent` accepts.

    `force` means that the publisher changes the item's siblings too.
    """
    service: ConfigService = call.service
    claim = claim_on(key.service)
    format_ = None if claim is None else claim.format()
    find = format_.hazards(key.service) if format_ and format_.hazards else None
    if claim is None or format_ is None or find is None or not (version.compiled or sent.deleted):
        then()
        return
    item, is_edit = service.item_named(key), sent.keep.proposal
    present = None if item is None else item.present
    accepted = {*sent.accepted}
    if item is not None and sent.restores and (restored := item.decoded(sent.restores)):
        # Promoting a trial needs no second acceptance.
        is_trial = restored.version == item.last and restored.HasField("audience")
        accepted.update(restored.accepted if is_trial else ())
    histories = [
        _StoredHistory(
            tuple(other.stored), other.oldest, () if other is item else _movable(other, force)
        )
        for other in (() if is_edit else service.revocation_records(key, claim))
    ]
    siblings = service.siblings(key, claim.prefix, release)
    before = b"" if present is None else present.compiled
    change = CompiledChange(before, version.compiled, (), siblings, service.wall_ms() / 1000)

    def decide(hazards: list[ChangeWarning]) -> None:
        # An edit's author has seen the present version, and so undoes nothing by accident.
        harmless = (Severity.ADVICE, Severity.REVERSAL) if is_edit else (Severity.ADVICE,)
        hazards = [hazard for hazard in hazards if severity_of(hazard.code) not in harmless]
        check_accepted(hazards, accepted)
        version.accepted[:] = sorted({hazard.code for hazard in hazards})
        then()

    stored = (version for history in histories for version in history.stored)
    is_long = format_.is_long(version.compiled, [before, *siblings, *stored])
    call.compute(_with_histories, find, change, histories, then=decide, long=is_long)


def check_secret_kept(
    service: ConfigService, key: ServiceKey, request: pb.PublishConfigRequest
) -> None:
    """Refuse to replace a secret's content by nothing, which nobody would see in a diff."""
    sent = request.version
    if sent.content or sent.deleted or sent.restores:
        return
    item = service.item_named(key)
    present = None if item is None else item.present
    if (
        present is not None
        and present.size_bytes
        and (present.secret or sent.secret or request.secret)
    ):
        message = f"the secret {key.service} would be empty"
        refuse_unless_accepted(EMPTY_SECRET, message, sent.accepted)


def _movable(sibling: Item, force: bool) -> tuple[bytes, ...]:
    """Return the versions of a sibling whose content another item may take over.

    A release replaces the present version. A rename deletes it first, and a publisher that changes
    several items may have replaced it a moment ago.
    """
    numbers = [sibling.number_of(PRESENT)]
    if force or not sibling.newest:
        numbers.append(sibling.last - 1)
    return tuple(version.compiled for version in map(sibling.decoded, numbers) if version)


def _with_histories(
    find: HazardFinder, change: CompiledChange, histories: Sequence[_StoredHistory]
) -> list[ChangeWarning]:
    def in_force(history: _StoredHistory) -> Iterator[bytes]:
        for version in map(pb.ConfigVersion.FromString, unpack_all(history.stored, history.oldest)):
            if not version.HasField("audience"):
                yield version.compiled

    compiled = [CompiledHistory(in_force(history), history.movable) for history in histories]
    return find(change._replace(histories=compiled))
