"""Items of the configuration over the native protocol.

Translates and decides nothing: `service` does. Following items is what subscriptions do, by the
topics that items are. Every change is written down in the audit, with its version.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from ssgovern import limits
from ssgovern.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.capabilities.configuration.group_schemas import GroupSchemas, NotKnownError
from ssgovern.capabilities.configuration.log import CONFIG, without_content
from ssgovern.capabilities.configuration.looks import look_at
from ssgovern.capabilities.configuration.service import Wanted
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import Outcome, ServiceKey
from ssgovern.model.topics import SCHEMA, split_group, topic_of
from ssgovern.replication.primary import Proposal
from ssgovern.service.audit import Changed
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2


def published(proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
    """Return the answer to a publish that was not refused."""
    return pb.PublishConfigResponse(
        epoch=proposal.epoch,
        revision=proposal.revision,
        version=pb.ConfigVersion.FromString(outcome.encoded),
        unchanged=outcome.instance_revision > 0,
    )


def add_changes(response: pb.PublishConfigResponse, changes: Iterable[Changed]) -> None:
    """Tell a node what to write down of whom it asked for."""
    for name, before, after in changes:
        most = limits.AUDIT_TEXT_CHARS_MAX
        response.changes.add(name=name, before=before[:most], after=after[:most])


def _publish(asked: NativeRequest[pb.PublishConfigRequest]) -> None:
    request = asked.request
    item = request.item
    target = f"{item.namespace}/{item.group}/{item.service}"
    action = "delete" if request.version.deleted else "publish"

    def answer(proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
        response = published(proposal, outcome)
        if not response.unchanged:
            is_proposal = not response.version.version
            changes = partial(asked.service.changes_of, item, outcome)
            asked.note(target, action="propose" if is_proposal else action, changes=changes)
            if asked.is_node:
                add_changes(response, changes())
        return response

    def propose(wanted: Wanted) -> None:
        asked.propose(
            lambda waiter: asked.service.publish(request, wanted, waiter),
            answer,
            target,
            action=action,
        )

    _look(asked, request, propose)


def _check(asked: NativeRequest[pb.PublishConfigRequest]) -> None:
    """Say whether something could be published."""

    def answer(_wanted: Wanted) -> None:
        asked.reply(pb.PublishConfigResponse(unchanged=True))

    _look(asked, asked.request, answer, is_publish=False)


def _look(
    asked: NativeRequest[Any],
    request: pb.PublishConfigRequest,
    then: Callable[[Wanted], None],
    *,
    is_publish: bool = True,
) -> None:
    """Go on with what is wanted, once it was looked at."""
    author = request.version.author if asked.is_node else asked.name
    if not asked.is_node:
        # Or a publisher who has an old backup could have it decrypted.
        request.version.ClearField("key_id")
    try:
        wanted: Wanted = asked.service.wanted(request, author, asked.now_ms)
    except NotKnownError as error:
        topic = error.topic

        def again() -> None:
            _look(asked, request, then, is_publish=is_publish)

        asked.wait(lambda: _learn(asked, topic), then=lambda _learned: again())
        return
    look = wanted.look
    if look is not None and look.secret and not is_publish:
        # A schema would tell, and nobody would notice, whether a guess at a secret is right.
        look = look._replace(present=None)
    if look is None:
        then(wanted)
    else:
        asked.look(look_at, look, then=lambda _looked: then(wanted), long=look.is_long)


async def _learn(asked: NativeRequest[Any], topic: ServiceKey) -> None:
    """Ask for the schema of a group, which another node holds."""
    schemas: GroupSchemas = asked.service.group_schemas
    plain = topic._replace(group=split_group(topic.group)[1])
    request = pb.ReadConfigRequest(item=key_to_wire(plain))
    try:
        response = await asked.gateway.call(
            MessageType.CAPABILITY,
            request_to(CONFIG, "read", request),
            pb.ReadConfigResponse,
            repeatable=True,
            key=topic,
            timeout_ms=limits.CONFIG_GROUP_SCHEMA_ASK_MS,
        )
    except NotFoundError:
        schemas.learn(topic, None, asked.now_ms)
    except SsGovernError as error:
        if not schemas.keep(topic, asked.now_ms):
            raise UnavailableError(
                f"{SCHEMA} of the group cannot be read now: try again ({error.message})"
            ) from error
    else:
        schemas.learn(topic, response.versions[0], asked.now_ms)


def _decide(asked: NativeRequest[pb.DecideConfigRequest]) -> None:
    """Let somebody publish or refuse what another one proposed, or take back their own."""
    request = asked.request
    item = request.item
    target = f"{item.namespace}/{item.group}/{item.service}"
    action = "refuse" if request.refused else "approve"

    def answer(proposal: Proposal, outcome: Outcome) -> pb.PublishConfigResponse:
        response = published(proposal, outcome)
        if not response.unchanged:
            changes = [("proposal", str(request.proposal), ""), ("comment", "", request.comment)]
            if not request.refused:
                changes = [*changes[:1], *asked.service.changes_of(item, outcome)]
            asked.note(target, action=action, changes=changes)
            if asked.is_node:
                add_changes(response, changes)
        return response

    author = request.author if asked.is_node else asked.name
    if not (request.refused and asked.service.has_proposed(request, author)):
        try:
            asked.check("config-approve", key_from_wire(item))
        except PermissionDeniedError as error:
            asked.note(target, action=action, error=error)
            raise
    asked.propose(
        lambda waiter: asked.service.decide(request, author, waiter), answer, target, action=action
    )


def _proposals(asked: NativeRequest[pb.ConfigProposalsRequest]) -> None:
    if asked.has_turn():
        request = asked.request
        reach = asked.reach(list(request.reach), request.group)
        asked.reply(asked.service.proposals(request, reach))


def _proposal(asked: NativeRequest[pb.ReadConfigProposalRequest]) -> None:
    request = asked.request
    found = asked.service.proposal(request)
    if not asked.is_node:
        _show_secret(asked, request.item, found.version, wanted=request.secret)
    asked.reply(found, long=len(found.version.content) > limits.CONFIG_TOLD_BYTES_MAX)


def _read(asked: NativeRequest[pb.ReadConfigRequest]) -> None:
    request = asked.request
    response = asked.service.read(request)
    if not asked.is_node:
        for version in response.versions:
            _show_secret(asked, request.item, version, wanted=request.secret)
    size = sum(len(each.content) for each in response.versions)
    asked.reply(response, long=size > limits.CONFIG_TOLD_BYTES_MAX)


def _show_secret(
    asked: NativeRequest[Any],
    item: model_pb2.ServiceKey,
    version: pb.ConfigVersion,
    *,
    wanted: bool,
) -> None:
    """Put the content of a secret into an answer, or take it out if it was not asked for."""
    if not version.secret:
        return
    if wanted:
        key = key_from_wire(item)
        asked.check("config-read-secret", key)
        asked.service.keys.open(topic_of(CONFIG, key), version)
    else:
        version.CopyFrom(without_content(version))


def _rotate(asked: NativeRequest[pb.RotateConfigKeyRequest]) -> None:
    """Encrypt some versions anew, and answer when that is in the log."""
    if not asked.has_turn():
        return
    found = asked.service.encrypted_before(asked.request)
    if found is None:
        asked.note("")
        asked.reply(pb.RotateConfigKeyResponse())
        return
    answer = pb.RotateConfigKeyResponse(
        item=found.resealed.item,
        versions=len(found.resealed.versions) + len(found.resealed.proposals),
        next_page_token=str(found.shard),
    )
    asked.propose(
        lambda waiter: asked.service.reseal(found, waiter), lambda _proposal, _outcome: answer, ""
    )


def _list(asked: NativeRequest[pb.ListConfigRequest]) -> None:
    if asked.has_turn():
        request = asked.request
        reach = asked.reach(list(request.reach), request.group)
        asked.reply(asked.service.list_items(request, reach))


def _groups(asked: NativeRequest[pb.ListConfigGroupsRequest]) -> None:
    reach = asked.reach(list(asked.request.reach), "")
    found = asked.service.groups(asked.request.namespace, reach)
    asked.reply(pb.ListConfigGroupsResponse(groups=found))


def _item(
    request: pb.PublishConfigRequest
    | pb.ReadConfigRequest
    | pb.ReadConfigProposalRequest
    | pb.DecideConfigRequest
    | pb.ConfigSettled,
) -> model_pb2.ServiceKey:
    return request.item


# --- releases -----------------------------------------------------------------------------


def step_taken(proposal: Proposal, outcome: Outcome) -> pb.ReleaseConfigResponse:
    """Return the answer to a step of a release that was not refused."""
    return pb.ReleaseConfigResponse(
        epoch=proposal.epoch,
        revision=proposal.revision,
        member=pb.ConfigMember.FromString(outcome.encoded) if outcome.encoded else None,
    )


def _begin(asked: NativeRequest[pb.ConfigBegun]) -> None:
    request = asked.request
    asked.propose(
        lambda waiter: asked.service.releases.begin(request, waiter),
        step_taken,
        _named(request.release),
    )


def _prepare(asked: NativeRequest[pb.PrepareConfigRequest]) -> None:
    request = asked.request

    def propose(wanted: Wanted) -> None:
        asked.propose(
            lambda waiter: asked.service.prepare(request, wanted, waiter),
            step_taken,
            _named(request.publish.item),
        )

    _look(asked, request.publish, propose)


def _decide_release(asked: NativeRequest[pb.ConfigReleaseDecided]) -> None:
    request = asked.request
    target = _named(request.release)
    author = request.author if asked.is_node else asked.name

    def answer(proposal: Proposal, outcome: Outcome) -> pb.ReleaseConfigResponse:
        if request.members:
            items = ", ".join(f"{each.item} version {each.version}" for each in request.members)
            asked.note(target, action="release", detail=items)
        return step_taken(proposal, outcome)

    asked.propose(
        lambda waiter: asked.service.releases.decide(request, author, waiter),
        answer,
        target,
        action="release",
    )


def _settle(asked: NativeRequest[pb.ConfigSettled]) -> None:
    request = asked.request
    asked.propose(
        lambda waiter: asked.service.releases.settle(request, waiter),
        step_taken,
        _named(request.item),
    )


def _read_release(asked: NativeRequest[pb.ReadConfigReleaseRequest]) -> None:
    asked.reply(asked.service.releases.read(asked.request))


def _release(
    request: pb.ConfigBegun | pb.ConfigReleaseDecided | pb.ReadConfigReleaseRequest,
) -> model_pb2.ServiceKey:
    return request.release


def _named(key: model_pb2.ServiceKey) -> str:
    return f"{key.namespace}/{key.group}/{key.service}"


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "publish": NativeOperation(pb.PublishConfigRequest, _publish, "config-publish", _item),
    # Refused are the same things; nothing is changed, and nothing told but that.
    "check": NativeOperation(pb.PublishConfigRequest, _check, "config-publish", _item),
    "read": NativeOperation(pb.ReadConfigRequest, _read, "config-read", _item),
    "proposals": NativeOperation(pb.ConfigProposalsRequest, _proposals, "config-read"),
    "proposal": NativeOperation(pb.ReadConfigProposalRequest, _proposal, "config-read", _item),
    "decide": NativeOperation(pb.DecideConfigRequest, _decide, "config-read", _item),
    "rotate_key": NativeOperation(pb.RotateConfigKeyRequest, _rotate, "admin"),
    "list": NativeOperation(pb.ListConfigRequest, _list, "config-read"),
    "groups": NativeOperation(pb.ListConfigGroupsRequest, _groups, "config-read"),
    "begin_release": NativeOperation(pb.ConfigBegun, _begin, "config-publish", _release),
    "prepare_release": NativeOperation(
        pb.PrepareConfigRequest, _prepare, "config-publish", lambda request: request.publish.item
    ),
    "decide_release": NativeOperation(
        pb.ConfigReleaseDecided, _decide_release, "config-publish", _release
    ),
    "settle_release": NativeOperation(pb.ConfigSettled, _settle, "config-publish", _item),
    "read_release": NativeOperation(
        pb.ReadConfigReleaseRequest, _read_release, "config-read", _release
    ),
}
