"""The operations of the open API that are about items of the configuration."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.api.http.operation import CHANGING, FORWARDED, PREFIX, Operation
from ssgovern.api.http.parameters import ChangesQuery
from ssgovern.capabilities.configuration.http import (
    approving,
    asks,
    bodies,
    following,
    items,
    releases,
)
from ssgovern.errors import ErrorCode

GROUP = f"{PREFIX}/namespaces/{{namespace}}/config/{{group}}"
ITEM = f"{GROUP}/{{item}}"
RELEASE = f"{PREFIX}/namespaces/{{namespace}}/config-releases/{{group}}/{{item}}"

OPERATIONS = (
    Operation(
        "listConfigItems",
        GROUP,
        "The items of the configuration of a group, each with its present version, in pages",
        bodies.ConfigItems,
        items.items,
        asks.ConfigItemsQuery,
        FORWARDED,
        action="config-read",
        anywhere=True,
    ),
    Operation(
        "getConfigItem",
        ITEM,
        "The present version of an item, or another one. The ETag is for If-Match of a change: the "
        "version's number, or that of the one on trial beside the present. With `wait`, when it "
        "changes; as text/event-stream, all its changes",
        bodies.ConfigContent,
        following.item,
        asks.ConfigQuery,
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
        "What changed in all items of a group whose names start with a prefix: since a position, "
        "with `wait` when something does, or as text/event-stream",
        bodies.ConfigChanges,
        following.changes,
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
        "What waits to be approved in a group",
        bodies.ConfigProposals,
        approving.proposals,
        errors=FORWARDED,
        action="config-read",
        anywhere=True,
    ),
    Operation(
        "getConfigProposal",
        f"{ITEM}/proposal",
        "One proposal for an item, with its content",
        bodies.ConfigProposalContent,
        approving.proposal,
        asks.ConfigProposalQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "decideConfigProposal",
        f"{ITEM}/proposal",
        "Publish what somebody else proposed, or refuse it. It is published only if the item is "
        "still what it was when this was proposed",
        bodies.ConfigPublished,
        approving.decision,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        action="config-approve",
        body=asks.ConfigDecisionAsk,
    ),
    Operation(
        "readConfigSecret",
        f"{ITEM}/secret",
        "A version of a secret item with its content, which nothing else shows. Who asked for it "
        "is in the audit",
        bodies.ConfigContent,
        items.secret,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND, ErrorCode.CONFIG),
        method="POST",
        action="config-read-secret",
        body=asks.ConfigSecretAsk,
    ),
    Operation(
        "listConfigVersions",
        f"{ITEM}/versions",
        "The versions of an item that are kept, without their contents, the newest first",
        bodies.ConfigVersions,
        items.versions,
        asks.ConfigVersionsQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "publishConfigItem",
        ITEM,
        "Publish a version of an item, to all programs or on trial to some. What is the same as "
        "the present one makes no new one",
        bodies.ConfigPublished,
        items.publish,
        errors=(*CHANGING, ErrorCode.REVISION_CONFLICT, ErrorCode.CONFIG),
        method="PUT",
        action="config-publish",
        body=asks.ConfigAsk,
        body_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
        headers=("If-Match", "If-None-Match"),
        made=True,
        tagged=True,
    ),
    Operation(
        "restoreConfigItem",
        f"{ITEM}/restore",
        "Publish an earlier version of an item again, as a new one, also after it was deleted. "
        "The version on trial: promotes it; the present one: abandons the trial. Send the ETag of "
        "the item as If-Match with both",
        bodies.ConfigPublished,
        items.restore,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        action="config-publish",
        body=asks.ConfigRestoreAsk,
        headers=("If-Match", "If-None-Match"),
        made=True,
        tagged=True,
    ),
    Operation(
        "getConfigRelease",
        RELEASE,
        "The items that were published as one under this name",
        bodies.ConfigRelease,
        releases.release,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND),
        action="config-read",
    ),
    Operation(
        "publishConfigRelease",
        RELEASE,
        "Publish several items as one, under a new name: programs see all of it or none. It takes "
        "the right to an item of that name, too",
        bodies.ConfigRelease,
        releases.publish,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="PUT",
        action="config-publish",
        body=asks.ConfigReleaseAsk,
        body_bytes_max=limits.HTTP_CONFIG_BODY_BYTES_MAX,
        anywhere=True,
        made=True,
    ),
    Operation(
        "deleteConfigItem",
        ITEM,
        "Delete an item. That is a version, too: earlier ones are kept and can be restored",
        bodies.ConfigPublished,
        items.delete,
        asks.ConfigDeletionQuery,
        (*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="DELETE",
        action="config-publish",
        headers=("If-Match",),
    ),
)
