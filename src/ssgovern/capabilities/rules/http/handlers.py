"""Handles the HTTP operations on rules."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.http.bodies import ReviewWarning
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.capabilities.rules import consumers
from ssgovern.capabilities.rules.checking.documents import CheckedDocument
from ssgovern.capabilities.rules.enforcement.followers import (
    followers_of,
    unable_clients,
)
from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.enforcement.survey import HANDLER_PATIENCE_S, RuleSurvey
from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.gateways import unconfirmed_gateways
from ssgovern.capabilities.rules.http import bodies
from ssgovern.capabilities.rules.store import RuleStore, audited_change
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import WHO, ApiRequest, note_changed
from ssgovern.server.service.access import Principal
from ssgovern.server.service.guards import Guard


async def store_of(
    context: ApiContext, request: ApiRequest, reading_with: str | Guard = READ
) -> RuleStore:
    """Return the rule store for the namespace and group in the URL, acting as the caller."""
    namespace, principal = request.path["namespace"], request.scope.get(WHO)
    stored = ItemsFor.request(context, request.scope)
    return RuleStore(
        await context.backend.cluster_client.registry(namespace),
        request.path["group"],
        author="" if principal is None else principal.name,
        items=await stored.reading_with(reading_with).configuration(namespace),
        worker_queue=context.worker_queue,
    )


async def documents(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the documents that apply to a service."""
    store = await store_of(context, request)
    found = [
        bodies.StoredRules(
            document=document.name.title,
            item=document.name.item,
            group=store.group_of(document.name),
            version=document.version.version,
            trial=document.trial or None,
            published_at_ms=document.version.published_at_ms,
            author=document.version.author,
            content=document.text,
        )
        for document in await store.stored(request.path["service"], EVERY_SERVICE)
    ]
    return Answer(bodies.ServiceRules(documents=found))


async def explain(context: ApiContext, request: ApiRequest) -> Answer:
    """Explain one call of a service."""
    query = request.query
    assert isinstance(query, bodies.ExplainQuery), "parsed as the operation declares"
    facts = request_from(
        **query.model_dump(exclude={"header", "label"}),
        headers=dict(assignment.partition("=")[::2] for assignment in query.header),
        caller_labels=dict(assignment.partition("=")[::2] for assignment in query.label),
    )
    store = await store_of(context, request)
    now_s = context.backend.runtime.wall_ms() / 1000.0
    found = await store.explain(request.path["service"], facts, now_s)
    steps = [bodies.CallStep(**step._asdict()) for step in found.steps]
    statuses = await _survey(context, request, store).of_explained(request.path["service"], found)
    return Answer(bodies.CallExplained(steps=steps, result=found.result, statuses=_shown(statuses)))


