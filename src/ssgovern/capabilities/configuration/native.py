"""Configuration operations of the native protocol.

Translates requests into calls of `service`, which makes the decisions. Every change is audited with
its version. Clients follow items through ordinary topic subscriptions, not through this module.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.configuration import guards, required_rights
from ssgovern.capabilities.configuration.content.audit_diff import acceptance_changes, purge_changes
from ssgovern.capabilities.configuration.item import CONFIG, without_content
from ssgovern.capabilities.configuration.review.changes import ReviewContext
from ssgovern.capabilities.configuration.review.refusal import check_hazards, check_secret_kept
from ssgovern.capabilities.configuration.review.warnings import may_warn, review
from ssgovern.capabilities.configuration.service import VersionDraft
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.capabilities.configuration.validating.group_schemas import (
    GroupSchemas,
    NotCachedError,
)
from ssgovern.capabilities.configuration.validating.validation import validate
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import Outcome, ServiceKey, check_name
from ssgovern.model.authors import person_of
from ssgovern.model.namespaces import NamespaceNames
from ssgovern.model.topics import SCHEMA, split_group, topic_of
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.guards import GUARDED, SOMEWHERE, Permit
from ssgovern.server.service.namespace_rights import names_for
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2


def published(proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
    """Return the response to an accepted publish or decision."""
    response = pb.PublishConfigResponse(
        epoch=proposal.epoch, revision=proposal.revision, unchanged=bool(outcome.instance_revision)
    )
    response.version.MergeFromString(outcome.encoded)
    return response


def add_changes(response: pb.PublishConfigResponse, changes: Iterable[Changed]) -> None:
    """Add the changes that the node that forwarded the request needs for its audit log."""
    chars_max = limits.AUDIT_TEXT_CHARS_MAX
    for name, before, after in changes:
        response.changes.add(name=name, before=before[:chars_max], after=after[:chars_max])


def _publish(call: NativeRequest[pb.PublishConfigRequest]) -> None:
    name = key_from_wire(call.request.item)
    permit = call.permit = guards.of_version(call.request.version).admit(call.actor, name)

    def answer(had_trial: bool, proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
        response = published(proposal, outcome)
        response.may_warn = had_trial or may_warn(name, response.version)
        guards.on_published(permit, response)
        call.service.namespaces.on_published(name)
        if response.version.secret:
            call.service.sealing.is_due.set()
        permit.changes = partial(call.service.changes_of, name, outcome)
        if call.is_node and not response.unchanged:
            add_changes(response, permit.changes())
        return response

    def propose(draft: VersionDraft) -> None:
        publish = partial(call.service.publish, call.request, draft)
        call.propose(publish, partial(answer, draft.has_trial))
        # The log entry has its own copy of the content, so do not hold it until the commit.
        del call.request

    _validated(call, call.request, partial(_unless_harmful, call.request, propose, None))


def _unless_harmful(
    request: pb.PublishConfigRequest,
    propose: Callable[[VersionDraft], None],
    release: pb.ConfigAttempt | None,
    call: NativeRequest[Any],
    draft: VersionDraft,
) -> None:
    if request.approved:
        # A rollout's trial was checked when it began, and its rollback must get through.
        propose(draft)
        return
    name, version = draft.location.name, draft.entry.published.version
    check_secret_kept(call.service, name, request)
    then, force = partial(propose, draft), request.force and release is None
    check_hazards(call, name, request.version, version, then, release, force=force)


def _check(call: NativeRequest[pb.PublishConfigRequest]) -> None:
    """Validate a version without publishing it."""
    response = pb.PublishConfigResponse(unchanged=True)
    _validated(call, call.request, lambda _call, _draft: call.reply(response), is_publish=False)


def _review(call: NativeRequest[pb.ReviewConfigRequest]) -> None:
    request = call.request
    check_name("namespace", request.namespace)
    try:
        call.access.reach(call.principal, "config-publish", namespace=request.namespace)
    except PermissionDeniedError:
        first = request.items[0] if request.items else pb.ReviewedItem()
        call.check("config-read", ServiceKey(request.namespace, first.group, first.name))

    async def respond() -> pb.ReviewConfigResponse:
        registry, now_s = (
            await call.cluster_client.registry(request.namespace),
            call.service.wall_ms() / 1000,
        )
        return await review(
            ReviewContext(registry, call.allows, call.name, call.worker_queue, now_s), request
        )

    if call.try_admit():
        call.wait(respond, then=call.reply)


def _validated(
    call: NativeRequest[Any],
    request: pb.PublishConfigRequest,
    then: Callable[[NativeRequest[Any], VersionDraft], None],
    *,
    is_publish: bool = True,
) -> None:
    """Build the draft of a request, validate it, and pass it to `then`."""
    key, version = key_from_wire(request.item), request.version
    draft = partial(_drafted, call, request, then, is_publish=is_publish)
    if not call.service.namespaces.is_record(key):
        draft()
        return
    if not call.is_node:
        guards.NAME_NAMESPACE.check(call.actor, subject=str(key))
    if request.force or version.deleted or version.restores:
        draft()
        return
    check = partial(
        call.service.namespaces.check, call.cluster_client, key.service, version.content
    )
    call.wait(check, then=lambda _: draft())


def _drafted(
    call: NativeRequest[Any],
    request: pb.PublishConfigRequest,
    then: Callable[[NativeRequest[Any], VersionDraft], None],
    *,
    is_publish: bool,
) -> None:
    version = request.version
    if not call.is_node:
        # Accept ciphertext only from nodes. Otherwise a client could submit ciphertext from an old
        # backup and have this node decrypt it.
        version.key_id = ""
        # Without access control there is no approval, and nodes may have no secret to prove
        # themselves with.
        request.approved = request.approved and not call.name
    author = version.author if call.is_node or request.approved else call.name
    try:
        draft: VersionDraft = call.service.draft(request, author, call.now_ms)
    except NotCachedError as error:
        call.wait(
            partial(_fetch_group_schema, call, error.topic),
            then=lambda _: _drafted(call, request, then, is_publish=is_publish),
        )
        return
    required_rights.check_right_from_nacos(call, draft.location.name, version)
    validation = draft.validation
    if validation is None:
        then(call, draft)
        return
    if validation.secret and not is_publish:
        # In a dry run, do not check a stored secret against a schema. Otherwise a caller could
        # probe the secret with crafted schemas and leave no audit entry.
        schema = None if version.restores else validation.schema
        validation = validation._replace(present=None, schema=schema)

    def on_valid(compiled: bytes) -> None:
        draft.entry.published.version.compiled = compiled
        then(call, draft)

    check = partial(call.compute, validate, validation, then=on_valid, long=validation.is_long)
    if validation.compilation is None:
        check()
    else:
        # Rights come first, so that a conflict with another team's item names the missing grant.
        required_rights.check_version(
            call, draft.location.name, version, validation.text.content, check
        )


async def _fetch_group_schema(call: NativeRequest[Any], topic: ServiceKey) -> None:
    """Fetch a group's schema from the node that holds it, and cache it."""
    schemas: GroupSchemas = call.service.group_schemas
    plain = topic._replace(group=split_group(topic.group)[1])
    request = pb.ReadConfigRequest(item=key_to_wire(plain))
    try:
        response = await call.cluster_client.call(
            MessageType.CAPABILITY,
            request_to(CONFIG, "read", request),
            pb.ReadConfigResponse,
            repeatable=True,
            key=topic,
            timeout_ms=config_limits.CONFIG_SCHEMA_TIMEOUT_MS,
        )
    except NotFoundError:
        schemas.put(topic, None, call.now_ms)
    except SsGovernError as error:
        if not schemas.extend(topic, call.now_ms):
            raise UnavailableError(
                f"{SCHEMA} of the group cannot be read now: try again ({error.message})"
            ) from error
    else:
        schemas.put(topic, response.versions[0], call.now_ms)


