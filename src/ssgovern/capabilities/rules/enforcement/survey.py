"""Asks the nodes for the evidence about some rules, and returns their statuses.

Every place that shows a status gets it here. Invariant: a question that fails, is denied or takes
too long makes a status unknown, and raises nothing.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, cast

from ssgovern.capabilities.rules.enforcement.evidence import ServiceEvidence, interfaces_in
from ssgovern.capabilities.rules.enforcement.of_rollouts import overridden_routes
from ssgovern.capabilities.rules.enforcement.status import ProcessStatus, RuleStatus
from ssgovern.capabilities.rules.enforcement.verdicts import (
    process_statuses,
    proxies_calling,
    sentinel_items,
    without_ejection,
)
from ssgovern.capabilities.rules.explaining import Explanation
from ssgovern.capabilities.rules.java import dubbo, sentinel
from ssgovern.capabilities.rules.java.dormancy import is_dormant
from ssgovern.capabilities.rules.java.interfaces import is_unmapped, lacks_interfaces
from ssgovern.capabilities.rules.java.items import JavaName
from ssgovern.capabilities.rules.store import RuleStore, StoredDocument, rules_for
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, Instance, ServiceKey
from ssgovern.model.instance import is_of_dubbo
from ssgovern.runtime.concurrency import for_each
from ssgovern.sdk.calls.records.counts import OLD_MARKS
from ssgovern.sdk.client.admin.namesakes import has_namesake, other_registrations
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers, Subscriber
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.matching import is_literal
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, RuleDocument
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.wire.pb import telemetry_pb2

PATIENCE_S = 10.0
"""The time for one service. A node that is away must not hold up a command for long."""
HANDLER_PATIENCE_S = 2.0
"""The time for a whole survey in the HTTP API and the console, whose requests have a deadline."""
_LISTED_SINGLY_MAX = 8

type _Judged = tuple[ServiceEvidence, set[str]] | SsGovernError
"""The evidence about a service with the ids of its overridden rules, or why there is none."""


class RuleSurvey:
    """One look at the processes of a namespace. It asks each question once, so do not keep it."""

    def __init__(
        self,
        store: RuleStore,
        now_s: float,
        may_read: Callable[[ServiceKey], bool] | None = None,
        *,
        patience_s: float | None = None,
    ) -> None:
        """A node's own client may read every service, so a handler passes `may_read`."""
        self._store = store
        self._registry = store.registry
        self._now_s = now_s
        self._patience_s = PATIENCE_S if patience_s is None else patience_s
        self._has_deadline = patience_s is not None
        self._may_read = may_read or (lambda _: True)
        self._answers: dict[Hashable, Any] = {}
        self._asking: dict[Hashable, asyncio.Lock] = {}
        self._lists_all = False
        """Whether so many services are surveyed that one listing of all is cheaper."""

    async def _once[T](self, question: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        """Ask a question for all services that need its answer, unless it fails."""
        if question not in self._answers:
            async with self._asking.setdefault(question, asyncio.Lock()):
                if question not in self._answers:
                    self._answers[question] = await ask()
        return cast("T", self._answers[question])

    async def followers(self, item: str, group: str) -> ServiceSubscribers:
        """Return the clients that follow an item. Raises SsGovernError."""
        ask = partial(self._store.items.followers, item, group=group)
        return await self._once(("followers", item, group), ask)

    async def of_service(self, service: str) -> list[RuleStatus]:
        """Return the statuses of the stored rules that apply to a service, or to `*`."""
        return await self.of_stored(await self._store.stored(service, EVERY_SERVICE), service)

    async def of_stored(
        self, stored: Iterable[StoredDocument], service: str = EVERY_SERVICE
    ) -> list[RuleStatus]:
        """Like `of_documents`, but a process must also have confirmed each document's version."""
        versions = {
            document.document: document.version.version for document in stored if document.document
        }
        titled = {document.title: version for document, version in versions.items()}
        return await self._statuses([*versions], titled, service)

    async def of_documents(
        self,
        documents: Sequence[RuleDocument],
        service: str = EVERY_SERVICE,
        *,
        is_delivered: bool = False,
    ) -> list[RuleStatus]:
        """Return the status that each rule in force has once the processes have received it.

        With `service`, a rule for all services is judged only as it applies to that one.
        `is_delivered` says that a wait has confirmed the documents, so the result is the present
        status.
        """
        versions = {document.title: 0 for document in documents if is_delivered}
        return await self._statuses(documents, versions, service)

    async def of_explained(
        self, service: str, explanation: Explanation, instead: Sequence[RuleDocument] = ()
    ) -> list[RuleStatus]:
        """Return the statuses of a service's rules that decide an explained call."""
        rules = {step.rule for step in explanation.steps}
        titles = {rule.partition("#")[0] for rule in rules}
        local = [
            document
            for document in instead
            if document.title in titles and document.service in (service, EVERY_SERVICE)
        ]
        titles -= {document.title for document in local}
        listed = await self._store.listed(service, EVERY_SERVICE)
        stored = await self._store.read(
            document for document in listed if document.name.title in titles
        )
        found = await self.of_stored(stored, service) + await self.of_documents(local, service)
        return [status for status in found if status.rule in rules]

    async def _statuses(
        self, documents: Sequence[RuleDocument], versions: Mapping[str, int], only: str
    ) -> list[RuleStatus]:
        documents = [
            replace(rule_document, rules=rules)
            for rule_document in documents
            if (rules := tuple(rule for rule in rule_document.rules if rule.in_force(self._now_s)))
        ]
        statuses: dict[str, list[ProcessStatus]] = {r.id: [] for d in documents for r in d.rules}
        alarms = [rule_document for rule_document in documents if rule_document.kind == "alarm"]
        others = [rule_document for rule_document in documents if rule_document.kind != "alarm"]
        wide = [rule_document for rule_document in others if rule_document.service == EVERY_SERVICE]
        applying: dict[ServiceKey, list[RuleDocument]] = {}
        judged: dict[ServiceKey, _Judged] = {}
        unchecked, reason = documents, ""

        def add(some: Iterable[RuleDocument], status: ProcessStatus) -> None:
            for rule in (rule for rule_document in some for rule in rule_document.rules):
                statuses[rule.id].append(status)

        async def look_at(key: ServiceKey) -> None:
            own = [document for document in applying[key] if document.service != EVERY_SERVICE]
            try:
                evidence = await self._evidence(key, applying[key], versions)
                judged[key] = evidence, await self._overridden(key.service, own)
            except SsGovernError as error:
                judged[key] = error
            else:
                if not (self._has_deadline or timeout.expired()):
                    timeout.reschedule(asyncio.get_running_loop().time() + self._patience_s)

        try:
            async with asyncio.timeout(self._patience_s) as timeout:
                services = await self._services(others, only)
                if len(services) > limits.STATUS_SERVICES_MAX:
                    add(wide, ProcessStatus("", "not-checked", "there are too many services"))
                applying, unchecked = self._applying(services, others), alarms
                self._lists_all |= len(applying) > _LISTED_SINGLY_MAX
                await for_each(applying, look_at)
                if alarms:
                    add(alarms, await self._of_collectors())
                unchecked = []
        except (SsGovernError, TimeoutError) as error:
            reason = error.message if isinstance(error, SsGovernError) else "it takes too long"
        surveyed, skipped = [], {document.title: document for document in unchecked}
        for key, some in applying.items():
            if (outcome := judged.get(key)) is None:
                skipped |= {document.title: document for document in some}
            elif isinstance(outcome, SsGovernError):
                add(some, ProcessStatus("", "not-checked", outcome.message))
            else:
                evidence, overridden = outcome
                surveyed.append(evidence)
                for document, rule in (
                    (rule_document, rule) for rule_document in some for rule in rule_document.rules
                ):
                    statuses[rule.id] += (
                        [ProcessStatus("", "overridden")]
                        if rule.id in overridden
                        else process_statuses(rule, document, evidence)
                    )
        add(skipped.values(), ProcessStatus("", "not-checked", reason))
        statuses |= {k: v for k, v in _weakened_breakers(surveyed).items() if k not in statuses}
        idle = [ProcessStatus("", "no-instances")]
        return [RuleStatus.of(rule, found or idle) for rule, found in statuses.items()]

    def _applying(
        self, services: Mapping[ServiceKey, bool], documents: Sequence[RuleDocument]
    ) -> dict[ServiceKey, list[RuleDocument]]:
        """Return the documents to judge at each service that has any."""
        by_service: dict[str, list[RuleDocument]] = {}
        for document in documents:
            by_service.setdefault(document.service, []).append(document)
        wide, wide_left = by_service.pop(EVERY_SERVICE, []), limits.STATUS_SERVICES_MAX
        applying = {}
        for key, is_wide in services.items():
            own = by_service.get(key.service, []) if key.group == self._store.group else []
            wide_left -= is_wide
            if some := own + (wide if is_wide and wide_left >= 0 else []):
                applying[key] = some
        return applying

    async def _services(
        self, documents: Sequence[RuleDocument], only: str
    ) -> dict[ServiceKey, bool]:
        """Return the services to look at, each with whether the rules for `*` are judged there."""
        place = ServiceKey(self._registry.namespace, self._store.group, only)
        named = [document.service for document in documents]
        found = {
            place._replace(service=service): False for service in named if service != EVERY_SERVICE
        }
        if EVERY_SERVICE in named and only != EVERY_SERVICE:
            found[place] = True
        elif EVERY_SERVICE in named:
            self._lists_all = True
            found |= dict.fromkeys(await self._readable(""), True)
        return found

    async def _evidence(
        self, key: ServiceKey, documents: Sequence[RuleDocument], versions: Mapping[str, int]
    ) -> ServiceEvidence:
        if not self._may_read(key):
            raise PermissionDeniedError(f"no right to read the service {key.service}")
        instances = await self._registry.get(key.service, group=key.group)
        callers = _complete(await self._registry.capability("rules").callers(key))
        reports = {}
        names = [DocumentName.of(document) for document in documents]
        for name in names:
            group = DEFAULT_GROUP if name.service == EVERY_SERVICE else key.group
            reports[name.title] = {
                subscriber.session_id: subscriber
                for subscriber in await self._following(name.item, group)
            }
        # A client follows all documents of a service, so the followers of any one of them do.
        own = next(
            (document_name for document_name in names if document_name.service == key.service),
            DocumentName(key.service, "route"),
        )
        evidence = ServiceEvidence(
            service=key.service,
            rules=rules_for(key.service, documents, self._now_s),
            instances=instances,
            followers=[
                subscriber
                for subscriber in await self._following(own.item, key.group)
                if subscriber.features
            ],
            subscribers=callers.subscribers,
            ports=callers.unconfirmed_ports,
            reports=reports,
            versions=versions,
            group=key.group,
            dubbo_groups=await self._dubbo_groups(key, instances),
        )
        has_dubbo = evidence.is_dubbo or bool(evidence.dubbo_groups)
        if has_dubbo:
            evidence = await self._with_interfaces(evidence)
        # Dubbo 2.7 registers no application, so a service without instances may be one too.
        if has_dubbo or not instances:
            evidence = await self._with_dubbo(evidence, documents)
        is_steered = any(document.kind in ("breaker", "route", "lane") for document in documents)
        if is_steered and key.group == self._store.group and proxies_calling(evidence):
            with suppress(PermissionDeniedError):
                in_force = await self._store.in_force(key.service, self._now_s, documents)
                evidence = replace(evidence, in_force=in_force)
        if instances and any(rule.failure.is_marked_by_default for rule in evidence.rules.breakers):
            signs = [
                feature
                for feature in ("marked", OLD_MARKS)
                if key.service in await self._marking(feature)
            ]
            evidence = replace(evidence, marks=frozenset(signs))
        items = sentinel_items(
            [rule for document in documents for rule in document.rules], evidence
        )
        readers = {item: await self._readers(item) for item in sorted(items)}
        evidence = replace(evidence, readers=readers)
        if key.group != DEFAULT_GROUP and (has_dubbo or any(readers.values())):
            evidence = replace(evidence, withheld=await self._withheld(evidence, names))
        if any(readers.values()):
            evidence = replace(evidence, resources=await self._resources(evidence))
        return evidence

    async def _overridden(self, service: str, own: Sequence[RuleDocument]) -> set[str]:
        """Return the ids of the team's routes whose calls a rollout's rule takes."""
        name = DocumentName.of_rollout(service)
        routes = [
            document
            for document in own
            if document.kind == "route" and document.title != name.title
        ]
        if not routes:
            return set()
        try:
            steering = read_canonical((await self._store.get(name)).compiled).document
        except NotFoundError, PermissionDeniedError:
            return set()
        return overridden_routes(routes, steering) if steering else set()

    async def _dubbo_groups(
        self, key: ServiceKey, own: Sequence[Instance]
    ) -> list[tuple[Sequence[Instance], ServiceSubscribers]]:
        """Return the instances and callers of its Dubbo ports in other readable groups."""
        try:
            listed = await self._namesakes(key.service)
            others = await other_registrations(self._registry, key, own, listed)
            return [
                (instances, _complete(await self._registry.capability("rules").callers(other)))
                for other, instances in others.items()
                if any(is_of_dubbo(instance.metadata) for instance in instances)
            ]
        except PermissionDeniedError:
            return []

    async def _readable(self, prefix: str) -> list[ServiceKey]:
        listed = await self._once(("services", prefix), partial(self._registry.services, prefix))
        return [summary.key for summary in listed if self._may_read(summary.key)]

    async def _namesakes(self, service: str) -> list[ServiceKey]:
        """Return the readable services of a name, in all groups."""
        prefix = "" if self._lists_all else service

        async def by_name() -> dict[str, list[ServiceKey]]:
            found: dict[str, list[ServiceKey]] = {}
            for key in await self._readable(prefix):
                found.setdefault(key.service, []).append(key)
            return found

        return (await self._once(("namesakes", prefix), by_name)).get(service, [])

    async def _with_interfaces(self, evidence: ServiceEvidence) -> ServiceEvidence:
        rules = *evidence.rules.routes, *evidence.rules.switches, *evidence.rules.calls
        named = sorted(
            {
                interface
                for rule in rules
                for interface in interfaces_in(rule)
                if is_literal(interface)
            }
        )
        return replace(
            evidence,
            unmapped=[name for name in named if await is_unmapped(self._registry, name)],
            lacks_interfaces=bool(rules)
            and await lacks_interfaces(self._registry, evidence.service),
        )

    async def _withheld(
        self, evidence: ServiceEvidence, names: Sequence[DocumentName]
    ) -> dict[str, ProcessStatus]:
        """Return why Sentinel and Dubbo do not receive documents of a service's own group."""
        service, group = evidence.service, evidence.group
        if not (titles := [name.title for name in names if name.service == service]):
            return {}
        if not evidence.instances:
            return dict.fromkeys(titles, ProcessStatus("", "absent-from-group"))
        keys = [
            summary.key
            for summary in await self._registry.services(service)
            if summary.service == service
        ]
        if await has_namesake(self._registry, keys):
            others = [key for key in keys if key.group != group]
            where = ", ".join(key.group for key in others if self._may_read(key)) or "another group"
            return dict.fromkeys(titles, ProcessStatus("", "several-groups", where))
        return {
            name.title: ProcessStatus("", "dormant")
            for name, version, _ in (await self._store.listed(service) if evidence.versions else ())
            if is_dormant(group, name, version.labels)
        }

    async def _resources(self, evidence: ServiceEvidence) -> dict[str, dict[str, int]]:
        """Return what Sentinel has counted of the calls to a service, as far as that is known."""
        found: dict[str, dict[str, int]] = {}
        with suppress(SsGovernError, TimeoutError):
            async with asyncio.timeout(self._patience_s / 2):
                answer = await self._ask_telemetry(
                    "rules", service=evidence.service, since="24h", top=10_000
                )
            for count in json.loads(answer.answer_json)["counts"]:
                if count["resource"]:
                    refused = sum(point[2] for point in count["points"])
                    found.setdefault(count["counted_by"], {})[count["resource"]] = refused
        return found

    async def _marking(self, sign: str) -> set[str]:
        """Return the services with a sign of marks in the last hour, as far as that is known."""

        async def ask() -> set[str]:
            with suppress(SsGovernError, TimeoutError):
                async with asyncio.timeout(self._patience_s / 4):
                    answer = await self._ask_telemetry(
                        "signs", sign=sign, since="1h", is_summed=True
                    )
                return {service for _, service, *_ in json.loads(answer.answer_json)["signs"]}
            return set()

        return await self._once(("signs", sign), ask)

    async def _ask_telemetry(
        self, kind: str, **fields: object
    ) -> telemetry_pb2.TelemetryQueryResponse:
        query = json.dumps({"namespace": self._registry.namespace, **fields}).encode()
        request = telemetry_pb2.TelemetryQueryRequest(kind=kind, query_json=query)
        return await self._registry.capability("telemetry").ask(
            "query", request, telemetry_pb2.TelemetryQueryResponse
        )

    async def _with_dubbo(
        self, evidence: ServiceEvidence, documents: Sequence[RuleDocument]
    ) -> ServiceEvidence:
        """Add what can keep the rules from the consumers of a Dubbo application."""
        replaced = await self._once("replaced", self._replaced)
        evidence = replace(evidence, replaced=replaced.get(evidence.service, []))
        rules = evidence.rules
        if not (rules.routes or rules.switches or rules.lanes):
            return evidence
        old = dict(
            sorted(
                (await self._once("consumers", self._old_consumers))
                .get(evidence.service, {})
                .items()
            )
        )
        has_split = bool(old) and await self._has_split(evidence, documents)
        return replace(evidence, old_consumers=old, has_split=has_split)

    async def _replaced(self) -> dict[str, list[JavaName]]:
        """Return the published rules of Dubbo by application, as far as the user may read."""
        found: dict[str, list[JavaName]] = {}
        with suppress(PermissionDeniedError):
            for item in await self._store.items.items(group=dubbo.GROUP):
                name = JavaName.parse(dubbo.GROUP, item.name)
                if name is not None and len(applications := await self._applications_of(name)) == 1:
                    found.setdefault(min(applications), []).append(name)
        return found

    async def _has_split(
        self, evidence: ServiceEvidence, documents: Sequence[RuleDocument]
    ) -> bool:
        """Whether the judged routes and switches reach Dubbo in one item with a split."""
        rules = evidence.rules
        if (rules.routes or rules.switches) and self._store.group == evidence.group:
            with suppress(PermissionDeniedError):
                rules = await self._store.in_force(evidence.service, self._now_s, documents)
        return dubbo.has_split(rules)

    async def _old_consumers(self) -> dict[str, dict[str, str]]:
        """Return each application's registered consumers before Dubbo 3.3, with their releases.

        Consumers that the user may not read are left out.
        """
        found: dict[str, dict[str, str]] = {}
        with suppress(PermissionDeniedError):
            for key in (service.key for service in await self._registry.services("consumers:")):
                if key.group != self._store.group or not self._may_read(key):
                    continue
                with suppress(PermissionDeniedError):
                    old = {
                        f"{instance.metadata.get('application', 'a consumer')}"
                        f" at {instance.host}": release
                        for instance in await self._registry.get(key.service, group=key.group)
                        if (release := instance.metadata.get("release", "")).startswith(
                            dubbo.WITHOUT_SPLITS
                        )
                    }
                    provided = key.service.replace("consumers:", dubbo.PROVIDERS, 1)
                    for application in await self._providing(provided) if old else ():
                        found.setdefault(application, {}).update(old)
        return found

    async def _providing(self, service: str) -> set[str]:
        """Return the applications that have an instance in a service of providers."""

        async def ask() -> set[str]:
            listed: Sequence[Instance] = ()
            if self._may_read(ServiceKey(self._registry.namespace, self._store.group, service)):
                # A published item may have a name that no service can have.
                with suppress(InvalidArgumentError, LimitExceededError, PermissionDeniedError):
                    listed = await self._registry.get(service, group=self._store.group)
            return {instance.metadata.get("application", "") for instance in listed} - {""}

        return await self._once(("providers", service), ask)

    async def _applications_of(self, name: JavaName) -> set[str]:
        if not name.is_of_interface:
            return {name.subject}
        item, providers = dubbo.sources_of(name.subject)

        async def ask() -> set[str]:
            with suppress(NotFoundError, PermissionDeniedError):
                mapping = await self._store.items.get(item, group=dubbo.MAPPING_GROUP)
                return dubbo.mapped_applications(mapping.content or b"")
            return set()

        return await self._once(("mapping", item), ask) or await self._providing(providers)

    async def _following(self, item: str, group: str) -> Sequence[Subscriber]:
        return _complete(await self.followers(item, group)).subscribers

    async def _readers(self, item: str) -> Sequence[Subscriber] | None:
        try:
            return [
                subscriber
                for subscriber in await self._following(item, sentinel.GROUP)
                if subscriber.port
            ]
        except PermissionDeniedError:
            return None
        except InvalidArgumentError, LimitExceededError:
            # A client may call itself something that no item can be named after.
            return ()

    async def _of_collectors(self) -> ProcessStatus:
        try:
            await self._ask_telemetry("status")
        except PermissionDeniedError as error:
            return ProcessStatus("", "not-checked", error.message)
        except SsGovernError as error:
            cause = "no-collector" if error.fields.get("collectors") == "none" else "collector-down"
            return ProcessStatus("", cause, error.message.rstrip("."))
        return ProcessStatus("a telemetry collector")


def _weakened_breakers(surveyed: Iterable[ServiceEvidence]) -> dict[str, list[ProcessStatus]]:
    """Judge the stored breakers that the surveyed routes and lanes may leave without effect."""
    found: dict[str, list[ProcessStatus]] = {}
    for evidence in (
        service_evidence
        for service_evidence in surveyed
        if service_evidence.rules.routes or service_evidence.rules.lanes
    ):
        for breaker in evidence.in_force.breakers if evidence.in_force else ():
            if unable := without_ejection(breaker, evidence):
                found.setdefault(breaker.id, []).extend(unable)
    return found


def _complete(found: ServiceSubscribers) -> ServiceSubscribers:
    """Raise unless every node has answered: a missing client would turn a status around."""
    if found.unanswered:
        raise UnavailableError(f"node {found.unanswered[0]} does not answer")
    return found
