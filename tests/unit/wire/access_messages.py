"""One access control message of each kind, for the golden bytes."""

from __future__ import annotations

from google.protobuf.message import Message

from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, metadata_pb2, native_pb2, peer_pb2

HASH = bytes(range(32))
TOKEN = access_pb2.AccessToken(
    id="t300",
    hash=HASH,
    owner="ann",
    roles=["reader"],
    note="构建",
    created_at_ms=1_700_000_000_000,
    expires_at_ms=1_700_000_000_001,
    revoked=True,
)
ROLE = access_pb2.AccessRole(
    name="shop",
    grants=[
        access_pb2.AccessGrant(namespace="prod", service="default/shop-*", actions=["read"]),
        access_pb2.AccessGrant(namespace="*", service="*", actions=["read", "write"]),
    ],
)
STATE = access_pb2.AccessChanged(
    users=[
        access_pb2.AccessUser(
            name="ann", password_hash="$argon2id$", roles=["admin", "shop"], disabled=True
        )
    ],
    tokens=[TOKEN],
    roles=[ROLE],
    removed_users=["bob"],
    removed_tokens=["t1"],
    removed_roles=["old"],
)
USER_CHANGE = native_pb2.AccessUserChange(
    name="ann",
    create=True,
    password="opensesame",
    password_hash="$argon2id$",
    set_roles=True,
    roles=["reader"],
    disabled=False,
)

REQUESTS: dict[MessageType, Message] = {
    MessageType.CHALLENGE: native_pb2.ChallengeRequest(),
    MessageType.ACCESS: native_pb2.AccessRequest(user=USER_CHANGE, time_ms=300),
    MessageType.AUDIT: native_pb2.AuditRequest(limit=300, before=301, who="ann"),
}
RESPONSES: dict[MessageType, Message] = {
    MessageType.CHALLENGE: native_pb2.ChallengeResponse(nonce=b"n" * 32, node_id=300),
    MessageType.ACCESS: native_pb2.AccessResponse(
        sentence="Made token t300.", token="ssg_t300_x", state=STATE, principal="ann", enforced=True
    ),
    MessageType.AUDIT: native_pb2.AuditResponse(
        node_id=300,
        entries=[
            native_pb2.AuditEntry(
                number=301,
                time_ms=1_700_000_000_000,
                who="ann",
                origin="10.0.0.1",
                way="http",
                action="update",
                target="prod/default/订单/a",
                outcome="ok",
                detail="said",
                changes=[native_pb2.AuditField(name="weight", before="1", after="0")],
                node_id=300,
            )
        ],
    ),
}
_COMMANDS: dict[str, native_pb2.AccessRequest] = {
    "question": native_pb2.AccessRequest(question=native_pb2.AccessQuestion()),
    "own-password": native_pb2.AccessRequest(
        user=native_pb2.AccessUserChange(
            name="ann", password="opensesame", if_password_hash="$argon2id$"
        )
    ),
    "remove-user": native_pb2.AccessRequest(remove_user="ann"),
    "token": native_pb2.AccessRequest(token=TOKEN),
    "revoke-token": native_pb2.AccessRequest(revoke_token="t300"),
    "log-out": native_pb2.AccessRequest(log_out=True),
    "login-token": native_pb2.AccessRequest(token=TOKEN, if_password_hash="$argon2id$"),
    "role": native_pb2.AccessRequest(role=ROLE),
    "remove-role": native_pb2.AccessRequest(remove_role="shop"),
    "for-backup": native_pb2.AccessRequest(question=native_pb2.AccessQuestion(for_backup=True)),
}
OTHERS: dict[str, tuple[MessageType, Message]] = {
    "update-audited": (MessageType.UPDATE, native_pb2.UpdateRequest(audited=True)),
    "deregister-audited": (MessageType.DEREGISTER, native_pb2.DeregisterRequest(audited=True)),
    "access-audited": (MessageType.ACCESS, native_pb2.AccessRequest(audited=True)),
    "capability-audited": (MessageType.CAPABILITY, native_pb2.CapabilityRequest(audited=True)),
    "cluster-command-audited": (
        MessageType.CLUSTER_COMMAND,
        native_pb2.ClusterCommandRequest(audited=True),
    ),
    "audit-with-bookkeeping": (MessageType.AUDIT, native_pb2.AuditRequest(bookkeeping=True)),
    "audit-search": (
        MessageType.AUDIT,
        native_pb2.AuditRequest(
            with_files=True, namespace="a", item="b", service="c", outcome="ok"
        ),
    ),
    "audit-before-a-time": (MessageType.AUDIT, native_pb2.AuditRequest(before_ms=300)),
    **{f"access-{name}": (MessageType.ACCESS, message) for name, message in _COMMANDS.items()},
    "access-secrets": (
        MessageType.ACCESS,
        native_pb2.AccessRequest(question=native_pb2.AccessQuestion(secrets=True)),
    ),
    "access-notes": (
        MessageType.ACCESS,
        native_pb2.AccessRequest(question=native_pb2.AccessQuestion(notes_of=["t300"])),
    ),
    "hello-token": (MessageType.HELLO, native_pb2.HelloRequest(token="ssg_t300_x")),
    "peer-hello-first": (MessageType.PEER_HELLO, peer_pb2.PeerHelloRequest(proves_first=True)),
    "peer-proof-two": (
        MessageType.PEER_PROOF,
        peer_pb2.PeerProofRequest(proof=b"p" * 32, others=[b"q" * 32]),
    ),
    "forwarded-access": (
        MessageType.FORWARDED_COMMAND,
        peer_pb2.ForwardedCommandRequest(access=_COMMANDS["remove-user"]),
    ),
}
OTHER_RESPONSES: dict[str, tuple[MessageType, Message]] = {
    "hello-principal": (MessageType.HELLO, native_pb2.HelloResponse(principal="ann")),
    "access-sso-user": (
        MessageType.ACCESS,
        native_pb2.AccessResponse(state={"users": [{"name": "ann", "sso": True}]}),
    ),
    "audit-with-operation": (
        MessageType.AUDIT,
        native_pb2.AuditResponse(entries=[{"operation": "config.purge", "subject": "a/b/c"}]),
    ),
    "audit-stopped": (
        MessageType.AUDIT,
        native_pb2.AuditResponse(is_filtered=True, stopped_at_ms=300),
    ),
    "access-imported-user": (
        MessageType.ACCESS,
        native_pb2.AccessResponse(
            state={"users": [{"name": "nacos", "imported": True}]}, knows_imported_users=True
        ),
    ),
    "access-for-backup": (MessageType.ACCESS, native_pb2.AccessResponse(for_backup=True)),
    "access-secrets": (
        MessageType.ACCESS,
        native_pb2.AccessResponse(
            secrets=native_pb2.AcceptedSecrets(
                node_id=300,
                marks=["becd43", "d0e09c"],
                file="/etc/ss-govern/cluster.secret",
                fault="cannot be read",
            )
        ),
    ),
    "peer-proof-answered": (
        MessageType.PEER_PROOF,
        peer_pb2.PeerProofResponse(proof=b"p" * 32),
    ),
}

METADATA: dict[str, Message] = {
    "metadata-record-access": metadata_pb2.MetadataRecord(
        reason="said by an operator", access_changed=STATE
    ),
    "metadata-record-ended-logins": metadata_pb2.MetadataRecord(
        access_changed={"users": [{"name": "ann", "created_at_ms": 300, "logins_ended_at_ms": 301}]}
    ),
    "metadata-snapshot-access": metadata_pb2.MetadataSnapshot(index=300, access=STATE),
}
