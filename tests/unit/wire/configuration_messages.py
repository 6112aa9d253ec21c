"""One message of each kind about the configuration, for the golden bytes."""

from __future__ import annotations

from cluster_messages import KEY
from google.protobuf.message import Message

from ssgovern.wire.codec import encode
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import log_pb2, metadata_pb2, model_pb2, native_pb2

MEMBER = pb.ConfigMember(
    item="orders", version=300, before=299, epoch=9, revision=290, deleted=True
)
RELEASE = pb.ConfigRelease(name="2026-12-21", members=[MEMBER])
ATTEMPT = pb.ConfigAttempt(release="2026-12-21", epoch=8, revision=70)
VERSION = pb.ConfigVersion(
    id="gray",
    version=300,
    type="yaml",
    content=b"pool: 5\n",
    size_bytes=8,
    checksum=bytes(range(32)),
    content_elsewhere=True,
    published_at_ms=1_700_000_000_000,
    author="ann",
    comment="more of them",
    description="what orders runs with",
    labels={"team": "shop", "b": "2"},
    deleted=True,
    restores=7,
    revision=301,
    audience=pb.ConfigAudience(
        names=["shop-1"], zones=["z1"], labels={"lane": "gray", "b": "2"}, percent=10
    ),
    secret=True,
    key_id="12ab34cd",
    proposal=57,
    approved_by="bob",
    release=RELEASE,
    prepared_for="2026-12-21",
)
SEALED = pb.ConfigVersion(
    version=300, content=bytes(28), checksum=bytes(range(32)), secret=True, key_id="12ab34cd"
)
RESEALED = pb.ConfigEntry(
    resealed=pb.ConfigResealed(item=KEY, versions=[SEALED], proposals=[SEALED])
)
DECIDED = pb.ConfigEntry(
    decided=pb.ConfigDecided(
        item=KEY, proposal=57, refused=True, author="token a of bob", person="bob"
    )
)
STATUS = pb.ConfigProposalStatus(
    state=pb.ConfigProposalStatus.WITHDRAWN,
    by="ann",
    at_ms=1_800_000_000_000,
    comment="too many",
    version=300,
    replaced_by=58,
    cause=pb.ConfigProposalStatus.AUTHOR_LEFT,
)
PUBLISHED = pb.ConfigEntry(
    published=pb.ConfigPublished(
        item=KEY,
        version=VERSION,
        if_version=299,
        versions_kept=100,
        kept_after_ms=1_700_000_000_000,
        open=True,
        compared_with=4,
        person="ann",
    )
)
RECORD = log_pb2.Record(
    time_ms=1_700_000_000_000,
    apply_version=1,
    capability=log_pb2.CapabilityEntry(name="config", body=encode(PUBLISHED)),
)
RELEASED = pb.ConfigReleased(
    members=[MEMBER], published_at_ms=1_700_000_000_000, author="ann", comment="all at once"
)
ITEM = pb.SnapshotConfigItem(
    item=KEY,
    versions=[encode(VERSION)],
    proposals=[encode(PUBLISHED.published)],
    revision=301,
    prepared=pb.SnapshotConfigPrepared(
        attempt=ATTEMPT, member=MEMBER, published=PUBLISHED.published
    ),
)
CHUNK = log_pb2.SnapshotChunk(parts=[log_pb2.SnapshotPart(name="config", body=encode(ITEM))])

