"""`doctor`'s check that gateways and clients obey the published rules."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace
from functools import partial

from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
from ssgovern.capabilities.rules.enforcement.wording import OF_OLD_STARTERS
from ssgovern.capabilities.rules.gateways import REVOCATION_WAIT_S, forget_command, gateways_except
from ssgovern.capabilities.rules.java.dormancy import is_dormant
from ssgovern.capabilities.rules.store import RuleStore, StoredDocument
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.names import place_options
from ssgovern.runtime.concurrency import for_each
from ssgovern.sdk.client.admin.namesakes import has_namesake
from ssgovern.sdk.client.admin.subscribers import Subscriber
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.entries import COOKIES_LEAVE, withheld_credentials
from ssgovern.sdk.rules.language.items import (
    GATEWAY_ID,
    KNOWS_ITS_FRONT,
    WITHHOLDS_CREDENTIALS,
    DocumentName,
)
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, EntryRule, RuleDocument
from ssgovern.server.health.findings import Finding, found


async def documents(registry: Registry) -> AsyncIterator[tuple[str, DocumentName]]:
    """Yield the group and name of every document of rules in a client's namespace."""
    for group in await registry.configuration.groups():
        store = RuleStore(registry, group)
        for document in await store.listed():
            if store.group_of(document.name) == group:
                yield group, document.name


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the documents that a follower cannot obey, and the entries that no gateway follows.

    A rule that some process does not enforce is only advice.
    """
    for registry in visit.namespaces:
        for group in await registry.configuration.groups():
            store = RuleStore(registry, group)
            stored = await store.read(
                document for document in await store.listed() if store.is_own(document.name)
            )
            survey = RuleSurvey(store, visit.now_ms / 1000.0)
            for findings in await for_each(stored, partial(_of_followers, store, survey)):
                for finding in findings:
                    yield finding
            # A rollout reaches the callers without rules by disabling instances.
            stored = [document for document in stored if not document.is_of_rollout]
            for is_wide in False, True:
                some = [
                    document
                    for document in stored
                    if (document.name.service == EVERY_SERVICE) == is_wide
                ]
                for finding in _unenforced(store, some, await survey.of_stored(some)):
                    yield finding
        async for finding in withheld(registry, visit.now_ms):
            yield finding


async def _of_followers(
    store: RuleStore, survey: RuleSurvey, stored: StoredDocument
) -> list[Finding]:
    name, namespace, findings = stored.name, store.registry.namespace, []
    following = (await survey.followers(name.item, store.group)).subscribers
    where = f"{name.title} in {namespace}/{store.group}"
    if rejections := [client.rejection for client in following if client.rejection]:
        who = counted(len(rejections), "gateway" if name.kind == "entry" else "client")
        problem = f"{who} cannot obey the rules {where}"
        remedy = "correct the rules, or give those programs what the rules need."
        findings.append(Finding("rule-rejected", "warning", problem, remedy, rejections[0]))
    elif name.kind == "entry" and not following:
        findings.append(no_gateway(namespace, store.group, name))
    if name.kind == "entry":
        findings += unsafe_edges(where, stored.document, following)
    if name.kind == "consumer":
        current = (
            subscriber
            for subscriber in following
            if subscriber.connected and subscriber.behind_s < REVOCATION_WAIT_S
        )
        if gateways := await gateways_except(store, name.service, current):
            who = counted(len(gateways), "gateway")
            problem = f"{who} stopped following {where}, and may accept revoked keys"
            command = forget_command(store, name.service)
            remedy = f"reconnect or stop each. If one no longer exists, run `{command}`."
            detail = ", ".join(gateways)
            findings.append(Finding("gateway-silent", "warning", problem, remedy, detail))
    return findings


def unsafe_edges(
    where: str, document: RuleDocument | None, followers: Sequence[Subscriber]
) -> Iterator[Finding]:
    """Name the entries whose safety depends on something that one of their gateways lacks."""
    gateways = [
        follower
        for follower in followers
        if any(f.startswith(GATEWAY_ID) for f in follower.features)
    ]
    entries = [
        rule
        for rule in (document.rules if document else ())
        if isinstance(rule, EntryRule) and rule.on
    ]
    for entry in entries:
        edits = entry.request_headers
        replaced = {f"header:{name}" for name in (*edits.remove, *dict(edits.set))}
        leaked = {
            place for rule in entry.branches for place in withheld_credentials(rule)
        } - replaced
        if leaked and any(WITHHOLDS_CREDENTIALS not in gateway.features for gateway in gateways):
            problem = f"a gateway sends users' credentials to a public host for {where}"
            remedy = (
                "upgrade the gateway, which then withholds them. If that host needs them, first"
                f" write {COOKIES_LEAVE} in the entry's `note`."
            )
            detail = f"{entry.id}: {', '.join(sorted(leaked))}"
            yield Finding("credentials-leave", "warning", problem, remedy, detail)
        if (entry.allow or entry.deny) and any(
            KNOWS_ITS_FRONT not in gateway.features for gateway in gateways
        ):
            problem = f"a gateway may not know its clients' addresses, which {where} checks"
            remedy = (
                "start it with `--trusted-proxies NETWORK`, `--trusted-proxies none` or"
                " `--proxy-protocol NETWORK`. From 0.10, it otherwise refuses this entry's"
                " requests from proxies and private addresses."
            )
            yield Finding("undeclared-balancer", "advice", problem, remedy, entry.id)


def _unenforced(
    store: RuleStore, stored: Sequence[StoredDocument], statuses: Sequence[RuleStatus]
) -> list[Finding]:
    """Return advice on each rule that some process does not enforce."""
    # A document that every process enforces is not meant for Sentinel or Dubbo.
    doubtful = {status.rule.partition("#")[0] for status in statuses if status.status != "enforced"}
    findings = [
        _dormant(store, document.name)
        for document in stored
        if document.name.title in doubtful
        and is_dormant(store.group, document.name, document.version.labels)
    ]
    for status in (rule_status for rule_status in statuses if rule_status.is_faulty):
        name = DocumentName.from_title(status.rule.partition("#")[0])
        where = f"{name.title} in {store.registry.namespace}/{store.group}"
        if old := [
            shortfall for shortfall in status.shortfalls if shortfall.cause in OF_OLD_STARTERS
        ]:
            problem = f"a rule of {where} will begin to act when a Spring starter is upgraded"
            remedy = "check that you still want this rule, and then upgrade the starter."
            detail = f"{status.rule}: {' '.join(map(str, old))}"
            findings.append(Finding("rule-awaits-starter", "advice", problem, remedy, detail))
            if len(old) == len(status.shortfalls):
                continue
        words = "not enforced everywhere" if status.status == "unknown" else status.words
        place = place_options(store.registry.namespace, store.group)
        command = f"ss-govern rules followers '{name.service}'{place}"
        remedy = f"follow the advice above, and check with `{command}`."
        detail = f"{status.rule}: {' '.join(map(str, status.shortfalls))}"
        problem = f"a rule of {where} is {words}"
        findings.append(Finding("rule-not-enforced", "advice", problem, remedy, detail))
    return findings


def _dormant(store: RuleStore, name: DocumentName) -> Finding:
    namespace, group = store.registry.namespace, store.group
    problem = f"{name.title} in {namespace}/{group} is dormant for Sentinel and Dubbo"
    detail = "It was published when they received only the rules of the default group."
    remedy = (
        f"check it with `ss-govern rules show {name.title} -n {namespace} -g {group}`. It applies"
        " to them once you publish it again with `rules apply`."
    )
    return Finding("rule-dormant", "advice", problem, remedy, detail)


def no_gateway(namespace: str, group: str, name: DocumentName) -> Finding:
    """Return the warning about a document of entries that no gateway follows."""
    where = f"{name.title} in {namespace}/{group}"
    return replace(found("gateway-missing", "warning", where=where), subject=where)


async def withheld(registry: Registry, now_ms: int) -> AsyncIterator[Finding]:
    """Warn of the rules that a namesake keeps from Sentinel or Dubbo, in a client's namespace."""
    by_name: dict[str, list[ServiceKey]] = {}
    for summary in await registry.services():
        by_name.setdefault(summary.service, []).append(summary.key)
    shared = {name: keys for name, keys in by_name.items() if len(keys) > 1}
    for group in sorted({key.group for keys in shared.values() for key in keys} - {DEFAULT_GROUP}):
        store = RuleStore(registry, group)
        for service in sorted(
            {document.name.service for document in await store.listed()} & {*shared}
        ):
            if not await has_namesake(registry, shared[service]):
                continue
            survey = RuleSurvey(store, now_ms / 1000.0)
            statuses = await survey.of_stored(await store.stored(service))
            lapsed = [
                status.rule
                for status in statuses
                if "several-groups" in (s.cause for s in status.shortfalls)
            ]
            if lapsed:
                where = f"{service} in {registry.namespace}/{group}"
                groups = ", ".join(key.group for key in shared[service])
                finding = found("rules-withheld", "warning", where=where, groups=groups)
                yield replace(finding, subject=where, detail=", ".join(lapsed))