def _decide(call: NativeRequest[pb.DecideConfigRequest]) -> None:
    """Approve or refuse another person's proposal, or withdraw the caller's own."""
    request = call.request
    item, author = request.item, request.author if call.is_node else call.name
    is_own = call.service.proposals.author_of(request) == person_of(author)
    permit = call.permit = guards.admit_decision(
        call.actor, key_from_wire(item), approve=not request.refused, is_own=is_own
    )

    def answer(proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
        response = published(proposal, outcome)
        permit.has_effect = not response.unchanged
        if permit.has_effect:
            call.service.sealing.is_due.set()
            changes = [("proposal", str(request.proposal), ""), ("comment", "", request.comment)]
            if request.refused:
                changes.append(("decision", "", "withdrawn" if is_own else "refused"))
            else:
                changes = [*changes[:1], *call.service.changes_of(key_from_wire(item), outcome)]
            permit.changes = changes
            if call.is_node:
                add_changes(response, changes)
        return response

    propose = partial(call.propose, partial(call.service.decide, request, author), answer)
    if not request.refused and claim_on(item.service) is not None:
        # A proposal that is not pending may have been approved by an earlier try of this request.
        wanted = pb.ReadConfigProposalRequest(item=item, proposal=request.proposal)
        with suppress(NotFoundError):
            proposal = call.service.proposals.read(wanted)
            # Its siblings may have changed since, but the item itself has not, as with an edit.
            version = proposal.version
            version.keep.proposal = True
            check = partial(check_hazards, call, key_from_wire(item), version, version, propose)
            return required_rights.check_proposal(call, proposal, check)
    return propose()


def _proposals(call: NativeRequest[pb.ConfigProposalsRequest]) -> None:
    if call.try_admit():
        request = call.request
        reach = call.reach(list(request.reach), request.group, (request.namespace, ""))
        person = person_of(request.author if call.is_node else call.name)
        response = call.service.proposals.page(request, reach, person)
        for proposal in () if call.is_node else response.proposals:
            proposal.is_own = person_of(proposal.version.author) == person
            proposal.may_approve = call.allows(guards.APPROVE.right, key_from_wire(proposal.item))
        call.reply(response)


def _proposal(call: NativeRequest[pb.ReadConfigProposalRequest]) -> None:
    request = call.request
    found = call.service.proposals.read(request)
    if not call.is_node:
        _reveal_or_mask(call, request.item, found.version, requested=request.secret)
    call.reply(found, long=len(found.version.content) > config_limits.CONFIG_PUSH_BYTES_MAX)


def _read(call: NativeRequest[pb.ReadConfigRequest]) -> None:
    request = call.request
    response = call.service.read(request)
    if not call.is_node:
        for version in response.versions:
            _reveal_or_mask(call, request.item, version, requested=request.secret)
    size = sum(len(found_version.content) for found_version in response.versions)
    call.reply(response, long=size > config_limits.CONFIG_PUSH_BYTES_MAX)


def _reveal_or_mask(
    call: NativeRequest[Any],
    item: model_pb2.ServiceKey,
    version: pb.ConfigVersion,
    *,
    requested: bool,
) -> None:
    """Prepare a secret version for a response, in place: decrypt its content if the content was
    requested, and otherwise remove it.
    """
    if not version.secret:
        return
    if requested:
        key = key_from_wire(item)
        with guards.REVEAL.admit(call.actor, key):
            call.service.keys.open(topic_of(CONFIG, key), version)
    else:
        version.CopyFrom(without_content(version))


def _rotate(call: NativeRequest[pb.RotateConfigKeyRequest]) -> None:
    """Re-encrypt one batch of versions, and reply once it is committed."""
    permit = call.permit = guards.ROTATE_KEY.admit(call.actor)
    if not call.try_admit():
        return
    found = call.service.sealing.next_rotation(call.request)
    if found is None:
        permit.end()
        call.reply(pb.RotateConfigKeyResponse())
        return
    answer = pb.RotateConfigKeyResponse(
        item=found.resealed.item,
        versions=len(found.resealed.versions) + len(found.resealed.proposals),
        next_page_token=str(found.shard),
    )
    permit.has_effect = False
    call.propose(partial(call.service.sealing.propose, found), lambda _proposal, _outcome: answer)


def _purge(call: NativeRequest[pb.ConfigPurged]) -> None:
    request = call.request
    permit = call.permit = guards.PURGE.admit(call.actor, key_from_wire(request.item))

    def answer(_proposal: Proposal, outcome: Outcome) -> pb.PurgeConfigResponse:
        response = pb.PurgeConfigResponse.FromString(outcome.encoded)
        permit.changes = purge_changes(response)
        return response

    call.propose(partial(call.service.purge, request), answer)


def _list(call: NativeRequest[pb.ListConfigRequest]) -> None:
    if call.try_admit():
        request = call.request
        reach = call.reach(list(request.reach), request.group, (request.namespace, request.prefix))
        call.reply(call.service.list_items(request, reach))


def _find(call: NativeRequest[pb.FindConfigRequest]) -> None:
    if call.try_admit():
        reach = call.reach(list(call.request.reach), "", (call.request.namespace, ""))
        call.reply(call.service.find_items(call.request, reach))


def _count(call: NativeRequest[pb.CountConfigRequest]) -> None:
    if call.try_admit():
        reach = call.reach(list(call.request.reach), "")
        call.reply(call.service.count_items(call.request, reach))


def _claimed_prefix(request: pb.ListConfigRequest) -> model_pb2.ServiceKey | None:
    """Return the key of a listing's prefix if another capability owns the items with that prefix,
    and otherwise None.

    For example, traffic rules are stored as such items. A caller who has rights to a service may
    thereby have the right to list those items (see `Capability.implied_rights`).
    """
    if claim_on(request.prefix) is None:
        return None
    return key_to_wire(ServiceKey(request.namespace, request.group, request.prefix))


def _groups(call: NativeRequest[pb.ListConfigGroupsRequest]) -> None:
    reach = call.reach(list(call.request.reach), "", (call.request.namespace, ""))
    found = call.service.groups(call.request.namespace, reach)
    call.reply(pb.ListConfigGroupsResponse(groups=found))


def _namespaces(call: NativeRequest[pb.ConfigNamespacesRequest]) -> None:
    found = call.service.namespaces_with_items(call.reach([], ""))
    call.reply(pb.ConfigNamespacesResponse(namespaces=found))


def _namespace_names(call: NativeRequest[pb.NamespaceNamesRequest]) -> None:
    def reply(names: NamespaceNames) -> None:
        response = pb.NamespaceNamesResponse(home=names.home)
        for id_, name, text, is_production in names_for(call.principal, names):
            response.namespaces.add(id=id_, name=name, description=text, production=is_production)
        call.reply(response)

    # This raises for a client that has not authenticated.
    call.allows("read", SOMEWHERE)
    directory = call.service.namespaces
    read = directory.read if call.request.fresh else directory.recent
    if call.try_admit():
        call.wait(partial(read, call.cluster_client), then=reply)


def _item(
    request: pb.PublishConfigRequest | pb.ReadConfigRequest | pb.ReadConfigProposalRequest,
) -> model_pb2.ServiceKey:
    return request.item


# --- releases -----------------------------------------------------------------------------


def step_response(proposal: Proposal, outcome: Outcome) -> pb.ReleaseConfigResponse:
    """Return the response to an accepted release step."""
    return pb.ReleaseConfigResponse(
        epoch=proposal.epoch,
        revision=proposal.revision,
        member=pb.ConfigMember.FromString(outcome.encoded) if outcome.encoded else None,
    )


def _admit_step(call: NativeRequest[Any], key: model_pb2.ServiceKey) -> Permit:
    """Pass the guard for a step of a release. Only the decision and acceptances are audited."""
    permit = call.permit = guards.RELEASE.admit(call.actor, key_from_wire(key))
    permit.has_effect = False
    return permit


def _begin(call: NativeRequest[pb.ConfigBegun]) -> None:
    _admit_step(call, call.request.release)
    call.propose(partial(call.service.releases.begin, call.request), step_response)


def _prepare(call: NativeRequest[pb.PrepareConfigRequest]) -> None:
    request = call.request
    permit = _admit_step(call, request.publish.item)

    def propose(draft: VersionDraft) -> None:
        permit.changes = acceptance_changes(draft.entry.published.version.accepted)
        permit.has_effect = bool(permit.changes)
        call.propose(partial(call.service.prepare, request, draft), step_response)

    check = partial(_unless_harmful, request.publish, propose, request.attempt)
    _validated(call, request.publish, check)


def _decide_release(call: NativeRequest[pb.ConfigReleaseDecided]) -> None:
    request = call.request
    permit = _admit_step(call, request.release)
    permit.has_effect = bool(request.members)
    permit.detail = ", ".join(
        f"{member.item} version {member.version}" for member in request.members
    )
    author = request.author if call.is_node else call.name
    call.propose(partial(call.service.releases.decide, request, author), step_response)


def _settle(call: NativeRequest[pb.ConfigSettled]) -> None:
    _admit_step(call, call.request.item)

    def answer(proposal: Proposal, outcome: Outcome) -> pb.ReleaseConfigResponse:
        call.service.sealing.is_due.set()
        return step_response(proposal, outcome)

    call.propose(partial(call.service.releases.settle, call.request), answer)


def _read_release(call: NativeRequest[pb.ReadConfigReleaseRequest]) -> None:
    call.reply(call.service.releases.read(call.request))


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "publish": NativeOperation(pb.PublishConfigRequest, _publish, GUARDED),
    # A dry run of "publish": it only validates.
    "check": NativeOperation(pb.PublishConfigRequest, _check, guards.PUBLISH.right, _item),
    # It needs the right to read or to publish each item, which the handler checks.
    "review": NativeOperation(pb.ReviewConfigRequest, _review, ""),
    "read": NativeOperation(pb.ReadConfigRequest, _read, "config-read", _item),
    "proposals": NativeOperation(pb.ConfigProposalsRequest, _proposals, "config-read"),
    "proposal": NativeOperation(pb.ReadConfigProposalRequest, _proposal, "config-read", _item),
    "decide": NativeOperation(pb.DecideConfigRequest, _decide, GUARDED),
    "purge": NativeOperation(pb.ConfigPurged, _purge, GUARDED),
    "rotate_key": NativeOperation(pb.RotateConfigKeyRequest, _rotate, GUARDED),
    "list": NativeOperation(pb.ListConfigRequest, _list, "config-read", _claimed_prefix),
    "find": NativeOperation(pb.FindConfigRequest, _find, "config-read"),
    "count": NativeOperation(pb.CountConfigRequest, _count, "config-read"),
    "groups": NativeOperation(pb.ListConfigGroupsRequest, _groups, "config-read"),
    "namespaces": NativeOperation(pb.ConfigNamespacesRequest, _namespaces, "config-read"),
    # Any right in a namespace shows its name, which the handler checks.
    "namespace_names": NativeOperation(pb.NamespaceNamesRequest, _namespace_names, ""),
    "begin_release": NativeOperation(pb.ConfigBegun, _begin, GUARDED),
    "prepare_release": NativeOperation(pb.PrepareConfigRequest, _prepare, GUARDED),
    "decide_release": NativeOperation(pb.ConfigReleaseDecided, _decide_release, GUARDED),
    "settle_release": NativeOperation(pb.ConfigSettled, _settle, GUARDED),
    "read_release": NativeOperation(
        pb.ReadConfigReleaseRequest, _read_release, "config-read", lambda entry: entry.release
    ),
}
