"""The HTTP API operations on configuration items."""

from __future__ import annotations

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.http import (
    bodies,
    followers,
    item_watches,
    items,
    parameters,
    proposals,
    releases,
)
from ssgovern.errors import ErrorCode
from ssgovern.sdk.configuration import limits
from ssgovern.server.api.http.operation import CHANGING, FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.parameters import ChangesQuery

GROUP = f"{PREFIX}/namespaces/{{namespace}}/config/{{group}}"
ITEM = f"{GROUP}/{{item}}"
RELEASE = f"{PREFIX}/namespaces/{{namespace}}/config-releases/{{group}}/{{item}}"

OPERATIONS = (
    Operation(
        "listConfigItems",
        GROUP,
        "The configuration items of a group, each with its current version, in pages",
        bodies.ConfigItems,
        items.items,
        parameters.ConfigItemsQuery,
        FORWARDED,
        action="config-read",
        anywhere=True,
    ),
    Operation(
        "getConfigItem",
        ITEM,
        "The current or a given version of an item. The ETag, for If-Match, is the version's "
        "number, or the trial's if there is one. Long-polls with `wait`; streams changes as "
        "text/event-stream",
        bodies.ConfigContent,
        item_watches.item,
        parameters.ConfigQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
        headers=("Last-Event-ID",),
        tagged=True,
        raw=True,
        streams=True,
    ),
    Operation(
        "followConfig",
        f"{PREFIX}/namespaces/{{namespace}}/config-changes",
        "Changes since a position to a group's items, optionally filtered by prefix. Long-polls "
        "with `wait`; streams as text/event-stream",
        bodies.ConfigChanges,
        item_watches.changes,
        ChangesQuery,
        FORWARDED,
        action="config-read",
        headers=("Last-Event-ID",),
        anywhere=True,
        streams=True,
    ),
    Operation(
        "listConfigProposals",
        f"{PREFIX}/namespaces/{{namespace}}/config-proposals/{{group}}",
        "The proposals of a group",
        bodies.ConfigProposals,
        proposals.proposals,
        parameters.ConfigProposalsQuery,
        errors=FORWARDED,
        action="config-read",
        anywhere=True,
    ),
    Operation(
        "getConfigProposal",
        f"{ITEM}/proposal",
        "One proposal for an item, with its content",
        bodies.ConfigProposalContent,
        proposals.proposal,
        parameters.ConfigProposalQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "decideConfigProposal",
        f"{ITEM}/proposal",
        "Approve or refuse another user's proposal, or withdraw your own. It is published only if "
        "the item has not changed since it was proposed",
        bodies.ConfigPublished,
        proposals.decision,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.APPROVE, guards.REFUSE),
        body=parameters.ConfigDecisionRequest,
    ),
    Operation(
        "readConfigSecret",
        f"{ITEM}/secret",
        "A version of a secret item with its content, which no other operation returns. The "
        "request also needs config-read, and is audited",
        bodies.ConfigContent,
        items.secret,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND, ErrorCode.CONFIG),
        method="POST",
        guards=(guards.REVEAL,),
        body=parameters.ConfigSecretRequest,
    ),
    Operation(
        "listConfigVersions",
        f"{ITEM}/versions",
        "The retained versions of an item, without content, newest first",
        bodies.ConfigVersions,
        items.versions,
        parameters.ConfigVersionsQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "listConfigFollowers",
        f"{ITEM}/followers",
        "The programs that follow an item, the version that each uses, and their rejections",
        bodies.ConfigFollowers,
        followers.followers,
        errors=FORWARDED,
        action="config-read",
    ),
    Operation(
        "publishConfigItem",
        ITEM,
        "Publish a version of an item, to all programs or as a trial to some. Publishing the "
        "current content again creates no version",
        bodies.ConfigPublished,
        items.publish,
        errors=(*CHANGING, ErrorCode.REVISION_CONFLICT, ErrorCode.CONFIG),
        method="PUT",
        guards=(guards.PUBLISH,),
        query=parameters.AcceptQuery,
        body=parameters.ConfigPublishRequest,
        body_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
        headers=("If-Match", "If-None-Match"),
        made=True,
        tagged=True,
    ),
    Operation(
        "restoreConfigItem",
        f"{ITEM}/restore",
        "Publish an earlier version as a new one, even of a deleted item. Restoring the trial "
        "version promotes it; restoring the current one abandons the trial. For both, send the "
        "item's ETag as If-Match",
        bodies.ConfigPublished,
        items.restore,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.PUBLISH,),
        query=parameters.AcceptQuery,
        body=parameters.ConfigRestoreRequest,
        headers=("If-Match", "If-None-Match"),
        made=True,
        tagged=True,
    ),
    Operation(
        "purgeConfigVersions",
        f"{ITEM}/purge",
        "Drop the old versions of an item for good, for example those with a password in clear",
        bodies.ConfigPurged,
        items.purge,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.UNSUPPORTED_TYPE),
        method="POST",
        guards=(guards.PURGE,),
        body=parameters.ConfigPurgeRequest,
    ),
    Operation(
        "getConfigRelease",
        RELEASE,
        "The items of a release",
        bodies.ConfigRelease,
        releases.release,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "publishConfigRelease",
        RELEASE,
        "Publish several items atomically as a new release: programs see all or none. Also "
        "requires the right to publish an item with the release's name",
        bodies.ConfigRelease,
        releases.publish,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="PUT",
        guards=(guards.RELEASE,),
        query=parameters.AcceptQuery,
        body=parameters.ConfigReleaseRequest,
        body_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
        anywhere=True,
        made=True,
    ),
    Operation(
        "deleteConfigItem",
        ITEM,
        "Delete an item. The deletion is a version: earlier ones are kept and can be restored",
        bodies.ConfigPublished,
        items.delete,
        parameters.ConfigDeletionQuery,
        (*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="DELETE",
        guards=(guards.DELETE,),
        headers=("If-Match",),
    ),
)
