"""Checks a publisher's rights on the things that an item names (`ItemFormat.demands`).

The item's primary checks them, so every interface that publishes an item meets the same check. A
node that forwards a request names its caller in `ConfigVersion.credential`.

No log entry decides this. Of two concurrent versions, each is checked as if it came first.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.capabilities.configuration.validating.formats import RelatedVersions, claim_on
from ssgovern.capability import Capability
from ssgovern.components import with_component
from ssgovern.errors import PermissionDeniedError, RevisionConflictError, UnavailableError
from ssgovern.model import Demand, ServiceKey
from ssgovern.model.topics import SCHEMA
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.server.service.access import Principal, has_only_from_nacos
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_PUBLISH = "config-publish"


def check_version(
    call: NativeRequest[Any],
    key: ServiceKey,
    sent: pb.ConfigVersion,
    content: bytes,
    then: Callable[[], None],
) -> None:
    """Call `then` if the publisher has the rights that an item's new content needs."""
    publisher = _publisher(call, sent)

    def check(demands: list[Demand]) -> None:
        try:
            for demand in demands:
                call.access.check_demand(publisher, demand)
        except PermissionDeniedError as error:
            call.note(str(key), error=error)
            raise
        then()

    _demands(call, key, content, publisher, check)


def _publisher(call: NativeRequest[Any], sent: pb.ConfigVersion) -> Principal | None:
    if not (call.is_node and sent.credential):
        return call.principal
    publisher = call.access.principal_of(sent.credential, sent.author)
    if publisher.refusal:
        raise UnavailableError(f"the item's node rejects the caller: {publisher.refusal}")
    return publisher


def check_right_from_nacos(
    call: NativeRequest[Any], key: ServiceKey, sent: pb.ConfigVersion
) -> None:
    """Raise if a right that came from Nacos would reach derived rules, or one of our secrets."""
    # For a node's own callers, `ItemsFor` has checked the secrets.
    if call.is_node and not (sent.credential and _is_derived(key)):
        return
    publisher = _publisher(call, sent)
    if publisher is None or not has_only_from_nacos(publisher, _PUBLISH, key):
        return
    guarded = key._replace(service=key.service.removesuffix(SCHEMA) or key.service)
    versions = [call.service.newest_of(service_key) for service_key in (key, guarded)]
    if not call.is_node and any(version is not None and version.secret for version in versions):
        call.check("config-read-secret", guarded)
    if not sent.deleted and _is_derived(key) and (versions[0] is None or versions[0].deleted):
        raise PermissionDeniedError(
            f"a new item {key.service} would hide the rules that ss-govern derives under that name,"
            f" and {publisher.name} has only its rights from Nacos: write a traffic rule instead,"
            f" or have an administrator add a role with {_PUBLISH} on this item",
            action=_PUBLISH,
            namespace=key.namespace,
            service=f"{key.group}/{key.service}",
        )


def _is_derived(key: ServiceKey) -> bool:
    derivers = with_component(Capability, lambda capability: capability.derives_item)
    return any(derives(key.group, key.service) for _, derives in derivers)


def check_proposal(
    call: NativeRequest[Any], proposal: pb.ConfigProposal, then: Callable[[], None]
) -> None:
    """Call `then` unless a proposal takes what another team has published since it was made."""
    key, version = key_from_wire(proposal.item), proposal.version

    def check(demands: list[Demand]) -> None:
        for demand in demands:
            if demand.is_of_rival:
                raise RevisionConflictError(
                    f"{demand.why}, which was changed since this was proposed: refuse it, and have "
                    "it proposed again"
                )
        then()

    proposer = call.access.principal_named(version.author)
    _demands(call, key, version.content, proposer, check, after=version.proposal)


def _demands(
    call: NativeRequest[Any],
    key: ServiceKey,
    content: bytes,
    publisher: Principal | None,
    then: Callable[[list[Demand]], None],
    *,
    after: int = 0,
) -> None:
    """Compute the demands of a content, beside the siblings that are newer than a revision."""
    service: ConfigService = call.service
    claim = claim_on(key.service)
    format_ = None if claim is None else claim.format()
    is_limited = publisher is not None and _PUBLISH not in publisher.everywhere
    if claim is None or format_ is None or format_.demands is None or not (is_limited and content):
        then([])
        return
    assert publisher is not None, "it has limited rights"
    in_force = service.in_force(key, claim.prefix)
    own = in_force.pop(key, [])
    if any(version.content == content for version in own):
        # What is stored may be published again, as a repeated `config apply` does.
        then([])
        return
    rivals = {
        name: compiled
        for name, versions in in_force.items()
        if publisher.refusal or not call.access.allows(publisher, _PUBLISH, name)
        if (compiled := [version.compiled for version in versions if version.revision > after])
    }
    around = RelatedVersions([version.compiled for version in own], rivals)
    texts = [*around.stored, *(version for versions in rivals.values() for version in versions)]
    long = format_.is_long(content, texts)
    call.compute(format_.demands, key, content, around, then=then, long=long)
