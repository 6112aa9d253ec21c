"""The node's review of changed rules: what they undo, and how they fit what runs.

The warnings that need only the documents are in `checking/warnings.py` and `checking/harm.py`.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from ssgovern.capabilities.configuration.review.changes import ItemChange, ReviewContext
from ssgovern.capabilities.rules.checking import harm, hazards, warnings
from ssgovern.capabilities.rules.checking.hazards import Hazard
from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence
from ssgovern.capabilities.rules.enforcement.of_sentinel import offer_of
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.store import ROLLOUT_AUTHOR, RuleStore, rules_for
from ssgovern.errors import NotFoundError
from ssgovern.model import DEFAULT_GROUP, Instance, ServiceKey
from ssgovern.model.namespaces import may_be_mistaken
from ssgovern.sdk.client.admin.namesakes import has_namesake
from ssgovern.sdk.configuration.hazards import KEY_REVIVED
from ssgovern.sdk.configuration.namespaces import holds_anything
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    GATEWAY_KINDS,
    AlarmRule,
    EntryRule,
    RuleDocument,
)
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.wire.pb import telemetry_pb2 as pb

_COMPARED_INLINE_MAX = 30
"""The most rules of a gateway that are compared on the event loop."""


async def review(
    context: ReviewContext, changes: Sequence[ItemChange]
) -> AsyncIterator[ChangeWarning]:
    """Yield the warnings about rule documents that change together."""
    changes = [
        item_change
        for item_change in changes
        if not (item_change.after and item_change.after.author.startswith(ROLLOUT_AUTHOR))
    ]
    by_service: dict[ServiceKey, list[ItemChange]] = {}
    for change in changes:
        if (name := DocumentName.from_item(change.key.service)) and name.kind in GATEWAY_KINDS:
            by_service.setdefault(change.key._replace(service=name.service), []).append(change)
        for warning in _without_look_ups(context, change):
            yield warning
    for gateway, of_gateway in by_service.items():
        async for warning in _of_gateway(context, gateway, of_gateway):
            yield warning
    for change in changes:
        if lost := await _lost_in_sentinel(context, change):
            yield ChangeWarning("lost-in-sentinel", lost, change.key.service)
    for group in dict.fromkeys(item_change.key.group for item_change in changes):
        changed = {
            item_change.key.service: _document(item_change.after)
            for item_change in changes
            if item_change.key.group == group
        }
        around, documents = _Surroundings(context, group), [*filter(None, changed.values())]
        others = await around.related(documents, but=[*changed])
        for warning in warnings.of_documents(documents, others):
            yield warning
        for document in documents:
            async for code, message in around.mismatches(document):
                yield ChangeWarning(code, message, DocumentName.of(document).item)


def _document(version: ConfigVersion | None) -> RuleDocument | None:
    return None if version is None else read_canonical(version.compiled).document


def _documents(versions: Iterable[ConfigVersion | None]) -> list[RuleDocument]:
    return [*filter(None, map(_document, versions))]


def _without_look_ups(context: ReviewContext, change: ItemChange) -> Iterator[ChangeWarning]:
    before, after = _documents([change.before]), _documents([change.after])
    for document in after:
        for code, message in warnings.of_document(document, context.now_s):
            yield ChangeWarning(code, message, change.key.service)
    if not change.is_published:
        for hazard in harm.switches_turned_off(before, after, context.now_s):
            yield hazard.warning(needs_acceptance=True)


async def _of_gateway(
    context: ReviewContext, gateway: ServiceKey, changes: Sequence[ItemChange]
) -> AsyncIterator[ChangeWarning]:
    """Yield the hazards of a gateway's changed entries and consumers.

    A publisher learns of every hazard for which the primary would refuse it, even if the rule is in
    a document that it may not read.
    """

    def allows(right: str, item: str) -> bool:
        return context.allows(right, gateway._replace(service=item))

    store, items = (
        RuleStore(context.registry, gateway.group),
        {item_change.key.service for item_change in changes},
    )
    is_publisher = all(allows("config-publish", item) for item in items)
    siblings = [
        listed
        for listed in await store.listed(gateway.service)
        if listed.name.kind in GATEWAY_KINDS and listed.name.item not in items
        if is_publisher or allows("config-read", listed.name.item)
    ]
    others = _documents(stored.version for stored in await store.read(siblings))
    before = [*_documents(change.before for change in changes), *others]
    after = [*_documents(change.after for change in changes), *others]
    # The primary searches the siblings' whole histories. But it lets keys move out of a version
    # that was just replaced, because only the review knows whether this change replaced it.
    sources = dict.fromkeys(items) | {listed.name.item: 2 for listed in siblings}
    for change in changes:
        for hazard in await _revived_keys(context, change, before, sources):
            yield hazard.warning(needs_acceptance=not change.is_published)
    if (
        sum(len(document.rules) for document in after if document.kind == "entry")
        > _COMPARED_INLINE_MAX
    ):
        exposed = await context.workers.do(
            context.reader, harm.exposures, before, after, context.now_s
        )
    else:
        exposed = harm.exposures(before, after, context.now_s)
    is_draft = not all(change.is_published for change in changes)
    for hazard, is_new in exposed:
        warning = hazard.warning(needs_acceptance=is_new and is_draft)
        is_visible = warning.item in items or allows("config-read", warning.item)
        if not hazard.is_noted and (is_new or is_visible):
            yield warning


async def _revived_keys(
    context: ReviewContext,
    change: ItemChange,
    before: Sequence[RuleDocument],
    sources: Mapping[str, int | None],
) -> list[Hazard]:
    """Return the keys that a version brings back, unless its publisher has accepted that.

    `sources` holds the gateway's items, each with the number of its newest versions to search.
    """
    items, (_, group, own) = context.registry.configuration, change.key
    after, earlier = _documents([change.after]), list[ConfigVersion]()
    if not change.after or KEY_REVIVED in change.after.accepted:
        return []
    if harm.gained_keys(after, before, context.now_s):
        # The siblings of a published version may have changed since.
        for name in [own] if change.is_published else filter(harm.holds_keys, sorted(sources)):
            with suppress(NotFoundError):
                numbers = [
                    kept.version
                    for kept in await items.history(name, group=group)
                    if not (
                        kept.deleted or kept.audience or 0 < change.after.version <= kept.version
                    )
                ]
                for number in sorted(numbers, reverse=True)[: sources[name]]:
                    earlier.append(await items.get(name, number, group=group))
    return [*harm.revived_keys(after, before, _documents(earlier), context.now_s)]


async def _lost_in_sentinel(context: ReviewContext, change: ItemChange) -> str:
    """Warn if an edit takes a rule away from running Java processes."""
    before, after = _document(change.before), _document(change.after)
    if not (before and after and after.kind in ("limit", "breaker", "switch")):
        return ""
    ended = _in_sentinel(before, context.now_s) - _in_sentinel(after, context.now_s)
    if not any(rule.id in ended and rule.in_force(context.now_s) for rule in after.rules):
        return ""
    store = RuleStore(context.registry, change.key.group)
    survey = RuleSurvey(store, context.now_s, partial(context.allows, "read"))
    return ". ".join(
        f"this ends {status.rule} in {shortfall.named},"
        f" because Sentinel cannot express the new rule: {shortfall.detail}"
        for status in await survey.of_documents([after])
        for shortfall in status.shortfalls
        if status.rule in ended and shortfall.cause == "not-for-sentinel"
    )


def _in_sentinel(document: RuleDocument, now_s: float) -> set[str]:
    """Return the ids of the rules that Sentinel can express."""
    rules = rules_for(document.service, [document], now_s)
    evidence = ServiceEvidence(service=document.service, rules=rules)
    return {rule.id for rule in document.rules if offer_of(rule, evidence).suffixes}


class _Surroundings:
    """Looks up what the reader may see of one group. Lists are read once for all documents."""

    def __init__(self, context: ReviewContext, group: str) -> None:
        self._context, self._registry, self._group = context, context.registry, group
        self._services: list[ServiceKey] | None = None
        self._receivers: tuple[list[str], list[str]] | None = None

    async def related(
        self, documents: Sequence[RuleDocument], but: Sequence[str]
    ) -> list[RuleDocument]:
        """Return the stored documents with which these are compared, except some items."""
        store = RuleStore(self._registry, self._group)
        wanted = dict.fromkeys(
            place for document in documents for place in hazards.compared_with(document)
        )
        listed = await store.listed(*(service for service, _ in wanted)) if wanted else []
        visible = (
            document
            for document in listed
            if document.name[:2] in wanted and document.name.item not in but
            if self._allows("config-read", document.name.item, store.group_of(document.name))
        )
        return [document.document for document in await store.read(visible) if document.document]

    async def mismatches(self, document: RuleDocument) -> AsyncIterator[tuple[str, str]]:
        """Yield the names and labels in a document that fit nothing that runs."""
        service, now_s = document.service, self._context.now_s
        selects = warnings.selects_instances(document, now_s)
        entries = [rule for rule in document.rules if isinstance(rule, EntryRule)]
        for name in warnings.forwarded_to(document) if document.kind == "entry" else [service]:
            if name == EVERY_SERVICE or not self._allows("read", name):
                continue
            if instances := await self._registry.get(name, group=self._group):
                for warning in warnings.of_instances(document, instances, now_s):
                    yield warning
                for entry in (
                    entry_rule
                    for rule in entries
                    for entry_rule in rule.branches
                    if entry_rule.forward == name
                ):
                    for warning in warnings.worded(hazards.of_target(entry, name, instances)):
                        yield warning
            # An outside host or a guarded block never has instances, so absence is no mistake.
            elif (near := await self._near(name)) or selects or document.kind == "entry":
                yield "unknown-service", warnings.unknown_service(name, near)
        if service == EVERY_SERVICE and selects:
            for warning in warnings.of_instances(document, await self._anywhere(document), now_s):
                yield warning
        if document.kind == "limit" and (twins := await self._twins(service)):
            yield (
                "twin-limit",
                f"Sentinel also obeys {twins} in the group {DEFAULT_GROUP}. Move those limits here",
            )
        if document.kind == "alarm" and (empty := await self._empty_namespace(service)):
            yield "empty-namespace", empty
        alarms = [
            rule for rule in document.rules if isinstance(rule, AlarmRule) and rule.on and rule.tell
        ]
        if alarms and self._allows("read", service):
            for warning in warnings.of_receivers(alarms, *await self._known_receivers(service)):
                yield warning

    async def _empty_namespace(self, service: str) -> str:
        """Warn of a namespace that holds nothing, unless the reader may not know that."""
        namespace = self._registry.namespace
        if not (may_be_mistaken(namespace) and self._allows("read", service)):
            return ""
        if await self._visible_services() or await holds_anything(self._registry, namespace):
            return ""
        return f"the namespace {namespace} has no service and no configuration yet: check its id"

    async def _twins(self, service: str) -> str:
        """Name the default group's limits for a service that runs only in its own group."""
        if self._group == DEFAULT_GROUP or service == EVERY_SERVICE:
            return ""
        titles = [
            name.title
            for name, *_ in await RuleStore(self._registry, DEFAULT_GROUP).listed(service)
            if name.kind == "limit" and self._allows("config-read", name.item, DEFAULT_GROUP)
        ]
        keys = await self._visible_services() if titles else []
        keys = [key for key in keys if key.service == service]
        is_here = any(key.group == self._group for key in keys)
        return ", ".join(titles) if is_here and not await has_namesake(self._registry, keys) else ""

    def _allows(self, action: str, name: str, group: str = "") -> bool:
        key = ServiceKey(self._registry.namespace, group or self._group, name)
        return self._context.allows(action, key)

    async def _visible_services(self) -> list[ServiceKey]:
        if self._services is None:
            keys = (service.key for service in await self._registry.services())
            self._services = [key for key in keys if self._context.allows("read", key)]
        return self._services

    async def _near(self, name: str) -> list[str]:
        return warnings.near_services(name, self._group, await self._visible_services())

    async def _anywhere(self, document: RuleDocument) -> list[Instance]:
        """Return the instances of a service that satisfies the document, or else of all."""
        every: list[Instance] = []
        for key in await self._visible_services():
            instances = await self._registry.get(key.service, group=key.group)
            if not any(warnings.of_instances(document, instances, self._context.now_s)):
                return [*instances]
            every += instances
        return every

    async def _known_receivers(self, service: str) -> tuple[list[str], list[str]]:
        """Return all receivers, and those that serve the namespace."""
        if self._receivers is None:
            query = json.dumps({"namespace": self._registry.namespace, "service": service})
            request = pb.AlarmsRequest(request_json=query.encode())
            answer = await self._registry.capability("telemetry").ask(
                "alarms", request, pb.TelemetryQueryResponse, repeatable=True
            )
            overview = json.loads(answer.answer_json)
            known, elsewhere = overview["receivers"], overview.get("receivers_elsewhere", ())
            self._receivers = known, [name for name in known if name not in elsewhere]
        return self._receivers