PARTS: dict[str, Message] = {
    "config-groups-request": pb.ListConfigGroupsRequest(namespace="prod", reach=[KEY]),
    "config-groups-response": pb.ListConfigGroupsResponse(groups=["shop"], next_page_token="-"),
    "config-namespaces-request": pb.ConfigNamespacesRequest(),
    "config-namespaces-response": pb.ConfigNamespacesResponse(
        namespaces=["prod"], next_page_token="-"
    ),
    "namespace-names-request": pb.NamespaceNamesRequest(fresh=True),
    "namespace-names-response": pb.NamespaceNamesResponse(
        namespaces=[{"id": "7c1f", "name": "prod", "description": "shop", "production": True}],
        home="default",
    ),
    "config-find-request": pb.FindConfigRequest(
        namespace="prod",
        group="shop",
        name="db",
        search="redis",
        after=KEY,
        page_size=50,
        shards=b"\x01",
        reach=[KEY],
    ),
    "config-find-response": pb.FindConfigResponse(
        items=[pb.ConfigItem(item=KEY)],
        left_out=[pb.ConfigItem(item=KEY, left_out="secret")],
        looked_at=KEY,
    ),
    "config-count-request": pb.CountConfigRequest(shards=b"\x03", reach=[KEY], counted=b"\x01"),
    "config-count-response": pb.CountConfigResponse(
        groups=[pb.ConfigGroupCount(namespace="prod", group="shop", items=151)],
        proposals=[pb.ConfigProposal(item=KEY)],
        counted=b"\x02",
    ),
    "metadata-settings-capabilities": metadata_pb2.ClusterSettings(
        format_version=2, capabilities=["config"]
    ),
    "document": model_pb2.Document(id="trial", body=b"{}"),
    "record-config-published": PUBLISHED,
    "record-config-resealed": RESEALED,
    "record-config-proposed": pb.ConfigEntry(proposed=PUBLISHED.published),
    "record-config-decided": DECIDED,
    "record-config-decided-and-kept": pb.ConfigEntry(
        decided=pb.ConfigDecided(item=KEY, proposal=57, refused=True, comment="too many"),
        closed_kept=pb.ConfigClosedKept(proposals=10, age_ms=7_776_000_000),
    ),
    "snapshot-config-closed-proposal": pb.SnapshotConfigItem(
        item=KEY, closed_proposals=[encode(pb.ConfigPublished(item=KEY, status=STATUS))]
    ),
    "config-proposals-request-closed": pb.ConfigProposalsRequest(
        name="a.yaml", closed=pb.ConfigProposalsRequest.OWN, author="ann"
    ),
    "config-closed-proposal": pb.ConfigPublished(item=KEY, status=STATUS),
    "config-proposal-with-status": pb.ConfigProposal(status=STATUS, is_own=True, may_approve=True),
    "config-proposal-request-closed": pb.ReadConfigProposalRequest(proposal=57, closed=True),
    "config-purge-response-proposals": pb.PurgeConfigResponse(proposals=2),
    "config-proposals-request": pb.ConfigProposalsRequest(
        namespace="prod", group="default", shards=b"\x01", reach=[KEY], page_token="7"
    ),
    "config-proposals-response": pb.ConfigProposalsResponse(
        proposals=[pb.ConfigProposal(item=KEY, version=VERSION, base=299)], next_page_token="7"
    ),
    "config-proposal-request": pb.ReadConfigProposalRequest(item=KEY, proposal=57, secret=True),
    "config-decide-request": pb.DecideConfigRequest(
        item=KEY, proposal=57, refused=True, comment="too many", author="token a of bob"
    ),
    "snapshot-config": CHUNK,
    "snapshot-config-item": ITEM,
    "config-publish-request": pb.PublishConfigRequest(
        item=KEY, version=VERSION, if_version=299, secret=True, force=True
    ),
    "config-read-request": pb.ReadConfigRequest(item=KEY, version=300, before=301, secret=True),
    "config-read-newest-request": pb.ReadConfigRequest(item=KEY, before=301, page_size=1),
    "config-rotate-key-request": pb.RotateConfigKeyRequest(page_token="7", shards=b"\x01"),
    "config-rotate-key-response": pb.RotateConfigKeyResponse(
        item=KEY, versions=3, next_page_token="7"
    ),
    "config-list-request": pb.ListConfigRequest(
        namespace="prod",
        group="default",
        prefix="or",
        page_size=10,
        page_token="orders",
        shards=b"\x01",
        reach=[KEY],
        search="pool",
    ),
    "config-publish-response": pb.PublishConfigResponse(
        epoch=9,
        revision=301,
        version=VERSION,
        unchanged=True,
        changes=[native_pb2.AuditField(name="line 3", before="pool: 3", after="pool: 4")],
    ),
    "config-read-response": pb.ReadConfigResponse(
        epoch=9, revision=301, versions=[VERSION], oldest=201, present=299, trial=300, prepared=True
    ),
    "record-config-release-begun": pb.ConfigEntry(
        release=pb.ConfigReleaseEntry(begun=pb.ConfigBegun(release=KEY))
    ),
    "record-config-release-prepared": pb.ConfigReleaseEntry(
        prepared=pb.ConfigPrepared(published=PUBLISHED.published, attempt=ATTEMPT)
    ),
    "record-config-release-decided": pb.ConfigReleaseEntry(
        decided=pb.ConfigReleaseDecided(
            release=KEY, attempt=ATTEMPT, members=[MEMBER], author="ann", comment="all at once"
        )
    ),
    "record-config-release-settled": pb.ConfigReleaseEntry(
        settled=pb.ConfigSettled(item=KEY, attempt=ATTEMPT, release=RELEASE)
    ),
    "snapshot-config-release": pb.SnapshotConfigItem(
        release=pb.SnapshotConfigRelease(key=KEY, attempt=ATTEMPT, released=RELEASED)
    ),
    "config-release-step-response": pb.ReleaseConfigResponse(epoch=9, revision=301, member=MEMBER),
    "config-prepare-request": pb.PrepareConfigRequest(
        publish=pb.PublishConfigRequest(item=KEY, version=VERSION), attempt=ATTEMPT
    ),
    "config-release-read-request": pb.ReadConfigReleaseRequest(release=KEY),
    "config-release-read-response": pb.ReadConfigReleaseResponse(
        epoch=9, revision=301, attempt=ATTEMPT, released=RELEASED
    ),
    "config-publish-request-keeping": pb.PublishConfigRequest(
        item=KEY,
        version=pb.ConfigVersion(keep=pb.ConfigKeep(type=True, description=True, labels=True)),
    ),
    "config-publish-request-as-text": pb.PublishConfigRequest(
        item=KEY, version=pb.ConfigVersion(keep=pb.ConfigKeep(as_text=True))
    ),
    "config-publish-request-edit": pb.PublishConfigRequest(
        item=KEY, version=pb.ConfigVersion(keep=pb.ConfigKeep(proposal=True))
    ),
    "config-publish-response-may-warn": pb.PublishConfigResponse(may_warn=True),
    "config-review-request": pb.ReviewConfigRequest(
        namespace="shop",
        items=[
            pb.ReviewedItem(group="default", name="a.yaml", version=pb.ConfigVersion(version=2))
        ],
        patience_ms=2_000,
    ),
    "config-review-response": pb.ReviewConfigResponse(
        warnings=[pb.ConfigWarning(code="trial-dropped", message="a trial ends", item="a.yaml")]
    ),
    "config-publish-request-forwarded": pb.PublishConfigRequest(
        item=KEY, version=pb.ConfigVersion(credential="user:ann")
    ),
    "config-version-accepted": pb.ConfigVersion(accepted=["open-entry", "switch-off"]),
    "config-hazard": pb.ConfigWarning(code="switch-off", needs_acceptance=True),
    "config-proposal-makes-public": pb.ConfigProposal(makes_public=True),
    "config-publish-request-approved": pb.PublishConfigRequest(item=KEY, approved=True),
    "record-config-purged": pb.ConfigEntry(purged=pb.ConfigPurged(item=KEY, before=299)),
    "config-purge-response": pb.PurgeConfigResponse(versions=98, oldest=299),
    "config-search-request": pb.ListConfigRequest(search="pool", with_left_out=True),
    "config-search-response": pb.ListConfigResponse(
        items=[pb.ConfigItem(item=KEY, left_out="secret")]
    ),
    "config-list-response": pb.ListConfigResponse(
        items=[
            pb.ConfigItem(item=KEY, version=VERSION, trial=5, found_line=3, found_text="pool: 3")
        ],
        next_page_token="orders",
    ),
}
