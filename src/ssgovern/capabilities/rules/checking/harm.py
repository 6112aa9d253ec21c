"""Finds the harm in a change of rules: what it exposes, and which decisions it undoes. Pure.

The primary refuses by these functions, and the review predicts that refusal by the same ones. All
documents that they compare belong to one service, and so are on one shard.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from math import inf

from ssgovern.capabilities.configuration.validating.formats import CompiledChange, HazardFinder
from ssgovern.capabilities.rules.checking.exposure import open_entries
from ssgovern.capabilities.rules.checking.hazards import Hazard
from ssgovern.sdk.configuration.hazards import ANY_AUDIENCE, ANY_CONSUMER, KEY_REVIVED, SWITCH_OFF
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import (
    GATEWAY_KINDS,
    ConsumerRule,
    EntryRule,
    RuleDocument,
    RuleSet,
)
from ssgovern.sdk.rules.language.parsing import read_canonical

Documents = Sequence[RuleDocument]


def finder_for(item: str) -> HazardFinder | None:
    """Return the function that finds the hazards of an item's change, if it can have any."""
    name = DocumentName.from_item(item)
    return _of_item if name and name.kind in (*GATEWAY_KINDS, "switch") else None


def holds_keys(item: str) -> bool:
    """Whether an item is a document of consumers."""
    name = DocumentName.from_item(item)
    return name is not None and name.kind == "consumer"


def _of_item(change: CompiledChange) -> list[ChangeWarning]:
    old, new = (_parsed([compiled]) for compiled in (change.before, change.after))
    kinds = {document.kind for document in (*old, *new)}
    siblings = [] if kinds == {"switch"} else _parsed(change.siblings)
    before, after = [*old, *siblings], [*new, *siblings]
    hazards = [*switches_turned_off(old, new, change.now_s)]
    if gained := gained_keys(new, before, change.now_s):
        # Most versions have none of these keys, and need not be parsed.
        keys = {key.encode() for key, _ in gained}
        for versions, movable in change.histories:
            if earlier := _parsed(form for form in versions if any(map(form.__contains__, keys))):
                hazards += revived_keys(new, [*before, *_parsed(movable)], earlier, change.now_s)
    exposed = exposures(before, after, change.now_s, with_paths="entry" in kinds)
    hazards += (hazard for hazard, is_new in exposed if is_new)
    return [hazard.warning(needs_acceptance=not hazard.is_noted) for hazard in hazards]


def _parsed(compiled: Iterable[bytes]) -> list[RuleDocument]:
    return [*filter(None, (read_canonical(form).document for form in compiled if form))]


# --- exposures -----------------------------------------------------------------------------


def exposures(
    before: Documents, after: Documents, now_s: float, *, with_paths: bool = True
) -> list[tuple[Hazard, bool]]:
    """Return the hazards of one gateway's documents, each with whether `before` lacked it."""

    def hazards_of(documents: Documents) -> Iterator[Hazard]:
        entries = RuleSet.of(documents, now_s).entries
        for entry in entries:
            if entry.auth.jwt and not entry.auth.jwt.audiences:
                problem = "accepts tokens that were issued for any application: set `audience`"
                yield Hazard(entry, ANY_AUDIENCE, problem)
        yield from _shared_keys(documents, now_s)
        yield from open_entries(entries) if with_paths else ()

    hazards = [*hazards_of(after)]
    stored = {hazard.identity for hazard in hazards_of(before)} if hazards else set()
    return [(hazard, hazard.identity not in stored) for hazard in hazards]


def team_of(document: RuleDocument) -> str:
    """Return a document's part, unless that only continues the gateway's common document."""
    return "" if document.part.isdecimal() else document.part


def admitting_any_key(document: RuleDocument) -> Iterator[Hazard]:
    """Yield the hazards that a document's entries have once another team has consumers."""
    for rule in document.rules:
        if isinstance(rule, EntryRule) and rule.auth.keys and not rule.auth.keys.consumers:
            remedy = "write `auth: {keys: {consumers: [NAME]}}`"
            yield Hazard(rule, ANY_CONSUMER, f"accepts the API keys of every team: {remedy}")


def _shared_keys(documents: Documents, now_s: float) -> Iterator[Hazard]:
    teams = {
        team_of(rule_document)
        for rule_document in documents
        if rule_document.kind == "consumer" and rule_document.rules
    }
    for document in documents:
        team = team_of(document)
        # Common consumers are meant for every entry, and the only team's for the common entries.
        if teams - {"", team} and (team or len(teams) > 1):
            hazards = admitting_any_key(document)
            yield from (hazard for hazard in hazards if hazard.rule.in_force(now_s))


# --- reversals -----------------------------------------------------------------------------


def switches_turned_off(before: Documents, after: Documents, now_s: float) -> Iterator[Hazard]:
    """Yield the switches that a change ends. They may have been turned on in an emergency."""
    kept = {rule.id for document in after for rule in document.rules if rule.in_force(now_s)}
    for rule in (
        rule for document in before if document.kind == "switch" for rule in document.rules
    ):
        if rule.in_force(now_s) and rule.id not in kept:
            remedy = "write `on: true`, or first run `ss-govern switch SERVICE NAME off`"
            yield Hazard(rule, SWITCH_OFF, f"is on, and this turns it off: {remedy}")


def gained_keys(
    after: Documents, before: Documents, now_s: float
) -> dict[tuple[str, float], ConsumerRule]:
    """Return the API keys, each with its end, that are new in `after` or valid for longer."""

    def keys_of(documents: Documents) -> Iterator[tuple[str, float, ConsumerRule]]:
        for rule in (rule for document in documents for rule in document.rules):
            if isinstance(rule, ConsumerRule) and rule.in_force(now_s):
                yield from ((key, rule.until_s or inf, rule) for key in rule.keys)

    ends = dict(sorted((key, end_s) for key, end_s, _ in keys_of(before)))
    return {(key, end_s): of for key, end_s, of in keys_of(after) if end_s > ends.get(key, -inf)}


def revived_keys(
    after: Documents, before: Documents, earlier: Documents, now_s: float
) -> Iterator[Hazard]:
    """Yield the consumers that get back a key, or a later end, which an earlier version had."""
    revoked = gained_keys(earlier, before, now_s)
    revived = (rule for key, rule in gained_keys(after, before, now_s).items() if key in revoked)
    for rule in dict.fromkeys(revived):
        remedy = "remove it from your file, and make a new one with `ss-govern consumers`"
        yield Hazard(rule, KEY_REVIVED, f"gets a revoked API key back: {remedy}")