async def followers(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the status of a service's rules, and its clients with the versions that they use."""
    store, service = await store_of(context, request), request.path["service"]
    found = await followers_of(store, service)
    statuses = _shown(await _survey(context, request, store).of_service(service))
    found.sort(key=lambda follower: not follower.problem)
    listed = [
        bodies.RuleClient(
            session_id=client.session_id,
            client_name=client.client_name,
            address=client.address,
            versions=versions,
            problem=problem or None,
        )
        for client, versions, problem in found[: limits.HTTP_PAGE_MAX]
    ]
    return Answer(bodies.RuleClients(total=len(found), followers=listed, statuses=statuses))


async def publish(context: ApiContext, request: ApiRequest) -> Answer:
    """Check one document, and publish it unless this is a dry run."""
    body = request.body
    assert isinstance(body, bodies.RulesRequest), "parsed as the operation declares"
    store = await store_of(context, request, guards.PUBLISH)
    checked = await store.check(body.content)
    if body.dry_run:
        await store.try_publish(checked)
        return await _published(context, store, request, checked, None)
    version = await store.publish(checked, comment=body.comment, if_version=body.if_version)
    return await _published(context, store, request, checked, version)


async def switch(context: ApiContext, request: ApiRequest) -> Answer:
    """Turn a switch on or off."""
    body = request.body
    assert isinstance(body, bodies.SwitchRequest), "parsed as the operation declares"
    store = await store_of(context, request, guards.PUBLISH)
    thrown = await store.set_switch(body.service, body.name, on=body.on, comment=body.comment)
    return await _published(context, store, request, thrown.checked, thrown.version)


async def list_consumers(context: ApiContext, request: ApiRequest) -> Answer:
    """List a gateway's consumers."""
    store, now_s = await store_of(context, request), context.backend.runtime.wall_ms() / 1000.0
    listed = [
        bodies.ListedConsumer(
            name=consumer.name,
            in_force=consumer.in_force(now_s),
            until_ms=None if consumer.until_s is None else int(consumer.until_s * 1000),
            key_ids=list(map(consumers.key_id, consumer.keys)),
            note=consumer.note,
        )
        for consumer in await consumers.list_consumers(store, request.path["service"])
    ]
    return Answer(bodies.GatewayConsumers(consumers=listed))


async def change_consumer(context: ApiContext, request: ApiRequest) -> Answer:
    """Add or remove a consumer, or one of its keys."""
    body = request.body
    assert isinstance(body, bodies.ConsumerRequest), "parsed as the operation declares"
    key = None
    if body.action in ("add", "add-key"):
        key = consumers.new_key(context.backend.runtime.random_bytes(consumers.KEY_BYTES))
    edit = consumers.ConsumerEdit(
        body.action, body.name, key or body.key_id, body.note, body.until, body.part
    )
    store = await store_of(context, request, guards.PUBLISH)
    name, version = await consumers.edit_consumer(store, body.gateway, edit, comment=body.comment)
    title, before, after = audited_change(name, version)
    note_changed(request.scope, [(title, before, f"{after}: {body.action} {body.name}")])
    changed = bodies.ConsumerChanged(
        document=name.title,
        version=version.version or None,
        proposal=None if version.version else version.proposal,
        key=key,
        key_id=key and consumers.key_id(consumers.digest_of(key)),
        unconfirmed=await unconfirmed_gateways(store, name)
        if version.version and not key
        else None,
    )
    return Answer(changed)


async def _published(
    context: ApiContext,
    store: RuleStore,
    request: ApiRequest,
    checked: CheckedDocument,
    version: ConfigVersion | None,
) -> Answer:
    title = checked.name.title
    if version is not None:
        note_changed(request.scope, [audited_change(checked.name, version)])
    unable = await unable_clients(store, checked.document, partial(_may_read, request))
    review = await store.review({checked.name: (version and version.version) or checked})
    body = bodies.RulesPublished(
        document=title,
        version=None if version is None else version.version or None,
        proposal=None if version is None or version.version else version.proposal,
        unable_total=len(unable),
        unable=[
            bodies.RuleIgnorer(client_name=client.client_name, address=client.address, reason=why)
            for client, why in unable[: limits.HTTP_PAGE_MAX]
        ],
        warnings=[warning.message for warning in review],
        review=[ReviewWarning(**warning._asdict()) for warning in review],
        statuses=_shown(await _survey(context, request, store).of_documents([checked.document])),
    )
    return Answer(body)


def _survey(context: ApiContext, request: ApiRequest, store: RuleStore) -> RuleSurvey:
    now_s = context.backend.runtime.wall_ms() / 1000.0
    return RuleSurvey(store, now_s, partial(_may_read, request), patience_s=HANDLER_PATIENCE_S)


def _shown(statuses: Iterable[RuleStatus]) -> list[bodies.RuleEnforcement]:
    return [bodies.RuleEnforcement.model_validate(status.document()) for status in statuses]


def _may_read(request: ApiRequest, key: ServiceKey) -> bool:
    principal: Principal | None = request.scope.get(WHO)
    if principal is None or "read" in principal.everywhere:
        return True
    return "read" in principal.somewhere and principal.somewhere["read"].matches(key)
