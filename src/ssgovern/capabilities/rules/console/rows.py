"""Arranges documents, rules and clients as the rows that the templates show. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.bilingual import Language
from ssgovern.capabilities.rules import sentences
from ssgovern.capabilities.rules.checking.yaml_edits import rewritten
from ssgovern.capabilities.rules.console import canaries, forms
from ssgovern.capabilities.rules.console.fields import STICKY
from ssgovern.capabilities.rules.enforcement.followers import (
    RuleFollower,
)
from ssgovern.capabilities.rules.store import StoredDocument
from ssgovern.sdk.rules.enforcers.reports import unobeyed
from ssgovern.sdk.rules.enforcers.sdk import features_of
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import KINDS, RouteRule, Rule, in_order
from ssgovern.sdk.rules.language.parsing import as_written


class RuleRow(NamedTuple):
    """A rule with its document."""

    stored: StoredDocument
    rule: Rule
    written: forms.Plain
    """The rule's data as its author wrote it."""
    state: str
    """on, off or ended."""

    def sentence(self, language: Language) -> str:
        """Say what the rule does, and to which requests."""
        return sentences.sentence(self.rule, language)

    @property
    def yaml(self) -> str:
        """The rule's fields, without the comments of its document."""
        return rewritten("", self.written)


class CanaryRow(NamedTuple):
    """The sliders of one route."""

    name: DocumentName
    version: int
    position: int
    """The rule's position in its document, or 0 for a new rule."""
    title: str
    sticky: str
    sides: list[canaries.CanarySide]


class FollowerRow(NamedTuple):
    """A client, and the rules that it has not applied or does not support."""

    follower: RuleFollower
    behind: list[str]
    """The titles of the documents that are outdated in this client."""
    unknown: list[str]
    """The features that the rules use and this client does not support."""


def written_rules(document: forms.Plain) -> list[forms.Plain]:
    """Return the data of each rule of a valid document. A lane document is a single rule."""
    return (document["rules"] or []) if "rules" in document else [document]


def rule_rows(documents: Sequence[StoredDocument], now_s: float) -> list[RuleRow]:
    """Return all rules in the order in which they are applied to a call."""
    readable = {
        document.name.title: document for document in documents if document.document is not None
    }
    written = {
        title: written_rules(as_written(document.version.compiled))
        for title, document in readable.items()
    }
    rows = [
        RuleRow(
            readable[rule.document],
            rule,
            written[rule.document][rule.position - 1],
            "on" if rule.in_force(now_s) else "ended" if rule.on else "off",
        )
        for rule in in_order(filter(None, (document.document for document in readable.values())))
    ]
    return sorted(rows, key=lambda row: KINDS.index(row.stored.name.kind))


def canary_rows(
    service: str,
    documents: Sequence[StoredDocument],
    rows: Iterable[RuleRow],
    running: Mapping[str, int],
) -> list[CanaryRow]:
    """Return the service's canaries.

    If the service has no canary but runs several versions, return a row for a new canary. A
    rollout's canary has no row, because the rollout would undo a change.
    """
    found = [
        CanaryRow(
            stored.name,
            stored.version.version,
            rule.position,
            rule.id,
            forms.shown(STICKY, written),
            canaries.sides_of(rule, running),
        )
        for stored, rule, written, state in rows
        if stored.name.service == service and state == "on"
        if isinstance(rule, RouteRule) and canaries.is_canary(rule)
    ]
    if not found:
        name = DocumentName(service, "route")
        version = next(
            (document.version.version for document in documents if document.name == name), 0
        )
        found = [CanaryRow(name, version, 0, "", "", canaries.sides_of(None, running))]
    steered = {document.name for document in documents if document.is_of_rollout}
    return [row for row in found if len(row.sides) > 1 and row.name not in steered]


def follower_rows(
    followers: Iterable[RuleFollower], documents: Sequence[StoredDocument]
) -> list[FollowerRow]:
    """Return a row for each client. Clients with a problem come first, then outdated ones."""
    present = {document.name.title: document.version.version for document in documents}
    read = [document.document for document in documents if document.document]
    needed = {name for document in read for name in features_of(document)}

    def lacked(features: Sequence[str], service: str) -> list[str]:
        gaps = {gap.name for document in read for gap in unobeyed(document, features, service)}
        return sorted((needed - {*features}) | gaps)

    rows = [
        FollowerRow(
            follower,
            # A client with a higher version is not outdated: that version is on trial, or was
            # published after this page's data was read.
            [title for title, used in follower.versions.items() if used < present.get(title, 0)],
            lacked(follower.client.features, follower.client.service)
            if follower.client.features
            else [],
        )
        for follower in sorted(followers, key=lambda follower: follower.client.client_name)
    ]
    return sorted(rows, key=lambda row: (not (row.follower.problem or row.unknown), not row.behind))
